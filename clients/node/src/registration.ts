import type { MessageInitShape } from "@bufbuild/protobuf";
import { hasReason, invalid, messageOf, QuorateError } from "./errors.js";
import { Leases, RenewalState } from "./gen/quorate/registry/v1/lease_pb.js";
import { Availability, type CheckSchema, Registry } from "./gen/quorate/registry/v1/registry_pb.js";
import { type Members, PAUSE_MAX_MS, randomId, sleep } from "./members.js";
import { checkFields, HOST_NAME } from "./options.js";

/** Describes an instance. */
export interface Spec {
  service: string;
  port: number;
  /** Where callers reach the instance. The default is the address from which this host reaches the members. */
  address?: string;
  /** The protocol of the port, such as `grpc` or `http`. */
  protocol?: string;
  /** Unique within the service. The default is `ADDRESS-PORT`, which replaces any instance with that id. */
  id?: string;
  /** Stays the same after a restart. Another owner cannot take the id. The default is the host name. */
  owner?: string;
  version?: string;
  region?: string;
  zone?: string;
  /** The share of the traffic, 0 to 65,535. The default is 100. */
  weight?: number;
  tags?: string[];
  metadata?: Record<string, string>;
  /** Health checks that the members run. */
  checks?: MessageInitShape<typeof CheckSchema>[];
  /** The time after which the instance disappears if its process dies. The default is 15 seconds. */
  ttlMs?: number;
  /** Limits the wait for the callers. The default of 20 seconds outlasts a caller that has crashed. */
  drainTimeoutMs?: number;
  /** Lets `register` succeed while no member responds. The client then registers as soon as one does. */
  background?: boolean;
}

