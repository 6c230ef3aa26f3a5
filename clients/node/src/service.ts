import { type Dispatcher, getGlobalDispatcher } from "undici";
import { noInstance } from "./errors.js";
import type { Instance } from "./gen/quorate/registry/v1/registry_pb.js";
import { interceptor } from "./http.js";
import type { InstanceList } from "./pick.js";
import type { Filter, ServiceReplica, ServiceWatcher } from "./service-watcher.js";

/**
 * The watched list of a service. It keeps its last state while the cluster is down.
 * Its methods return from memory. Before the first state, they wait for at most the timeout of the client.
 */
export class Service implements Disposable {
  readonly name: string;
  readonly #watcher: ServiceWatcher;
  readonly #replica: ServiceReplica;

  /** @internal */
  constructor(watcher: ServiceWatcher, name: string, filter: Filter) {
    this.name = name;
    this.#watcher = watcher;
    this.#replica = watcher.add(name, filter);
  }

  /** The time since the cluster last confirmed the list, which it does every 10 seconds; `Infinity` if it never has. */
  get ageMs(): number {
    return this.#replica.ageMs;
  }

  /** Returns the instances, ordered by id. All readers share them. */
  async instances(): Promise<readonly Instance[]> {
    return (await this.#replica.get()).all;
  }

  /** Returns a random instance in proportion to the weights, from the preferred zone if the client has one. */
  async pick(): Promise<Instance> {
    return (await this.#callable()).preferred.pick();
  }

  /**
   * Returns the same instance for the same key while that instance exists, in all libraries and members.
   * It follows the weights, ignores the zones, and takes time in proportion to the number of instances.
   */
  async pickHash(key: string | Uint8Array): Promise<Instance> {
    return (await this.#callable()).pickByHash(key);
  }

  /** Calls a function with the current list, and after changes. A drain waits for it, but not for its promise. */
  onChange(listener: (instances: readonly Instance[]) => void): void {
    this.#replica.listen((list) => listener(list.all));
  }

  /**
   * Returns a dispatcher for `fetch`. It sends the requests for the host with the name of this service, such as
   * `http://payments/charge`, to a picked instance, and tries another one if it cannot connect.
   * It passes all requests on to `next`, which may be the dispatcher of another service.
   */
  dispatcher(next: Dispatcher = getGlobalDispatcher()): Dispatcher {
    return next.compose(interceptor(this.name, () => this.#callable()));
  }

  /** Ends the watch. */
  close(): void {
    this.#watcher.remove(this.#replica);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async #callable(): Promise<InstanceList> {
    const list = await this.#replica.get();
    if (list.callable.length === 0) {
      throw noInstance(this.name);
    }
    return list;
  }
}
