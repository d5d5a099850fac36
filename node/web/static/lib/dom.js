/** @file A small virtual DOM. Text is never parsed as markup. */

/** @type {(id: string) => any} */
export const $ = (id) => document.getElementById(id);

/** Virtual DOM element. A string or number among its children is a text node. */
class VNode {
  constructor(tag, properties, children) {
    this.tag = tag;
    this.id = properties.id;
    this.properties = properties;
    this.children = children;
  }
}

/** Anything but a `VNode` becomes text, so that JSON from a server cannot pose as an element. */
const flattenChildren = (children) =>
  children
    .flat(9)
    .filter((child) => child != null && child !== false && child !== "")
    .map((child) => (child instanceof VNode ? child : String(child)));

/**
 * Create a virtual element: h("p.class", {id: "x"}, "text", [children]). Strings are never parsed
 * as markup, so player names cannot inject HTML.
 */
export function h(tag, ...children) {
  const [name, className] = tag.split(".");
  const properties = children[0]?.constructor === Object ? children.shift() : {};
  return new VNode(
    name,
    className ? { class: className, ...properties } : properties,
    flattenChildren(children),
  );
}

const rendered = new WeakMap(); // The virtual children from each element's last `patch`.

/**
 * Update an element's children. Existing nodes are reused, so that a button is not replaced during
 * a tap. The diff uses the previous virtual nodes because reading the DOM is much slower.
 */
export function patch(element, ...children) {
  const next = flattenChildren(children);
  patchChildren(element, rendered.get(element) ?? [], next);
  rendered.set(element, next);
}

function patchChildren(element, previous, next) {
  next.forEach((child, index) => {
    const old = previous[index];
    if (child === old) return;
    if (old === undefined) return element.append(createNode(child));
    const node = element.childNodes[index];
    if (child.tag !== old.tag || child.id !== old.id) node.replaceWith(createNode(child));
    else if (!child.tag) node.data = child;
    else {
      patchProperties(node, old.properties, child.properties);
      patchChildren(node, old.children, child.children);
    }
  });
  for (let count = previous.length; count > next.length; count--) element.lastChild.remove();
}

function createNode(child) {
  if (!child.tag) return child;
  const namespace = SVG_TAGS.includes(child.tag) ? "2000/svg" : "1999/xhtml";
  const element = document.createElementNS(`http://www.w3.org/${namespace}`, child.tag);
  patchProperties(element, {}, child.properties);
  element.append(...child.children.map(createNode));
  return element;
}

function patchProperties(element, previous, next) {
  for (const key of Object.keys({ ...previous, ...next })) {
    const value = next[key] ?? false;
    if (value === (previous[key] ?? false)) continue;
    if (key.startsWith("on")) element[key] = value || null;
    else if (key === "checked")
      element.checked = value; // The attribute is only the default.
    else if (value === false) element.removeAttribute(key);
    else element.setAttribute(key, value === true ? "" : value);
  }
}

const SVG_TAGS = "svg g path rect circle line polyline polygon text tspan title".split(" ");

let drawPage = () => {};

/** Set the function that `redraw` calls. */
export function onRedraw(draw) {
  drawPage = draw;
}

/** Draw the current screen and the open sheet again. Call this after a change of local state. */
export const redraw = () => drawPage();
