// One service: its instances, its timeline and its callers.

import { setMinimum } from "../actions/instances.js";
import { guardEffect, scopeText, setOverride } from "../actions/overrides.js";
import { namespace } from "../api.js";
import { scorer, searchText } from "../catalog/catalog.js";
import { mayOperate, mayRead } from "../data/access.js";
import { countsOf, failoverOrigins, groupState, instanceState, isProblem } from "../data/health.js";
import { useDepartures, useGuards, useInstances, useOverrides, useSettings } from "../data/services.js";
import {
  badge,
  button,
  callout,
  card,
  empty,
  filterField,
  forbidden,
  heading,
  healthBar,
  link,
  loaded,
  note,
  problemsSwitch,
  tabs,
  userText,
} from "../view/components.js";
import { h } from "../view/dom.js";
import { number, some } from "../view/format.js";
import { instanceTable } from "../view/instances.js";
import { href, param } from "../view/route.js";
import { callerCards } from "./callers.js";
import { chartCard } from "./chart.js";
import { overrideTable } from "./overrides.js";
import { timelineCard } from "./timeline.js";

/** @param {string} name */
export function servicePage(name) {
  if (!mayRead(name)) return [heading(userText(name), ""), card("Instances", null, forbidden("this service", "read"))];
  const [resource, settings] = [useInstances(name), useSettings(name).data?.settings];
  const instances = resource.data?.instances.map(({ instance }) => instance);
  const minAvailable = settings?.minAvailable ?? 0;
  const counts = instances &&
    settings &&
    !resource.data?.nextPageToken && {
      ...countsOf(instances),
      suspect: instances.filter((instance) => instanceState(instance).label === "suspect").length,
      failover: instances.filter((instance) => instanceState(instance).label === "active").length,
      minAvailable,
    };
  const needs = !mayOperate(name) && "operate";
  const tab = ["timeline", "callers"].includes(param("tab")) ? param("tab") : "";
  const guards = (useGuards().data?.guards ?? []).filter(({ scope }) => protects(scope, name, instances ?? []));
  const failover = failoverOrigins(instances ?? []);
  return [
    heading(
      userText(name),
      counts && [
        badge(groupState(counts)),
        healthBar(counts),
        h("span", {}, minAvailable ? `minimum ${number(minAvailable)}` : "no minimum"),
      ],
      button("Set minimum", () => setMinimum(name, minAvailable), { needs }),
      button("Set override", () => setOverride(name), { needs }),
    ),
    instances?.length === 0 &&
      callout("unknown", `No service with this name is registered in the namespace ${namespace()}.`),
    failover.length > 0 &&
      callout("warn", "Failed over: lookups return the standby copies of ", userText(some(failover)), "."),
    guards.map((guard) =>
      callout("warn", link(href("guards"), `A guard of ${scopeText(guard.scope)}`), ` ${guardEffect(guard)}.`),
    ),
    tabs("Parts of the service", [
      ["Instances", href("services", name), tab === ""],
      ["Timeline", href("services", name, { tab: "timeline" }), tab === "timeline"],
      ["Callers", href("services", name, { tab: "callers" }), tab === "callers"],
    ]),
    tab === "timeline"
      ? [chartCard(name), timelineCard(name)]
      : tab === "callers"
        ? callerCards(name)
        : instanceCards(name, resource),
  ];
}

/** @param {GuardScope} scope @param {string} name @param {Instance[]} instances */
function protects({ service, zone, namespace: space }, name, instances) {
  if (service) return service.namespace === namespace() && service.service === name;
  return zone ? instances.some((instance) => instance.zone === zone) : !space || space === namespace();
}

/** @param {string} name @param {ReturnType<typeof useInstances>} resource */
function instanceCards(name, resource) {
  const events = useDepartures(name).data?.events ?? [];
  const leftAt = new Map(events.map(({ id, atMs }) => [id, atMs]));
  const overrides = useOverrides(name).data?.overrides ?? [];
  const score = scorer(param("filter"));
  const content = loaded(resource, ({ instances, nextPageToken }) => {
    if (instances.length === 0)
      return empty("No instances", "Check the name and the namespace. The timeline shows instances that have left.");
    const rows = instances.filter(
      ({ instance }) => score(searchText(instance)) > 0 && !(param("problems") && !isProblem(instance)),
    );
    const limit =
      nextPageToken && note(`Only the first ${number(instances.length)} instances are shown. The search finds all.`);
    return [rows.length ? instanceTable(rows, { leftAt }) : empty("No instance matches the filters"), limit];
  });
  return [
    card("Instances", [problemsSwitch(), filterField("Filter instances")], content),
    overrides.length > 0 && card("Overrides", null, overrideTable(overrides, "overrides-")),
    chartCard(name),
  ];
}
