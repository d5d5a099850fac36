/** @file The buttons and labels that several screens share. */

import { signed } from "../lib/format.js";
import { t } from "../texts/catalog.js";
import { h } from "./dom.js";
import { ignoreSecondTap, isSecondTap } from "./taps.js";

/**
 * Return a click handler that ignores the second tap of a double tap, which would land on
 * whatever has taken the button's place.
 *
 * @param {() => unknown} action
 * @returns {OnClick}
 */
export const singleClick = (action) => () => {
  ignoreSecondTap();
  if (!isSecondTap()) action();
};

/**
 * Return a gold button, with an optional caption below its label.
 *
 * @param {Child[]} texts
 * @param {Properties} [properties]
 */
export const primaryButton = ([label, caption], properties = {}) =>
  h("button.primary", properties, h("strong", label), caption && h("span", caption));

/**
 * Return the two texts of a button or a choice, which the catalog has below `prefix`.
 *
 * @param {string} prefix
 * @param {object} [values]
 * @returns {[label: string, caption: string]}
 */
export const captioned = (prefix, values) => [
  t(`${prefix}.label`, values),
  t(`${prefix}.caption`, values),
];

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
  return h("button.setting hbox", properties, text, h("i.switch"));
}

/**
 * Return a labeled text field, with the reason for refusing its value below it.
 *
 * @param {string} label
 * @param {Properties & {id: string}} field
 * @param {string} problem
 */
export function checkedField(label, field, problem) {
  const state = { "aria-invalid": String(!!problem), "aria-describedby": `${field.id}-problem` };
  return [h("label.input", label, h("input", { ...field, ...state })), refusal(field.id, problem)];
}

/** Return the line for the refusal of the field `id`. @param {string} id @param {string} text */
export const refusal = (id, text) => h("p.refusal", { id: `${id}-problem`, role: "alert" }, text);

/**
 * Return the text of a row in a list: a title, with details below it.
 *
 * @param {Child} title
 * @param {Child} [details]
 * @param {string} [doubt] Something to check first, such as "on a new device".
 */
export const rowText = (title, details, doubt) =>
  h(
    "p.who",
    h("b", title),
    doubt && h("small.down", t("format.doubt", { doubt })),
    details && h("small", details),
  );

/**
 * Return the class that colors a net result.
 *
 * @param {number} net
 */
export const netClass = (net) => (net > 0 ? "up" : net < 0 ? "down" : "");

/** @param {number} net */
export const netChips = (net) => h(`b.net ${netClass(net)}`, signed(net));
