/** @file Follows the table's state, and updates the game model and the viewer's seat from it. */

import {
  betting,
  dropConfirmedChanges,
  forgetBets,
  forgetPendingHeights,
  noteRebuy,
  startBettingRound,
} from "../../game/betting.js";
import {
  checkedGame,
  checks,
  keepCarriedMarks,
  retryUncheckedRolls,
  trackEarlyRoll,
  verifyRecentRolls,
} from "../../game/checks.js";
import { detectShooterChange } from "../../game/model.js";
import { dropOutbox, op, submit } from "../../game/operations.js";
import { memberName } from "../../lib/format.js";
import { game, redraw, setGame } from "../../lib/store.js";
import { hasControls, isBigScreen, isOwner, isTableScreen } from "../../lib/viewer.js";
import * as guest from "../../net/guest.js";
import { followTable } from "../../net/live.js";
import { hasFailedOver, isDirect } from "../../net/servers.js";
import { isReplaced } from "../../net/tabs.js";
import { hasLeft } from "../../panels/actions.js";
import { t, useContext } from "../../texts/catalog.js";
import { closeSheet, toast } from "../../ui/dialog.js";
import { $, patch } from "../../ui/dom.js";
import { includesBlock } from "../../verify/lineage.js";
import { isDrawn } from "../../verify/manifest.js";
import { roomyScreen, smallScreen, wideScreen } from "./felt.js";
import { state } from "./state.js";

const { connection } = state;

// A guest who returns to the tab or reconnects is seated again, in case the seat has timed out.
document.addEventListener("visibilitychange", () => {
  connection.shouldSit ||= !isOwner && !document.hidden;
});

// After a failover the original server is down, so a reload would fail. Ask for confirmation.
addEventListener("beforeunload", (event) => hasFailedOver() && isDirect && event.preventDefault());

/** False for the owner, and on a big screen that only watches. */
const hasGuestKey = !isOwner && hasControls;

/** Return the notice that the page uses another member's guest server, or "". */
export function failoverNotice() {
  if (connection.failedHost === null) return "";
  const names = { previous: memberName(connection.failedHost), name: memberName(game.host) };
  const notice = t("table.failedOver", names);
  return isDirect ? `${notice} ${t("table.doNotReload")}` : notice;
}

/**
 * Drop what belongs to the previous table and was not carried to this one.
 *
 * @param {Game} before The last game model of that table.
 */
function leaveTable(before) {
  const isCarried = includesBlock(game, { chain: before.chain, height: before.view.height });
  dropOutbox(before);
  keepCarriedMarks();
  if (isCarried) forgetPendingHeights();
  else forgetBets();
  closeSheet(); // The question whether to continue would hide what has become of a tap.
  if (game.gameId === before.gameId) {
    const netAtLeaving = before.isLeftBehind ? before.view.players[before.view.me]?.net : undefined;
    game.move = { at: performance.now(), hasDiscarded: !isCarried, netAtLeaving };
    return;
  }
  state.houseEdges.clear();
  connection.shouldSit = !isTableScreen;
}

/**
 * Follow the table's state until the page closes.
 *
 * @param {object} options
 * @param {boolean} options.comesFromLobby The owner has waited in a lobby, and so wants a seat.
 * @param {() => void} options.onGuestUpdate Called before a guest's new game model is drawn.
 */
export function connect({ comesFromLobby, onGuestUpdate }) {
  connection.shouldSit ||= !isTableScreen && comesFromLobby;
  for (const size of [smallScreen, roomyScreen, wideScreen])
    size.addEventListener("change", () => game && redraw());
  patch($("headline"), t("table.status.loading.title"));
  patch($("hint"));
  /** @param {string} message */
  const onDisconnect = (message) => {
    connection.shouldSit = !isOwner;
    if (game) {
      game.connectionError = message || t("table.blocked.disconnected");
      game.disconnectedAt = Math.min(game.disconnectedAt, performance.now());
      game.isInOtherTab = isReplaced;
      redraw();
    } else if (message) patch($("hint"), message);
  };
  const onReplaced = () => {
    connection.shouldSit ||= !isOwner;
    if (game) game.isInOtherTab = true;
    guest.stopAsking();
    redraw();
  };
  followTable({
    onState: (next) => onState(next, onGuestUpdate),
    onDice,
    onDisconnect,
    onReplaced,
  });
}

/** @param {Api<"DiceMessage">} message It counts only as the next roll of the page's session. */
function onDice(message) {
  if (game?.chain !== message.chain || game.view.session !== message.session) return;
  const serial = game.recentRolls.at(-1)?.serial ?? message.serial;
  if (serial !== message.serial || game.view.rolls + 1 !== message.number) return;
  trackEarlyRoll(message);
  redraw();
}

/** @param {TableState} next @param {() => void} onGuestUpdate */
function onState(next, onGuestUpdate) {
  // A guest's key depends on the group, so the first state may be that of a viewer without one.
  if (hasGuestKey && !game && guest.usePlace(next)) return;
  const hasMoved = game && next.chain !== game.chain;
  // Another group at this address needs another key.
  if (hasGuestKey && next.group !== guest.group) return location.reload();
  const before = game;
  const view = hasControls ? next.view : { ...next.view, me: -1, join_requests: [] };
  const model = checkedGame({ ...next, view });
  // A table's screen would lose its full screen and its sound, with nobody there to click.
  if (isOwner && !isBigScreen && before && model.gameId !== before.gameId) return location.reload();
  useContext(isDrawn(model) ? "drawn" : "");
  setGame({ ...model, isInOtherTab: isReplaced });
  if (hasMoved) leaveTable(before);
  else game.move = before?.move;
  if (hasGuestKey) guest.useTable(game);
  connection.pageHost ||= game.host;
  game.shooterChange = hasMoved ? null : detectShooterChange(game, before);
  if (before?.server.url && before.server !== game.server) {
    // The heights that a fallback reported may be forged.
    forgetPendingHeights();
  }
  dropConfirmedChanges();
  if (hasControls && before && before.host !== game.host) {
    connection.failedHost = hasFailedOver() ? before.host : null;
    if (hasFailedOver()) toast(failoverNotice());
  }
  // Proofs that were unavailable may be available after reconnecting, so retry those rolls.
  if (before?.connectionError) retryUncheckedRolls();
  game.rollValidity = checks.rollValidity;
  if (before && before.view.rolls !== view.rolls) startBettingRound();
  // Under rules version 19, an inherited bet that loses adds to the buy-ins too.
  const mayHaveLost = before?.view.rolls !== view.rolls && view.players[view.me]?.replaces.length;
  if (before?.isMember && game.boughtIn > before.boughtIn && !mayHaveLost) noteRebuy();
  if (betting.hasBetSinceRoll) game.winnings = {};
  if (connection.shouldSit && game.isMember && !game.connectionError && !game.isInOtherTab) {
    connection.shouldSit = false;
    if (!(game.isSeated || view.ended || game.isRemoved || hasLeft() || view.dice_text))
      submit([op.sit()]);
  }
  if (hasGuestKey) onGuestUpdate();
  trackEarlyRoll();
  redraw();
  verifyRecentRolls();
}
