// The driver of the Node.js library. `driver.py` in the directory above describes the commands.
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { fromBinary } from "@bufbuild/protobuf";
import { Client, credentials } from "@grpc/grpc-js";
import { Quorate } from "quorate";
import { StatusResponseSchema } from "quorate/gen/cluster/v1/cluster_pb";

const report = (error) => console.log("error", error.reason ?? "FAILED", (error.cause ?? error).message);
const text = (entry) => Buffer.from(entry.value).toString();

let client;
try {
  client = new Quorate({ preferZone: process.env.PREFER_ZONE, preferRegion: process.env.PREFER_REGION });
} catch (error) {
  report(error);
  process.exit();
}
let registration;
let keyWatch;
const services = new Map();
const channels = new Map();
const watch = (name) => services.getOrInsertComputed(name, () => client.watch(name));
const repeat = (count, action) => Array.fromAsync({ length: Number(count) }, action);

const commands = {
  async register(service, address, port, ttlMs) {
    const spec = { service, address: address.replace(/^-$/, ""), port: Number(port), ttlMs: Number(ttlMs) };
    registration = await client.register({ ...spec, background: "BACKGROUND" in process.env });
  },
  deregister: () => registration.close(),
  list: async (service) => (await watch(service).instances()).map((instance) => instance.id),
  age: (service) => [watch(service).ageMs / 1000],
  pick: (service, count) => repeat(count, async () => (await watch(service).pick()).id),
  hash: (service, ...keys) => Array.fromAsync(keys, async (key) => (await watch(service).pickHash(key)).id),
  block: (service) => watch(service).onChange(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000)),
  async time(service, kind) {
    const watched = watch(service);
    const started = performance.now();
    let count = 0;
    for (; count % 100 || performance.now() - started < 1000; count++) {
      await (kind === "hash" ? watched.pickHash("user-4711") : watched.pick());
    }
    return [((performance.now() - started) * 1e6) / count];
  },
  get: async (key) => [await client.keys.get(key)].filter(Boolean).map(text),
  put: async (key, value, revision) => [
    await client.keys.put(key, value, { ifRevision: revision && BigInt(revision) }),
  ],
  delete: (key) => client.keys.delete(key),
  mistyped: (kind) =>
    ({
      condition: () => client.keys.put("a", "b", { revision: 1n }),
      filter: () => client.watch("web", "9.0.0"),
      instance: () => client.register({ service: "web", port: 80, host: "10.0.0.1" }),
    })[kind](),
  async keys() {
    keyWatch ??= client.keys.watch("watched/");
    return [...(await keyWatch.entries())].map(([key, entry]) => `${key}=${text(entry)}`);
  },
  grpc(target, count) {
    const channel = channels.getOrInsertComputed(target, () => new Client(target, credentials.createInsecure()));
    const call = promisify(channel.makeUnaryRequest.bind(channel));
    const decode = (bytes) => fromBinary(StatusResponseSchema, bytes).members[0].clientAddress;
    return repeat(count, () => call("/quorate.cluster.v1.Cluster/Status", () => Buffer.alloc(0), decode, {}));
  },
  http(service, count) {
    const dispatcher = watch(service).dispatcher();
    return repeat(count, async () => {
      const response = await fetch(`http://${service}/echo?x=1`, { method: "POST", body: "hello", dispatcher });
      return response.text();
    });
  },
};

console.log("ok");
for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...values] = line.split(" ");
  try {
    console.log(["ok", ...((await commands[command](...values)) ?? [])].join(" "));
  } catch (error) {
    report(error);
  }
}
// Nothing may keep the process alive afterwards.
await client.close();
