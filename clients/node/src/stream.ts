import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { Connection, Method } from "./connection.js";
import { fromStatus, isTemporary, QuorateError } from "./errors.js";
import { backoff, type Members, sleep } from "./members.js";

export const PROGRESS_INTERVAL_MS = 10_000n;
/** Lets a client reach another member within the 15 seconds for which a drain waits for it. */
const SILENCE_MAX_MS = 12_000;
/** A member is outdated beyond this staleness. */
const STALENESS_MAX_MS = 5000;
/** An outdated member can still send its last state in this time. */
const OUTDATED_SILENCE_MAX_MS = 3000;
const GOODBYE_MAX_MS = 1000;

/** What a stream knows about the state of its member. */
export class Freshness {
  /** When that state was last known to be current. */
  confirmedAt = -Infinity;
  isCurrent = false;

  update(stalenessMs: bigint | undefined): void {
    this.isCurrent = stalenessMs !== undefined && stalenessMs <= STALENESS_MAX_MS;
    if (stalenessMs !== undefined) {
      this.confirmedAt = performance.now() - Number(stalenessMs);
    }
  }
}

/** The protocol of one kind of watch. */
export interface Watcher<Input extends DescMessage, Output extends DescMessage> {
  readonly method: Method<Input, Output>;
  greeting(): MessageInitShape<Input>;
  receive(response: MessageShape<Output>, member: Freshness): void;
  /** Publishes the received changes, and then acknowledges them. Returns whether progress markers are due. */
  respond(send: (request: MessageInitShape<Input>) => void): boolean;
  fail(failure: QuorateError): void;
}

/** Keeps a watch open on one member after the other. */
export class WatchStream<Input extends DescMessage, Output extends DescMessage> {
  readonly #members: Members;
  readonly #watcher: Watcher<Input, Output>;
  readonly #lifetime = new AbortController();
  readonly #running: Promise<void>;
  #wake: (() => void) | undefined;

  constructor(members: Members, watcher: Watcher<Input, Output>) {
    this.#members = members;
    this.#watcher = watcher;
    this.#running = this.#follow();
  }

  /** Lets the watcher respond without a message from the member. */
  wake(): void {
    this.#wake?.();
  }

  close(): Promise<void> {
    this.#lifetime.abort();
    return this.#running;
  }

  async #follow(): Promise<void> {
    const { signal } = this.#lifetime;
    let lastReason = "";
    for (let failures = 0; ; failures++) {
      const connection = this.#members.current;
      const openedAt = performance.now();
      const member = new Freshness();
      const failure = await this.#run(connection, member);
      if (signal.aborted) {
        return;
      }
      this.#members.report(connection, failure);
      this.#watcher.fail(failure);
      if (member.isCurrent && performance.now() - openedAt > 1000) {
        failures = 0;
        lastReason = "";
      }
      // The failure of one member is no reason for a warning.
      if (failure.reason !== lastReason && (failures >= 3 || !isTemporary(failure))) {
        lastReason = failure.reason;
        this.#members.settings.logger.warn(`quorate: cannot watch, keeping the last state: ${failure.message}`);
      }
      if (!(await sleep(backoff(failures), signal))) {
        return;
      }
    }
  }

  /** Runs one stream, and returns why it has ended. */
  async #run(connection: Connection, member: Freshness): Promise<QuorateError> {
    const watcher = this.#watcher;
    const { signal } = this.#lifetime;
    const { promise: ended, resolve: end } = Promise.withResolvers<QuorateError>();
    const silent = (): void =>
      end(new QuorateError("UNAVAILABLE", `the member ${connection.address} is silent or outdated`));
    const stream = connection.stream(watcher.method, this.#members.headers());
    let expectsProgress = false;
    let hasReceived = false;
    let timer: NodeJS.Timeout | undefined;
    let scheduled: NodeJS.Immediate | undefined;

    const respond = (): void => {
      scheduled = undefined;
      const restartsTimer = hasReceived || !expectsProgress;
      hasReceived = false;
      expectsProgress = watcher.respond((request) => stream.write(request));
      if (restartsTimer && !signal.aborted) {
        clearTimeout(timer);
        const limit = member.isCurrent ? SILENCE_MAX_MS : OUTDATED_SILENCE_MAX_MS;
        timer = setTimeout(() => (expectsProgress ? silent() : respond()), limit);
      }
    };
    // Messages that arrive together are published together.
    const wake = (): void => {
      if (!signal.aborted) {
        scheduled ??= setImmediate(respond);
      }
    };
    // After a half-close, no drain waits for this client.
    const sayGoodbye = (): void => {
      clearImmediate(scheduled);
      clearTimeout(timer);
      timer = setTimeout(silent, GOODBYE_MAX_MS);
      stream.end();
    };

    this.#wake = wake;
    signal.addEventListener("abort", sayGoodbye);
    stream.on("data", (response: MessageShape<Output>) => {
      watcher.receive(response, member);
      hasReceived = true;
      wake();
    });
    stream.on("status", (status) => end(fromStatus(status)));
    stream.on("error", () => {}); // The status has the same information.
    stream.write(watcher.greeting());
    respond();

    const failure = await ended;
    this.#wake = undefined;
    signal.removeEventListener("abort", sayGoodbye);
    clearImmediate(scheduled);
    clearTimeout(timer);
    stream.removeAllListeners("data");
    stream.cancel();
    return failure;
  }
}
