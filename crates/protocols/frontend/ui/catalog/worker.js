// Holds the catalog outside the thread of the page. Tabs with the same namespace and token share it and its stream, because a
// browser opens only six connections to a member.

import { Catalog } from "./catalog.js";
import { follow } from "./stream.js";

/** Pages repeat their query at most this often. */
const NOTIFY_MS = 1000;

const catalog = new Catalog();
/** @type {Set<MessagePort>} */
const ports = new Set();
/** @type {CatalogUpdate} */
const update = { problem: "", isLoaded: false };
let isStarted = false;
let isScheduled = false;

function notify() {
  if (isScheduled) return;
  isScheduled = true;
  const send = () => {
    isScheduled = false;
    for (const port of ports) port.postMessage({ update });
  };
  setTimeout(send, update.isLoaded ? NOTIFY_MS : 0);
}

/** @param {{ address: string, token: string }} watch */
function start({ address, token }) {
  isStarted = true;
  const onEvent = (/** @type {string} */ name, /** @type {string} */ data) => {
    if (!catalog.receive(name, data)) return;
    notify();
    update.isLoaded = true;
  };
  follow(address, token, onEvent, (problem) => {
    update.problem = problem;
    notify();
  });
}

/** @param {MessagePort} port */
function serve(port) {
  port.onmessage = ({ data: { watch, query } }) => {
    if (query) {
      port.postMessage({ query, result: catalog.query(query) });
    } else if (watch) {
      ports.add(port);
      if (!isStarted) start(watch);
      port.postMessage({ update });
    } else {
      ports.delete(port);
    }
  };
}

if ("onconnect" in self) {
  self.addEventListener("connect", (event) => serve(/** @type {MessageEvent} */ (event).ports[0]));
} else {
  serve(/** @type {MessagePort} */ (/** @type {unknown} */ (self)));
}
