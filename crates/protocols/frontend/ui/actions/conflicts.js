// Shows the changes of other writers before a dialog overwrites them.

import { send, url } from "../api.js";
import { difference } from "../view/difference.js";

/** Reads a route, and not the cached resource. @param {string} path @param {Params} [params] */
export const readNow = async (path, params) => JSON.parse(await send("GET", url(path, params)));

/**
 * Tracks the version of an object that the person has seen, as text; null if it does not exist.
 * @param {string} noun @param {string | null} seen
 */
export function conflicts(noun, seen) {
  let shown = seen;
  /** @type {Child} */
  let view = null;
  return {
    view: () => view,
    /** Fails once for each version that the person has not seen. @param {string | null} current */
    check(current) {
      if (current === shown) return;
      const change = `Another writer has ${current === null ? "deleted" : "changed"} this ${noun}`;
      const problem = shown === null ? `This ${noun} exists already` : change;
      view = difference(shown, current, "Changes of the other writer");
      shown = current;
      throw new Error(`${problem}. Nothing was written. Confirm again to overwrite the changes that are shown.`);
    },
  };
}
