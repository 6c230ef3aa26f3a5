// Changes of quotas.

import { namespace, write } from "../api.js";
import { ask, field } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { conflicts, readNow } from "./conflicts.js";

const scope = "In the namespaces that the pattern matches";

/** The limits of a quota: their label, their field, and that of their usage. @type {[string, QuotaLimit, keyof Usage][]} */
export const LIMITS = [
  ["Instances", "maxInstances", "instances"],
  ["Keys", "maxKeys", "keys"],
  ["Bytes", "maxBytes", "bytes"],
];

/** @param {Quota} [quota] */
const textOf = (quota) =>
  quota ? [quota.pattern, ...LIMITS.map(([label, name]) => `${label}: ${quota[name] ?? "no limit"}`)].join("\n") : null;

/** @param {string} pattern @returns {Promise<Quota | undefined>} */
async function latest(pattern) {
  const { quotas } = await readNow("quotas");
  return quotas.find((/** @type {Quota} */ quota) => quota.pattern === pattern);
}

/** Edits a quota, or creates one. @param {Quota} [quota] */
export function editQuota(quota) {
  const conflict = conflicts("quota", textOf(quota));
  return ask({
    title: quota ? `Edit the quota of ${quota.pattern}` : "New quota",
    scope,
    content: () => [
      h(
        "p",
        {},
        "The limits apply to all matching services and keys together. They refuse growth, and remove nothing.",
      ),
      !quota && field("Pattern", { name: "pattern", required: true, placeholder: `${namespace()}/shop*` }),
      conflict.view(),
      LIMITS.map(([label, name]) =>
        field(`${label} (empty: no limit)`, { name, type: "number", min: 0, value: quota?.[name] ?? "" }),
      ),
    ],
    confirm: "Save",
    done: "The quota is saved.",
    submit: async ({ pattern = quota?.pattern ?? "", ...typed }) => {
      const current = await latest(pattern);
      if (quota || current) conflict.check(textOf(current));
      const limits = LIMITS.filter(([, name]) => typed[name] !== "").map(([, name]) => [name, Number(typed[name])]);
      await write("PUT", "quotas", { pattern, ...Object.fromEntries(limits) });
    },
  });
}

/** @param {Quota} quota */
export function clearQuota(quota) {
  const { pattern } = quota;
  const conflict = conflicts("quota", textOf(quota));
  return ask({
    title: `Clear the quota of ${pattern}?`,
    scope,
    content: () => [
      h("p", {}, "Only other quotas and the limits of the cluster then restrict these names."),
      conflict.view(),
    ],
    confirm: "Clear",
    isDangerous: true,
    done: "The quota is cleared.",
    submit: async () => {
      const current = await latest(pattern);
      if (current) conflict.check(textOf(current));
      await write("DELETE", "quotas", { pattern });
    },
  });
}
