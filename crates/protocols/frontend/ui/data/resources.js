// Reads what the current page shows, and keeps it up to date. Nothing else is read, and a hidden tab reads nothing.

import { problemOf, send, url } from "../api.js";
import { redraw } from "../view/dom.js";

/** The shortest time between two reads of a resource. */
const READ_MS = 2000;

/** The same for resources that are costly and rarely change. */
const RARE_MS = 10_000;

/** Large resources are read less often, so that a tab costs a member little. */
const BYTES_PER_MS = 50;

/** After a scan of the timeline, a tab waits this many times as long as the scan took. */
const SCAN_PAUSE_FACTOR = 5;

/** While the revision stays the same, only remaining times and loads change. */
const UNCHANGED_MS = 30_000;

/** Lists end after this many pages, each of 1,000 items or 1 MiB. */
const PAGES_MAX = 20;

/**
 * @typedef {"volatile" | "normal" | "rare" | "scan"} Pace A volatile resource changes without a new revision.
 * @typedef {(path: string, params?: Params, lists?: string[]) => Promise<unknown>} Get
 * @typedef {{ load: (get: Get) => Promise<unknown>, pace: Pace, isUsed: boolean, isLoading: boolean,
 *   readAt: number, pauseMs: number, revision: string, writes: number } & Resource<unknown>} Entry
 */

/** @type {Map<string, Entry>} */
const entries = new Map();
let revision = "";
let writes = 0;

/** @param {Header} header */
export function noteRevision(header) {
  revision = `${header.epoch}-${header.revision}`;
}

/**
 * The state of a resource, which is read for as long as pages use it.
 * @template T @param {string} key @param {Entry["load"]} load @param {Pace} pace @returns {Resource<T>}
 */
export function use(key, load, pace = "normal") {
  let entry = entries.get(key);
  if (!entry) {
    entry = {
      load,
      pace,
      isUsed: true,
      isLoading: false,
      readAt: 0,
      pauseMs: 0,
      revision,
      writes,
      data: null,
      error: null,
    };
    entries.set(key, entry);
    refresh(entry);
  }
  entry.isUsed = true;
  return /** @type {Resource<T>} */ (entry);
}

/**
 * The response of a route. The fields that `lists` names contain the items of all pages; without any, one page is read.
 * @template T @param {string} path @param {Params} params @param {string[]} lists @param {Pace} pace
 * @returns {Resource<T>}
 */
export const read = (path, params = {}, lists = [], pace = "normal") =>
  use(url(path, params), (get) => get(path, params, lists), pace);

/** Forgets the resources that no page has used since the last call. */
export function dropUnused() {
  for (const [key, entry] of entries) {
    if (!entry.isUsed) entries.delete(key);
    entry.isUsed = false;
  }
}

/** Reads all resources again, after a write of this tab. */
export function readAgain() {
  writes += 1;
  readDue();
}

/** Reads the resources that may have changed. */
export function readDue() {
  if (document.hidden) return;
  for (const entry of entries.values()) {
    const age = performance.now() - entry.readAt;
    const mayHaveChanged =
      entry.pace === "volatile" || entry.error || entry.revision !== revision || age > UNCHANGED_MS;
    if (!entry.isLoading && (entry.writes !== writes || (mayHaveChanged && age > entry.pauseMs))) refresh(entry);
  }
}

/** @param {Entry} entry */
async function refresh(entry) {
  Object.assign(entry, { isLoading: true, revision, writes });
  const startedAt = performance.now();
  let bytes = 0;
  /** @type {Get} */
  const get = async (path, params = {}, lists = []) => {
    /** @type {Record<string, unknown[]>} */
    const items = {};
    for (let pages = 1, pageToken = params.pageToken; ; pages += 1) {
      const text = await send("GET", url(path, { ...params, pageToken }));
      bytes += text.length;
      const page = JSON.parse(text);
      for (const list of lists) items[list] = [...(items[list] ?? []), ...page[list]];
      pageToken = page.nextPageToken;
      if (!pageToken || lists.length === 0 || pages === PAGES_MAX) return { ...page, ...items };
    }
  };
  try {
    Object.assign(entry, { data: await entry.load(get), error: null });
  } catch (error) {
    // The old data would show dead members and instances as healthy.
    Object.assign(entry, { data: null, error: problemOf(error) });
  }
  const scanMs = entry.pace === "scan" && !entry.error ? performance.now() - startedAt : 0;
  Object.assign(entry, {
    isLoading: false,
    readAt: performance.now(),
    pauseMs: Math.max(
      entry.pace === "rare" && !entry.error ? RARE_MS : READ_MS,
      bytes / BYTES_PER_MS,
      scanMs * SCAN_PAUSE_FACTOR,
    ),
  });
  redraw();
}
