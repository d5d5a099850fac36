/** @file Chooses the player's next step from the game model. */

import { formatNames, shortName } from "../lib/format.js";
import { isOwner } from "../lib/viewer.js";
import { msUntil } from "../net/clock.js";
import { hasText, t } from "../texts/catalog.js";
import { availableChips, canAffordBet, repeatableBets, suggestedStake } from "./amounts.js";
import { describeBet } from "./bets.js";
import { outageOf } from "./model.js";
import { rollWaitText } from "./stickman.js";

/** @import { Tool } from "./betting.js" */
/** @typedef {keyof typeof import("../../texts/en.json")["table"]["step"]} Step */
/** @typedef {[step: Step, values?: object, secondary?: Step | false]} NextStep */

/**
 * Return [label, caption] of a step's button. The caption may be "".
 *
 * @param {Step} step
 * @param {object} [values] The placeholders, and the `label` or `caption` if the catalog has none.
 * @returns {string[]}
 */
export const stepTexts = (step, values = {}) =>
  ["label", "caption"].map((part) => {
    const key = `table.step.${step}.${part}`;
    return hasText(key) ? t(key, values) : (Reflect.get(values, part) ?? "");
  });

/**
 * Return true if the viewer's bets allow a roll. Pending changes to a line bet count.
 *
 * @param {Game} game
 */
function hasBetToRoll({ hasPuck, point, has_shooter_bet: hasBet, view, myBets, displayedBets }) {
  const hasBets = Object.keys(displayedBets).length > 0;
  if (!hasPuck) return hasBets;
  if (point) return hasBets || view.roll_allowed_ms > 0; // Nobody can roll for an empty layout.
  const { pass, dont } = displayedBets;
  return pass === myBets.pass && dont === myBets.dont ? hasBet : Boolean(pass || dont);
}

/**
 * Choose what the primary button, and possibly the secondary button, should offer.
 *
 * @param {Game} game The game model.
 * @param {object} ui State that only the page has.
 * @param {number} ui.chip The selected chip value.
 * @param {?Tool} ui.tool The selected tool, if any.
 * @param {boolean} ui.hasBetSinceRoll Whether the viewer has bet since the last roll.
 * @returns {NextStep}
 */
export function nextStep(game, ui) {
  if (ui.tool) return ["tool", { label: t(`table.toolPrompt.${ui.tool}`) }];
  if (game.isInOtherTab) return ["playHere"];
  if (outageOf(game) === "expired") return ["expired"];
  if (game.isRemoved) return ["removed"];
  if (game.view.ended) return ["ended"];
  if (game.isHalted && !game.connectionError) return ["halted"];
  if (game.connectionError || !game.isMember) return [outageOf(game) || "reconnecting"];
  if (game.isCutOff) return ["reconnecting"];
  if (game.waitingFor.length && game.isLeftBehind) return ["leftBehind"];
  if (game.waitingFor.length) return ["paused", { name: formatNames(game.waitingFor) }];
  if (game.rolling) return ["rolling"];
  if (game.view.paused_by && game.mayModerate) return ["resume"];
  if (game.isBeingSeated) return ["seating"];
  if (!game.isSeated) return ["sit", { caption: stackText(game) }];
  const next = bettingStep(game, ui);
  return game.view.unapproved.length ? approvalStep(game, next) : next;
}

/**
 * Say why the viewer cannot bet, and keep the step that the other players may be waiting for.
 *
 * @param {Game} game
 * @param {NextStep} usual
 * @returns {NextStep}
 */
function approvalStep(game, [step, , secondary]) {
  const throwStep = [step, secondary].find((each) => THROW_STEPS.includes(each));
  return [isOwner ? "mustApprove" : "hostMustApprove", {}, throwStep || (!game.isReady && "ready")];
}

/** A match shows a score instead. @param {Game} game */
const stackText = ({ view, stack }) => (view.match ? "" : t("table.stackIs", { count: stack }));

/**
 * Like `nextStep`, for a seated player while betting is open.
 *
 * @param {Game} game
 * @param {{chip: number, hasBetSinceRoll: boolean}} ui
 * @returns {NextStep}
 */
