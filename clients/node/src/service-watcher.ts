import type { MessageInitShape } from "@bufbuild/protobuf";
import { encode } from "./connection.js";
import { QuorateError } from "./errors.js";
import type { Instance } from "./gen/quorate/registry/v1/registry_pb.js";
import {
  Watches,
  WatchRequestSchema,
  type WatchResponse,
  type WatchResponseSchema,
} from "./gen/quorate/registry/v1/watch_pb.js";
import { type Members, PAUSE_MAX_MS, randomId } from "./members.js";
import { checkFields, HOST_NAME } from "./options.js";
import { InstanceList } from "./pick.js";
import { Replica } from "./replica.js";
import { type Freshness, PROGRESS_INTERVAL_MS, type Watcher, WatchStream } from "./stream.js";

/** Selects instances. Missing fields match all. */
export interface Filter {
  /** Replaces that of the client. */
  namespace?: string;
  /** An exact version, or a range such as `^1.2`. */
  version?: string;
  zone?: string;
  /** All of them are required. */
  tags?: string[];
  /** Conditions on the metadata: `k=v`, `k!=v`, `k` or `!k`. */
  selectors?: string[];
}

export type ServiceReplica = Replica<Instance, InstanceList>;
type Request = MessageInitShape<typeof WatchRequestSchema>;

interface Subscription {
  service: string;
  filter: Filter;
  replica: ServiceReplica;
  /** Whether the current stream has the subscription. After a refusal, `retryAt` delays the next one. */
  isOpen: boolean;
  retryAt: number;
}

/** Carries the watches of all services on one stream. */
export class ServiceWatcher implements Watcher<typeof WatchRequestSchema, typeof WatchResponseSchema> {
  readonly method = Watches.method.watch;
  readonly #members: Members;
  readonly #sessionId = randomId();
  readonly #subscriptions = new Map<bigint, Subscription>();
  #stream: WatchStream<typeof WatchRequestSchema, typeof WatchResponseSchema> | undefined;
  #lastId = 0n;
  #isClosed = false;

  constructor(members: Members) {
    this.#members = members;
  }

  add(service: string, filter: Filter): ServiceReplica {
    checkFields("filter", filter, "namespace version zone tags selectors");
    const { settings } = this.#members;
    const replica: ServiceReplica = new Replica(settings, (instances) => {
      const sorted = [...instances.values()].sort((one, other) => (one.id < other.id ? -1 : 1));
      return new InstanceList(sorted, settings);
    });
    const subscription = { service, filter: structuredClone(filter), replica, isOpen: false, retryAt: 0 };
    // A value of the wrong type would end the stream of all services.
    encode(WatchRequestSchema, this.#subscribe(0n, subscription));
    if (this.#isClosed) {
      replica.close();
      return replica;
    }
    this.#subscriptions.set(++this.#lastId, subscription);
    this.#stream ??= new WatchStream(this.#members, this);
    this.#stream.wake();
    return replica;
  }

  remove(replica: ServiceReplica): void {
    replica.close();
    this.#stream?.wake();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const { replica } of this.#subscriptions.values()) {
      replica.close();
    }
    await this.#stream?.close();
  }

  greeting(): Request {
    const clientId = this.#members.settings.clientId || HOST_NAME;
    const value = { clientId, sessionId: this.#sessionId, progressIntervalMs: PROGRESS_INTERVAL_MS };
    return { request: { case: "open", value } };
  }

  receive({ subscriptionId, told }: WatchResponse, member: Freshness): void {
    if (told.case === "opened") {
      member.update(told.value.header?.stalenessMs);
    }
    const subscription = this.#subscriptions.get(subscriptionId);
    if (!subscription) {
      return;
    }
    const { replica } = subscription;
    if (told.case === "reset") {
      for (const instance of told.value.instances) {
        replica.staged.set(instance.id, instance);
      }
      if (!told.value.more) {
        replica.reset(told.value, member);
      }
    } else if (told.case === "batch") {
      for (const { change } of told.value.events) {
        if (change.case === "put" || change.case === "deleted") {
          replica.staged.set(change.value.id, change.case === "put" ? change.value : undefined);
        }
      }
      if (!told.value.more) {
        replica.commit(told.value);
      }
    } else if (told.case === "progress") {
      replica.progress(told.value, member);
    } else if (told.case === "ended") {
      const { reason, message } = told.value;
      if (replica.failure?.reason !== reason) {
        this.#members.settings.logger.warn(`quorate: cannot watch ${subscription.service}, trying again: ${message}`);
      }
      replica.fail(new QuorateError(reason, message));
      subscription.isOpen = false;
      subscription.retryAt = performance.now() + PAUSE_MAX_MS;
    }
  }

  respond(send: (request: Request) => void): boolean {
    for (const [subscriptionId, subscription] of this.#subscriptions) {
      if (subscription.replica.isClosed) {
        this.#subscriptions.delete(subscriptionId);
        if (subscription.isOpen) {
          send({ request: { case: "unsubscribe", value: { subscriptionId } } });
        }
        continue;
      }
      const revision = subscription.replica.flush();
      if (revision !== undefined) {
        send({ request: { case: "acknowledge", value: { subscriptionId, revision } } });
      }
      if (!subscription.isOpen && performance.now() >= subscription.retryAt) {
        subscription.isOpen = true;
        send(this.#subscribe(subscriptionId, subscription));
      }
    }
    return this.#subscriptions.values().some((subscription) => subscription.isOpen);
  }

  fail(failure: QuorateError): void {
    for (const subscription of this.#subscriptions.values()) {
      subscription.replica.fail(failure);
      subscription.isOpen = false;
    }
  }

  #subscribe(subscriptionId: bigint, { service, filter, replica }: Subscription): Request {
    const { namespace, version, zone, tags, selectors } = filter;
    return {
      request: {
        case: "subscribe",
        value: {
          subscriptionId,
          namespace: namespace || this.#members.settings.namespace,
          scope: { case: "service", value: service },
          filter: { version, zone, tags, selectors },
          from: replica.position,
        },
      },
    };
  }
}
