/** @file All that the result screen keeps between two redraws. */

/** @import { Report } from "../../panels/report/report.js" */

export const state = {
  /** @type {?Report} */
  finalReport: null,
  showsLastHand: false,
};
