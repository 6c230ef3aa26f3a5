// The page's side of the worker that holds the catalog.

import { namespace, token, url } from "../api.js";
import { mayRead } from "../data/access.js";
import { useStatus } from "../data/cluster.js";
import { redraw } from "../view/dom.js";

/** The catalog needs about 1 KB of memory for each instance. */
const INSTANCES_MAX = 250_000;

/** @type {MessagePort | Worker | null} */
let port = null;
/** @type {CatalogUpdate} */
let update = { problem: "", isLoaded: false };
/** @type {{ query: CatalogQuery, result: CatalogResult } | null} */
let last = null;
let isOutdated = false;
let isWaiting = false;

/** Distinguishes tokens without showing them. @param {string} text */
const fingerprint = (text) =>
  [...text].reduce((hash, character) => (Math.imul(hash, 31) + character.charCodeAt(0)) | 0, 0);

/** Starts to load the catalog, unless it is too large or the token may read none of it. */
export function openCatalog() {
  const status = useStatus().data;
  if (port || !status || status.instances > INSTANCES_MAX || !mayRead(null)) return;
  const script = new URL("worker.js", import.meta.url);
  /** Workers with different names are separate. @type {WorkerOptions} */
  const options = { type: "module", name: `${namespace()} ${fingerprint(token())}` };
  port = typeof SharedWorker === "undefined" ? new Worker(script, options) : new SharedWorker(script, options).port;
  port.onmessage = (/** @type {MessageEvent} */ { data }) => {
    if (data.update) {
      update = data.update;
      isOutdated = true;
    } else {
      last = data;
      isWaiting = false;
    }
    redraw();
  };
  port.postMessage({
    watch: { address: url("watch", { include: "all", namespace: namespace() }), token: token() },
  });
  addEventListener("pagehide", () => port?.postMessage({}));
}

/**
 * The result of a query. While a search is typed, it is that of the previous text for a moment.
 * @param {CatalogQuery} query @returns {Resource<CatalogResult & { text: string }>}
 */
export function useCatalog(query) {
  const failed = (/** @type {string} */ message) => ({ data: null, error: { reason: "", message } });
  openCatalog();
  if (!port && (useStatus().data?.instances ?? 0) > INSTANCES_MAX) {
    return failed(
      "This cluster has too many instances to search them in a browser. The page of each service can filter its instances.",
    );
  }
  if (update.problem) return failed(update.problem);
  const isSame = last?.query.kind === query.kind && last.query.text === query.text;
  if (port && update.isLoaded && !isWaiting && (isOutdated || !isSame)) {
    [isWaiting, isOutdated] = [true, false];
    port.postMessage({ query });
  }
  const isUsable = isSame || (query.kind !== "host" && last?.query.kind === query.kind);
  return { data: last && isUsable ? { ...last.result, text: last.query.text } : null, error: null };
}
