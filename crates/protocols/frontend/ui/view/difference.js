// The difference between two texts, line by line.

import { h } from "./dom.js";
import { count } from "./format.js";

/** Unchanged lines around a change. */
const CONTEXT = 3;

/** The comparison needs a cell for each pair of lines. Beyond this, the changed part counts as replaced. */
const CELLS_MAX = 4_000_000;

/** Longer runs of added or removed lines become one element, which keeps the document small. */
const RUN_MAX = 200;

/** @typedef {{ sign: " " | "+" | "-", lines: string[] }} Run */

/** The runs of equal, removed and added lines, by their longest common subsequence. @param {string[]} old @param {string[]} now */
export function compareLines(old, now) {
  /** @type {Run[]} */
  const runs = [];
  const add = (/** @type {Run["sign"]} */ sign, /** @type {string} */ line) => {
    if (runs.at(-1)?.sign !== sign) runs.push({ sign, lines: [] });
    runs[runs.length - 1].lines.push(line);
  };
  const shorter = Math.min(old.length, now.length);
  let [start, end] = [0, 0];
  while (start < shorter && old[start] === now[start]) add(" ", old[start++]);
  while (start + end < shorter && old.at(-1 - end) === now.at(-1 - end)) end += 1;
  const [left, right] = [old.slice(start, old.length - end), now.slice(start, now.length - end)];
  const width = right.length + 1;
  const isSmall = (left.length + 1) * width <= CELLS_MAX;
  const common = new Uint16Array(isSmall ? (left.length + 1) * width : 0);
  for (let i = left.length - 1; isSmall && i >= 0; i -= 1) {
    for (let j = right.length - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      common[at] = left[i] === right[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  for (let i = 0, j = 0; i < left.length || j < right.length;) {
    if (isSmall && left[i] === right[j]) {
      add(" ", left[i++]);
      j += 1;
    } else if (
      i < left.length &&
      (!isSmall || j === right.length || common[(i + 1) * width + j] >= common[i * width + j + 1])
    ) {
      add("-", left[i++]);
    } else {
      add("+", right[j++]);
    }
  }
  for (const line of old.slice(old.length - end)) add(" ", line);
  return runs;
}

/** Shows the difference; null stands for a key that does not exist. @param {string | null} old @param {string | null} now */
export function difference(old, now, label = "Difference") {
  if (old === now) return h("p", { class: "faint" }, "The values are the same.");
  const rows = compareLines(old?.split("\n") ?? [], now?.split("\n") ?? []).map(({ sign, lines }) => {
    const tag = { " ": "span", "+": "ins", "-": "del" }[sign];
    const show = (/** @type {string[]} */ part) => {
      const signed = part.map((line) => `${sign} ${line}`);
      return (part.length > RUN_MAX ? [signed.join("\n")] : signed).map((text) => h(tag, {}, text));
    };
    const skipped = lines.length - 2 * CONTEXT;
    if (sign !== " " || skipped < 2) return show(lines);
    return [
      show(lines.slice(0, CONTEXT)),
      h("span", { class: "faint" }, `⋯ ${count(skipped, "unchanged line")}`),
      show(lines.slice(-CONTEXT)),
    ];
  });
  return h("pre", { class: "difference", tabindex: "0", role: "group", "aria-label": label }, rows);
}
