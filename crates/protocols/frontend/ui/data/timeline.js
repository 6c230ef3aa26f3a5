// The resources of the timeline: pages of events, and the chart of a service.

import { namespace } from "../api.js";
import { matcher } from "../catalog/catalog.js";
import { localTime } from "../view/format.js";
import { read, use } from "./resources.js";

/** A member ends a long scan with a short page. After this many requests, the user decides whether to continue. */
const REQUESTS_MAX = 5;

/** The events of each request while the page searches for words, which members cannot do. */
const SEARCH_PAGE_SIZE = 200;

/** A day, a time of day, or both, without an offset. */
const LOCAL_TIME = /^(?:(\d{4}-\d\d-\d\d)|(today|yesterday))?[ t]*(\d\d?:\d\d(?::[\d.]+)?)?$/;

/**
 * Adds the date and the browser's time zone to a time, because members would read it as UTC. It keeps its precision, so that
 * the member includes the minute or second that `until` names. Other texts stay as they are: the member parses or refuses them.
 * @param {string} text @param {string} bound "since" or "until"
 */
export function absoluteTime(text, bound) {
  const [, day, name, clock] = LOCAL_TIME.exec(text.toLowerCase()) ?? [];
  if (!day && !name && !clock) return text;
  const time = clock?.replace(/^\d:/, "0$&") ?? (bound === "until" ? "23:59" : "00:00");
  const wanted = day ?? localTime(Date.now()).slice(0, 10);
  const date = new Date(`${wanted}T${time}`);
  // Browsers read February 30 as a day in March.
  if (Number.isNaN(date.getTime()) || !localTime(date.getTime()).startsWith(wanted)) return text;
  if (name === "yesterday" || (!day && !name && date.getTime() > Date.now())) date.setDate(date.getDate() - 1);
  return `${date
    .toISOString()
    .slice(0, -1)
    .slice(0, "2026-01-31T".length + time.length)}Z`;
}

/** @param {TimelineEvent} event */
const searchText = ({ service, key, id, category, action, explanation, addresses, author }) =>
  [service, key, id, category, action, explanation, ...addresses, ...Object.values(author ?? {})]
    .join(" ")
    .toLowerCase();

/**
 * About `size` events that contain all `words`, the oldest first.
 * @param {Params} query @param {number} size @returns {Resource<Timeline>}
 */
export function useEvents(query, size, words = "") {
  const load = async (/** @type {import("./resources.js").Get} */ get) => {
    const matches = matcher(words);
    /** @type {Pick<Timeline, "events" | "gaps">} */
    const found = { events: [], gaps: [] };
    for (let requests = 1, pageToken = query.pageToken; ; requests += 1) {
      const pageSize = words ? SEARCH_PAGE_SIZE : size - found.events.length;
      const page = /** @type {Timeline} */ (await get("events", { ...query, pageSize, pageToken }));
      const events = page.events.filter((event) => matches(searchText(event)));
      found.events = query.revision ? [...found.events, ...events] : [...events, ...found.events];
      found.gaps.push(...page.gaps);
      pageToken = page.nextPageToken;
      if (!pageToken || found.events.length >= size || requests === REQUESTS_MAX) return { ...page, ...found };
    }
  };
  return use(`events ${JSON.stringify([query, size, words])}`, load, "scan");
}

/** @param {string} service @param {string} since @param {string} until @returns {Resource<Chart>} */
export const useChart = (service, since, until) =>
  read(
    "services/_/chart",
    { namespace: namespace(), service, since: absoluteTime(since, "since"), until: absoluteTime(until, "until") },
    [],
    "scan",
  );
