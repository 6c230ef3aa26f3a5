// The services of the namespace.

import { namespace } from "../api.js";
import { matcher } from "../catalog/catalog.js";
import { mayRead } from "../data/access.js";
import { groupRank, groupState } from "../data/health.js";
import { useServices } from "../data/services.js";
import {
  badge,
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
  userText,
} from "../view/components.js";
import { count, number } from "../view/format.js";
import { href, param } from "../view/route.js";
import { table } from "../view/table.js";

/** @type {Column<Summary>[]} */
const COLUMNS = [
  { title: "Service", cell: ({ name }) => link(href("services", name), name), sort: ({ name }) => name },
  { title: "State", cell: (service) => badge(groupState(service)), sort: groupRank },
  { title: "Available", cell: healthBar, sort: ({ available }) => available },
  {
    title: "Minimum",
    kind: "number",
    cell: ({ minAvailable }) => minAvailable || userText(""),
    sort: ({ minAvailable = 0 }) => minAvailable,
  },
];

/** @param {Summary[]} rows */
export const serviceTable = (rows, prefix = "", order = "State") =>
  table({ label: "Services", columns: COLUMNS, rows, key: ({ name }) => name, order, prefix });

export function servicesPage() {
  if (!mayRead(null))
    return [heading("Services", ""), card("All services", null, forbidden("the services of this namespace", "read"))];
  const resource = useServices();
  const all = resource.data?.services;
  const instances = all?.reduce((sum, service) => sum + service.instances, 0) ?? 0;
  const matches = matcher(param("filter"));
  const content = loaded(resource, ({ services, nextPageToken }) => {
    const command = `quorate register web --address 10.0.0.1 --port 8080 --namespace ${namespace()}`;
    if (services.length === 0) return empty("No services", "Register a first instance:", command);
    const rows = services.filter(
      (service) => matches(service.name.toLowerCase()) && !(param("problems") && groupState(service).tone === "good"),
    );
    return [
      rows.length ? serviceTable(rows) : empty("No service matches the filters"),
      nextPageToken && note(`Only the first ${number(services.length)} services are shown.`),
    ];
  });
  return [
    heading("Services", all && `${count(all.length, "service")} with ${count(instances, "instance")}`),
    card(
      "All services",
      [problemsSwitch(), filterField("Filter by name")],
      content,
      !mayRead("*") && note("Only the services that this token may read are shown and counted."),
    ),
  ];
}
