// A cluster of `quorate dev` or of separate servers, and nginx in front of it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";

const BINARY =
  process.env.QUORATE_TEST_BINARY ?? fileURLToPath(new URL("../../../target/debug/quorate", import.meta.url));

/** How long tests wait for a condition. */
export const PATIENCE_MS = 15_000 * Number(process.env.QUORATE_TEST_PATIENCE ?? 1);

/** Repeats a check until it throws no error, and returns its result. */
export async function eventually(check) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await pause(50)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

async function isFree(port) {
  const server = createServer().listen(port, "127.0.0.1");
  return await once(server, "listening").then(
    () => new Promise((resolve) => server.close(() => resolve(true))),
    () => false,
  );
}

/** A base port below those that the system assigns. The port itself is left for nginx. */
async function freeBasePort() {
  for (let base = 20_000 + (process.pid % 40) * 200; ; base += 10) {
    const free = await Promise.all([0, 1, 2, 3, 4, 101, 102, 103, 104].map((offset) => isFree(base + offset)));
    if (free.every(Boolean)) return base;
  }
}

export class Cluster {
  /** The token of the requests of `call`. */
  token = "";
  #stops = [];
  #directory = "";

  /** With 0 nodes, the test starts each with `serve`. */
  static async start({ nodes = 1, flags = [], binary = BINARY } = {}) {
    const cluster = Object.assign(new Cluster(), { base: await freeBasePort() });
    if (nodes === 0) return cluster;
    const child = cluster.#run(binary, [
      "dev",
      "--memory",
      `--nodes=${nodes}`,
      `--base-port=${cluster.base}`,
      ...flags,
    ]);
    let log = "";
    child.stderr.on("data", (text) => {
      log += text;
    });
    const [first] = await Promise.race([once(child.stdout, "data"), once(child, "close")]);
    assert.equal(String(first), "ready\n", log);
    return cluster;
  }

  /** For the data of separate servers, and the files of commands. */
  directory() {
    if (!this.#directory) {
      this.#directory = mkdtempSync(`${tmpdir()}/quorate-browser-`);
      this.#stops.push(() => rmSync(this.#directory, { recursive: true }));
    }
    return this.#directory;
  }

  onStop(stop) {
    this.#stops.push(stop);
  }

  /** Starts a command of a user without a token. Its `output` collects both streams, until it is `closed`. */
  command(args, variables = {}) {
    const env = { PATH: process.env.PATH, HOME: this.directory(), QUORATE_ENDPOINTS: this.url(), ...variables };
    const child = Object.assign(this.#run(BINARY, args, { env, cwd: this.directory() }), { output: "" });
    child.closed = once(child, "close");
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (text) => {
        child.output += text;
      });
    }
    return child;
  }

  #run(program, args, options = {}) {
    const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], ...options });
    const exited = once(child, "exit");
    this.#stops.push(() => child.kill() && exited);
    return child;
  }

  /**
   * Starts a server on the ports of a member. Its name selects its data, which outlives the process.
   * @param {number} member @param {string} name @param {string[]} flags
   * @returns {() => Promise<unknown>} Kills the process, and waits for its end.
   */
  serve(member, name, flags) {
    const listeners = [`--listen-client=127.0.0.1:${this.base + member}`, `--listen-peer=${this.peer(member)}`];
    const args = ["server", `--name=${name}`, `--data-dir=${this.directory()}/${name}`, "--log-level=error"];
    const child = spawn(BINARY, [...args, ...listeners, ...flags], { stdio: ["ignore", "ignore", "inherit"] });
    const exited = once(child, "exit");
    const kill = async () => child.kill("SIGKILL") && exited;
    this.#stops.push(kill);
    return kill;
  }

  /** @param {number} member */
  peer(member) {
    return `127.0.0.1:${this.base + 100 + member}`;
  }

  url(member = 1) {
    return `http://127.0.0.1:${this.base + member}`;
  }

  /** Sends a request to the HTTP API, which must succeed. */
  async call(method, path, body, member = 1) {
    const headers = this.token ? { authorization: `Bearer ${this.token}` } : {};
    const response = await fetch(`${this.url(member)}/v1/${path}`, { method, headers, body: JSON.stringify(body) });
    const json = await response.json();
    assert.ok(response.ok, `${method} ${path}: ${json.message}`);
    return json;
  }

  register(service, id, { address = "10.0.0.1", ...fields } = {}) {
    return this.call("PUT", "services/_/instances/_", { service, id, endpoints: [{ address, port: 80 }], ...fields });
  }

  /** Registers an instance whose check has failed with an output. */
  async registerFailing(service, id, output, fields = {}) {
    await this.register(service, id, { checks: [{ name: "own", reported: {} }], ...fields });
    await this.call("PUT", `services/${service}/instances/${id}/checks/own`, {
      health: "critical",
      output,
      namespace: fields.namespace,
    });
  }

  /** The ids that a lookup returns. */
  async resolve(service, namespace = "default") {
    return (await this.call("GET", `services/${service}/instances?namespace=${namespace}`)).instances.map(
      ({ id }) => id,
    );
  }

  put(key, value, fields = {}) {
    return this.call("PUT", "keys/_", { key, value: Buffer.from(value).toString("base64"), ...fields });
  }

  async value(key) {
    return Buffer.from(
      (await this.call("GET", `keys/_?key=${encodeURIComponent(key)}`)).entry.value,
      "base64",
    ).toString();
  }

  async lock(key, value = "") {
    const lease = await this.call("POST", "strict-leases", { incarnation: Date.now(), ttlMs: 600_000 });
    await this.call("PUT", "locks/_", { key, leaseId: lease.leaseId, value: Buffer.from(value).toString("base64") });
  }

  /** Enforces access, and returns a token with these rules. */
  async enforce(rules, keyRules = []) {
    await this.call("PUT", "roles/limited", { rules, keyRules: { rules: keyRules } });
    this.token = (await this.call("POST", "tokens", { roles: ["admin"] })).secret;
    await this.call("PUT", "access", { enforced: true, peerNetworkIsPrivate: true });
    return await this.call("POST", "tokens", { roles: ["limited"] });
  }

  /** Starts a mirror that copies another cluster into this one. Returns its process when the copies are current. */
  async mirror(name, source, flags = []) {
    const child = this.#run(BINARY, [
      "mirror",
      "run",
      name,
      `--from=${source.url()}`,
      `--endpoints=${this.url()}`,
      ...flags,
    ]);
    let log = "";
    child.stderr.on("data", (text) => {
      log += text;
    });
    const [first] = await Promise.race([once(child.stdout, "data"), once(child, "close")]);
    assert.match(String(first), /current/, log);
    return child;
  }

  async kill(member) {
    process.kill((await this.call("GET", "status", undefined, member)).process.pid, "SIGKILL");
  }

  /** Starts nginx with its defaults, which serves the first member under a path, and nothing else. Returns that address. */
  async behindNginx() {
    const directory = mkdtempSync(`${tmpdir()}/quorate-nginx-`);
    this.#stops.push(() => rmSync(directory, { recursive: true }));
    const server = `listen 127.0.0.1:${this.base}; location /registry/ { proxy_pass ${this.url()}/; } location / { return 404; }`;
    writeFileSync(
      `${directory}/nginx.conf`,
      `daemon off; master_process off; pid nginx.pid; events {} http { access_log off; server { ${server} } }`,
    );
    this.#run("nginx", ["-e", "stderr", "-c", "nginx.conf", "-p", directory]);
    await eventually(() => fetch(`${this.url(0)}/registry/livez`));
    return `${this.url(0)}/registry`;
  }

  async stop() {
    for (const stop of this.#stops.reverse()) await stop();
  }
}
