// The available instances of a service, by version and over time.

import { useChart } from "../data/timeline.js";
import { card, chips, empty, icon, loaded, note, paramSwitch, userText } from "../view/components.js";
import { h, typed } from "../view/dom.js";
import { localTime, number } from "../view/format.js";
import { param } from "../view/route.js";
import { compare, table } from "../view/table.js";
import { setFilters } from "./timeline.js";

/** More colours cannot be told apart. The most recent versions get them, and the others share grey. */
const COLOURS = 6;

const PERIODS = [
  ["10m", "Last 10 minutes"],
  ["", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
  ["168h", "Last 7 days"],
];

/**
 * @typedef {{ name: string, colour: string, indexes: number[] }} Series
 * @typedef {ChartPoint & { start: number, length: number, total: number, isDip: boolean }} Run Consecutive points with
 *   the same counts. A dip is one point before which the total was briefly lower.
 */

/** @param {number[]} values */
const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @param {string} version */
const versionName = (version) => (version === "*" ? "other versions" : version || "no version");

/** In the order of the stack, from the bottom. @param {string[]} versions @returns {Series[]} */
function seriesOf(versions) {
  const indexes = [...versions.keys()];
  const series = indexes
    .slice(0, COLOURS)
    .sort((one, other) => compare(versions[one], versions[other]))
    .map((index, position) => ({ name: versionName(versions[index]), colour: `series-${position}`, indexes: [index] }));
  const others = { name: versionName("*"), colour: "series-others", indexes: indexes.slice(COLOURS) };
  return versions.length > COLOURS ? [others, ...series] : series;
}

/** @param {ChartPoint[]} points */
function runsOf(points) {
  /** @type {Run[]} */
  const runs = [];
  for (const [start, point] of points.entries()) {
    const [last, total] = [runs.at(-1), sum(point.counts)];
    const isDip = point.lowest < Math.min(total, last?.total ?? 0);
    if (last && !isDip && !last.isDip && String(last.counts) === String(point.counts)) last.length += 1;
    else runs.push({ ...point, start, length: 1, total, isDip });
  }
  return runs;
}

/** @param {Run} run @param {string[]} versions */
const shares = ({ counts }, versions) =>
  counts.flatMap((value, index) => (value ? [`${versionName(versions[index])}: ${number(value)}`] : []));

/** @param {Run} run */
const totalText = ({ total, isDip, lowest }) => number(total) + (isDip ? `, after a drop to ${number(lowest)}` : "");

/** Coordinates are percentages, so that the drawing fits any width without scaling its text. @param {Chart} chart @param {Run[]} runs @param {Series[]} series */
function drawing({ versions, points }, runs, series) {
  const highest = Math.max(...runs.map(({ total }) => total));
  const unit = 2 * 10 ** Math.max(0, String(highest).length - 2);
  const top = Math.max(1, Math.ceil(highest / unit)) * unit;
  const x = (/** @type {number} */ steps) => `${(100 * steps) / points.length}%`;
  const y = (/** @type {number} */ value) => `${100 - (100 * value) / top}%`;
  const grid = [0, top / 2, top].map((value) => [
    h("line", { x2: "100%", y1: y(value), y2: y(value) }),
    h("text", { x: -8, y: y(value), dy: 4 }, number(value)),
  ]);
  const stacks = runs.map((run) => {
    const box = (/** @type {string} */ kind, /** @type {number} */ from, /** @type {number} */ to) =>
      h("rect", { class: kind, x: x(run.start), width: x(run.length), y: y(to), height: y(top - to + from) });
    let level = 0;
    const layers = series.map(({ colour, indexes }) => {
      const from = level;
      level += sum(indexes.map((index) => run.counts[index]));
      const border = h("line", { x1: x(run.start), x2: x(run.start + run.length), y1: y(from), y2: y(from) });
      return level > from && [box(colour, from, level), from > 0 && border];
    });
    const title = [`From ${localTime(run.atMs)}`, `Available: ${totalText(run)}`, ...shares(run, versions)].join("\n");
    return h(
      "g",
      {},
      h("title", {}, title),
      layers,
      run.isDip && box("dip", run.lowest, run.total),
      box("hover", 0, top),
    );
  });
  const [from, until] = [points[0], points[points.length - 1]].map(({ atMs }) => localTime(atMs));
  const lowest = Math.min(...runs.map((run) => (run.isDip ? run.lowest : run.total)));
  const label = `Available instances from ${from} to ${until}: at least ${number(lowest)}, and ${number(runs[runs.length - 1].total)} at the end`;
  return [
    h("svg", { role: "img", "aria-label": label }, grid, stacks),
    h("div", { class: "axis" }, h("span", {}, from), h("span", {}, until)),
  ];
}

/** @param {Run[]} runs @param {string[]} versions */
function valueTable(runs, versions) {
  /** @type {Column<Run>[]} */
  const columns = [
    { title: "From", cell: ({ atMs }) => localTime(atMs), sort: ({ atMs }) => atMs },
    { title: "Available", cell: totalText, sort: (run) => (run.isDip ? run.lowest : run.total) },
    { title: "Versions", kind: "wide", cell: (run) => chips(shares(run, versions)) },
  ];
  return table({
    label: "Values of the chart",
    columns,
    rows: runs,
    key: ({ start }) => start,
    order: "-From",
    prefix: "chart-",
  });
}

/** @param {Chart} chart */
function content(chart) {
  if (chart.points.length === 0)
    return empty("Unknown", "The timeline does not cover this period, or has a gap since then.");
  const [runs, series] = [runsOf(chart.points), seriesOf(chart.versions)];
  const legend = h(
    "ul",
    { class: "legend", "aria-label": "Legend" },
    series.map(({ name, colour }) => h("li", {}, h("span", { class: `swatch ${colour}` }), userText(name))),
    runs.some(({ isDip }) => isDip) && h("li", {}, h("span", { class: "swatch dip" }), "brief drop"),
  );
  return [
    param("values")
      ? valueTable(runs, chart.versions)
      : h("div", { class: "chart" }, drawing(chart, runs, series), legend),
    chart.truncated &&
      note(
        icon("unknown"),
        ` Unknown before ${localTime(chart.points[0].atMs)}, where the timeline begins or a gap ends.`,
      ),
  ];
}

/** The period is that of the filters of the timeline. @param {string} service */
export function chartCard(service) {
  const [since, until] = [param("since"), param("until")];
  const isListed = !until && PERIODS.some(([value]) => value === since);
  const onchange = (/** @type {Event} */ event) => setFilters({ since: typed(event), until: "" });
  const period = h(
    "select",
    { "aria-label": "Period", value: isListed ? since : "custom", onchange },
    PERIODS.map(([value, text]) => h("option", { value }, text)),
    !isListed && h("option", { value: "custom" }, "Custom period"),
  );
  return card(
    "Available instances by version",
    [paramSwitch("As a table", "values"), period],
    loaded(useChart(service, since, until), content),
  );
}
