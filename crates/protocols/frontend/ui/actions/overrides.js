// Changes of overrides and guards.

import { namespace, write } from "../api.js";
import { ask, checkbox, choice, field } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { conflicts, readNow } from "./conflicts.js";
import { forcible, propagateIf, waitField, waitResult } from "./instances.js";

/** The kinds of overrides: their label, the field of their target, and its label. @type {Record<string, [string, string, string]>} */
const KINDS = {
  disable: ["No calls to an instance", "id", "Instance"],
  weight: ["Another weight for an instance", "id", "Instance"],
  versionDisable: ["No calls to a version", "version", "Version"],
  versionWeight: ["Another weight for a version", "version", "Version"],
  zoneOut: ["No calls to a zone", "zone", "Zone"],
};

/** @param {Pick<Override, "target" | "weight">} override */
export function overrideEffect({ target, weight }) {
  if (target.disable) return `no calls to ${target.disable.id}`;
  if (target.zoneOut) return `no calls to zone ${target.zoneOut.zone}`;
  if (target.versionDisable) return `no calls to version ${target.versionDisable.version}`;
  return `weight ${weight} for ${target.versionWeight ? `version ${target.versionWeight.version}` : target.weight?.id}`;
}

/** @param {Override} override */
const textOf = (override) =>
  `${override.target.service || "all services"}: ${overrideEffect(override)}\n${override.reason}`;

/** Identifies a target within its namespace. @param {OverrideTarget} target */
const keyOf = (target) => `${target.service} ${overrideEffect({ target, weight: 0 })}`;

/** Reads the override of a target linearizably. @param {OverrideTarget} target @returns {Promise<Override | undefined>} */
async function latest(target) {
  const params = { namespace: target.namespace, service: target.service, consistency: "linearizable" };
  for (let pageToken = ""; ;) {
    const page = await readNow("overrides", { ...params, pageToken });
    const found = [...page.overrides, ...page.versionOverrides].find((it) => keyOf(it.target) === keyOf(target));
    pageToken = page.nextPageToken;
    if (found || !pageToken) return found;
  }
}

/** Asks for an override. The service and the instance provide the first values. @param {Instance} [instance] */
export function setOverride(service = "", instance = undefined) {
  /** @type {Record<string, string | undefined>} */
  const suggested = { id: instance?.id, version: instance?.version, zone: instance?.zone };
  const conflict = conflicts("override", null);
  const hasWeight = (/** @type {string} */ kind) => kind === "weight" || kind === "versionWeight";
  return ask({
    title: "Set an override",
    content: ({ kind = "disable" }) => [
      h("p", {}, "An override stays until it is cleared or expires, also for instances that register again or later."),
      conflict.view(),
      choice(
        "Effect",
        "kind",
        Object.entries(KINDS).map(([name, [label]]) => [name, label]),
      ),
      field(kind === "zoneOut" ? "Service (empty: all services)" : "Service", {
        name: "service",
        value: service,
        required: kind !== "zoneOut",
      }),
      field(KINDS[kind][2], { name: KINDS[kind][1], value: suggested[KINDS[kind][1]] ?? "", required: true }),
      hasWeight(kind) &&
        field("Weight", {
          name: "weight",
          type: "number",
          min: 0,
          max: 65_535,
          required: true,
          value: instance?.weight ?? 100,
        }),
      field("Reason, for other operators", { name: "reason", required: true, maxlength: 256 }),
      choice("Expires", "hours", [
        ["0", "never"],
        ["1", "in 1 hour"],
        ["8", "in 8 hours"],
        ["24", "in 1 day"],
        ["168", "in 1 week"],
      ]),
      checkbox("Also if no instance matches yet", "inAdvance"),
      waitField(),
    ],
    confirm: "Set",
    done: "The override is set.",
    ...forcible(async (values, force) => {
      const { kind, weight, reason, hours, inAdvance, wait } = values;
      const subject = KINDS[kind][1];
      const target = {
        namespace: namespace(),
        service: values.service.trim(),
        [kind]: { [subject]: values[subject].trim() },
      };
      const current = await latest(target);
      if (current) conflict.check(textOf(current));
      const response = await write("PUT", "overrides", {
        target,
        weight: hasWeight(kind) ? Number(weight) : undefined,
        reason,
        expiresAfterMs: Number(hours) * 3_600_000,
        force,
        inAdvance: Boolean(inAdvance),
        propagate: propagateIf(wait),
      });
      return waitResult(response);
    }),
  });
}

/** @param {Override} override */
export function clearOverride(override) {
  const conflict = conflicts("override", textOf(override));
  return ask({
    title: "Clear this override?",
    content: () => [
      h(
        "p",
        {},
        `For ${override.target.service || "all services"}, this ends the override “${overrideEffect(override)}”.`,
      ),
      conflict.view(),
    ],
    confirm: "Clear",
    done: "The override is cleared.",
    submit: async () => {
      const current = await latest(override.target);
      if (!current) return;
      conflict.check(textOf(current));
      await write("DELETE", "overrides", { target: override.target });
    },
  });
}

/** @param {GuardScope} scope */
export function scopeText({ service, zone, namespace: space }) {
  if (service) return `service ${service.namespace}/${service.service}`;
  if (zone) return `zone ${zone}`;
  return space ? `namespace ${space}` : "the cluster";
}

/** @param {Guard} guard */
export const guardEffect = ({ cause }) =>
  cause === "operator"
    ? "keeps instances with lapsed leases in responses"
    : "keeps lapsed instances from expiring; they get traffic only while their service has too few live ones";

export function raiseGuard() {
  /** @type {Record<string, (name: string) => GuardScope>} */
  const scopes = {
    service: (service) => ({ service: { namespace: namespace(), service } }),
    namespace: () => ({ namespace: namespace() }),
    zone: (zone) => ({ zone }),
    cluster: () => ({ cluster: {} }),
  };
  return ask({
    title: "Raise a guard",
    scope: ({ kind }) => (kind === "zone" || kind === "cluster" ? "In all namespaces" : undefined),
    content: ({ kind = "service" }) => [
      h("p", {}, "While the guard is raised, instances whose leases lapse stay in responses, also if they are dead."),
      choice("Protects", "kind", [
        ["service", "a service"],
        ["namespace", "this namespace"],
        ["zone", "a zone, in all namespaces"],
        ["cluster", "all namespaces"],
      ]),
      (kind === "service" || kind === "zone") &&
        field(kind === "zone" ? "Zone" : "Service", { name: kind, required: true }),
      field("Minutes", { name: "minutes", type: "number", min: 1, max: 1440, required: true, value: 10 }),
    ],
    confirm: "Raise",
    done: "The guard is raised.",
    submit: ({ kind, minutes, ...names }) =>
      write("PUT", "guards", { scope: scopes[kind](names[kind]?.trim()), lastsMs: Number(minutes) * 60_000 }),
  });
}

/** @param {Guard} guard */
export function dropGuard({ scope }) {
  const space = scope.service?.namespace ?? scope.namespace;
  return ask({
    title: `Drop the guard of ${scopeText(scope)}?`,
    scope: space ? `In the namespace ${space}` : "In all namespaces",
    content: () => h("p", {}, "Instances that only this guard keeps leave the responses at once, and may expire."),
    confirm: "Drop",
    isDangerous: true,
    done: "The guard is dropped.",
    submit: () => write("DELETE", "guards", { scope }),
  });
}
