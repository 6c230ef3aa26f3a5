// Tables that are sorted and divided into pages by parameters of the address.

import { actions, button } from "./components.js";
import { h } from "./dom.js";
import { number } from "./format.js";
import { param, setParams } from "./route.js";

/** Rows of a page. Browsers need long for thousands. */
const PAGE_ROWS = 25;

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** @param {string | number} one @param {string | number} other */
export const compare = (one, other) =>
  typeof one === "number" && typeof other === "number" ? one - other : COLLATOR.compare(String(one), String(other));

/**
 * `order` is the title of the column that sorts by default, with `-` before it for a descending order. `prefix` separates the
 * parameters of several tables on a page, and `details` may return the content of a further row.
 * @template T
 * @param {{ label: string, columns: Column<T>[], rows: T[], key: (row: T) => string | number, order?: string, prefix?: string,
 *   details?: (row: T) => Child, reveal?: string, pageRows?: number }} table
 *   `reveal` is the key of a row whose page is the default.
 */
export function table({ label, columns, rows, key, order = "", prefix = "", details, reveal, pageRows = PAGE_ROWS }) {
  const chosen = param(`${prefix}sort`) || order;
  const sort = columns.find(({ title }) => title === chosen.replace(/^-/, ""))?.sort;
  const sign = chosen.startsWith("-") ? -1 : 1;
  const keyed = rows.map((row) => ({ row, value: sort?.(row) ?? 0 }));
  const sorted = keyed.sort((one, other) => sign * compare(one.value, other.value)).map(({ row }) => row);
  const revealed = reveal ? Math.floor(sorted.findIndex((row) => key(row) === reveal) / pageRows) + 1 : 1;
  const pages = Math.ceil(rows.length / pageRows);
  const page = Math.max(1, Math.min(pages, Number.parseInt(param(`${prefix}page`), 10) || revealed));
  const body = sorted.slice((page - 1) * pageRows, page * pageRows).map((row) => {
    const cells = columns.map(({ title, kind, cell }) =>
      h("td", { class: kind && `is-${kind}`, "data-label": title }, h("div", {}, cell(row))),
    );
    const more = details?.(row);
    const further = more
      ? [h("tr", { key: `details ${key(row)}`, class: "details" }, h("td", { colspan: columns.length }, more))]
      : [];
    return [h("tr", { key: `row ${key(row)}` }, cells), further];
  });
  const head = h(
    "tr",
    {},
    columns.map((column) => header(column, chosen, prefix)),
  );
  return [
    h("table", { "aria-label": label }, h("thead", {}, head), h("tbody", {}, body)),
    pages > 1 && pager(page, pageRows, rows.length, prefix),
  ];
}

/** @template T @param {Column<T>} column @param {string} chosen @param {string} prefix */
function header({ title, sort, kind }, chosen, prefix) {
  const direction = (chosen === title && "ascending") || (chosen === `-${title}` && "descending");
  const onclick = () =>
    setParams({ [`${prefix}sort`]: chosen === title ? `-${title}` : title, [`${prefix}page`]: "1" });
  const content = sort ? h("button", { type: "button", onclick }, title) : h("span", {}, title);
  return h("th", { scope: "col", class: kind && `is-${kind}`, "aria-sort": direction }, content);
}

/** @param {number} page @param {number} pageRows @param {number} total @param {string} prefix */
function pager(page, pageRows, total, prefix) {
  const turn = (/** @type {number} */ to) => () => setParams({ [`${prefix}page`]: String(to) });
  const range = `${number((page - 1) * pageRows + 1)}–${number(Math.min(total, page * pageRows))} of ${number(total)}`;
  return h(
    "div",
    { class: "pager" },
    range,
    actions(page > 1 && button("Previous", turn(page - 1)), page * pageRows < total && button("Next", turn(page + 1))),
  );
}
