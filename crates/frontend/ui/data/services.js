// The resources that describe services.

import { namespace } from "../api.js";
import { read, use } from "./resources.js";

/** The overview reads this many namespaces. Each costs a request. */
const NAMESPACES_MAX = 50;

/** @typedef {{ namespaces: { name: string }[] }} Namespaces */

/** @returns {Resource<Namespaces>} */
export const useNamespaces = () => read("namespaces", {}, "namespaces");

/** @returns {Resource<{ services: Summary[] } & Paged>} */
export const useServices = () => read("services", { namespace: namespace() }, "services");

/**
 * The services of all namespaces, and whether some were left out.
 * @returns {Resource<{ services: (Summary & { space: string })[], isPartial: boolean }>}
 */
export function useAllServices() {
  return use("all services", async (get) => {
    const { namespaces } = /** @type {Namespaces} */ (await get("namespaces", {}, "namespaces"));
    const names = [...new Set([namespace(), ...namespaces.map(({ name }) => name)])];
    const lists = names.slice(0, NAMESPACES_MAX).map(async (space) => {
      const page = /** @type {{ services: Summary[] } & Paged} */ (
        await get("services", { namespace: space }, "services")
      );
      return {
        services: page.services.map((service) => ({ ...service, space })),
        isPartial: page.nextPageToken !== "",
      };
    });
    const pages = await Promise.all(lists);
    return {
      services: pages.flatMap(({ services }) => services),
      isPartial: names.length > NAMESPACES_MAX || pages.some((page) => page.isPartial),
    };
  });
}

/** @param {string} service @returns {Resource<{ instances: Explained[] } & Paged>} */
export const useInstances = (service, space = namespace()) =>
  read("services/_/explain", { namespace: space, service }, "instances");

/** @param {string} service @returns {Resource<{ settings: { minAvailable?: number } }>} */
export const useSettings = (service) => read("services/_/settings", { namespace: namespace(), service });

/** @returns {Resource<{ guards: Guard[] }>} */
export const useGuards = () => read("guards");

/** @returns {Resource<{ overrides: Override[] } & Paged>} */
export const useOverrides = (service = "") => read("overrides", { namespace: namespace(), service }, "overrides");

/** @param {string} service @returns {Resource<Timeline>} */
export const useTimeline = (service) => read("services/_/events", { namespace: namespace(), service });

/** The callers of a service, or of all services of the namespace. @returns {Resource<Callers>} */
export const useCallers = (service = "") => read("callers", { namespace: namespace(), service }, "callers", true);
