/** @file The buttons and labels that several screens share. */

import { h } from "./dom.js";
import { signed } from "./format.js";

/**
 * Return a click handler that ignores the second click of a double click, which would land on
 * whatever has taken the button's place.
 *
 * @param {() => unknown} action
 * @returns {OnClick}
 */
export const singleClick = (action) => (event) => void (event.detail > 1 || action());

/**
 * Return a gold button, with an optional caption below its label.
 *
 * @param {Child[]} texts
 * @param {Properties} [properties]
 */
export const primaryButton = ([label, caption], properties = {}) =>
  h("button.primary", properties, h("strong", label), caption && h("span", caption));

/**
 * Return a switch. It shows `isOn`, and so stays as it is if the change is refused.
 *
 * @param {[label: string, hint: string]} texts
 * @param {boolean} isOn
 * @param {OnClick} onclick
 */
export function switchButton([label, hint], isOn, onclick) {
  const properties = { type: "button", role: "switch", "aria-checked": String(isOn), onclick };
  const text = h("span.who", h("b", label), h("small", hint));
  return h("button.setting", properties, text, h("i.switch"));
}

/**
 * Return the text of a row in a list: a title, with details below it.
 *
 * @param {Child} title
 * @param {Child} [details]
 * @param {string} [doubt] Something to check first, such as "on a new device".
 */
export const rowText = (title, details, doubt) =>
  h("p.who", h("b", title), doubt && h("small.down", `${doubt}?`), details && h("small", details));

/**
 * Return the class that colors a net result.
 *
 * @param {number} net
 */
export const netClass = (net) => (net > 0 ? "up" : net < 0 ? "down" : "");

/** @param {number} net */
export const netChips = (net) => h(`b.net ${netClass(net)}`, signed(net));
