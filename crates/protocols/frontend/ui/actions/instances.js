// Changes of instances and services.

import { ApiError, namespace, write } from "../api.js";
import { ask, checkbox, field } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { count, number, some } from "../view/format.js";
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

/** As for `--wait`: longer than the caches of Eureka's clients. */
const WAIT_MS = 80_000;

export const waitField = () => checkbox(`Wait until clients have the change, up to ${WAIT_MS / 1000} s`, "wait");

/** @param {string | undefined} wait The value of `waitField`. */
export const propagateIf = (wait) => (wait ? { timeoutMs: WAIT_MS } : undefined);

/** @param {Laggard} laggard */
const laggardText = ({ memberId, session, problem }) =>
  `${session ? session.clientId || session.address : `member ${memberId}`} (${problem})`;

/** Fails if a wait has timed out. Otherwise returns a remark about those that it skipped. @param {{ propagation?: Propagation | null }} response */
export function waitResult({ propagation }) {
  if (!propagation) return "";
  const { laggards, laggardCount, skipped } = propagation;
  if (laggardCount > 0)
    throw new Error(`The change is made, but clients may not have it yet: ${some(laggards.map(laggardText))}.`);
  return skipped.length ? `Out of reach, and not waited for: ${some(skipped.map(laggardText))}.` : "";
}

const EFFECTS = {
  Drain: ["Clients finish their calls to it, and send no new ones.", "draining"],
  Disable: ["Clients stop calling it at once.", "disabled"],
  Enable: ["Clients call it again while its checks pass and no override disables it.", "enabled"],
};

/** @param {keyof typeof EFFECTS} verb @param {Instance} instance */
export function setAvailability(verb, { namespace: space, service, id }) {
  const [effect, availability] = EFFECTS[verb];
  return ask({
    title: `${verb} ${id}?`,
    content: () => [h("p", {}, `${id} is an instance of ${service}. ${effect}`), waitField()],
    confirm: verb,
    done: `${id} is ${availability}.`,
    ...forcible(async ({ wait }, force) => {
      const body = { namespace: space, service, id, force, propagate: propagateIf(wait) };
      return waitResult(await write("POST", `services/_/instances/_/${verb.toLowerCase()}`, body));
    }),
  });
}

/** Fails if the member has refused an instance. Otherwise returns the remarks. @param {HostChange} response */
function hostResult(response) {
  const { results, skippedCopies, otherNamespaces } = response;
  const refused = results.filter(({ reason }) => reason);
  const changed = `Changed ${number(results.filter((result) => result.changed).length)} of ${count(results.length, "instance")}.`;
  if (refused.length > 0) {
    const causes = refused.map(
      ({ namespace: space, service, id, message }) => `${space}/${service}/${id} (${message})`,
    );
    throw new ApiError(refused[0].reason, `${changed} Refused: ${some(causes)}.`);
  }
  const overridden = results.filter((result) => result.overridden).length;
  const remarks = [
    changed,
    overridden && `Overrides disable ${number(overridden)} of them.`,
    skippedCopies && `Skipped copies: ${number(skippedCopies)}.`,
    otherNamespaces && `Other namespaces have ${count(otherNamespaces, "instance")} there, which did not change.`,
    waitResult(response),
  ];
  return remarks.filter(Boolean).join(" ");
}

/** @param {keyof typeof EFFECTS} verb @param {string} address */
export function setHostAvailability(verb, address) {
  const [effect, availability] = EFFECTS[verb];
  return ask({
    title: `${verb} all instances at ${address}?`,
    scope: ({ all }) => (all ? "In all namespaces" : undefined),
    content: () => [
      h("p", {}, `For each of them: ${effect}`),
      checkbox("Also in other namespaces", "all"),
      waitField(),
    ],
    confirm: verb,
    done: `The host ${address} is ${availability}.`,
    ...forcible(async ({ all, wait }, force) => {
      const selection = all ? { allNamespaces: true } : { namespace: namespace() };
      const body = { ...selection, availability, force, propagate: propagateIf(wait) };
      return hostResult(await write("POST", `hosts/${encodeURIComponent(address)}/availability`, body));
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
