/** @file The table screen: draws its parts from the game model. */

import { announceNews, tableTopics } from "../../game/announcements.js";
import { blockedReason } from "../../game/bets.js";
import { betting, isKnownStake, isSinceRebuy } from "../../game/betting.js";
import { cancelVerifiedRedraw } from "../../game/checks.js";
import { onFeedback } from "../../game/feedback.js";
import { withPendingBets } from "../../game/model.js";
import { nextStep } from "../../game/next_step.js";
import { sending } from "../../game/operations.js";
import { app, game, redraw } from "../../lib/store.js";
import { isBigScreen } from "../../lib/viewer.js";
import { msUntil } from "../../net/clock.js";
import { t } from "../../texts/catalog.js";
import { announce } from "../../ui/announcer.js";
import { cue } from "../../ui/cues.js";
import { openSheet, refreshSheet, toast } from "../../ui/dialog.js";
import { $, patch } from "../../ui/dom.js";
import { isLongPress } from "../../ui/taps.js";
import { moreBetsSheet } from "./bet_sheets.js";
import { drawBigScreen } from "./big_screen.js";
import { drawCards } from "./cards.js";
import { drawFelt, roomyScreen } from "./felt.js";
import { drawSideBoard } from "./match_board.js";
import { drawRail } from "./rail.js";
import { isLanding } from "./roll.js";
import { drawStage, holdsFelt } from "./stage.js";
import { state } from "./state.js";
import * as topBar from "./top_bar.js";
import "./input.js";

const SECOND_MS = 1000;

onFeedback({
  say: toast,
  announce,
  isLongPress,
  stakeChanged: () => cue("bet"),
  resultsChecked: refreshSheet,
});

/** Add the state that only the page has to the game model. Precedes the drawing of any screen. */
export function updateModel() {
  cancelVerifiedRedraw();
  clearTimeout(state.countdownTimer);
  const remaining = [game.view.roll_allowed_ms, game.view.due_ms]
    .map(msUntil)
    .filter((ms) => ms > 0);
  if (remaining.length) {
    const untilTickMs = Math.min(...remaining.map((ms) => ms % SECOND_MS));
    state.countdownTimer = setTimeout(redraw, untilTickMs + 1);
  }
  game.displayedBets = withPendingBets(game, betting.pending);
  game.isTapWaiting = sending.waitingTaps > 0;
  game.hasBetSinceRoll = betting.hasBetSinceRoll;
  game.resolvedBets = Object.fromEntries(
    Object.entries(game.resolvedBets).filter(
      ([name, { stake, roll }]) => isKnownStake(name, stake) && isSinceRebuy(roll),
    ),
  );
}

export function drawTable() {
  document.body.dataset.tool = betting.tool ?? "";
  const { match } = game.view;
  $("table").classList.toggle("cards", Boolean(match) && !isBigScreen);
  if (isBigScreen) label($("felt"), match ? "race.label" : "document.felt");
  else label($("side"), match ? "race.label" : "document.side");
  drawStage(game);
  const isHeld = holdsFelt(game);
  $("table").classList.toggle("decided", Boolean(match?.is_over) && !isLanding());
  markHeldBets(isHeld && !blockedReason(game));
  if (!isHeld && !isBigScreen) patch($("bar"), topBar.render({ app, game }));
  if (!isHeld && !match) drawFelt(() => openSheet(moreBetsSheet));
  if (!isHeld && match && !isBigScreen) {
    drawCards(match);
    drawSideBoard(roomyScreen.matches && match);
  }
  if (!isBigScreen) drawRail();
  else if (!isHeld) drawBigScreen();
  if (!isLanding()) announceNews(game, tableTopics(game, nextStep(game, betting)));
  if ($("table").classList.contains("may-throw")) requestAnimationFrame(markScrolling);
}

/**
 * Tell assistive technology whether the areas that look closed take a tap, as they do while the
 * dice land. They keep their look, because the style sheet ignores the attribute's value.
 *
 * @param {boolean} areOpen
 */
function markHeldBets(areOpen) {
  for (const area of $("table").querySelectorAll(`[data-bet][aria-disabled="${areOpen}"]`))
    area.setAttribute("aria-disabled", String(!areOpen));
}

/** Name a region by what it shows at this table. @param {HTMLElement} region @param {string} key */
function label(region, key) {
  if (region.dataset.label === key) return;
  region.dataset.label = key; // For a change of the language.
  region.setAttribute("aria-label", t(key));
}

/** A swipe that has to scroll the felt into view must not throw the dice. This forces a layout. */
function markScrolling() {
  /** @param {HTMLElement} element */
  const scrolls = (element) => element.scrollHeight > element.clientHeight + 1;
  $("felt").classList.toggle("scrolls", [$("felt"), document.documentElement].some(scrolls));
}
