// The resources that describe services.

import { namespace } from "../api.js";
import { read, use } from "./resources.js";

/** @returns {Resource<{ namespaces: { name: string }[] }>} */
export const useNamespaces = () => read("namespaces", {}, ["namespaces"], "rare");

/** The services of a namespace; of all namespaces if it is empty. @returns {Resource<{ services: Service[] } & Paged>} */
export function useServices(space = namespace()) {
  return use(`services ${space}`, async (get) => {
    const page = /** @type {{ services: Metrics[] }} */ (
      await get("service-metrics", { namespace: space }, ["services"])
    );
    const services = page.services.map((row) => {
      const available = row.available + row.failover;
      const instances = available + row.suspect + row.unhealthy + row.lapsed + row.draining + row.disabled;
      return { ...row, name: row.service, available, instances };
    });
    return { ...page, services };
  });
}

/** @param {string} service @returns {Resource<{ instances: Explained[] } & Paged>} */
export const useInstances = (service, space = namespace()) =>
  read("services/_/explain", { namespace: space, service }, ["instances"]);

/** @param {string} service @returns {Resource<{ settings: { minAvailable: number } }>} */
export const useSettings = (service) => read("services/_/settings", { namespace: namespace(), service });

/** @returns {Resource<{ guards: Guard[] }>} */
export const useGuards = () => read("guards");

/** The overrides of all kinds. @returns {Resource<{ overrides: Override[] } & Paged>} */
export function useOverrides(service = "") {
  return use(`overrides ${service}`, async (get) => {
    const response = await get("overrides", { namespace: namespace(), service }, ["overrides", "versionOverrides"]);
    const page = /** @type {Record<string, Override[]>} */ (response);
    return { ...page, overrides: [...page.versionOverrides, ...page.overrides] };
  });
}

/** The events of instances that have left the responses. @param {string} service @returns {Resource<Timeline>} */
export const useDepartures = (service) =>
  read("events", { namespace: namespace(), service, kinds: "instance/left" }, [], "scan");

/** Merges the records that differ only in their address. @param {Caller[]} records */
function merged(records) {
  /** @type {Map<string, Caller>} */
  const callers = new Map();
  for (const record of records) {
    const key = JSON.stringify([record.name, record.service, record.api, record.version]);
    const known = callers.get(key) ?? record;
    const lastLookupAtMs = Math.max(known.lastLookupAtMs, record.lastLookupAtMs);
    const address = known.address === record.address ? record.address : "several";
    callers.set(key, { ...record, address, lastLookupAtMs, watching: known.watching || record.watching });
  }
  return [...callers.values()];
}

/** The callers of a service, or of all services. @returns {Resource<Callers>} */
export function useCallers(service = "") {
  const load = async (/** @type {import("./resources.js").Get} */ get) => {
    const page = /** @type {Callers} */ (
      await get("callers", { namespace: namespace(), service }, ["callers", "readers", "members"])
    );
    return { ...page, callers: merged(page.callers), readers: merged(page.readers) };
  };
  return use(`callers ${service}`, load, "volatile");
}
