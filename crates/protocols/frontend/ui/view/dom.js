// Describes elements, and updates the document to match. Texts only ever become text nodes, never markup.
// Elements are changed in place, so that updates keep the focus, the selection and the scroll position.

const SVG = "http://www.w3.org/2000/svg";

/** Characters that are invisible, or change the direction of the text around them. */
const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** The text with invisible characters as escapes. @param {string} text */
export const visible = (text) =>
  text.replace(INVISIBLE, (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`);

/**
 * Describes an element. Attributes that are functions are listeners, and `key` identifies an element among its siblings.
 * @param {string} tag @param {Attributes} attributes @param {Child[]} children @returns {View}
 */
export const h = (tag, attributes = {}, ...children) => ({ tag, attributes, children: flatten(children) });

/** @param {Child} child @param {(View | string)[]} views */
function flatten(child, views = []) {
  if (Array.isArray(child)) {
    for (const item of child) flatten(item, views);
  } else if (child === null || child === undefined || child === false) {
    // An empty text keeps the positions of the following siblings.
    views.push("");
  } else {
    views.push(typeof child === "object" ? child : visible(String(child)));
  }
  return views;
}

/** The attributes that each element got last. @type {WeakMap<Node, Attributes>} */
const applied = new WeakMap();

/** Makes the children of an element match their description. @param {Element} parent @param {Child} content */
export const render = (parent, content) => patchChildren(parent, flatten(content));

/** @param {ChildNode | undefined} node @param {View | string} view */
function fits(node, view) {
  if (typeof view === "string") return node instanceof Text;
  return node instanceof Element && node.localName === view.tag && applied.get(node)?.key === view.attributes.key;
}

/** @param {Element} parent @param {(View | string)[]} views */
function patchChildren(parent, views) {
  /** @type {ChildNode[]} */
  const before = [];
  for (let node = parent.firstChild; node; node = node.nextSibling) before.push(node);
  let reused = 0;
  const nodes = views.map((view, index) => {
    const hasKey = typeof view !== "string" && view.attributes.key !== undefined;
    const old = fits(before[index], view) ? before[index] : hasKey && before.find((node) => fits(node, view));
    const node = old || create(parent, view);
    if (old) reused += 1;
    if (typeof view !== "string") {
      patch(/** @type {Element} */ (node), view);
    } else if (node.nodeValue !== view) {
      node.nodeValue = view;
    }
    return node;
  });
  if (reused < before.length) {
    for (const node of before) if (!nodes.includes(node)) node.remove();
  }
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Element} parent @param {View | string} view @returns {ChildNode} */
function create(parent, view) {
  if (typeof view === "string") return document.createTextNode(view);
  return view.tag === "svg" || parent.namespaceURI === SVG
    ? document.createElementNS(SVG, view.tag)
    : document.createElement(view.tag);
}

/** @param {Element} element @param {View} view */
function patch(element, { attributes, children }) {
  const before = applied.get(element) ?? {};
  applied.set(element, attributes);
  patchChildren(element, children);
  for (const name of Object.keys({ ...before, ...attributes })) {
    const value = attributes[name];
    if (name === "key" || value === before[name]) continue;
    if (typeof value === "function" || typeof before[name] === "function") {
      Reflect.set(element, name, value ?? null);
    } else if (name === "value" || name === "checked") {
      if (Reflect.get(element, name) !== value || element.localName === "option") Reflect.set(element, name, value);
    } else if (value === false || value === null || value === undefined) {
      element.removeAttribute(name);
    } else {
      element.setAttribute(
        name,
        value === true ? "" : name === "aria-label" || name === "title" ? visible(String(value)) : String(value),
      );
    }
  }
}

/** The value of the field that an event belongs to. @param {Event} event */
export const typed = (event) => /** @type {HTMLInputElement} */ (event.target).value;

let draw = () => {};
let isScheduled = false;

/** Sets the function that draws the page. @param {() => void} drawPage */
export function onRedraw(drawPage) {
  draw = drawPage;
}

/** Draws the page again, once for all changes of the current task. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  queueMicrotask(() => {
    isScheduled = false;
    const focused = document.activeElement;
    draw();
    // A row that moves loses the focus.
    const isLost = focused !== document.body && document.activeElement === document.body;
    if (isLost && focused instanceof HTMLElement) focused.focus({ preventScroll: true });
  });
}
