// The start page: everything that is wrong, the worst first, and the latest changes.

import { guardEffect, scopeText } from "../actions/overrides.js";
import { namespace } from "../api.js";
import { mayRead, mayReadCluster } from "../data/access.js";
import { memberName, membersOf, problemsOf, useCluster, useOrigins, verdict } from "../data/cluster.js";
import {
  failoverOrigins,
  groupRank,
  groupState,
  instanceState,
  isBelowMinimum,
  originState,
  rank,
} from "../data/health.js";
import { useGuards, useInstances, useServices } from "../data/services.js";
import {
  badge,
  callout,
  card,
  empty,
  heading,
  healthBar,
  icon,
  link,
  loaded,
  note,
  userText,
} from "../view/components.js";
import { h } from "../view/dom.js";
import { count, duration, number, some } from "../view/format.js";
import { href } from "../view/route.js";
import { table } from "../view/table.js";
import { latestChangesCard } from "./timeline.js";

/** The cause of a problem needs the instances of its service, so only the worst services show it, and only small ones. */
const CAUSES_MAX = 6;
const CAUSE_INSTANCES_MAX = 200;

const UNAVAILABLE = /** @type {const} */ (["unhealthy", "lapsed", "suspect", "draining", "disabled"]);

/** @typedef {State & { name: string, address: string, rank: number, detail: () => Child, counts?: Summary, position?: number }} Finding */

/** @param {Cluster} cluster @param {boolean} hasAllServices @returns {Finding[]} */
function clusterFindings(cluster, hasAllServices) {
  // The rows of the services show the same, with the cause.
  const problems = problemsOf(cluster).filter(({ kind }) => !(hasAllServices && kind === "service-down"));
  return problems.map(({ tone, kind, memberId, message, advice }, position) => {
    const member = membersOf(cluster).find(({ id }) => id === memberId);
    return {
      tone,
      label: kind,
      name: member ? memberName(member) : "Cluster",
      address: href("members"),
      rank: 2 * rank({ tone }) - 1,
      detail: () => [userText(message), h("small", {}, advice)],
      position,
    };
  });
}

/** @param {Guard} guard @returns {Finding} */
function guardFinding(guard) {
  const name = scopeText(guard.scope);
  const detail = () => `For up to ${duration(guard.remainingMs)}, it ${guardEffect(guard)}.`;
  return { tone: "warn", label: "guard raised", name, address: href("guards"), rank: 1.5, detail };
}

/** @param {OriginStatus} origin @returns {Finding} */
function originFinding(origin) {
  const { name, namespace: space, copies, suspect, renewedAgoMs } = origin;
  const renewal = renewedAgoMs === null ? "" : ` for ${duration(renewedAgoMs)}`;
  const detail = () =>
    `The mirror has not renewed ${number(suspect)} of ${number(copies)} copies${renewal}. They may be outdated: check the mirror and its source.`;
  return { ...originState(origin), name: `origin ${name} in ${space}`, address: href("members"), rank: 1.5, detail };
}

/** @param {Service} service @param {number} position @returns {Finding} */
function serviceFinding(service, position) {
  const { name, namespace: space, instances, minAvailable } = service;
  const detail = () => {
    const rows =
      position < CAUSES_MAX && instances <= CAUSE_INSTANCES_MAX ? useInstances(name, space).data?.instances : null;
    const failover = failoverOrigins(rows?.map(({ instance }) => instance) ?? []);
    const worst = rows
      ?.filter(({ instance, explanation }) => (explanation || instance.weight === 0) && !instance.origin?.standby)
      .sort((one, other) => rank(instanceState(one.instance)) - rank(instanceState(other.instance)))[0];
    const cause = worst && `${worst.instance.id}: ${worst.explanation || "its weight is 0"}`;
    const states = UNAVAILABLE.filter((state) => service[state]).map((state) => `${number(service[state])} ${state}`);
    const counts = [...states, ...(isBelowMinimum(service) ? [`the minimum is ${number(minAvailable)}`] : [])].join(
      ", ",
    );
    const failedOver = failover.length > 0 && ["; failed over to ", userText(some(failover))];
    return [counts, failedOver, cause && h("small", {}, userText(cause))];
  };
  const shown = space === namespace() ? name : `${space}/${name}`;
  return {
    ...groupState(service),
    name: shown,
    address: href("services", name, {}, space),
    rank: groupRank(service),
    detail,
    counts: service,
  };
}

/** @param {string} title @param {string} page @param {State & { detail: string } | null} state */
function tile(title, page, state) {
  const { tone, label, detail } = state ?? { tone: "unknown", label: "Unknown", detail: "" };
  return h(
    "a",
    { class: "tile", href: href(page) },
    h("span", {}, title),
    h("strong", {}, icon(tone), label),
    h("span", {}, detail),
  );
}

