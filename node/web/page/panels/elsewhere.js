/** @file The offer to join the group where it is now, instead of waiting or hosting here. */

import { t } from "../texts/catalog.js";
import { singleClick } from "../ui/controls.js";
import { h } from "../ui/dom.js";

/**
 * Return the offer of a place, or nothing without one.
 *
 * @param {Api<"GroupPlace"> | undefined} place
 * @param {(id: string) => unknown} join
 * @param {string} [note] What else the click does.
 */
export function elsewhereOffer(place, join, note = "") {
  if (!place) return null;
  const onclick = singleClick(() => join(place.id));
  return h(
    "div.request question elsewhere hbox",
    { id: `elsewhere-${place.id}`, role: "status" },
    h("p", h("b", t(`panels.elsewhere.${place.kind}`, place)), ` ${note}`),
    h("button.compact yes", { type: "button", onclick }, t("panels.elsewhere.join", place)),
  );
}
