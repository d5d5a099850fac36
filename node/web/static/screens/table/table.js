/** @file The table screen: follows the table's state and draws its parts. */

import {
  hasControls,
  hasFailedOver,
  isBigScreen,
  isOwner,
  isTableScreen,
  msUntil,
  subscribe,
} from "../../lib/api.js";
import { closeSheet, openSheet, toast } from "../../lib/dialog.js";
import { $, redraw } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import * as guest from "../../lib/guest.js";
import { dropOutbox, op, submit, waitingTaps } from "../../lib/operations.js";
import { isOnSite } from "../../lib/site.js";
import { app, game, setGame } from "../../lib/store.js";
import { continueJoining } from "../lobby/joining.js";
import { hasShownLobby } from "../lobby/lobby.js";
import { hasLeft } from "../manage/actions.js";
import { houseEdges, moreBetsSheet } from "./bet_sheets.js";
import * as betting from "./betting.js";
import { drawBigScreen } from "./big_screen.js";
import * as checks from "./checks.js";
import { drawFelt, smallScreen, wideScreen } from "./felt.js";
import "./input.js";
import { detectShooterChange, withPendingBets } from "./model.js";
import { drawRail } from "./rail.js";
import { drawSimpleView, showsSimpleView } from "./simple.js";
import { drawStage, hidesResult } from "./stage.js";
import { TEXT } from "./texts.js";

const SECOND_MS = 1000;

/** @type {Timer} Redraws once a second while one of the table's timers is running. */
let countdownTimer;
// A guest who returns to the tab or reconnects is seated again, in case the seat has timed out.
let shouldSit = !isOwner;
document.addEventListener("visibilitychange", () => (shouldSit ||= !isOwner && !document.hidden));

/** Add the state that only the page has to the game model. Precedes the drawing of any screen. */
export function updateModel() {
  checks.cancelVerifiedRedraw();
  clearTimeout(countdownTimer);
  const remaining = [game.view.roll_allowed_ms, game.view.due_ms]
    .map(msUntil)
    .filter((ms) => ms > 0);
  if (remaining.length)
    countdownTimer = setTimeout(redraw, Math.min(...remaining.map((ms) => ms % SECOND_MS)) + 1);
  game.isSimple = showsSimpleView();
  betting.keepChipInTray();
  game.displayedBets = withPendingBets(game, betting.pending);
  game.isTapWaiting = waitingTaps > 0;
  game.hasBetSinceRoll = betting.hasBetSinceRoll;
  game.resolvedBets = Object.fromEntries(
    Object.entries(game.resolvedBets).filter(
      ([name, { stake, roll }]) => betting.isKnownStake(name, stake) && betting.isSinceRebuy(roll),
    ),
  );
}

export function drawTable() {
  drawStage(game);
  if (!hidesResult(game) && !(isBigScreen && game.view.match)) {
    $("table").classList.toggle("simple", game.isSimple);
    if (game.isSimple) drawSimpleView();
    else drawFelt(() => openSheet(moreBetsSheet));
  }
  if (!isBigScreen) drawRail();
  else if (!hidesResult(game)) drawBigScreen();
  // A swipe that has to scroll the felt into view must not throw the dice.
  if ($("table").classList.contains("may-throw")) {
    /** @param {HTMLElement} element */
    const scrolls = (element) => element.scrollHeight > element.clientHeight + 1;
    $("felt").classList.toggle("scrolls", [$("felt"), document.documentElement].some(scrolls));
  }
}

export let pageHost = ""; // The player whose computer served this page.
export let failoverNotice = ""; // Shown while the page uses another member's guest server.
// After a failover the original server is down, so a reload would fail. Ask for confirmation.
addEventListener("beforeunload", (event) => hasFailedOver() && !isOnSite && event.preventDefault());

let isInOtherTab = false;
/** False for the owner, and on a big screen that only watches. */
const hasGuestKey = !isOwner && hasControls;

/** Drop everything that belongs to the previous table. A page on a fallback cannot reload. */
function forgetTable() {
  dropOutbox();
  betting.forgetBets();
  checks.resetRollValidity();
  houseEdges.clear();
  shouldSit = true;
  closeSheet();
}

/**
 * Follow the table's state until the page closes. `onDisconnect` is called after each failure.
 *
 * @param {() => void} onDisconnect
 */
export async function connect(onDisconnect) {
  shouldSit ||= !isTableScreen && (hasShownLobby || app.practice);
  for (const size of [smallScreen, wideScreen])
    size.addEventListener("change", () => game && redraw());
  [$("headline").textContent, $("hint").textContent] = TEXT.status.loading;
  if (hasGuestKey)
    await guest.loadSeat((message) => {
      if (message) $("hint").textContent = message;
      onDisconnect();
    });
  /** @param {string} message */
  const onFailure = (message) => {
    shouldSit = !isOwner;
    onDisconnect();
    if (game) {
      game.connectionError = message || TEXT.blocked.disconnected;
      game.disconnectedAt = Math.min(game.disconnectedAt, performance.now());
      redraw();
    } else if (message) $("hint").textContent = message;
  };
  subscribe(guest.identity, onState, onFailure, () => {
    isInOtherTab = true;
    if (game) game.isInOtherTab = true;
    redraw();
  });
}

/** @param {TableState} state */
function onState(state) {
  const hasMoved = game && state.chain !== game.chain;
  // Another group at this address needs another key.
  if (hasControls && (isOwner ? hasMoved : state.group !== guest.group)) return location.reload();
  if (hasMoved) forgetTable();
  const before = game;
  const view = hasControls ? state.view : { ...state.view, me: -1, join_requests: [] };
  setGame({ ...checks.checkedGame({ ...state, view }), isInOtherTab });
  if (hasGuestKey) guest.useTable(game);
  pageHost ||= game.host;
  game.shooterChange = hasMoved ? null : detectShooterChange(game, before);
  if (before?.server.url && before.server !== game.server) {
    // The heights that a fallback reported may be forged.
    for (const change of Object.values(betting.pending)) change.height = 0;
  }
  betting.dropConfirmedChanges();
  if (hasControls && before && before.host !== game.host) {
    const text = isOnSite ? TEXT.failedOver : `${TEXT.failedOver} ${TEXT.doNotReload}`;
    failoverNotice = hasFailedOver() ? fill(text, { previous: before.host, name: game.host }) : "";
    if (failoverNotice) toast(failoverNotice);
  }
  // Proofs that were unavailable may be available after reconnecting, so retry those rolls.
  if (before?.connectionError) checks.resetRollValidity((isValid) => isValid !== null);
  game.rollValidity = checks.rollValidity;
  if (before && before.view.rolls !== view.rolls) betting.startBettingRound();
  if (before?.isMember && game.boughtIn > before.boughtIn) betting.noteRebuy();
  if (betting.hasBetSinceRoll) game.winnings = {};
  if (shouldSit && game.isMember && !game.connectionError) {
    shouldSit = false;
    if (!(game.isSeated || view.ended || game.isRemoved || hasLeft() || view.dice_text))
      submit([op.sit()]);
  }
  if (hasGuestKey) continueJoining();
  checks.trackEarlyRoll();
  redraw();
  checks.verifyRecentRolls();
}
