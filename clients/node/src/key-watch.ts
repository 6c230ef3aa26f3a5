import type { MessageInitShape } from "@bufbuild/protobuf";
import type { QuorateError } from "./errors.js";
import {
  type KeyEntry,
  Keys,
  type WatchKeysRequestSchema,
  type WatchKeysResponse,
  type WatchKeysResponseSchema,
} from "./gen/quorate/registry/v1/keys_pb.js";
import { type Members, randomId } from "./members.js";
import { HOST_NAME } from "./options.js";
import { Replica } from "./replica.js";
import { type Freshness, PROGRESS_INTERVAL_MS, WatchStream } from "./stream.js";

type Entries = ReadonlyMap<string, KeyEntry>;

/** Holds the keys with a prefix. It keeps its last state while the cluster is down. */
export class KeyWatch implements AsyncDisposable {
  readonly #replica: Replica<KeyEntry, Entries>;
  readonly #stream: WatchStream<typeof WatchKeysRequestSchema, typeof WatchKeysResponseSchema>;
  readonly #onClose: () => void;

  /** @internal */
  constructor(members: Members, prefix: string, onClose: () => void) {
    const { settings } = members;
    const replica = new Replica<KeyEntry, Entries>(settings, (entries) => new Map(entries));
    const start = {
      namespace: settings.namespace,
      prefix,
      clientId: settings.clientId || HOST_NAME,
      sessionId: randomId(),
      progressIntervalMs: PROGRESS_INTERVAL_MS,
    };
    this.#replica = replica;
    this.#onClose = onClose;
    this.#stream = new WatchStream(members, {
      method: Keys.method.watchKeys,
      greeting: () => ({ request: { case: "start", value: { ...start, from: replica.position } } }),
      receive: (response, member) => this.#receive(response, member),
      respond: (send) => this.#respond(send),
      fail: (failure: QuorateError) => replica.fail(failure),
    });
  }

  /** The time since the cluster last confirmed the keys, which it does every 10 seconds; `Infinity` if it never has. */
  get ageMs(): number {
    return this.#replica.ageMs;
  }

  /**
   * Returns the keys from memory, with all of a transaction or nothing of it.
   * Before the first state, it waits for at most the timeout of the client.
   */
  entries(): Promise<Entries> {
    return this.#replica.get();
  }

  /** Calls a function with the current keys, and after changes. A write with `--wait` waits for it. */
  onChange(listener: (entries: Entries) => void): void {
    this.#replica.listen(listener);
  }

  /** Ends the watch. */
  async close(): Promise<void> {
    this.#replica.close();
    await this.#stream.close();
    this.#onClose();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #receive({ update }: WatchKeysResponse, member: Freshness): void {
    const replica = this.#replica;
    if (update.case === "opened") {
      member.update(update.value.header?.stalenessMs);
    } else if (update.case === "progress") {
      replica.progress(update.value, member);
    } else if (update.case !== undefined) {
      const part = update.value;
      if (part.part === 0) {
        replica.staged.clear();
      }
      for (const entry of part.entries) {
        replica.staged.set(entry.key, entry.deleted ? undefined : entry);
      }
      if (!part.more && update.case === "reset") {
        replica.reset(part, member);
      } else if (!part.more) {
        replica.commit(part);
      }
    }
  }

  #respond(send: (request: MessageInitShape<typeof WatchKeysRequestSchema>) => void): boolean {
    const revision = this.#replica.flush();
    if (revision !== undefined) {
      send({ request: { case: "acknowledge", value: revision } });
    }
    return true;
  }
}
