import { xxh3 } from "@node-rs/xxhash";
import type { Endpoint, Instance } from "./gen/quorate/registry/v1/registry_pb.js";
import type { Settings } from "./options.js";

/** Returns the endpoint with this protocol, or else the main endpoint. */
export function endpointOf(instance: Instance, protocol?: string): Endpoint {
  return (instance.endpoints.find((endpoint) => endpoint.protocol === protocol) ?? instance.endpoints[0]) as Endpoint;
}

/** Returns `HOST:PORT` of the endpoint with this protocol, or else of the main endpoint. */
export function addressOf(instance: Instance, protocol?: string): string {
  const { address, port } = endpointOf(instance, protocol);
  return address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;
}

/** The claim of an item to picks. Only the items with the lowest distance get any. */
export interface Share {
  weight: number;
  distance: number;
}

/** Picks the nearest items in proportion to their weights. */
export class Weighted<Item> {
  readonly #items: readonly Item[];
  /** The sum of the weights up to and including each item. */
  readonly #ends: number[] = [];

  constructor(all: readonly Item[], shareOf: (item: Item) => Share) {
    const nearest = all.reduce((lowest, item) => Math.min(lowest, shareOf(item).distance), Infinity);
    this.#items = all.filter((item) => shareOf(item).distance === nearest);
    for (const item of this.#items) {
      this.#ends.push((this.#ends.at(-1) ?? 0) + shareOf(item).weight);
    }
  }

  /** There must be an item. */
  pick(): Item {
    const point = Math.random() * (this.#ends.at(-1) as number);
    let low = 0;
    let high = this.#ends.length - 1;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#ends[middle] as number) > point) {
        high = middle;
      } else {
        low = middle + 1;
      }
    }
    return this.#items[low] as Item;
  }
}

/** One state of a service, prepared for picks. */
export class InstanceList {
  readonly all: readonly Instance[];
  /** Those with a port and a weight. */
  readonly callable: readonly Instance[];
  /** The callable instances in the preferred zone, or else in the region, or else all. */
  readonly preferred: Weighted<Instance>;
  readonly #settings: Settings;

  constructor(all: readonly Instance[], settings: Settings) {
    this.all = all;
    this.#settings = settings;
    this.callable = all.filter(
      ({ weight, endpoints: [main] }) => weight > 0 && main && !["no-port", "health-check"].includes(main.protocol),
    );
    this.preferred = new Weighted(this.callable, (instance) => this.shareOf(instance));
  }

  shareOf({ weight, zone, region }: Instance): Share {
    const isInZone = zone && zone === this.#settings.preferZone;
    const isInRegion = region && region === this.#settings.preferRegion;
    return { weight, distance: isInZone ? 0 : isInRegion ? 1 : 2 };
  }

  without(instance: Instance): InstanceList {
    return new InstanceList(
      this.callable.filter((other) => other !== instance),
      this.#settings,
    );
  }

  /**
   * Weighted rendezvous hashing, bit for bit as in the members: each instance draws from an exponential distribution
   * with its weight as the rate, and the lowest value wins. There must be a callable instance.
   */
  pickByHash(key: string | Uint8Array): Instance {
    const seed = xxh3.xxh64(key);
    let best = this.callable[0] as Instance;
    let lowest = Infinity;
    for (const instance of this.callable) {
      const uniform = Number(xxh3.xxh64(instance.id, seed) >> 12n) * 2 ** -52;
      const value = -ln(1 - uniform) / instance.weight;
      if (value < lowest) {
        best = instance;
        lowest = value;
      }
    }
    return best;
  }
}

/** The logarithm of the members, which is the same on all machines. */
function ln(number: number): number {
  let mantissa = number;
  let halvings = 0;
  while (mantissa <= Math.SQRT2 / 2) {
    mantissa *= 2;
    halvings++;
  }
  const ratio = (mantissa - 1) / (mantissa + 1);
  const square = ratio * ratio;
  let sum = 0;
  for (let divisor = 19; divisor > 0; divisor -= 2) {
    sum = sum * square + 1 / divisor;
  }
  return 2 * ratio * sum - halvings * Math.LN2;
}
