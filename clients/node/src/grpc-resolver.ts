import { type ChannelOptions, experimental, type ServiceConfig, status } from "@grpc/grpc-js";
import { messageOf, noInstance } from "./errors.js";
import { POLICY, WEIGHTS, type WeightedEndpoint } from "./grpc-balancer.js";
import { addressOf, endpointOf, type InstanceList } from "./pick.js";
import type { ServiceReplica, ServiceWatcher } from "./service-watcher.js";

const PARAMETERS = ["version", "zone", "tag", "selector"];
const HELP = `write quorate:///SERVICE or quorate:///NAMESPACE/SERVICE, optionally with ${PARAMETERS.join(", ")}`;

/** The watchers of the open clients. The first one resolves the targets of this process. */
export const openWatchers = new Set<ServiceWatcher>();

/** Resolves `quorate:///SERVICE` and `quorate:///NAMESPACE/SERVICE`, optionally with a filter as parameters. */
class ServiceResolver implements experimental.Resolver {
  readonly #target: experimental.GrpcUri;
  readonly #listener: experimental.ResolverListener;
  /** That of the channel, with the weighted balancer. */
  readonly #config: experimental.StatusOr<ServiceConfig>;
  #watch: { watcher: ServiceWatcher; replica: ServiceReplica } | undefined;

  constructor(target: experimental.GrpcUri, listener: experimental.ResolverListener, options: ChannelOptions) {
    this.#target = target;
    this.#listener = listener;
    const given = JSON.parse(options["grpc.service_config"] ?? "{}");
    this.#config = experimental.statusOrFromValue({
      methodConfig: [],
      ...given,
      loadBalancingConfig: [{ [POLICY]: {} }],
    });
  }

  /** The name of the service, which certificates of its instances must have. */
  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return /([^/?]*)(\?|$)/.exec(path)?.[1] ?? "";
  }

  /** Starts the watch. A channel destroys its resolver when it is idle, and calls this again later. */
  updateResolution(): void {
    if (this.#watch) {
      return;
    }
    const [watcher] = openWatchers;
    const [, namespace, service, query] = /^(?:([^/?]+)\/)?([^/?]+)(?:\?(.*))?$/.exec(this.#target.path) ?? [];
    const parameters = new URLSearchParams(query);
    if (this.#target.authority !== "" || !service || parameters.keys().some((name) => !PARAMETERS.includes(name))) {
      setImmediate(() => this.#fail(`target: ${HELP}`));
      return;
    }
    if (!watcher) {
      setImmediate(() => this.#fail("a target with the scheme quorate needs an open client: call `new Quorate()`"));
      return;
    }
    const replica = watcher.add(service, {
      namespace,
      version: parameters.get("version") ?? undefined,
      zone: parameters.get("zone") ?? undefined,
      tags: parameters.getAll("tag"),
      selectors: parameters.getAll("selector"),
    });
    this.#watch = { watcher, replica };
    // The listener returns when the new picker is in place. Only then is the change acknowledged.
    replica.listen((list) => this.#update(list, service));
    replica.get().catch((error) => this.#watch?.replica === replica && this.#fail(messageOf(error)));
  }

  destroy(): void {
    this.#watch?.watcher.remove(this.#watch.replica);
    this.#watch = undefined;
  }

  #update(list: InstanceList, service: string): void {
    const weights = new Map<string, WeightedEndpoint>();
    for (const instance of list.callable) {
      const key = addressOf(instance, "grpc");
      const { address: host, port } = endpointOf(instance, "grpc");
      const weight = (weights.get(key)?.weight ?? 0) + instance.weight;
      weights.set(key, { ...list.shareOf(instance), weight, addresses: [{ host, port }] });
    }
    const endpoints = experimental.statusOrFromValue([...weights.values()]);
    this.#listener(endpoints, { [WEIGHTS]: weights }, this.#config, noInstance(service).message);
  }

  #fail(details: string): void {
    const failure = experimental.statusOrFromError<never>({ code: status.UNAVAILABLE, details });
    this.#listener(failure, {}, this.#config, "");
  }
}

experimental.registerResolver("quorate", ServiceResolver);
