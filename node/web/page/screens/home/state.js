/** @file All that the home screen keeps between two redraws. */

/** @import { Values } from "./new_table.js" */

export const state = {
  /** True while a request is waiting for its reply. */
  isBusy: false,
  error: { place: "", text: "" },
  /** @type {string | null} The name in the field, or null until the player edits the saved one. */
  typedName: null,
  link: "", // As typed into the Join field.
  /** @type {Set<string>} */
  expandedGroups: new Set(),

  newTable: {
    /** @type {Api<"TableForm">} The node's description of the form, once it has been opened. */
    form: /** @type {never} */ (undefined),
    /** @type {Values} The form's values, with amounts as typed. Undefined while it is closed. */
    values: /** @type {never} */ (undefined),
    /** @type {Api<"TableCheck">["problem"]} The first problem that the node has found, or "". */
    problem: "",
  },
};
