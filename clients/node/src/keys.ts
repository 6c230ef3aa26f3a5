import { closed, finalError, hasReason, QuorateError } from "./errors.js";
import { type KeyEntry, Keys as KeysService, type WriteKeysResponse } from "./gen/quorate/registry/v1/keys_pb.js";
import { Locks } from "./gen/quorate/registry/v1/locks_pb.js";
import { KeyWatch } from "./key-watch.js";
import { type Members, randomId } from "./members.js";
import { checkFields } from "./options.js";

/** The time for which writes share a lease. It is never renewed, and lapses afterwards. */
const LEASE_REUSE_MS = 60_000;

/** Restricts a write. If it does not hold, the write fails with the reason `STALE_GENERATION`. */
export interface Condition {
  /** The revision that the key must have. `0n` requires that it does not exist. */
  ifRevision?: bigint;
}

/** Members recognize a repeated write by this. */
interface RequestKey {
  leaseId: bigint;
  sequence: bigint;
  ackedBelow: bigint;
}

/** The keys in the namespace of a client. A write takes effect once, even if a member fails. */
export class Keys {
  readonly #members: Members;
  readonly #namespace: string;
  readonly #watches = new Set<KeyWatch>();
  #lease = { id: 0n, sequence: 0n, usableUntil: -Infinity };
  /** A client sends one write at a time. */
  #lastWrite: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  /** @internal */
  constructor(members: Members) {
    this.#members = members;
    this.#namespace = members.settings.namespace;
  }

  /** Returns a key, with all writes that have completed before; `undefined` if there is none. */
  async get(key: string): Promise<KeyEntry | undefined> {
    try {
      return (await this.#members.call(KeysService.method.getKey, { namespace: this.#namespace, key })).entry;
    } catch (error) {
      if (hasReason(error, "NOT_FOUND")) {
        return undefined;
      }
      throw error;
    }
  }

  /** Creates or replaces a key, and returns its revision. A text is stored as UTF-8. */
  async put(key: string, content: string | Uint8Array, condition: Condition = {}): Promise<bigint> {
    checkFields("condition", condition, "ifRevision");
    const { ifRevision } = condition;
    const value = Buffer.from(content);
    const response = await this.#write((requestKey) =>
      this.#members.call(KeysService.method.putKey, { namespace: this.#namespace, key, value, ifRevision, requestKey }),
    );
    return response.revision;
  }

  /** Deletes a key, which need not exist. */
  async delete(key: string, condition: Condition = {}): Promise<void> {
    checkFields("condition", condition, "ifRevision");
    const { ifRevision } = condition;
    await this.#write((requestKey) =>
      this.#members.call(KeysService.method.deleteKey, { namespace: this.#namespace, key, ifRevision, requestKey }),
    );
  }

  /** Starts to watch the keys with a prefix that the token may read. */
  watch(prefix = ""): KeyWatch {
    if (this.#isClosed) {
      throw closed();
    }
    const watch: KeyWatch = new KeyWatch(this.#members, prefix, () => this.#watches.delete(watch));
    this.#watches.add(watch);
    return watch;
  }

  /** @internal */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#watches].map((watch) => watch.close()));
  }

  #write(send: (key: RequestKey) => Promise<WriteKeysResponse>): Promise<WriteKeysResponse> {
    const deadline = performance.now() + this.#members.settings.timeoutMs;
    const write = this.#lastWrite.then(() =>
      performance.now() < deadline ? this.#writeNow(send) : Promise.reject(finalError(undefined)),
    );
    this.#lastWrite = write.catch(() => {});
    return write;
  }

  async #writeNow(send: (key: RequestKey) => Promise<WriteKeysResponse>): Promise<WriteKeysResponse> {
    const isNew = performance.now() > this.#lease.usableUntil;
    if (isNew) {
      const usableUntil = performance.now() + LEASE_REUSE_MS;
      const ttlMs = BigInt(LEASE_REUSE_MS + this.#members.settings.timeoutMs);
      const { leaseId } = await this.#members.call(Locks.method.grantStrictLease, { incarnation: randomId(), ttlMs });
      this.#lease = { id: leaseId, sequence: 0n, usableUntil };
    }
    const sequence = ++this.#lease.sequence;
    try {
      return await send({ leaseId: this.#lease.id, sequence, ackedBelow: sequence });
    } catch (error) {
      if (hasReason(error, "UNAVAILABLE")) {
        throw new QuorateError("OUTCOME_UNKNOWN", "the write may have taken effect");
      }
      if (isNew || !hasReason(error, "LEASE_NOT_FOUND", "KEY_REUSED", "SEQUENCE_TOO_OLD")) {
        throw error;
      }
      // The lease belongs to the cluster before a restore.
      this.#lease.usableUntil = -Infinity;
      return await this.#writeNow(send);
    }
  }
}