function bettingStep(game, { chip, hasBetSinceRoll }) {
  const myBets = game.displayedBets;
  const hasBets = Object.keys(myBets).length > 0;
  /** @param {string} name */
  const stake = (name) => suggestedStake(game, name, chip);
  const canBet = canAffordBet(game);
  const isShort =
    !canBet ||
    (game.hasPuck &&
      availableChips(game) < /** @type {BettingArea} */ (game.areas.get("pass")).min_bet);
  const rollsWithoutChips = Boolean(game.view.match) && game.shooter?.me;
  if (!hasBets && isShort && game.rebuy)
    return game.view.match
      ? ["topUp", {}, rollsWithoutChips && matchRollStep(game)]
      : ["rebuy", { n: game.rebuy }];
  if (!hasBets && !canBet && !rollsWithoutChips)
    return [game.view.match ? "cannotBet" : "outOfChips"];
  if (game.view.paused_by) return ["pausedByPlayer"];
  if (game.view.match) return matchStep(game, !hasBets && canBet);

  const isShooter = game.shooter?.me && hasBetToRoll(game);
  const isRollAllowed = isBettingTimeUp(game);
  // A player who declines the suggested bet needs a way to continue, or the others have to wait.
  const stayStep = game.staysReady ? "waitForMe" : "stayReady";
  const declineStep = game.may_pass_dice ? "passDice" : game.isReady ? stayStep : "ready";
  const skipStep = isShooter ? isRollAllowed && "rollAnyway" : declineStep;

  const repeatable = repeatableBets(game);
  if ((game.decision || !game.hasPuck) && !hasBetSinceRoll && repeatable.length) {
    // A list of bets would be cut off, and hide what the tap costs.
    const n = repeatable.reduce((total, [, chips]) => total + chips, 0);
    const count = repeatable.length;
    const [bet] = describeBet(game, repeatable[0][0]);
    const caption = t(count > 1 ? "table.placedOnSeveral" : "table.placed", { n, count, bet });
    return ["repeat", { caption }, skipStep];
  }
  if (!game.hasPuck && !hasBets) return ["tapBet", {}, skipStep];
  if (game.hasPuck && !game.point && !myBets.pass && !myBets.dont && stake("pass"))
    return ["pass", { n: stake("pass") }, skipStep];
  // With no bets on the layout, the betting timer is stopped and the shooter cannot roll.
  if (game.point && !game.view.roll_allowed_ms && !hasBets && stake("come"))
    return ["come", { n: stake("come") }, skipStep];
  if (isShooter && game.areOthersReady) return ["roll"];
  const isDone = game.isReady && !game.staysReady;
  if (game.point && myBets.pass && !myBets.odds && !isDone && stake("odds"))
    return ["odds", { n: stake("odds") }, skipStep];
  if (isShooter && isRollAllowed) return ["rollAnyway"];
  if (isShooter)
    return [
      game.view.shooter_tentative ? "mayRollSoon" : "rollSoon",
      { caption: rollWaitText(game) },
    ];
  if (game.may_pass_dice) return ["passDice"];
  if (game.isReady) return ["waiting", {}, stayStep];
  const isKnown = game.shooter && !game.shooter.me && !game.view.shooter_tentative;
  return ["ready", { caption: isKnown ? t("table.isShooter", { ...game.shooter }) : "" }, stayStep];
}

/** @param {Game} game */
const isBettingTimeUp = ({ view }) =>
  view.roll_allowed_ms > 0 && msUntil(view.roll_allowed_ms) <= 0;

/**
 * Return the step with which the shooter of a match rolls, or false if it is too early.
 *
 * @param {Game} game
 * @returns {Step | false}
 */
function matchRollStep(game) {
  if (game.view.paused_by || !game.view.roll_allowed_ms) return false;
  return game.areOthersReady ? "roll" : isBettingTimeUp(game) && "rollAnyway";
}

/**
 * Like `bettingStep`, in a match. It suggests no bet, because players who all followed would tie.
 *
 * @param {Game} game
 * @param {boolean} shouldPick Whether the viewer has no bet, and could make one.
 * @returns {NextStep}
 */
function matchStep(game, shouldPick) {
  const { view, shooter } = game;
  const name = shooter && shortName(shooter.name);
  if (view.match?.is_quick && view.roll_allowed_ms) {
    if (!isBettingTimeUp(game)) return [shooter?.me ? "rollsNextMine" : "rollsNext", { name }];
    return shooter?.me ? ["rollAnyway"] : ["rollsNow", { name }];
  }
  if (shooter?.me) {
    const rollStep = matchRollStep(game);
    if (shouldPick) return [view.roll_allowed_ms ? "pickOrRoll" : "pickToRoll", {}, rollStep];
    return [rollStep || "rollSoon", { caption: rollWaitText(game) }];
  }
  if (!game.isReady) return shouldPick ? ["pickBet", {}, "skip"] : ["ready"];
  if (!view.roll_allowed_ms) return [shouldPick ? "pickFirst" : "waiting"];
  return shooter ? ["rollsNext", { name }] : ["waiting"];
}

/** @type {NextStep[2][]} */
export const THROW_STEPS = ["roll", "rollAnyway"];

/** Return true if one of the two buttons throws the dice. @param {NextStep} next */
export const offersThrow = ([step, , secondary]) =>
  THROW_STEPS.includes(step) || THROW_STEPS.includes(secondary);

// A tap that was meant for one of these steps is also right for the others.
/** @type {NextStep[2][]} */
const ROLL_STEPS = ["roll", "rollAnyway", "rollSoon", "mayRollSoon", "rollsNextMine"];
export const TAP_GUARD_MS = 500;

/**
 * Disable the two buttons briefly when their actions change. A tap right after the change was
 * probably meant for the previous action.
 *
 * @param {{actions: string, enabledAt: number}} guard The previous result of this function.
 * @param {NextStep[2][]} steps The steps now on the primary and secondary buttons.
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
