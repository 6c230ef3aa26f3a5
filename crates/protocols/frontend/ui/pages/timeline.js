// When the instances of a service entered and left the responses, and why.

import { matcher } from "../catalog/catalog.js";
import { useTimeline } from "../data/services.js";
import { badge, card, empty, filterField, link, loaded, note, time, userText } from "../view/components.js";
import { h } from "../view/dom.js";
import { href, param } from "../view/route.js";
import { table } from "../view/table.js";

/** @type {Record<string, Tone>} */
const TONES = { entered: "good", left: "bad", kept: "warn", "guard-raised": "warn", gap: "unknown" };

/** @param {string} service */
export function timelineCard(service) {
  /** @type {Column<TimelineEvent & { position: number }>[]} */
  const columns = [
    {
      title: "Time",
      cell: ({ atMs }) => [time(atMs), h("small", {}, new Date(atMs).toLocaleString())],
      sort: ({ position }) => position,
    },
    {
      title: "Event",
      cell: ({ kind }) => badge({ tone: TONES[kind] ?? "idle", label: kind.replaceAll("-", " ") }),
      sort: ({ kind }) => kind,
    },
    {
      title: "Instance",
      cell: ({ id }) => (id ? link(href("services", service, { instance: id }), id) : userText("")),
      sort: ({ id }) => id,
    },
    { title: "Cause", kind: "wide", cell: ({ explanation }) => userText(explanation) },
  ];
  const matches = matcher(param("filter"));
  const content = loaded(useTimeline(service), ({ events, sinceMs }) => {
    const rows = events
      .map((event, position) => ({ ...event, position }))
      .filter(({ id, kind, explanation }) => matches(`${id} ${kind} ${explanation}`.toLowerCase()));
    const none = empty(
      events.length ? "No event matches the filter" : "No events",
      "Events appear when instances enter or leave the responses.",
    );
    return [
      rows.length ? table({ label: "Events", columns, rows, key: ({ position }) => position, order: "-Time" }) : none,
      note("The history of this member began ", time(sinceMs), "."),
    ];
  });
  return card("Timeline", filterField("Filter events"), content);
}
