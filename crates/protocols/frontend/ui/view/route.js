// The address of the page: `?namespace=NAME#/PAGE/ITEM?FILTERS`. All links are relative.

import { namespace, queryOf } from "../api.js";
import { redraw } from "./dom.js";

/** Browsers limit how often a page may replace its address, so the filters are kept here and written with a delay. */
const WRITE_MS = 150;

let current = parse();
let timer = 0;

function parse() {
  const [, page = "", item = "", query = ""] = /^#\/([^/?]*)\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  // Unlike `decodeURIComponent`, this accepts any text.
  const decoded = new URLSearchParams(`item=${item.replaceAll("+", "%2B").replaceAll("&", "%26")}`).get("item") ?? "";
  return { page: page || "overview", item: decoded, params: Object.fromEntries(new URLSearchParams(query)) };
}

export const route = () => current;

/** Reads the address after it has changed. */
export function readRoute() {
  clearTimeout(timer);
  current = parse();
}

/** @param {string} name */
export const param = (name) => current.params[name] ?? "";

/** The address of a page. @param {string} page @param {Params} params */
export function href(page, item = "", params = {}, space = namespace()) {
  const hash = `#/${page}${item && `/${encodeURIComponent(item)}`}${queryOf(params)}`;
  return space === namespace() ? hash : `${queryOf({ namespace: space })}${hash}`;
}

/** Changes filters of the current page, without a new entry in the history. @param {Record<string, string>} changes */
export function setParams(changes) {
  current = { ...current, params: { ...current.params, ...changes } };
  const write = () => history.replaceState(null, "", href(current.page, current.item, current.params));
  clearTimeout(timer);
  if ("q" in changes || "filter" in changes) timer = setTimeout(write, WRITE_MS);
  else write();
  redraw();
}

/** Opens a page, and leaves the focus where it is. @param {string} address */
export function go(address) {
  history.pushState(null, "", address);
  readRoute();
  redraw();
}
