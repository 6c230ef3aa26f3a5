// Reads what the current page shows, and keeps it up to date. Nothing else is read, and a hidden tab reads nothing.

import { problemOf, send, url } from "../api.js";
import { redraw } from "../view/dom.js";

/** The shortest time between two reads of a resource. */
const READ_MS = 2000;

/** Large resources are read less often, so that a tab costs a member little. */
const BYTES_PER_MS = 50;

/** While the revision stays the same, only remaining times and loads change. */
const UNCHANGED_MS = 30_000;

/** Lists end after this many pages, each of 1,000 items or 1 MiB. */
const PAGES_MAX = 20;

/**
 * @typedef {(path: string, params?: Params, list?: string) => Promise<unknown>} Get
 * @typedef {{ load: (get: Get) => Promise<unknown>, isVolatile: boolean, isUsed: boolean, isLoading: boolean,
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
 * The state of a resource, which is read for as long as pages use it. A volatile one changes without a new revision.
 * @template T @param {string} key @param {Entry["load"]} load @returns {Resource<T>}
 */
export function use(key, load, isVolatile = false) {
  let entry = entries.get(key);
  if (!entry) {
    entry = {
      load,
      isVolatile,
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
 * The response of a route. With `list`, that field contains the items of all pages.
 * @template T @param {string} path @param {Params} params @returns {Resource<T>}
 */
export const read = (path, params = {}, list = "", isVolatile = false) =>
  use(url(path, params), (get) => get(path, params, list), isVolatile);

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
    const mayHaveChanged = entry.isVolatile || entry.error || entry.revision !== revision || age > UNCHANGED_MS;
    if (!entry.isLoading && (entry.writes !== writes || (mayHaveChanged && age > entry.pauseMs))) refresh(entry);
  }
}

/** @param {Entry} entry */
async function refresh(entry) {
  Object.assign(entry, { isLoading: true, revision, writes });
  let bytes = 0;
  /** @type {Get} */
  const get = async (path, params = {}, list = "") => {
    const items = [];
    for (let pages = 1, pageToken = ""; ; pages += 1) {
      const text = await send("GET", url(path, { ...params, pageToken }));
      bytes += text.length;
      const page = JSON.parse(text);
      if (!list) return page;
      items.push(...page[list]);
      pageToken = page.nextPageToken;
      if (!pageToken || pages === PAGES_MAX) return { ...page, [list]: items };
    }
  };
  try {
    Object.assign(entry, { data: await entry.load(get), error: null });
  } catch (error) {
    // The old data would show dead members and instances as healthy.
    Object.assign(entry, { data: null, error: problemOf(error) });
  }
  Object.assign(entry, {
    isLoading: false,
    readAt: performance.now(),
    pauseMs: Math.max(READ_MS, bytes / BYTES_PER_MS),
  });
  redraw();
}
