/** @file All that the result screen keeps between two redraws. */

/** @import { Report } from "../../panels/report/report.js" */

export const state = {
  /** @type {?Report} */
  finalReport: null,
  /** The id of the table that this page last saw in play. Only its podium is revealed in steps. */
  watchedChain: "",
  /** The id of the table whose podium this page has begun to reveal. */
  revealedChain: "",
  /** True from that moment until first place appears. */
  hidesWinner: false,
  showsLastHand: false,
};
