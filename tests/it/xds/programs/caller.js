// Usage: caller.js IP PORT
//
// The commands /load, /counts and /stop of caller.py, with the xDS client of grpc-js.

import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import grpc from "@grpc/grpc-js";
import xds from "@grpc/grpc-js-xds";

/** Concurrent calls. */
const LOOPS = 4;

/** Longer than any call takes on a busy machine. */
const TIMEOUT_MS = 10_000;

/** @type {{served: Record<string, number>, failed: Record<string, number>}} */
const counts = { served: {}, failed: {} };

/** @type {Promise<void>[]} */
const loops = [];
let isStopping = false;

/**
 * @param {grpc.Client} client
 * @returns {Promise<void>}
 */
function call(client) {
  return new Promise((resolve) => {
    const options = { deadline: Date.now() + TIMEOUT_MS };
    client.makeUnaryRequest("/test.Backend/Call", Buffer.from, String, "", options, (error, port) => {
      const [table, key] = error ? [counts.failed, error.message] : [counts.served, String(port)];
      table[key] = (table[key] ?? 0) + 1;
      resolve();
    });
  });
}

/**
 * @param {grpc.Client} client
 * @param {number} pauseMs
 * @returns {Promise<void>}
 */
async function keepCalling(client, pauseMs) {
  while (!isStopping) {
    await call(client);
    await sleep(pauseMs);
  }
}

// gRPC would send its connections to a proxy of the machine.
for (const variable of ["grpc_proxy", "https_proxy", "http_proxy"]) {
  delete process.env[variable];
}
xds.register();

const server = createServer(async (request, response) => {
  const { name, pauseMs } = /** @type {{name: string, pauseMs: number}} */ (await json(request));
  if (request.url === "/load") {
    const client = new grpc.Client(`xds:///${name}`, grpc.credentials.createInsecure(), { "grpc.enable_retries": 0 });
    loops.push(...Array.from({ length: LOOPS }, () => keepCalling(client, pauseMs)));
  } else if (request.url === "/stop") {
    isStopping = true;
    await Promise.all(loops);
  }
  response.end(JSON.stringify(counts));
});
server.listen(Number(process.argv[3]), process.argv[2], () => console.log("ready"));
