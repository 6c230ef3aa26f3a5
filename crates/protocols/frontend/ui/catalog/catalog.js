// All instances of a namespace, kept up to date by the events of a watch, with the queries of the pages.

import { countsOf, groupRank, hostAndPort, instanceState, rank } from "../data/health.js";

/** A result is copied to the page, so it has at most this many rows: the worst ones. */
const ROWS_MAX = 500;

/**
 * @typedef {{ put: Instance | null, deleted: { service: string, id: string } | null }} Change
 * @typedef {{ more: boolean, instances?: Instance[], events?: Change[] }} Part
 */

/** Names contain no slash. @param {{ service: string, id: string }} instance */
const keyOf = ({ service, id }) => `${service}/${id}`;

/** The text in which a search looks. @param {Instance} instance */
export function searchText({ service, id, version, region, zone, owner, tags, endpoints, metadata, origin }) {
  const pairs = Object.entries(metadata).map(([name, value]) => `${name}=${value}`);
  if (origin) pairs.push(`origin=${origin.name}`);
  return [service, id, version, region, zone, owner, ...tags, ...endpoints.map(hostAndPort), ...pairs]
    .join("\n")
    .toLowerCase();
}

/** Returns a test whether a lower-case text contains all words of a search. @param {string} search */
export function matcher(search) {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return (/** @type {string} */ text) => words.every((word) => text.includes(word));
}

export class Catalog {
  /** @type {Map<string, { instance: Instance, text: string, rank: number }>} */
  #entries = new Map();
  /** The parts of a state or a revision that is not complete yet. @type {Part[]} */
  #parts = [];
  /** @type {Host[] | null} */
  #hosts = null;

  /** Applies an event of the watch, and returns whether the catalog has changed. @param {string} name @param {string} data */
  receive(name, data) {
    if (name === "opened") this.#parts = [];
    if (name !== "reset" && name !== "batch") return false;
    /** @type {Part} */
    const part = JSON.parse(data);
    this.#parts.push(part);
    if (part.more) return false;
    if (name === "reset") this.#entries.clear();
    for (const { instances = [], events = [] } of this.#parts.splice(0)) {
      for (const instance of instances) this.#put(instance);
      for (const { put, deleted } of events) {
        if (put) this.#put(put);
        if (deleted) this.#entries.delete(keyOf(deleted));
      }
    }
    this.#hosts = null;
    return true;
  }

  /** @param {Instance} instance */
  #put(instance) {
    this.#entries.set(keyOf(instance), { instance, text: searchText(instance), rank: rank(instanceState(instance)) });
  }

  /** @param {CatalogQuery} query @returns {CatalogResult} */
  query({ kind, text }) {
    const matches = matcher(text);
    if (kind === "hosts") {
      this.#hosts ??= this.#groupByHost();
      const hosts = this.#hosts.filter(({ address, services, zones }) =>
        matches(`${address} ${services} ${zones}`.toLowerCase()),
      );
      return { total: hosts.length, instances: [], hosts: hosts.slice(0, ROWS_MAX) };
    }
    /** @type {Instance[][]} */
    const byRank = [];
    let total = 0;
    for (const entry of this.#entries.values()) {
      if (kind === "host" ? !entry.instance.endpoints.some(({ address }) => address === text) : !matches(entry.text))
        continue;
      total += 1;
      byRank[entry.rank] ??= [];
      if (byRank[entry.rank].length < ROWS_MAX) byRank[entry.rank].push(entry.instance);
    }
    return { total, instances: byRank.flat().slice(0, ROWS_MAX), hosts: [] };
  }

  #groupByHost() {
    /** @type {Map<string, Instance[]>} */
    const groups = new Map();
    for (const { instance } of this.#entries.values()) {
      for (const address of new Set(instance.endpoints.map((endpoint) => endpoint.address))) {
        const group = groups.get(address) ?? [];
        group.push(instance);
        groups.set(address, group);
      }
    }
    const hosts = [...groups].map(([address, instances]) => ({
      address,
      ...countsOf(instances),
      services: [...new Set(instances.map(({ service }) => service))].sort(),
      zones: [...new Set(instances.map(({ zone }) => zone).filter(Boolean))].sort(),
    }));
    return hosts.sort((one, other) => groupRank(one) - groupRank(other));
  }
}
