import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { Method } from "./connection.js";
import { openWatchers } from "./grpc-resolver.js";
import { Keys } from "./keys.js";
import { Members } from "./members.js";
import { complete, type Options } from "./options.js";
import { Registration, type Spec } from "./registration.js";
import { Service } from "./service.js";
import { type Filter, ServiceWatcher } from "./service-watcher.js";

/**
 * A client of one cluster. It keeps one connection to a member, and moves to another member if that one fails.
 * A process needs only one. The first open client resolves the gRPC targets `quorate:///SERVICE` of the process.
 */
export class Quorate implements AsyncDisposable {
  readonly keys: Keys;
  readonly #members: Members;
  readonly #services: ServiceWatcher;
  readonly #registrations = new Set<Registration>();

  /** Checks the options, and connects in the background. */
  constructor(options: Options = {}) {
    this.#members = new Members(complete(options));
    this.#services = new ServiceWatcher(this.#members);
    this.keys = new Keys(this.#members);
    openWatchers.add(this.#services);
  }

  /** Registers an instance until the registration or the client is closed. */
  async register(spec: Spec): Promise<Registration> {
    const registration: Registration = new Registration(this.#members, spec, () =>
      this.#registrations.delete(registration),
    );
    this.#registrations.add(registration);
    await registration.open();
    return registration;
  }

  /** Starts to watch the instances of a service that can be called. The service need not exist. */
  watch(service: string, filter: Filter = {}): Service {
    return new Service(this.#services, service, filter);
  }

  /**
   * Sends any other unary request, such as `Registry.method.listServices` from `quorate/gen/registry/v1/registry_pb`.
   * It is sent once, with the token, and needs its own namespace.
   */
  request<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    timeoutMs: number = this.#members.settings.timeoutMs,
  ): Promise<MessageShape<Output>> {
    return this.#members.attempt(method, request, timeoutMs);
  }

  /** Closes the registrations, ends the watches so that no drain waits for them, and disconnects. */
  async close(): Promise<void> {
    await Promise.all([...this.#registrations].map((registration) => registration.close()));
    openWatchers.delete(this.#services);
    await Promise.all([this.#services.close(), this.keys.close()]);
    this.#members.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
