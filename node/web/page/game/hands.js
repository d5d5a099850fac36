/** @file What the page says about the hand of a match. */

import { t } from "../texts/catalog.js";

/** @param {Api<"MatchView">} match */
export const handName = (match) =>
  t(match.hand === match.hands ? "race.lastHand" : "race.hand", match);

/** Return what is new in a hand. @param {Api<"MatchView">} match */
export const handDetail = (match) =>
  t(match.hand === match.hands ? "race.lastHandRule" : "race.newHand", match);
