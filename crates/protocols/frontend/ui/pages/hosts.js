// The addresses at which instances run.

import { setHostAvailability } from "../actions/instances.js";
import { useCatalog } from "../catalog/client.js";
import { mayDrain, mayRead } from "../data/access.js";
import { countsOf, groupRank, groupState } from "../data/health.js";
import {
  badge,
  button,
  card,
  empty,
  filterField,
  forbidden,
  heading,
  healthBar,
  link,
  loaded,
  note,
  userText,
} from "../view/components.js";
import { count, number, some } from "../view/format.js";
import { instanceTable } from "../view/instances.js";
import { href, param } from "../view/route.js";
import { table } from "../view/table.js";

/** @type {Column<Host>[]} */
const COLUMNS = [
  { title: "Host", cell: ({ address }) => link(href("hosts", address), address), sort: ({ address }) => address },
  { title: "State", cell: (host) => badge(groupState(host)), sort: groupRank },
  { title: "Available", cell: healthBar, sort: ({ available }) => available },
  { title: "Zones", cell: ({ zones }) => userText(some(zones)), sort: ({ zones }) => zones[0] ?? "" },
  { title: "Services", kind: "wide", cell: ({ services }) => userText(some(services)) },
];

/** States what a result of the catalog leaves out. @param {number} shown @param {number} total */
export const omissions = (shown, total) => [
  shown < total && note(`Only ${number(shown)} of ${number(total)} are shown. More words narrow the result.`),
  !mayRead("*") && note("Only the services that this token may read are shown and counted."),
];

export function hostsPage() {
  if (!mayRead(null))
    return [heading("Hosts", ""), card("All hosts", null, forbidden("the services of this namespace", "read"))];
  const resource = useCatalog({ kind: "hosts", text: param("filter") });
  const none = param("filter")
    ? empty("No host matches the filter")
    : empty("No hosts", "A host appears when an instance registers with its address.");
  const order = param("filter") ? "" : "State";
  const content = loaded(resource, ({ hosts, total }) => [
    total ? table({ label: "Hosts", columns: COLUMNS, rows: hosts, key: ({ address }) => address, order }) : none,
    omissions(hosts.length, total),
  ]);
  return [
    heading("Hosts", resource.data && count(resource.data.total, "host")),
    card("All hosts", filterField("Filter hosts"), content),
  ];
}

/** @param {string} address */
function hostButtons(address) {
  const needs = !mayDrain(null) && "register or operate";
  const verbs = /** @type {const} */ (["Enable", "Drain", "Disable"]);
  return verbs.map((verb) => button(`${verb} host`, () => setHostAvailability(verb, address), { needs }));
}

/** @param {string} address */
export function hostPage(address) {
  if (!mayRead(null))
    return [
      heading(userText(address), ""),
      card("Instances", null, forbidden("the services of this namespace", "read")),
    ];
  const resource = useCatalog({ kind: "host", text: address });
  const { instances: all = [], total: instances = 0 } = resource.data ?? {};
  const counts = countsOf(all);
  const content = loaded(resource, () => [
    instances
      ? instanceTable(all.map((instance) => ({ instance })))
      : empty("No instances", "No instance of this namespace has this address."),
    omissions(all.length, instances),
  ]);
  const isCounted = instances > 0 && all.length === instances;
  const hasOnlyCopies = isCounted && all.every(({ origin }) => origin);
  return [
    heading(
      userText(address),
      isCounted && [badge(groupState(counts)), healthBar(counts)],
      hasOnlyCopies || instances === 0 ? null : hostButtons(address),
    ),
    card("Instances", null, content),
  ];
}
