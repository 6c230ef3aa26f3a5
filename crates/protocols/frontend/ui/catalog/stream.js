// Reads server-sent events with `fetch`, because an `EventSource` cannot send a token.

import { headersFor } from "../api.js";

const RETRY_MS = 2000;

/** A member sends an event at least every 10 seconds. */
const SILENCE_MS = 25_000;

/**
 * Reads the events of an address for ever, and reconnects after the last event that it has received. Calls `onState` with a
 * problem, or with an empty text while the stream is open.
 * @param {string} address @param {string} token
 * @param {(name: string, data: string) => void} onEvent @param {(problem: string) => void} onState
 */
export async function follow(address, token, onEvent, onState) {
  let lastId = "";
  for (;;) {
    let problem = "The connection to this member is interrupted.";
    const connection = new AbortController();
    let timer = setTimeout(() => connection.abort(), SILENCE_MS);
    try {
      const headers = {
        ...headersFor(token),
        accept: "text/event-stream",
        ...(lastId ? { "last-event-id": lastId } : {}),
      };
      const response = await fetch(address, { headers, cache: "no-store", signal: connection.signal });
      if (!response.ok || !response.body) {
        problem = (await response.json()).message;
      } else {
        onState("");
        for await (const { event = "", id, data = "{}" } of events(response.body)) {
          clearTimeout(timer);
          timer = setTimeout(() => connection.abort(), SILENCE_MS);
          if (event === "ended") problem = JSON.parse(data).message;
          onEvent(event, data);
          // After the event has been applied, so that none is missing if that fails.
          lastId = id || lastId;
        }
      }
    } catch {
      // The connection was refused or has broken.
    }
    clearTimeout(timer);
    onState(problem);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** @param {NonNullable<Response["body"]>} body */
async function* events(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  /** @type {Record<string, string | undefined>} */
  let event = {};
  /** @type {string[]} */
  let pieces = [];
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = value.split("\n");
    // A long line arrives in many pieces, which are joined once.
    pieces.push(lines[0]);
    for (const rest of lines.slice(1)) {
      const line = pieces.join("");
      pieces = [rest];
      if (line === "") {
        if (event.data !== undefined) yield event;
        event = {};
      } else {
        const colon = line.indexOf(": ");
        event[line.slice(0, colon)] = line.slice(colon + 2);
      }
    }
  }
}
