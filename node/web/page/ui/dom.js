/** @file A small virtual DOM. Text is never parsed as markup. */

import { ENGLISH, isolate, splitByLanguage } from "../texts/catalog.js";

/**
 * Return the element with this id. Use `?.` on the result if the page may not have one.
 *
 * @template {string} Id
 * @param {Id} id
 */
export const $ = (id) => /** @type {ElementWithId<Id>} */ (document.getElementById(id));

/** Return the factor by which the font size of the browser enlarges all lengths (build.mjs). */
export const fontScale = () =>
  Number.parseFloat(getComputedStyle(document.documentElement).fontSize) / 16;

/** Virtual DOM element. A string or number among its children is a text node. */
export class VNode {
  /** @param {string} tag @param {Properties} properties @param {Drawn[]} children */
  constructor(tag, properties, children) {
    this.tag = tag;
    this.key = properties.id ?? properties["data-key"];
    this.properties = properties;
    this.children = children;
  }
}

/** @typedef {VNode | (string & {tag?: undefined, key?: undefined})} Drawn An element or a text. */

/**
 * Anything but a `VNode` becomes text, so that JSON from a server cannot pose as an element.
 *
 * @param {unknown[]} children
 * @param {boolean} isHtml SVG does not show the elements that `withLanguages` adds.
 */
const flattenChildren = (children, isHtml = true) =>
  children
    .flat(9)
    .filter((child) => child != null && child !== false && child !== "")
    .map((child) => (child instanceof VNode ? child : isolate(String(child))))
    .map((child) => (isHtml && typeof child === "string" ? withLanguages(child) : child));

/**
 * Put the English parts of a text into elements that say so. The result is one inline node.
 *
 * @param {string} text
 * @returns {Drawn}
 */
function withLanguages(text) {
  const parts = splitByLanguage(text);
  if (parts.length === 1) return text;
  return h(
    "bdi",
    parts.map((part, index) => (index % 2 ? h("bdi", { lang: ENGLISH }, part) : part)),
  );
}

/**
 * Create a virtual element: h("p.one two", {id: "x"}, "text", [children]). Strings are never
 * parsed as markup, so player names cannot inject HTML.
 *
 * @param {string} tag
 * @param {[(Properties | Child)?, ...Child[]]} children
 */
export function h(tag, ...children) {
  const [name, className] = tag.split(".");
  const properties = /** @type {Properties} */ (
    children[0]?.constructor === Object ? children.shift() : {}
  );
  return new VNode(
    name,
    className ? { class: className, ...properties } : properties,
    flattenChildren(children, !SVG_TAGS.includes(name)),
  );
}

/**
 * For each element, [its virtual children, their DOM nodes].
 *
 * @type {WeakMap<Element, [Drawn[], ChildNode[]]>}
 */
const rendered = new WeakMap();
/** @type {Set<string>} */
const playerNames = new Set();

/**
 * Keep a browser from translating the texts that contain this name, when they are next drawn.
 *
 * @param {string} name
 */
export const keepUntranslated = (name) => playerNames.add(name);

/**
 * Return true if a text has an amount or a player's name in it, or is an initial.
 *
 * @param {string} text
 */
const isUntranslatable = (text) =>
  /\d|^\p{L}$/u.test(text) || [...playerNames].some((name) => text.includes(name));

/**
 * Update an element's children. Existing nodes are reused, so that a button is not replaced during
 * a tap. An element with an `id` or a `data-key`, which no sibling may share, is also reused when
 * siblings before it come or go. The diff uses the previous virtual nodes because reading the DOM
 * is much slower.
 *
 * A browser's translation or an extension may replace, wrap, move or add nodes at any time, so no
 * node is found by its position. Their changes stay until the element's own content changes.
 *
 * @param {Element} element
 * @param {...Child} children
 */
export function patch(element, ...children) {
  patchChildren(element, flattenChildren(children));
}

/** @param {Element} element @param {Drawn[]} next */
function patchChildren(element, next) {
  const [previous, oldNodes] = rendered.get(element) ?? [[], []];
  let isStale = !rendered.has(element) || next.length !== previous.length;
  const nodes = next.map((child, index) => {
    const hasMoved = child.key !== undefined && child.key !== previous[index]?.key;
    const oldIndex = hasMoved ? previous.findIndex(({ key }) => key === child.key) : index;
    const [old, node] = [previous[oldIndex], oldNodes[oldIndex]];
    isStale ||= hasMoved;
    if (old === undefined || child.tag !== old.tag || child.key !== old.key) {
      isStale = true;
      return createNode(child);
    }
    isStale ||= child.tag ? node.parentNode !== element : child !== old;
    if (child.tag && old.tag && child !== old)
      patchElement(/** @type {Element} */ (node), old, child);
    return node;
  });
  rendered.set(element, [next, nodes]);
  if (isStale) placeNodes(element, next, nodes);
}

/**
 * Make `nodes` the element's only children, with the texts of the virtual nodes `children`.
 *
 * @param {Element} element
 * @param {Drawn[]} children
 * @param {ChildNode[]} nodes
 */
function placeNodes(element, children, nodes) {
  if (element.getAttribute("translate") !== "yes") {
    const isKept = children.some((child) => typeof child === "string" && isUntranslatable(child));
    if (isKept) element.setAttribute("translate", "no");
    else element.removeAttribute("translate");
  }
  for (const node of [...element.childNodes]) if (!nodes.includes(node)) node.remove();
  nodes.forEach((node, index) => {
    const text = children[index];
    if (typeof text === "string" && node.nodeValue !== text) node.nodeValue = text;
    const expected = index ? nodes[index - 1].nextSibling : element.firstChild;
    if (node !== expected) element.insertBefore(node, expected);
  });
}

/** @param {Drawn} child */
function createNode(child) {
  if (typeof child === "string") return document.createTextNode(child);
  const namespace = SVG_TAGS.includes(child.tag) ? "2000/svg" : "1999/xhtml";
  const element = document.createElementNS(`http://www.w3.org/${namespace}`, child.tag);
  patchElement(element, { properties: {}, children: [] }, child);
  return element;
}

/** @param {Element} element @param {Omit<VNode, "tag" | "key">} previous @param {VNode} next */
function patchElement(element, previous, next) {
  patchProperties(element, previous.properties, next.properties);
  // An element that is declared empty may be filled by a `patch` of its own.
  if (previous.children.length || next.children.length) patchChildren(element, next.children);
}

/** @param {Element} element @param {Properties} previous @param {Properties} next */
function patchProperties(element, previous, next) {
  for (const key of Object.keys({ ...previous, ...next })) {
    const value = next[key] ?? false;
    if (value === (previous[key] ?? false)) continue;
    if (key.startsWith("on")) Reflect.set(element, key, value || null);
    else if (key === "checked")
      Reflect.set(element, key, value); // The attribute is only the default.
    else if (value === false) element.removeAttribute(key);
    else element.setAttribute(key, value === true ? "" : String(value));
  }
}

const SVG_TAGS = "svg g path rect circle line polyline polygon text tspan title".split(" ");
