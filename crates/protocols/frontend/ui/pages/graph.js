// Which service uses which.

import { matcher } from "../catalog/catalog.js";
import { mayOperate } from "../data/access.js";
import { groupState } from "../data/health.js";
import { useCallers, useServices } from "../data/services.js";
import { card, empty, filterField, forbidden, heading, loaded, note, SHAPES } from "../view/components.js";
import { h } from "../view/dom.js";
import { count, number } from "../view/format.js";
import { layOut, NODE } from "../view/layers.js";
import { href, param } from "../view/route.js";
import { callerTable, missingMembers, observation, readerCard } from "./callers.js";

/** A larger drawing cannot be read. */
const EDGES_MAX = 60;

/** A wider drawing scrolls instead of shrinking, which would make its text too small. */
const FITTED_WIDTH_MAX = 1400;

/** The characters of a name that fit a node. */
const NAME_MAX = 17;

export function graphPage() {
  const title = heading("Graph", "An arrow leads from a caller to a service that it looks up.");
  if (!mayOperate(null)) return [title, card("Services and callers", null, forbidden("callers", "operate"))];
  const [resource, services] = [useCallers(), useServices()];
  const matches = matcher(param("filter"));
  const rows = resource.data?.callers.filter(({ name, service }) => matches(`${name} ${service}`.toLowerCase())) ?? [];
  const pairs = new Map(
    rows
      .filter(({ name, service }) => name !== service)
      .map(({ name, service }) => [`${service}/${name}`, { from: name, to: service }]),
  );
  const edges = [...pairs.values()];
  const none = param("filter")
    ? empty("No lookup matches the filter")
    : empty("No lookups were observed", "Arrows appear when clients resolve or watch services.");
  const content = loaded(resource, (data) => [
    edges.length ? loaded(services, (list) => drawing(edges.slice(0, EDGES_MAX), list.services)) : none,
    edges.length > EDGES_MAX &&
      note(`The drawing has ${EDGES_MAX} of ${count(edges.length, "arrow")}. Filter by a name to see its neighbours.`),
    !mayOperate("*") && note("Only the callers of services that this token may operate are shown."),
    observation(data),
  ]);
  return [
    title,
    missingMembers(resource.data),
    card("Services and callers", filterField("Filter by name"), content),
    rows.length > 0 && card("Lookups", null, callerTable("Lookups", rows, ["name", "service"])),
    readerCard(resource.data),
  ];
}

/** @param {{ from: string, to: string }[]} edges @param {Summary[]} services */
function drawing(edges, services) {
  const { nodes, paths, width, height } = layOut(edges);
  const summaries = new Map(services.map((service) => [service.name, service]));
  const used = new Set(edges.map(({ to }) => to));
  const boxes = nodes.map(({ name, x, y }) => {
    const summary = summaries.get(name);
    const tone = summary ? groupState(summary).tone : used.has(name) ? "bad" : "unknown";
    const text = summary
      ? `${number(summary.available)} of ${number(summary.instances)} available`
      : used.has(name)
        ? "not registered"
        : "client";
    const parts = [
      name.length > NAME_MAX && h("title", {}, name),
      h("rect", { width: NODE.width, height: NODE.height, rx: 8 }),
      h("path", { class: `icon ${tone}`, d: SHAPES[tone], transform: "translate(12 13)" }),
      h("text", { x: 32, y: 24 }, name.length > NAME_MAX ? `${name.slice(0, NAME_MAX - 1)}…` : name),
      h("text", { x: 32, y: 41, class: "counts" }, text),
    ];
    const box = h("g", { class: `node ${tone}`, transform: `translate(${x} ${y})` }, parts);
    return summary || used.has(name) ? h("a", { href: href("services", name) }, box) : box;
  });
  const arrow = h(
    "marker",
    { id: "arrow", viewBox: "0 0 8 8", refX: 8, refY: 4, markerWidth: 6, markerHeight: 6, orient: "auto" },
    h("path", { d: "M0 0l8 4-8 4z" }),
  );
  const svg = h(
    "svg",
    { width, height, viewBox: `0 0 ${width} ${height}`, class: width <= FITTED_WIDTH_MAX && "fitted" },
    arrow,
    paths.map((d) => h("path", { class: "edge", d, "marker-end": "url(#arrow)" })),
    boxes,
  );
  return h("div", { class: "graph", tabindex: "0", role: "group", "aria-label": "Drawing of the lookups" }, svg);
}
