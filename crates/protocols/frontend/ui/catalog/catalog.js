// All instances of a namespace, kept up to date by the events of a watch, with the queries of the pages.

import { countsOf, groupRank, hostAndPort, instanceState, rank } from "../data/health.js";

/** A result is copied to the page, so it has at most this many rows: exact matches, then the worst ones. */
const ROWS_MAX = 500;

/**
 * @typedef {{ put: Instance | null, deleted: { service: string, id: string } | null }} Change
 * @typedef {{ more: boolean, instances?: Instance[], events?: Change[] }} Part
 */

/** Names contain no slash. @param {{ service: string, id: string }} instance */
const keyOf = ({ service, id }) => `${service}/${id}`;

/** @param {string} search */
const wordsOf = (search) => search.toLowerCase().split(/\s+/).filter(Boolean);

/**
 * The text in which a search looks: one value on each line. The names of fields are in upper case, so that they match only
 * in a word such as `zone=north`.
 * @param {Instance} instance
 */
export function searchText({ service, id, version, region, zone, owner, tags, endpoints, metadata, origin }) {
  const address = endpoints.flatMap((endpoint) => [endpoint.address, hostAndPort(endpoint)]);
  const fields = { service, id, version, region, zone, owner, tag: tags, address, origin: origin?.name ?? "" };
  const lines = Object.entries(fields).flatMap(([name, values]) =>
    [values]
      .flat()
      .filter(Boolean)
      .map((value) => `${name.toUpperCase()}=${value.toLowerCase()}`),
  );
  const pairs = Object.entries(metadata).map(([name, value]) => `${name}=${value}`.toLowerCase());
  return ["", ...lines, ...pairs, ""].join("\n");
}

/** Returns a rating of a `searchText`: 0 if it lacks a word, otherwise 1 plus the words that are whole values. @param {string} search */
export function scorer(search) {
  const words = wordsOf(search).map((word) => {
    const field = `\n${word.replace(/^\w+=/, (name) => name.toUpperCase())}`;
    return { partial: [word, field], exact: [`=${word}\n`, `\n${word}\n`, `${field}\n`] };
  });
  return (/** @type {string} */ text) => {
    const hasOneOf = (/** @type {string[]} */ forms) => forms.some((form) => text.includes(form));
    if (!words.every(({ partial }) => hasOneOf(partial))) return 0;
    return 1 + words.filter(({ exact }) => hasOneOf(exact)).length;
  };
}

/** Returns a test whether a lower-case text contains all words of a search. @param {string} search */
export function matcher(search) {
  const words = wordsOf(search);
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
    if (kind === "hosts") {
      const matches = matcher(text);
      this.#hosts ??= this.#groupByHost();
      const hosts = this.#hosts.filter(({ address, services, zones }) =>
        matches(`${address} ${services} ${zones}`.toLowerCase()),
      );
      const isExact = (/** @type {Host} */ { address }) => Number(address === text.trim());
      hosts.sort((one, other) => isExact(other) - isExact(one));
      return { total: hosts.length, instances: [], hosts: hosts.slice(0, ROWS_MAX) };
    }
    const scoreOf = scorer(text);
    const found = [];
    for (const entry of this.#entries.values()) {
      const score =
        kind === "host"
          ? Number(entry.instance.endpoints.some(({ address }) => address === text))
          : scoreOf(entry.text);
      if (score > 0) found.push({ entry, score });
    }
    found.sort((one, other) => other.score - one.score || one.entry.rank - other.entry.rank);
    return { total: found.length, instances: found.slice(0, ROWS_MAX).map(({ entry }) => entry.instance), hosts: [] };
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
