/** @file Chooses the player's next step from the game model. No DOM access. */

import { isOwner, msUntil } from "../../lib/api.js";
import { capitalize, fill, formatList } from "../../lib/format.js";
import { rollWaitText } from "./stickman.js";
import { TEXT } from "./texts.js";

// The owner's server is on the same computer, so being unreachable this long means it has exited.
const EXPIRED_AFTER_MS = 5_000;

/** Return [label, rule] of a bet. Falls back to the node's wording if `TEXT` has none. */
export function describeBet({ hasPuck, areas }, name) {
  const [word, ...numbers] = name.split(" ");
  const key = word === "lay" && !numbers.length ? "layodds" : word;
  const n = numbers.join(" ");
  const texts = hasPuck && TEXT.bets[key];
  const area = areas.get(name);
  if (!texts)
    return [n || !area ? name : capitalize(area.group), area ? `${capitalize(area.rule)}.` : ""];
  const label = n && !texts[0].includes("{n}") ? `${texts[0]} ${n}` : texts[0];
  return [fill(label, { n }), fill(texts[1], { n })];
}

/** Return true if the owner's server has exited. It uses a new URL when it is started again. */
export const isExpired = ({ connectionError, disconnectedAt }) =>
  isOwner &&
  connectionError &&
  disconnectedAt !== undefined &&
  performance.now() - disconnectedAt > EXPIRED_AFTER_MS;

/** Return true if the viewer cannot join because the table is full, locked or has ended. */
export const isTurnedAway = (game) =>
  game.scene === "join" &&
  (game.hasEnded || game.isLocked || (game.isFull && !game.returningName)) &&
  !game.isJoining &&
  !game.joinRequests.length;

/** Return why the viewer cannot place any bet now, or "" if betting is open. */
export function blockedReason(game) {
  if (game.isInOtherTab) return TEXT.status.otherTab[0];
  if (game.connectionError) return TEXT.blocked.disconnected;
  if (game.isRemoved) return TEXT.status[game.isReplaced ? "replaced" : "removed"][0];
  if (game.hasEnded) return TEXT.status.ended[0];
  if (game.rolling) return TEXT.blocked.rolling;
  if (game.waitingFor.length)
    return fill(TEXT.blocked.paused, { name: formatList(game.waitingFor) });
  return game.isSeated ? "" : TEXT.blocked.notSeated;
}

/** Return why the viewer cannot add chips to the named bet now, or "" if the bet is open. */
export function closedReason(game, name) {
  if (blockedReason(game)) return blockedReason(game);
  const { closed_reason: reason, max_bet: max } = game.areas.get(name);
  if (reason && max) return fill(TEXT.maxBet, { n: max });
  return reason && (TEXT.betClosed[name] ?? `${capitalize(reason)}.`);
}

/**
 * Return the stake that one tap adds to a bet: the chip value, rounded down to an amount that pays
 * in whole chips, but at least the minimum bet.
 */
export function stakePerTap(game, name, chip) {
  const { min_bet: min, step } = game.areas.get(name);
  return Math.max(min, min + Math.floor((chip - min) / step) * step);
}

/** Return [name, stake] for each of the viewer's last resolved bets that can be placed again. */
export const repeatableBets = (game) =>
  Object.entries(game.resolvedBets).filter(
    ([name]) => game.areas.has(name) && !closedReason(game, name),
  );

/**
 * Choose what the primary button, and possibly the secondary button, should offer.
 *
 * @param {object} game The game model.
 * @param {object} ui State that only the page has.
 * @param {number} ui.chip The selected chip value.
 * @param {?string} ui.tool The selected tool, if any.
 * @param {boolean} ui.hasBetSinceRoll Whether the viewer has bet since the last roll.
 * @param {?string} ui.rejoinStep "rejoinCode" while that step should be offered, otherwise null.
 * @returns {Array} [key in `TEXT.step`, placeholder values, key of the secondary step].
 */
