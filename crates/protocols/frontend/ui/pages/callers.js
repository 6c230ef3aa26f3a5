// The callers of a service, and the services that it looks up.

import { mayOperate } from "../data/access.js";
import { memberName, useStatus } from "../data/cluster.js";
import { useCallers, useServices } from "../data/services.js";
import { badge, callout, card, empty, forbidden, link, loaded, note, time, userText } from "../view/components.js";
import { h } from "../view/dom.js";
import { href } from "../view/route.js";
import { table } from "../view/table.js";

/** @param {Observation} observed */
function nameOf({ memberId }) {
  const member = useStatus().data?.members.find(({ id }) => id === memberId);
  return member ? memberName(member) : `member ${memberId}`;
}

/** States what a list of callers proves. @param {Callers} callers */
export function observation({ members, nextPageToken }) {
  const last = members.reduce((one, other) => ((other.sinceMs ?? Infinity) > (one.sinceMs ?? Infinity) ? other : one));
  const cause = last.dropped ? "dropped records" : "started";
  return note(
    last.sinceMs === null
      ? "The time of observation is unknown."
      : ["The complete observation began ", time(last.sinceMs), `, when ${nameOf(last)} ${cause}.`],
    " A client can keep an address without another lookup.",
    nextPageToken && " There are more callers than shown.",
  );
}

/** Names the members whose callers are missing. @param {Callers | null} data */
export function missingMembers(data) {
  const problems = (data?.members ?? [])
    .filter(({ sinceMs }) => sinceMs === null)
    .map((it) => `${nameOf(it)} does not respond`);
  const text = [...new Set(problems)].join(", ");
  return text !== "" && callout("warn", h("strong", {}, "Callers may be missing:"), ` ${text}.`);
}

/** @param {string} label @param {Caller[]} rows @param {("name" | "service")[]} ends The sides of a lookup that have a column. */
export function callerTable(label, rows, ends, prefix = "") {
  const services = new Set(useServices().data?.services.map(({ name }) => name));
  const named = (/** @type {string} */ name) =>
    services.has(name) ? link(href("services", name, { tab: "callers" }), name) : userText(name);
  /** @type {Column<Caller & { position: number }>[]} */
  const columns = [
    ...ends.map((end) => ({
      title: end === "name" ? "Caller" : "Service",
      cell: (/** @type {Caller} */ row) => named(row[end]),
      sort: (/** @type {Caller} */ row) => row[end],
    })),
    { title: "Address", cell: ({ address }) => userText(address), sort: ({ address }) => address },
    { title: "API", cell: ({ api }) => api, sort: ({ api }) => api },
    { title: "Version filter", cell: ({ version }) => userText(version), sort: ({ version }) => version },
    {
      title: "Last lookup",
      cell: ({ watching, lastLookupAtMs }) =>
        watching ? badge({ tone: "good", label: "watching now" }) : time(lastLookupAtMs),
      sort: ({ watching, lastLookupAtMs }) => (watching ? Number.MAX_SAFE_INTEGER : lastLookupAtMs),
    },
  ];
  const numbered = rows.map((row, position) => ({ ...row, position }));
  return table({
    label,
    columns,
    rows: numbered,
    key: ({ position }) => position,
    order: columns[0].title,
    prefix,
  });
}

/** @param {string} service */
export function callerCards(service) {
  if (!mayOperate(service)) return card("Used by", null, forbidden("the callers of this service", "operate"));
  const usedBy = loaded(useCallers(service), (data) => [
    data.callers.length ? callerTable("Callers", data.callers, ["name"]) : empty("No lookups were observed"),
    observation(data),
  ]);
  const uses = loaded(useCallers(), ({ callers }) => {
    const rows = callers.filter(({ name }) => name === service);
    const none = empty(
      "No lookups were observed",
      `A lookup counts here if its token, its client id or its address names ${service}.`,
    );
    return [
      rows.length ? callerTable("Used services", rows, ["service"], "uses-") : none,
      !mayOperate("*") && note("Only the services that this token may operate are shown."),
    ];
  });
  return [
    missingMembers(useCallers(service).data),
    card("Used by", null, usedBy),
    card("Uses", null, uses),
    readerCard(useCallers(service).data),
  ];
}

/** @param {Callers | null} data */
export function readerCard(data) {
  if (!data?.readers.length) return null;
  const meaning = note(
    "These clients read many services at once, so their lookups do not show which services they use.",
  );
  return card("Readers", null, callerTable("Readers", data.readers, ["name"], "readers-"), meaning);
}
