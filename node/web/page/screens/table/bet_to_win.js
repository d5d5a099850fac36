/** @file The finale's offer to a player who is behind: the smallest bet that can win the match. */

import { betToWin } from "../../game/amounts.js";
import { betTitle, noBetsReason } from "../../game/bets.js";
import { betting, placeBet } from "../../game/betting.js";
import { TAP_GUARD_MS } from "../../game/next_step.js";
import { game, redraw } from "../../lib/store.js";
import { t } from "../../texts/catalog.js";
import { $, h } from "../../ui/dom.js";
import { refusesHeldTap } from "./stage.js";
import { state } from "./state.js";

const guard = state.betToWin;

/**
 * Return the offer to draw, or null. A new or changed one briefly ignores taps, because they were
 * meant for what was there before.
 */
export function updateBetToWin() {
  const offer = betToWin(game, betting.pending);
  const shown = JSON.stringify(offer && [offer.name, offer.amount, offer.total]);
  if (offer && shown !== guard.shown) {
    clearTimeout(guard.guardTimer);
    guard.guardTimer = setTimeout(() => {
      guard.guardTimer = undefined;
      redraw();
    }, TAP_GUARD_MS);
  }
  guard.shown = shown;
  return offer;
}

/** Return the button that takes the place of its total's forecast. @param {Api<"BetToWin">} offer */
export function betToWinItem({ name, amount, total }) {
  const isGuarded = Boolean(guard.guardTimer);
  const onclick = () => {
    if (refusesHeldTap(game) || isGuarded) return;
    $("forecast").focus(); // The button is about to vanish.
    placeBet(name, amount);
  };
  return h(
    "li.bet-to-win",
    h(
      "button",
      {
        id: "bet-to-win",
        "aria-disabled": isGuarded || noBetsReason(game) ? "true" : null,
        onclick,
      },
      h("strong", t("plain.betToWin", { n: amount, total })),
      " ",
      h("small", betTitle(game, name)),
    ),
  );
}