export function nextStep(game, { chip, tool, hasBetSinceRoll, rejoinStep }) {
  const myBets = game.displayedBets;
  const isShooter = game.shooter?.me;
  const allReady = game.players.every((player) => player.isReady || player.me);
  const isRollAllowed = game.rollAllowedMs > 0 && msUntil(game.rollAllowedMs) <= 0;
  // A player who declines the suggested bet needs a way to continue, or the others have to wait.
  const skipStep = isShooter ? isRollAllowed && "rollAnyway" : game.isReady ? null : "ready";
  if (tool) return ["tool", { prompt: TEXT.toolPrompt[tool] }];
  if (game.isInOtherTab) return ["playHere"];
  if (game.isRemoved && !isExpired(game)) return ["removed"];
  if (game.hasEnded && !isExpired(game)) return ["ended"];
  if (isTurnedAway(game) && !game.connectionError)
    return [game.isLocked ? "locked" : "full", { host: game.host }, "restore"];
  if (game.isReturning && !game.isJoining && !game.connectionError)
    return ["follow", { name: game.returningName }];
  if (game.scene === "join" && !game.connectionError)
    return game.isJoining || game.joinRequests.length ? ["joining"] : ["join", {}, "restore"];
  if (isExpired(game)) return ["expired"];
  if (game.connectionError || !game.isMember) return ["reconnecting"];
  if (game.waitingFor.length) return ["paused", { name: formatList(game.waitingFor) }];
  if (game.rolling) return ["rolling"];
  if (!game.isSeated) return game.scene ? ["start"] : ["sit", { n: game.stack }];
  const hasBets = Object.keys(myBets).length > 0;
  const canBet = [...game.areas.values()].some(
    ({ min_bet: min }) => Math.max(min, 1) <= game.stack,
  );
  if (!canBet && !hasBets) return game.rebuy ? ["rebuy", { n: game.rebuy }] : ["outOfChips"];
  if (game.pausedBy) return ["pausedByPlayer"];
  const isOpen = (name) => canBet && !closedReason(game, name);
  const repeatable = canBet ? repeatableBets(game) : [];
  if ((game.decision || !game.hasPuck) && !hasBetSinceRoll && repeatable.length) {
    return [
      "repeat",
      {
        bets: repeatable
          .map(([name, n]) => fill(TEXT.placed, { n, bet: describeBet(game, name)[0] }))
          .join(", "),
      },
    ];
  }
  if (!game.hasPuck && !hasBets) return ["tapBet", {}, rejoinStep];
  if (game.hasPuck && !game.point && !myBets.pass && !myBets.dont && isOpen("pass"))
    return ["pass", { n: stakePerTap(game, "pass", chip) }, (!hasBets && rejoinStep) || skipStep];
  // With no bets on the layout, the betting timer is stopped and the shooter cannot roll.
  if (game.point && !game.rollAllowedMs && !hasBets && isOpen("come"))
    return ["come", { n: stakePerTap(game, "come", chip) }, rejoinStep || skipStep];
  if (isShooter && allReady) return ["roll"];
  if (game.point && myBets.pass && !myBets.odds && !game.isReady && isOpen("odds")) {
    return ["odds", { n: stakePerTap(game, "odds", chip) }, skipStep];
  }
  if (isShooter && isRollAllowed) return ["rollAnyway"];
  if (isShooter)
    return [game.isShooterTentative ? "mayRollSoon" : "rollSoon", { wait: rollWaitText(game) }];
  return [game.isReady ? "waiting" : "ready", {}, rejoinStep];
}

const ROLL_STEPS = ["roll", "rollAnyway", "rollSoon", "mayRollSoon"]; // All submit a roll.
const TAP_GUARD_MS = 500;

/**
 * Disable the two buttons briefly when their actions change. A tap right after the change was
 * probably meant for the previous action.
 *
 * @param {{actions: string, enabledAt: number}} guard The previous result of this function.
 * @param {Array<?string>} steps The steps now on the primary and secondary buttons.
 * @param {boolean} causedByTap Whether a tap on one of the buttons caused this update.
 * @returns {{actions: string, enabledAt: number}} `enabledAt` is in `performance.now()` time.
 */
export function updateTapGuard(guard, steps, causedByTap) {
  const actions = steps.map((step) => (ROLL_STEPS.includes(step) ? "roll" : step)).join();
  if (actions === guard.actions) return guard;
  // A double tap that bets and then marks the player ready is harmless: another bet undoes it.
  const isHarmless = causedByTap && steps[0] === "ready";
  return { actions, enabledAt: isHarmless ? 0 : performance.now() + TAP_GUARD_MS };
}
