// The components that all pages share.

import { groupState } from "../data/health.js";
import { h, typed } from "./dom.js";
import { duration, number } from "./format.js";
import { param, setParams } from "./route.js";

/** Each tone has a shape, so that states differ without colours. @type {Record<Tone, string>} */
export const SHAPES = {
  good: "M6 1.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9z",
  warn: "M6 1l5.5 10H.5z",
  bad: "M2.6 .8L6 4.2 9.4.8l1.8 1.8L7.8 6l3.4 3.4-1.8 1.8L6 7.8l-3.4 3.4L.8 9.4 4.2 6 .8 2.6z",
  idle: "M2 1.5h3v9H2zM7 1.5h3v9H7z",
  unknown: "M6 .5L11.5 6 6 11.5.5 6zM6 3L3 6l3 3 3-3z",
};

/** @param {Tone} tone */
export const icon = (tone) =>
  h("svg", { class: `icon ${tone}`, viewBox: "0 0 12 12", "aria-hidden": "true" }, h("path", { d: SHAPES[tone] }));

/** @param {State} state */
export const badge = ({ tone, label }) => h("span", { class: `badge ${tone}` }, icon(tone), label);

/** Stands for a value that the token may not read, or that the member does not know. */
export const unknown = () => h("span", { class: "faint" }, "unknown");

/** Longer texts may wrap in a table. */
const SHORT_MAX = 24;

/** A text of users, isolated from the direction of the text around it. @param {string} text */
export const userText = (text) =>
  text === "" ? h("span", { class: "faint none" }, "–") : h("bdi", { class: text.length > SHORT_MAX && "long" }, text);

/** @param {string} address @param {string} text */
export const link = (address, text) => h("a", { href: address }, userText(text));

/** @param {string[]} texts */
export const chips = (texts) =>
  texts.length
    ? h(
        "span",
        { class: "chips" },
        texts.map((text) => h("bdi", {}, text)),
      )
    : userText("");

/** The share of available instances as a small bar. @param {Omit<Summary, "name">} counts */
export function healthBar(counts) {
  const { available, instances, standby } = counts;
  // One unavailable instance among thousands stays visible.
  const width = available === instances ? (instances ? 100 : 0) : Math.min(94, (100 * available) / instances);
  const rest = h("rect", { class: groupState(counts).tone, x: `${width}%`, width: `${100 - width}%`, height: "100%" });
  const bar = h(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    h("rect", { class: "good", width: `${width}%`, height: "100%" }),
    rest,
  );
  const parts = [
    (instances || !standby) && `${number(available)} of ${number(instances)}`,
    standby && `${number(standby)} on standby`,
  ];
  return h("span", { class: "health" }, bar, parts.filter(Boolean).join(", "));
}

/** A time relative to now, with the exact time as its title. @param {number | null} atMs */
export function time(atMs) {
  if (!atMs) return unknown();
  const [date, agoMs] = [new Date(atMs), Date.now() - atMs];
  const text = Math.abs(agoMs) < 5000 ? "just now" : agoMs > 0 ? `${duration(agoMs)} ago` : `in ${duration(-agoMs)}`;
  return h("time", { datetime: date.toISOString(), title: date.toLocaleString() }, text);
}

/**
 * A button. `of` completes its name for screen readers, and `needs` names the rule that the token lacks.
 * @param {string} label @param {() => unknown} onclick @param {{ of?: string, kind?: string, needs?: string | false }} options
 */
export function button(label, onclick, { of, kind, needs } = {}) {
  const title = needs && `This needs the rule ${needs}.`;
  return h(
    "button",
    { type: "button", class: kind, "aria-label": of && `${label} ${of}`, disabled: Boolean(needs), title, onclick },
    label,
  );
}

/** @param {Child[]} buttons */
export const actions = (...buttons) => h("div", { class: "actions" }, buttons);

/** @param {Child} title @param {Child} summary @param {Child[]} buttons */
export function heading(title, summary, ...buttons) {
  return h(
    "div",
    { class: "heading" },
    h("div", {}, h("h1", {}, title), h("div", { class: "summary" }, summary)),
    actions(buttons),
  );
}

/** @param {string} title @param {Child} tools @param {Child[]} content */
export function card(title, tools, ...content) {
  return h(
    "section",
    { class: "card", key: title },
    h("div", { class: "card-head" }, h("h2", {}, title), actions(tools)),
    content,
  );
}

/** An empty state, with a command that changes it. @param {string} title @param {Child} text */
export function empty(title, text = "", command = "") {
  return h(
    "div",
    { class: "empty" },
    h("strong", {}, title),
    text && h("p", {}, text),
    command && h("code", {}, command),
  );
}

/** The state of content that the token may not read. @param {string} what @param {string} rule */
export const forbidden = (what, rule) =>
  empty("Unknown", `This token may not read ${what}. That needs the rule ${rule}.`);

/** @param {Child[]} text */
export const note = (...text) => h("p", { class: "note" }, text);

/** @param {Tone} tone @param {Child[]} text */
export const callout = (tone, ...text) => h("div", { class: `callout ${tone}` }, icon(tone), h("div", {}, text));

/** Shows a resource, or why it is missing. @template T @param {Resource<T>} resource @param {(data: T) => Child} show @returns {Child} */
export function loaded({ data, error }, show) {
  if (data) return show(data);
  return error ? empty("Unknown", error.message) : h("div", { class: "empty", "aria-busy": "true" }, "Loading…");
}

/** Names with their values. @param {[Child, Child][]} entries */
export const facts = (entries) =>
  h(
    "dl",
    {},
    entries.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );

/** A field whose text is the parameter `filter`. @param {string} label */
export function filterField(label) {
  const oninput = (/** @type {Event} */ event) => setParams({ filter: typed(event), page: "" });
  return h("input", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    spellcheck: "false",
    value: param("filter"),
    oninput,
  });
}

/** A switch for a parameter. It also sets those in `reset`. @param {string} label @param {string} name @param {Record<string, string>} reset */
export function paramSwitch(label, name, reset = {}) {
  const onchange = () => setParams({ [name]: param(name) ? "" : "1", ...reset });
  return h(
    "label",
    { class: "switch" },
    h("input", { type: "checkbox", checked: param(name) !== "", onchange }),
    label,
  );
}

export const problemsSwitch = () => paramSwitch("Only problems", "problems", { page: "" });

/** Links to the parts of a page. @param {string} label @param {[title: string, address: string, isCurrent: boolean][]} items */
export function tabs(label, items) {
  const links = items.map(([title, address, isCurrent]) =>
    h("a", { href: address, "aria-current": isCurrent && "page" }, title),
  );
  return h("nav", { class: "tabs", "aria-label": label }, links);
}