/** Keeps an instance registered. It renews the lease, and registers again if the lease has expired. */
export class Registration implements AsyncDisposable {
  readonly #members: Members;
  readonly #spec: Spec;
  readonly #ttlMs: number;
  readonly #drainTimeoutMs: number;
  readonly #incarnation = randomId();
  readonly #renewals = new AbortController();
  readonly #onClose: () => void;
  #address: string | undefined;
  #generation = 0n;
  /** 0 while the instance has to be registered. */
  #lease = 0n;
  #epoch: bigint | undefined;
  /** A drain waits for this, so that no registration follows it. */
  #registering: Promise<void> = Promise.resolve();
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(members: Members, spec: Spec, onClose: () => void) {
    const fields = "service port address protocol id owner version region zone weight tags metadata checks";
    checkFields("instance", spec, `${fields} ttlMs drainTimeoutMs background`);
    this.#members = members;
    this.#spec = structuredClone(spec);
    this.#address = spec.address;
    this.#ttlMs = spec.ttlMs ?? 15_000;
    this.#drainTimeoutMs = spec.drainTimeoutMs ?? 20_000;
    this.#onClose = onClose;
    checkRange("port", Number(spec.port), 1, 65_535);
    checkRange("ttlMs", this.#ttlMs, 2000, 86_400_000);
    checkRange("drainTimeoutMs", this.#drainTimeoutMs, 1, 600_000);
  }

  /** @internal */
  async open(): Promise<void> {
    try {
      await this.#renew();
    } catch (error) {
      if (!(this.#spec.background && hasReason(error, "UNAVAILABLE"))) {
        this.#onClose();
        throw error;
      }
    }
    void this.#keep();
  }

  /**
   * Drains the instance, waits until its callers have acknowledged that, and deregisters it. Stop the server
   * afterwards, and let it complete its running calls. It logs a failure, and never rejects: if the cluster does not
   * respond, the instance disappears when its lease lapses.
   */
  close(): Promise<void> {
    this.#closing ??= this.#drainAndDeregister()
      .catch((error) => {
        // The instance has expired, or belongs to a later process.
        if (!hasReason(error, "NOT_FOUND", "STALE_GENERATION")) {
          this.#warn("has not left in order", error);
        }
      })
      .finally(() => {
        this.#renewals.abort();
        this.#onClose();
      });
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #drainAndDeregister(): Promise<void> {
    await Promise.allSettled([this.#registering]);
    if (!this.#generation) {
      return;
    }
    const instance = { ...this.#key(), generation: this.#generation };
    const drain = { ...instance, availability: Availability.DRAINING };
    // The wait is a second request, because the first one has to leave a silent member quickly.
    await this.#members.call(Registry.method.setAvailability, drain);
    try {
      const limit = this.#drainTimeoutMs + 1000;
      const { propagation } = await this.#members.call(
        Registry.method.setAvailability,
        { ...drain, propagate: { timeoutMs: BigInt(this.#drainTimeoutMs) } },
        { totalMs: limit, attemptMs: limit },
      );
      const first = propagation?.laggards[0];
      if (first) {
        const example = `${first.session?.address ?? `member ${first.memberId}`}: ${first.problem}`;
        const summary = `${propagation.laggardCount} clients or members may still use the instance`;
        throw new QuorateError("NOT_PROPAGATED", `${summary}, such as ${example}`);
      }
    } finally {
      await this.#members.call(Registry.method.deregister, instance);
    }
  }

  async #keep(): Promise<void> {
    const { signal } = this.#renewals;
    let pause = this.#lease ? this.#ttlMs / 3 : 0;
    let lastReason = "";
    while (await sleep(pause, signal)) {
      try {
        await this.#renew();
        pause = this.#ttlMs / 3;
        lastReason = "";
      } catch (error) {
        pause = Math.min(this.#ttlMs / 6, PAUSE_MAX_MS);
        if (!hasReason(error, lastReason) && !signal.aborted) {
          this.#warn("cannot stay registered, trying again", error);
        }
        lastReason = error instanceof QuorateError ? error.reason : "";
      }
    }
  }

  async #renew(): Promise<void> {
    if (this.#lease) {
      const attemptMs = Math.min(this.#ttlMs / 6, this.#members.settings.timeoutMs / 4);
      const response = await this.#members.call(Leases.method.renew, { leaseIds: [this.#lease] }, { attemptMs });
      // In a new cluster, the id of the lease may be that of another program.
      if (response.header?.epoch === this.#epoch && response.renewed[0]?.state !== RenewalState.UNKNOWN) {
        return;
      }
      this.#lease = 0n;
    }
    if (!this.#closing) {
      this.#registering = this.#register();
      await this.#registering;
    }
  }

  async #register(): Promise<void> {
    const { id, port, protocol, owner, version, region, zone, weight, tags, metadata, checks } = this.#spec;
    this.#address ||= await this.#members.localAddress();
    if (this.#generation) {
      await this.#checkSuccessor();
    }
    const response = await this.#members.call(Registry.method.register, {
      ...this.#key(),
      ...{ version, region, zone, weight, tags, metadata, checks },
      endpoints: [{ address: this.#address, port: Number(port), protocol }],
      owner: owner || HOST_NAME,
      incarnation: this.#incarnation,
      takeover: !id,
      ttlMs: BigInt(this.#ttlMs),
    });
    this.#generation = response.generation;
    this.#lease = response.leaseId;
    this.#epoch = response.header?.epoch;
  }

  /** Fails while a later process has the id, so that two processes do not replace each other in turn. */
  async #checkSuccessor(): Promise<void> {
    try {
      const { instance } = await this.#members.call(Registry.method.getInstance, {
        ...this.#key(),
        consistency: { mode: { case: "linearizable", value: {} } },
      });
      if (instance && instance.generation > this.#generation && instance.incarnation !== this.#incarnation) {
        throw new QuorateError("ALREADY_EXISTS", `a later process has registered the id ${instance.id}`);
      }
    } catch (error) {
      if (!hasReason(error, "NOT_FOUND")) {
        throw error;
      }
    }
  }

  #key(): { namespace: string; service: string; id: string } {
    const { service, id, port } = this.#spec;
    return { namespace: this.#members.settings.namespace, service, id: id || `${this.#address}-${port}` };
  }

  #warn(problem: string, error: unknown): void {
    this.#members.settings.logger.warn(
      `quorate: the instance of ${this.#spec.service} ${problem}: ${messageOf(error)}`,
    );
  }
}

function checkRange(name: string, value: number, lowest: number, highest: number): void {
  if (!Number.isInteger(value) || value < lowest || value > highest) {
    throw invalid(`${name}: give a whole number from ${lowest} to ${highest}`);
  }
}
