/** @file Keeps the keyboard's focus at the table, whose controls change with every roll. */

import { $ } from "../../ui/dom.js";
import { state } from "./state.js";

const cards = () => [...document.querySelectorAll(".offer-card")];

document.addEventListener("focusin", ({ target }) => {
  if (target instanceof HTMLElement && !target.closest("dialog"))
    state.focus = { element: target, card: cards().indexOf(target) };
});
// Whoever points at something else has given up the focus.
document.addEventListener("pointerdown", () => (state.focus = null));

/**
 * If drawing has taken the focus away, give it to the same control, to the card in the same place,
 * or else to the next step. A control that is inert during a roll gets it back afterward.
 */
export function restoreFocus() {
  if (!state.focus || document.activeElement !== document.body || !document.hasFocus()) return;
  const { element, card } = state.focus;
  if (element.closest("[inert]") && element.isConnected) return;
  for (const heir of [element, $(element.id), cards()[card], $("primary")]) {
    if (heir instanceof HTMLElement) heir.focus({ preventScroll: true });
    if (document.activeElement !== document.body) return;
  }
}
