import { closed, finalError, isTemporary, messageOf, type QuorateError } from "./errors.js";
import type { Settings } from "./options.js";
import type { Freshness } from "./stream.js";

export interface Position {
  epoch: bigint;
  revision: bigint;
}

/** Applies the messages of a watch to its items, and holds the last state for its readers. */
export class Replica<Item, State> {
  /** The parts of a revision that is not complete yet. An undefined item is a deletion. */
  readonly staged = new Map<string, Item | undefined>();
  /** Where the watch resumes, on any member. */
  position: Position | undefined;
  failure: QuorateError | undefined;
  isClosed = false;

  readonly #settings: Settings;
  readonly #prepare: (items: Map<string, Item>) => State;
  readonly #items = new Map<string, Item>();
  readonly #listeners: ((state: State) => void)[] = [];
  /** The readers that wait for the first state. */
  readonly #waiting = new Set<() => void>();
  #state: State | undefined;
  #hasChanged = false;
  #confirmedAt = -Infinity;
  // The newest revisions that the current stream has delivered and acknowledged.
  #received = 0n;
  #acknowledged = 0n;

  constructor(settings: Settings, prepare: (items: Map<string, Item>) => State) {
    this.#settings = settings;
    this.#prepare = prepare;
  }

  get ageMs(): number {
    return performance.now() - this.#confirmedAt;
  }

  /** Returns the last state, and waits only for the first one. */
  async get(): Promise<State> {
    if (!this.#isSettled()) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, this.#settings.timeoutMs);
      this.#waiting.add(resolve);
      await promise;
      this.#waiting.delete(resolve);
      clearTimeout(timer);
    }
    if (this.isClosed) {
      throw closed();
    }
    if (this.#state === undefined) {
      throw finalError(this.failure);
    }
    return this.#state;
  }

  listen(listener: (state: State) => void): void {
    this.#listeners.push(listener);
    if (this.#state !== undefined) {
      listener(this.#state);
    }
  }

  close(): void {
    this.isClosed = true;
    this.#wakeReaders();
  }

  /** Replaces the items by the staged ones. */
  reset(position: Position, member: Freshness): void {
    this.#items.clear();
    this.#hasChanged = true;
    this.commit(position);
    this.#confirmedAt = Math.max(this.#confirmedAt, member.confirmedAt);
  }

  /** Applies the staged changes. */
  commit({ epoch, revision }: Position): void {
    for (const [id, item] of this.staged) {
      this.#hasChanged = true;
      if (item === undefined) {
        this.#items.delete(id);
      } else {
        this.#items.set(id, item);
      }
    }
    this.staged.clear();
    this.position = { epoch, revision };
    this.#received = revision;
  }

  progress(marker: Position & { stalenessMs?: bigint }, member: Freshness): void {
    member.update(marker.stalenessMs);
    this.staged.clear();
    this.commit(marker);
    this.#confirmedAt = Math.max(this.#confirmedAt, member.confirmedAt);
  }

  /** Publishes the items if they have changed. Returns the revision to acknowledge, if there is a new one. */
  flush(): bigint | undefined {
    if (this.#hasChanged && !this.isClosed) {
      this.#hasChanged = false;
      this.#publish(this.#prepare(this.#items));
    }
    const isNew = this.#received !== this.#acknowledged;
    this.#acknowledged = this.#received;
    return isNew ? this.#received : undefined;
  }

  fail(failure: QuorateError): void {
    // The stream may have ended before its last changes were published.
    this.flush();
    this.staged.clear();
    this.#received = 0n;
    this.#acknowledged = 0n;
    this.failure = failure;
    this.#wakeReaders();
  }

  #publish(state: State): void {
    this.#state = state;
    this.#wakeReaders();
    for (const listener of [...this.#listeners]) {
      try {
        listener(state);
      } catch (error) {
        this.#settings.logger.warn(`quorate: a listener has failed: ${messageOf(error)}`);
      }
    }
  }

  #isSettled(): boolean {
    return this.#state !== undefined || this.isClosed || (this.failure !== undefined && !isTemporary(this.failure));
  }

  #wakeReaders(): void {
    if (this.#isSettled()) {
      for (const wake of this.#waiting) {
        wake();
      }
    }
  }
}
