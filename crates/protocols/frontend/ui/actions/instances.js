// Changes of instances and services.

import { namespace, write } from "../api.js";
import { ask, field } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { count, some } from "../view/format.js";
import { conflicts, readNow } from "./conflicts.js";

/**
 * Offers to repeat a change with `force` if the minimum of available instances refuses it.
 * @param {(values: Record<string, string>, force?: boolean) => Promise<unknown>} send
 * @returns {Pick<import("../view/dialog.js").Question, "submit" | "remedy">}
 */
export const forcible = (send) => ({
  submit: (values) => send(values),
  remedy: ({ reason }, values) =>
    reason === "BELOW_MINIMUM" && { label: "Overrule the minimum", run: () => send(values, true) },
});

const EFFECTS = {
  Drain: ["Clients finish their calls to it, and send no new ones.", "is draining"],
  Disable: ["Clients stop calling it at once.", "is disabled"],
  Enable: ["Clients call it again while its checks pass and no override disables it.", "is enabled"],
};

/** @param {keyof EFFECTS} verb @param {Instance} instance */
export function setAvailability(verb, { namespace: space, service, id }) {
  const [effect, result] = EFFECTS[verb];
  return ask({
    title: `${verb} ${id}?`,
    content: () => h("p", {}, `${id} is an instance of ${service}. ${effect}`),
    confirm: verb,
    done: `${id} ${result}.`,
    ...forcible((_, force) =>
      write("POST", `services/_/instances/_/${verb.toLowerCase()}`, { namespace: space, service, id, force }),
    ),
  });
}

/** Changes instances of a host: all, or none. @param {"Drain" | "Enable"} verb @param {string} host @param {Instance[]} instances */
export function setHostAvailability(verb, host, instances) {
  const availability = verb === "Drain" ? "draining" : "enabled";
  const names = some(
    instances.map(({ service, id }) => `${service}/${id}`),
    10,
  );
  return ask({
    title: `${verb} ${count(instances.length, "instance")} at ${host}?`,
    content: () => [
      h("p", {}, `For each of them: ${EFFECTS[verb][0]} Instances in other namespaces do not change.`),
      h("p", {}, names),
    ],
    confirm: verb,
    done: `The instances at ${host} are ${availability}.`,
    ...forcible((_, force) => {
      const items = instances.map(({ namespace: space, service, id }) => ({
        setAvailability: { namespace: space, service, id, availability, force },
      }));
      return write("POST", "batch", { atomic: true, items });
    }),
  });
}

/** @param {Instance} instance */
export function deregister({ namespace: space, service, id }) {
  return ask({
    title: `Deregister ${id}?`,
    content: () =>
      h("p", {}, `This removes the instance from ${service}, regardless of a minimum. This page cannot undo that.`),
    confirm: "Deregister",
    isDangerous: true,
    done: `${id} is deregistered.`,
    submit: () => write("DELETE", "services/_/instances/_", { namespace: space, service, id }),
  });
}

/** @param {string} service @param {number} current */
export function setMinimum(service, current) {
  const conflict = conflicts("minimum", String(current));
  return ask({
    title: `Set the minimum of ${service}`,
    content: () => [
      h(
        "p",
        {},
        "The cluster refuses drains and overrides that leave fewer available instances. A minimum as high as the number of instances blocks every drain.",
      ),
      conflict.view(),
      field("Available instances (0: no minimum)", {
        name: "minimum",
        type: "number",
        min: 0,
        required: true,
        value: current,
      }),
    ],
    confirm: "Set",
    done: `The minimum of ${service} is set.`,
    submit: async ({ minimum }) => {
      const names = { namespace: namespace(), service };
      const { settings } = await readNow("services/_/settings", { ...names, consistency: "linearizable" });
      conflict.check(String(settings.minAvailable ?? 0));
      await write("PATCH", "services/_/settings", { ...names, minAvailable: Number(minimum) });
    },
  });
}
