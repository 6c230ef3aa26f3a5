// Overrides and guards.

import { clearOverride, dropGuard, overrideEffect, raiseGuard, scopeText, setOverride } from "../actions/overrides.js";
import { matcher } from "../catalog/catalog.js";
import { mayOperate, mayRead, mayReadCluster } from "../data/access.js";
import { useGuards, useOverrides } from "../data/services.js";
import {
  badge,
  button,
  card,
  empty,
  filterField,
  forbidden,
  heading,
  link,
  loaded,
  note,
  time,
  unknown,
  userText,
} from "../view/components.js";
import { duration, number } from "../view/format.js";
import { href, param } from "../view/route.js";
import { table } from "../view/table.js";

/** @type {Column<Override>[]} */
const OVERRIDE_COLUMNS = [
  { title: "Effect", cell: (override) => userText(overrideEffect(override)), sort: overrideEffect },
  {
    title: "Service",
    cell: ({ target: { service } }) => (service ? link(href("services", service), service) : "all services"),
    sort: ({ target }) => target.service,
  },
  { title: "Reason", kind: "wide", cell: ({ reason }) => userText(reason) },
  { title: "Set", cell: ({ setAtMs }) => time(setAtMs), sort: ({ setAtMs }) => setAtMs },
  {
    title: "Expires",
    cell: ({ remainingMs: ms }) => (ms === null ? "never" : `in ${duration(ms)}`),
    sort: ({ remainingMs }) => remainingMs ?? Number.MAX_SAFE_INTEGER,
  },
  {
    title: "Actions",
    kind: "actions",
    cell: (override) =>
      button("Clear", () => clearOverride(override), {
        of: overrideEffect(override),
        needs: !mayOperate(override.target.service || "*") && "operate",
      }),
  },
];

/** @param {Override[]} rows */
export const overrideTable = (rows, prefix = "") =>
  table({
    label: "Overrides",
    columns: OVERRIDE_COLUMNS,
    rows,
    key: ({ target }) => JSON.stringify(target),
    order: "-Set",
    prefix,
  });

export function overridesPage() {
  const add = button("Set override", () => setOverride(), { kind: "primary", needs: !mayOperate(null) && "operate" });
  const title = heading(
    "Overrides",
    "An override takes an instance, a version or a zone out of traffic, or changes a weight.",
    add,
  );
  if (!mayRead(null)) return [title, card("All overrides", null, forbidden("the services of this namespace", "read"))];
  const matches = matcher(param("filter"));
  const content = loaded(useOverrides(), ({ overrides, nextPageToken }) => {
    // An override without a service applies to every service that the filter can name.
    const rows = overrides.filter(
      (row) =>
        !row.target.service || matches(`${row.target.service} ${overrideEffect(row)} ${row.reason}`.toLowerCase()),
    );
    const none = overrides.length
      ? empty("No override matches the filter")
      : empty("No overrides", "Instances get traffic as their owners have registered them.");
    return [
      rows.length ? overrideTable(rows) : none,
      nextPageToken && note(`Only the first ${number(overrides.length)} overrides are shown.`),
    ];
  });
  return [
    title,
    card(
      "All overrides",
      filterField("Filter overrides"),
      content,
      !mayRead("*") && note("Only the overrides of services that this token may read are shown."),
    ),
  ];
}

/** @type {Record<string, string>} */
const CAUSES = {
  share: "many leases lapsed at once",
  floor: "the protected minimum was reached",
  operator: "an operator raised it",
};

/** The service and the namespace that a guard protects; `*` stands for all. @param {GuardScope} scope @returns {[string, string]} */
const covered = ({ service, namespace }) => (service ? [service.service, service.namespace] : ["*", namespace ?? "*"]);

/** @type {Column<Guard>[]} */
const GUARD_COLUMNS = [
  { title: "Protects", cell: ({ scope }) => userText(scopeText(scope)), sort: ({ scope }) => scopeText(scope) },
  { title: "Cause", kind: "wide", cell: ({ cause }) => badge({ tone: "warn", label: CAUSES[cause] ?? cause }) },
  {
    title: "Suspect",
    kind: "number",
    cell: ({ scope, suspect, leased }) =>
      mayReadCluster() || mayRead(...covered(scope)) ? `${number(suspect)} of ${number(leased)}` : unknown(),
  },
  {
    title: "Ends within",
    kind: "number",
    cell: ({ remainingMs }) => duration(remainingMs),
    sort: ({ remainingMs }) => remainingMs,
  },
  {
    title: "Actions",
    kind: "actions",
    cell: (guard) =>
      button("Drop", () => dropGuard(guard), {
        of: scopeText(guard.scope),
        needs: !mayOperate(...covered(guard.scope)) && "operate",
      }),
  },
];

export function guardsPage() {
  const isComplete = mayReadCluster() || mayRead("*", "*");
  const none = isComplete
    ? empty("No guard is raised", "Raise one before maintenance of the network.")
    : empty("No guard is visible");
  const content = loaded(useGuards(), ({ guards }) =>
    guards.length
      ? table({
          label: "Guards",
          columns: GUARD_COLUMNS,
          rows: guards,
          key: ({ scope }) => scopeText(scope),
          order: "Protects",
        })
      : none,
  );
  const raise = button("Raise guard", raiseGuard, { kind: "primary", needs: !mayOperate(null) && "operate" });
  return [
    heading(
      "Guards",
      "When many leases lapse at once, a guard keeps their instances from expiring. They get traffic only while their service has too few live ones, or if an operator raised the guard.",
      raise,
    ),
    card(
      "Raised guards",
      null,
      content,
      !isComplete && note("Only the guards of services that this token may read are shown."),
    ),
  ];
}
