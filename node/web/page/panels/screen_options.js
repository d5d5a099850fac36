/** @file The one button behind which the table's screen keeps what the room does not need to read. */

import { t } from "../texts/catalog.js";
import { closeSheet, openSheet } from "../ui/dialog.js";
import { h } from "../ui/dom.js";

/**
 * Return the button that opens the sheet.
 *
 * @param {() => Child} render Returns the controls from the latest state, or nothing to close it.
 */
export function optionsButton(render) {
  const sheet = () => {
    const controls = render();
    if (!controls) closeSheet();
    return [t("controls.options"), controls];
  };
  const onclick = () => openSheet(sheet);
  return h("button.secondary", { id: "options", onclick }, t("controls.options"));
}
