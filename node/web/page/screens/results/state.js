/** @file All that the result screen keeps between two redraws. */

/** @import { Report } from "../../panels/report/report.js" */

export const state = {
  /** @type {?Report} */
  finalReport: null,
  /** The id of the table that this page last saw in play. Only its podium is revealed in steps. */
  watchedChain: "",
  /** The id of the table whose fanfare has been played. */
  fanfareChain: "",
  showsLastHand: false,
};
