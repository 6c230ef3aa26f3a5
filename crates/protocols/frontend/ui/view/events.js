// The table of events, with gaps and expandable lines.

import { namespace } from "../api.js";
import { mayOperate } from "../data/access.js";
import { useEvents } from "../data/timeline.js";
import { actions, badge, button, chips, empty, facts, link, loaded, time, unknown, userText } from "./components.js";
import { h } from "./dom.js";
import { count, localTime, number } from "./format.js";
import { href, param, setParams } from "./route.js";
import { table } from "./table.js";

/** The events on each page of an expanded summary. */
const PART_SIZE = 25;

/** @type {Record<string, Tone>} */
const TONES = {
  "instance entered": "good",
  "instance left": "bad",
  "instance kept": "warn",
  "guard raised": "warn",
  "failover started": "warn",
  "lock broken": "warn",
  "lock expired": "warn",
};

/** The pages that show the objects of a category, apart from services and keys. @type {Record<string, string>} */
const PAGES = {
  member: "members",
  leader: "members",
  guard: "guards",
  override: "overrides",
  quota: "usage",
  access: "access",
};

/** @typedef {{ key: string, revision: number } & ({ event: TimelineEvent, gap?: never } | { event?: never, gap: TimelineGap })} Line */

/** The newest first. The keys do not change when events are added. @param {Timeline} timeline @returns {Line[]} */
function linesOf({ events, gaps }) {
  let position = 0;
  const lines = [...events].reverse().map((event, index, all) => {
    position = all[index - 1]?.revision === event.revision ? position + 1 : 0;
    return { key: `${event.revision}.${position}`, revision: event.revision, event };
  });
  const missing = gaps.map((gap, index) => ({ key: `gap ${index}`, revision: gap.lastRevision, gap }));
  return [...lines, ...missing].sort((one, other) => other.revision - one.revision);
}

/** @param {TimelineEvent} event */
function kind(event) {
  const name = `${event.category} ${event.action.replace("guard-", "")}`;
  const label = event.count > 1 ? count(event.count, "event") : name;
  return TONES[name] ? badge({ tone: TONES[name], label }) : h("span", { class: "badge idle" }, label);
}

/** @param {TimelineEvent} event */
function subject({ namespace: space, service, key, id, category }) {
  const elsewhere = space !== namespace() && h("small", {}, `in ${space}`);
  if (key) return [link(href("keys", key, {}, space), key), elsewhere];
  if (service)
    return [link(href("services", service, { instance: id }, space), id ? `${service}/${id}` : service), elsewhere];
  const name = space ? `namespace ${space}` : id ? `member ${id}` : "cluster";
  return PAGES[category] ? link(href(PAGES[category], "", {}, space || namespace()), name) : userText(name);
}

/** A dash only if the event certainly has no author: entries without a time have not recorded one. @param {TimelineEvent} event */
function authorOf({ author, service, namespace: space, localTime: isLocal }) {
  if (!author) return !isLocal && mayOperate(service || "*", space || "*") ? userText("") : unknown();
  const caller = (author.tokenId && author.name) || author.address;
  return [userText(author.tokenId || author.name), caller && h("small", {}, userText(caller))];
}

/** @param {TimelineGap} gap */
function gapText({ firstRevision, lastRevision, sinceMs, untilMs }) {
  const period = `${sinceMs ? `between ${localTime(sinceMs)} and` : "before"} ${localTime(untilMs)}`;
  return `This member lacks the events of revisions ${firstRevision} to ${lastRevision}, ${period}.`;
}

/** @param {Line} line */
function timeCell({ key, event, gap }) {
  if (!event) return h("span", { class: "indented" }, localTime(gap.untilMs));
  const isOpen = param("open") === key;
  const onclick = () => setParams({ open: isOpen ? "" : key, part: "" });
  return [
    h(
      "button",
      { type: "button", class: "disclosure", "aria-expanded": String(isOpen), onclick },
      localTime(event.atMs),
    ),
    h("small", { class: "indented" }, time(event.atMs), event.localTime && ", member's clock"),
  ];
}

/** @type {Column<Line>[]} */
const CHANGE_COLUMNS = [
  { title: "Event", cell: ({ event }) => (event ? kind(event) : badge({ tone: "unknown", label: "gap" })) },
  { title: "Subject", cell: ({ event }) => event && subject(event) },
  { title: "Cause", kind: "wide", cell: ({ event, gap }) => (event ? userText(event.explanation) : gapText(gap)) },
];

/** @type {Column<Line>[]} */
const COLUMNS = [
  { title: "Time", cell: timeCell },
  ...CHANGE_COLUMNS,
  { title: "Author", cell: ({ event }) => event && authorOf(event) },
];

/** @param {TrafficTarget | null} target */
function targetText(target) {
  if (!target) return "not in responses";
  const { endpoint, version, zone, weight } = target;
  const parts = [
    endpoint && `${endpoint.address} port ${endpoint.port}`,
    version && `version ${version}`,
    zone && `zone ${zone}`,
  ];
  return userText([...parts.filter(Boolean), `weight ${number(weight)}`].join(", "));
}

/** @param {TimelineEvent} event */
function eventFacts({ revision, atMs, author, addresses, before, after }) {
  /** @type {[string, Child][]} */
  const entries = [
    ["Revision", String(revision)],
    ["Time in UTC", new Date(atMs).toISOString()],
    ["From", author?.address],
    ["Roles", author?.team && userText(author.team)],
    ["Addresses", addresses.length > 0 && chips(addresses)],
    ["Before", (before || after) && targetText(before)],
    ["After", (before || after) && targetText(after)],
  ];
  return facts(entries.filter(([, value]) => value));
}

/** The events that a summary stands for, causes first. @param {TimelineEvent} summary @param {Params} query */
function parts(summary, query) {
  const { revision } = summary;
  const resource = useEvents({ ...query, revision, grouped: null, pageToken: param("part") }, PART_SIZE);
  const next = resource.data?.nextPageToken;
  const content = loaded(resource, (timeline) => {
    const rows = linesOf(timeline).reverse();
    if (rows.length === 0) return empty("These events are no longer in the timeline");
    const label = `Events of revision ${revision}`;
    return table({ label, columns: CHANGE_COLUMNS, rows, key: ({ key }) => key, pageRows: rows.length });
  });
  const buttons = actions(
    param("part") && button("First", () => setParams({ part: "" })),
    next && button("Next", () => setParams({ part: next })),
  );
  return h(
    "div",
    { class: "card parts" },
    content,
    h("div", { class: "pager" }, count(summary.count, "event"), buttons),
  );
}

/** Returns null without events and gaps. `query` has selected them. @param {string} label @param {Timeline} timeline @param {Params} query */
export function eventTable(label, timeline, query) {
  const rows = linesOf(timeline);
  if (rows.length === 0) return null;
  const details = (/** @type {Line} */ { key, event }) =>
    event && key === param("open") && [eventFacts(event), event.count > 1 && parts(event, query)];
  return h(
    "div",
    { class: "events" },
    table({ label, columns: COLUMNS, rows, key: ({ key }) => key, details, pageRows: rows.length }),
  );
}
