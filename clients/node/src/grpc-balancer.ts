import { type ChannelOptions, connectivityState, experimental } from "@grpc/grpc-js";
import { type Share, Weighted } from "./pick.js";

export const POLICY = "quorate_weighted";
/** The attribute in which the resolver passes the endpoints by their addresses. Connections do not depend on it. */
export const WEIGHTS: string = `${experimental.SUBCHANNEL_ARGS_EXCLUDE_KEY_PREFIX}.quorate_weights`;

export type WeightedEndpoint = experimental.Endpoint & Share;

interface Child {
  leaf: experimental.LeafLoadBalancer;
  share: Share;
}

class WeightedConfig implements experimental.TypedLoadBalancingConfig {
  static createFromJson(): WeightedConfig {
    return new WeightedConfig();
  }

  getLoadBalancerName(): string {
    return POLICY;
  }

  toJsonObject(): object {
    return { [POLICY]: {} };
  }
}

/** Keeps a connection to each endpoint, and sends calls to the connected ones by their weights. */
class WeightedBalancer implements experimental.LoadBalancer {
  readonly #channel: experimental.ChannelControlHelper;
  readonly #children = new Map<string, Child>();
  #lastError = "";
  #isUpdating = false;

  constructor(channel: experimental.ChannelControlHelper) {
    this.#channel = channel;
  }

  updateAddressList(
    endpoints: experimental.StatusOr<experimental.Endpoint[]>,
    _: experimental.TypedLoadBalancingConfig,
    options: ChannelOptions,
    noInstance: string,
  ): boolean {
    if (!endpoints.ok) {
      this.#lastError = endpoints.error.details;
      this.#updatePicker();
      return true;
    }
    const weights: Map<string, WeightedEndpoint> = options[WEIGHTS];
    this.#isUpdating = true;
    for (const [address, child] of this.#children) {
      if (!weights.has(address)) {
        this.#children.delete(address);
        child.leaf.destroy();
      }
    }
    for (const [address, endpoint] of weights) {
      const leaf = this.#children.get(address)?.leaf ?? this.#connect(endpoint, options);
      this.#children.set(address, { leaf, share: endpoint });
    }
    this.#isUpdating = false;
    if (weights.size === 0) {
      this.#lastError = noInstance;
    }
    this.#updatePicker();
    return true;
  }

  exitIdle(): void {}

  resetBackoff(): void {}

  destroy(): void {
    for (const { leaf } of this.#children.values()) {
      leaf.destroy();
    }
    this.#children.clear();
  }

  getTypeName(): string {
    return POLICY;
  }

  #connect({ addresses }: WeightedEndpoint, options: ChannelOptions): experimental.LeafLoadBalancer {
    const helper = experimental.createChildChannelControlHelper(this.#channel, {
      // The watch reports each change.
      requestReresolution: () => {},
      updateState: (state, _, error) => {
        this.#lastError = error ?? this.#lastError;
        if (state === connectivityState.IDLE) {
          leaf.exitIdle();
        }
        this.#updatePicker();
      },
    });
    // The leaf would keep the whole list of this moment in memory.
    const leaf = new experimental.LeafLoadBalancer({ addresses }, helper, { ...options, [WEIGHTS]: undefined }, "");
    leaf.startConnecting();
    return leaf;
  }

  #updatePicker(): void {
    if (this.#isUpdating) {
      return;
    }
    const byState = Map.groupBy(this.#children.values(), ({ leaf }) => leaf.getConnectivityState());
    const ready = byState.get(connectivityState.READY);
    if (ready) {
      const children = new Weighted(ready, (child) => child.share);
      const picker: experimental.Picker = { pick: (call) => children.pick().leaf.getPicker().pick(call) };
      this.#channel.updateState(connectivityState.READY, picker, null);
    } else if (byState.has(connectivityState.CONNECTING) || byState.has(connectivityState.IDLE)) {
      this.#channel.updateState(connectivityState.CONNECTING, new experimental.QueuePicker(this), null);
    } else {
      const picker = new experimental.UnavailablePicker({ details: this.#lastError });
      this.#channel.updateState(connectivityState.TRANSIENT_FAILURE, picker, this.#lastError);
    }
  }
}

experimental.registerLoadBalancerType(POLICY, WeightedBalancer, WeightedConfig);