/** @param {Summary[] | undefined} services @param {boolean} isComplete */
function serviceTiles(services, isComplete) {
  if (!services || (services.length === 0 && !isComplete))
    return [tile("Services", "services", null), tile("Instances", "hosts", null)];
  const having = (/** @type {Tone} */ tone) => services.filter((service) => groupState(service).tone === tone).length;
  const sum = (/** @type {"instances" | "available"} */ name) =>
    services.reduce((total, service) => total + service[name], 0);
  const [bad, warn, missing] = [having("bad"), having("warn"), sum("instances") - sum("available")];
  const label = `${number(having("good"))} of ${number(services.length)} healthy`;
  return [
    tile("Services", "services", {
      tone: bad ? "bad" : warn ? "warn" : "good",
      label,
      detail: `${number(bad)} failing, ${number(warn)} degraded`,
    }),
    tile("Instances", "hosts", {
      tone: missing ? "warn" : "good",
      label: `${number(sum("available"))} available`,
      detail: `${number(missing)} unavailable`,
    }),
  ];
}

/** @param {Guard[] | undefined} guards */
function guardTile(guards) {
  if (guards?.length)
    return tile("Guards", "guards", {
      tone: "warn",
      label: `${number(guards.length)} raised`,
      detail: "Lapsed instances do not expire",
    });
  const isKnown = guards && (mayReadCluster() || mayRead("*", "*"));
  return tile(
    "Guards",
    "guards",
    isKnown ? { tone: "good", label: "None raised", detail: "Leases lapse as usual" } : null,
  );
}

/** @type {Column<Finding>[]} */
const COLUMNS = [
  { title: "Name", cell: ({ name, address }) => link(address, name), sort: ({ name }) => name },
  { title: "State", cell: badge, sort: (finding) => finding.rank },
  { title: "Available", cell: ({ counts }) => counts && healthBar(counts) },
  { title: "Details", kind: "wide", cell: ({ detail }) => detail() },
];

export function overviewPage() {
  const [cluster, all, guards] = [useCluster(), useServices(""), useGuards()];
  const origins = cluster.data?.list && mayReadCluster() ? useOrigins() : null;
  const services = all.data?.services;
  const isComplete = mayRead("*", "*") && !all.data?.nextPageToken;
  const troubled = (services ?? []).filter((service) => rank(groupState(service)) <= rank({ tone: "warn" }));
  const findings = [
    ...(cluster.data ? clusterFindings(cluster.data, isComplete && !all.error) : []),
    ...(guards.data?.guards ?? []).map(guardFinding),
    ...(origins?.data?.origins ?? []).filter(({ suspect }) => suspect > 0).map(originFinding),
    ...troubled.sort((one, other) => groupRank(one) - groupRank(other)).map(serviceFinding),
  ];
  const isKnown = isComplete && mayReadCluster() && !origins?.error && Boolean(cluster.data?.status.verdict);
  const nothing = () => {
    if (!isKnown) return empty("No problem is visible", "Parts of the cluster are unknown to this page.");
    if (services?.length)
      return empty("Nothing is wrong", "All members respond, all instances are available, and no guard is raised.");
    return empty(
      "Nothing is registered yet",
      "Register a first instance:",
      "quorate register web --address 10.0.0.1 --port 8080",
    );
  };
  const pending = [cluster, all, guards, ...(origins && !origins.error ? [origins] : [])].find(({ data }) => !data);
  const summary = findings.length
    ? `${count(findings.length, isKnown ? "problem" : "visible problem")} in all namespaces, the worst first`
    : "All namespaces";
  return [
    heading("Overview", summary),
    !mayReadCluster() &&
      callout("unknown", "Failed members are missing from this page: their health needs the rule cluster-read."),
    h(
      "div",
      { class: "tiles" },
      tile("Cluster", "members", cluster.data && verdict(cluster.data)),
      serviceTiles(services, isComplete),
      guardTile(guards.data?.guards),
    ),
    card(
      "Needs attention",
      null,
      findings.length > 0 &&
        table({
          label: "Problems",
          columns: COLUMNS,
          rows: findings,
          key: ({ label, name, address, position }) => `${label} ${name} ${address} ${position}`,
          order: "State",
        }),
      pending ? loaded({ data: null, error: pending.error }, nothing) : findings.length === 0 && nothing(),
      !mayRead("*", "*") && note("Only the services that this token may read are shown and counted."),
      all.data?.nextPageToken &&
        note("The cluster has more services than this page reads. Each namespace lists its own."),
    ),
    latestChangesCard(),
  ];
}
