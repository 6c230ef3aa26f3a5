import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { Metadata } from "@grpc/grpc-js";
import { AccessSource } from "./access.js";
import { Connection, hostOf, type Method } from "./connection.js";
import { closed, finalError, invalid, isTemporary, needsOtherMember, QuorateError } from "./errors.js";
import { Cluster } from "./gen/quorate/cluster/v1/cluster_pb.js";
import type { Settings } from "./options.js";

const DISCOVERY_INTERVAL_MS = 60_000;
/** Bounds the pause between attempts, so that a client returns soon after an outage. */
export const PAUSE_MAX_MS = 2000;

/** Holds the one connection of a client, and replaces it when its member fails. */
export class Members {
  readonly settings: Settings;
  readonly #source: AccessSource;
  readonly #lifetime = new AbortController();
  #current: Connection;
  #advertised: string[] = [];

  constructor(settings: Settings) {
    this.settings = settings;
    this.#source = new AccessSource(settings);
    const access = this.#source.current();
    this.#current = new Connection(access.endpoints[randomInt(access.endpoints.length)] as string, access);
    if (settings.discovery) {
      void this.#discover();
    }
  }

  get current(): Connection {
    return this.#current;
  }

  headers(): Metadata {
    const headers = new Metadata();
    const { token } = this.#source.current();
    if (token) {
      headers.set("authorization", `Bearer ${token}`);
    }
    if (this.settings.clientId) {
      headers.set("quorate-client-id", this.settings.clientId);
    }
    return headers;
  }

  /**
   * Moves to the next member if the failure calls for it. That ends all calls on the connection, which then report it
   * too, without effect.
   */
  report(failed: Connection, failure: QuorateError): void {
    if (!needsOtherMember(failure) || failed !== this.#current || this.#lifetime.signal.aborted) {
      return;
    }
    const access = this.#source.current();
    const addresses = [...new Set([...access.endpoints, ...this.#advertised])].sort();
    const next = (addresses.indexOf(failed.address) + 1) % addresses.length;
    this.#current = new Connection(addresses[next] as string, access);
    failed.close();
  }

  /** Sends a request once. */
  async attempt<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    timeoutMs: number,
  ): Promise<MessageShape<Output>> {
    if (this.#lifetime.signal.aborted) {
      throw closed();
    }
    const connection = this.#current;
    try {
      return await connection.unary(method, request, this.headers(), timeoutMs);
    } catch (error) {
      if (error instanceof QuorateError) {
        this.report(connection, error);
      }
      throw error;
    }
  }

  /** Repeats a request until a member accepts or refuses it. By default, there is time for four members that hang. */
  async call<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    { totalMs = this.settings.timeoutMs, attemptMs = totalMs / 4 }: { totalMs?: number; attemptMs?: number } = {},
  ): Promise<MessageShape<Output>> {
    const deadline = performance.now() + totalMs;
    for (let failures = 0; ; failures++) {
      try {
        return await this.attempt(method, request, Math.min(attemptMs, deadline - performance.now()));
      } catch (error) {
        if (!(error instanceof QuorateError && isTemporary(error))) {
          throw error;
        }
        const pause = backoff(failures);
        if (performance.now() + pause >= deadline) {
          throw finalError(error);
        }
        await sleep(pause, this.#lifetime.signal);
      }
    }
  }

  /** Returns the address from which this host reaches the members: on loopback only if all members are. */
  async localAddress(): Promise<string> {
    const advertised = await this.#list();
    const routes = await Promise.all([this.#current.address, ...advertised].map(routeTo));
    const addresses = routes.filter((address) => address !== undefined);
    const found = addresses.find((address) => !address.startsWith("127.") && address !== "::1") ?? addresses[0];
    if (found === undefined) {
      throw invalid("address: this host has no route to a member; give the address of the instance");
    }
    return found;
  }

  close(): void {
    this.#lifetime.abort();
    this.#current.close();
  }

  /** Keeps the addresses of the members current, so that the client outlasts those that it was given. */
  async #discover(): Promise<void> {
    const { signal } = this.#lifetime;
    while (!signal.aborted) {
      const addresses = await this.#list().catch(() => []);
      if (addresses.length > 0) {
        this.#advertised = addresses;
      }
      await sleep(addresses.length > 0 ? DISCOVERY_INTERVAL_MS : PAUSE_MAX_MS, signal, { ref: false });
    }
  }

  async #list(): Promise<string[]> {
    const { members } = await this.call(Cluster.method.status, {});
    return members.map((member) => member.clientAddress).filter(Boolean);
  }
}

/** Returns the local address of the route to `HOST:PORT`. Sends no packet. */
async function routeTo(address: string): Promise<string | undefined> {
  await using socket = createSocket(address.startsWith("[") ? "udp6" : "udp4");
  socket.connect(Number(address.split(":").at(-1)), hostOf(address));
  return await once(socket, "connect").then(
    () => socket.address().address,
    () => undefined,
  );
}

/** Returns the pause after a failed attempt. The first ones are short, so that a lease outlasts an election. */
export function backoff(earlierFailures: number): number {
  return (Math.min(50 * 2 ** earlierFailures, PAUSE_MAX_MS) * (1 + Math.random())) / 2;
}

/** Resolves to whether the time has passed before the signal. */
export function sleep(milliseconds: number, signal: AbortSignal, { ref = true } = {}): Promise<boolean> {
  return setTimeout(milliseconds, true, { signal, ref }).catch(() => false);
}

export function randomId(): bigint {
  return BigInt(randomInt(1, 2 ** 48));
}
