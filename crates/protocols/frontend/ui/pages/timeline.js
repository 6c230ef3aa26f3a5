// What changed, why, and by whom: in a service, a namespace or the cluster.

import { namespace } from "../api.js";
import { mayOperate, mayRead, mayReadCluster, mayReadKey } from "../data/access.js";
import { absoluteTime, useEvents } from "../data/timeline.js";
import { actions, button, callout, card, empty, heading, link, loaded, note, paramSwitch } from "../view/components.js";
import { field } from "../view/dialog.js";
import { h, typed } from "../view/dom.js";
import { eventTable } from "../view/events.js";
import { localTime } from "../view/format.js";
import { href, param, route, setParams } from "../view/route.js";

const PAGE_SIZE = 50;

/** The lines on the start page. */
const LATEST_SIZE = 6;

const SERVICE_KINDS = ["instance", "entered", "left", "deployment", "override", "guard", "failover", "settings"];
const KINDS = [...SERVICE_KINDS, "key", "lock", "member", "leader", "quota", "access"];

const FILTERS = ["kind", "since", "until", "address", "filter"];

/** The parameters that are only valid for one page of one selection. */
const FIRST_PAGE = { older: "", open: "", part: "" };

const TIME_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** Changes filters, and returns to the newest events. @param {Record<string, string>} changes */
export const setFilters = (changes) => setParams({ ...FIRST_PAGE, ...changes });

/** A field that applies its text on Enter, or when it loses the focus. @param {string} label @param {string} name @param {string} placeholder */
function textField(label, name, placeholder) {
  const onchange = (/** @type {Event} */ event) => setFilters({ [name]: typed(event).trim() });
  return field(label, { placeholder, value: param(name), onchange });
}

/** The address gets the time in UTC, so that a link means the same everywhere. @param {string} label @param {string} name @param {string} placeholder */
function timeField(label, name, placeholder) {
  const atMs = param(name).endsWith("Z") && Date.parse(param(name));
  const onchange = (/** @type {Event} */ event) => setFilters({ [name]: absoluteTime(typed(event).trim(), name) });
  return field(label, {
    placeholder,
    value: atMs ? localTime(atMs).slice(0, param(name).length - 1) : param(name),
    onchange,
  });
}

/** @param {string[]} kinds */
function filterFields(kinds) {
  const options = [...new Set(["", ...kinds, param("kind")])].map((value) => h("option", { value }, value || "all"));
  const onchange = (/** @type {Event} */ event) => setFilters({ kind: typed(event) });
  return h(
    "div",
    { class: "filters", role: "group", "aria-label": "Filters" },
    timeField("Since", "since", "10m, 03:12 or a date"),
    timeField("Until", "until", "now"),
    h("label", {}, "Kind", h("select", { value: param("kind"), onchange }, options)),
    textField("Address", "address", "host or host:port"),
    textField("Words", "filter", "name, cause or author"),
  );
}

/** A pause ends the period at the newest event, so that lines stop moving. @param {Timeline | null} timeline */
function pauseButton(timeline) {
  if (param("until")) return button("Follow", () => setFilters({ until: "" }));
  const newest = !param("older") && timeline?.events.at(-1);
  if (!newest) return null;
  // An age would move on, and pass the end.
  const since = timeline?.periodStartMs ? new Date(timeline.periodStartMs).toISOString() : "";
  return button("Pause", () => setParams({ since, until: new Date(newest.atMs).toISOString() }));
}

/** Pages are links, so that the browser's history leads back to newer ones. @param {Timeline | null} timeline */
function footer(timeline) {
  const { page, item, params } = route();
  const turn = (/** @type {string} */ text, /** @type {string} */ older) =>
    h("a", { class: "button", href: href(page, item, { ...params, ...FIRST_PAGE, older }) }, text);
  const text = [
    timeline?.sinceMs ? `The timeline begins at ${localTime(timeline.sinceMs)}. ` : "",
    timeline?.dropped && "Earlier events are not stored. ",
    `Times are in ${TIME_ZONE}.`,
  ];
  const next = timeline?.nextPageToken;
  return h(
    "div",
    { class: "pager wrapped" },
    h("span", {}, text),
    actions(param("older") && turn("Newest", ""), next && turn("Older", next)),
  );
}

/** @param {string} service Empty for all services. @param {string} space */
function permissionNote(service, space) {
  const isPartial = !service && !(mayRead("*", space) && mayReadKey("*", space) && mayReadCluster());
  const lacksAuthors = !mayOperate(service || "*", space);
  return (
    (isPartial || lacksAuthors) &&
    note(
      isPartial && "Only the events that this token may read are shown. ",
      lacksAuthors && "Authors need the rule operate.",
    )
  );
}

/** The events of a service; without one, of the namespace or the cluster. */
export function timelineCard(service = "") {
  const isAll = !service && param("all") !== "";
  const query = {
    ...(isAll ? { allNamespaces: true } : { namespace: namespace(), service }),
    since: absoluteTime(param("since"), "since"),
    until: absoluteTime(param("until"), "until"),
    kinds: param("kind"),
    address: param("address"),
    // A summary would hide the words of its events.
    grouped: !param("filter"),
    pageToken: param("older"),
  };
  const resource = useEvents(query, PAGE_SIZE, param("filter"));
  const isFiltered = FILTERS.some(param);
  const none = (/** @type {Timeline} */ { nextPageToken }) => {
    if (nextPageToken) return empty("No match so far", "Older events have not been searched yet.");
    return empty(param("older") ? "No older events" : isFiltered ? "No event matches the filters" : "No events");
  };
  const clear = () => setFilters(Object.fromEntries(FILTERS.map((name) => [name, ""])));
  return card(
    "Events",
    [
      !service && paramSwitch("All namespaces", "all", FIRST_PAGE),
      isFiltered && button("Clear filters", clear),
      pauseButton(resource.data),
    ],
    filterFields(service ? SERVICE_KINDS : KINDS),
    resource.error?.reason === "INVALID_ARGUMENT"
      ? h("div", { class: "padded", role: "alert" }, callout("bad", resource.error.message))
      : loaded(resource, (timeline) => eventTable("Events", timeline, query) ?? none(timeline)),
    footer(resource.data),
    permissionNote(service, isAll ? "*" : namespace()),
  );
}

export function timelinePage() {
  const scope = param("all") ? "all namespaces" : `the namespace ${namespace()}`;
  return [heading("Timeline", `Changes in ${scope} and of the cluster, the newest first`), timelineCard()];
}

export function latestChangesCard() {
  const query = { allNamespaces: true, grouped: true };
  return card(
    "Latest changes",
    link(href("timeline", "", { all: 1 }), "Open the timeline"),
    loaded(
      useEvents(query, LATEST_SIZE),
      (timeline) => eventTable("Latest changes", timeline, query) ?? empty("No recent change is visible"),
    ),
    permissionNote("", "*"),
  );
}
