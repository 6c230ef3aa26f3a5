// Arranges a directed graph in columns, with callers to the left of the services that they use.

export const NODE = { width: 176, height: 52 };
const GAP = { x: 64, y: 22 };
const MARGIN = 8;

/** @typedef {{ name: string, column: number, x: number, y: number, height: number, sources: Slot[] }} Slot */

/** The column of each node: the longest path to it. Edges that close a cycle do not count. @param {{ from: string, to: string }[]} edges */
function columnsOf(edges) {
  /** @type {Map<string, number>} */
  const columns = new Map();
  /** @type {(name: string, path: string[]) => number} */
  const visit = (name, path) => {
    const callers = edges.filter(({ from, to }) => to === name && !path.includes(from));
    const column = columns.get(name) ?? Math.max(0, ...callers.map(({ from }) => visit(from, [...path, name]) + 1));
    columns.set(name, column);
    return column;
  };
  for (const name of edges.flatMap(({ from, to }) => [from, to]).sort()) visit(name, []);
  return columns;
}

/** The positions of the nodes, and an SVG path for each edge. @param {{ from: string, to: string }[]} edges */
export function layOut(edges) {
  /** @type {Slot[][]} */
  const columns = [];
  const add = (/** @type {string} */ name, /** @type {number} */ column, /** @type {number} */ height) => {
    /** @type {Slot} */
    const slot = { name, column, x: MARGIN + column * (NODE.width + GAP.x), y: 0, height, sources: [] };
    columns[column] = [...(columns[column] ?? []), slot];
    return slot;
  };
  const nodes = new Map([...columnsOf(edges)].map(([name, column]) => [name, add(name, column, NODE.height)]));
  // An edge has an empty slot in each column that it crosses, so that it does not pass behind a node.
  const routes = edges.map(({ from, to }) => {
    const [first, last] = /** @type {Slot[]} */ ([nodes.get(from), nodes.get(to)]);
    const between = Array.from({ length: Math.max(0, last.column - first.column - 1) }, (_, step) =>
      add("", first.column + step + 1, 0),
    );
    const route = [first, ...between, last];
    for (let step = 1; step < route.length; step += 1) route[step].sources.push(route[step - 1]);
    return route;
  });
  const heightOf = (/** @type {Slot[]} */ slots) => slots.reduce((sum, slot) => sum + slot.height + GAP.y, -GAP.y);
  const height = Math.max(...columns.map(heightOf));
  const middle = (/** @type {Slot} */ slot) => slot.y + slot.height / 2;
  const pull = (/** @type {Slot} */ { sources }) =>
    sources.reduce((sum, source) => sum + middle(source), 0) / Math.max(1, sources.length);
  for (const slots of columns) {
    let y = MARGIN + (height - heightOf(slots)) / 2;
    for (const slot of slots.sort((one, other) => pull(one) - pull(other))) {
      slot.y = y;
      y += slot.height + GAP.y;
    }
  }
  const paths = routes.map(([first, ...rest]) => {
    const last = rest[rest.length - 1];
    if (last.column <= first.column) {
      const [x, y, endX, endY] = [first.x, middle(first) + 12, last.x + NODE.width, middle(last) + 12];
      return `M${x} ${y}C${x - GAP.x / 2} ${y + 16} ${endX + GAP.x / 2} ${endY + 16} ${endX} ${endY}`;
    }
    let y = middle(first);
    const curves = rest.map((slot) => {
      const curve = `C${slot.x - GAP.x / 2} ${y} ${slot.x - GAP.x / 2} ${middle(slot)} ${slot.x} ${middle(slot)}`;
      y = middle(slot);
      return slot === last ? curve : `${curve}h${NODE.width}`;
    });
    return `M${first.x + NODE.width} ${middle(first)}${curves.join("")}`;
  });
  return {
    nodes: [...nodes.values()],
    paths,
    width: columns.length * (NODE.width + GAP.x) - GAP.x + 2 * MARGIN,
    height: height + 2 * MARGIN,
  };
}
