/** @file Chooses the status text and the player's next step from the game model. No DOM access. */

import { isOwner, msUntil } from "./api.js";
import { total } from "./game.js";
import { TEXT, fill } from "./texts.js";

const COUNTDOWN_SECONDS = 10; // A deadline is shown only during its last seconds.
// The owner's server is on the same computer, so being unreachable this long means it has exited.
const EXPIRED_AFTER_MS = 5_000;
const TERMS_SHOWN = 6; // Another game changes dozens of rules, and its name comes first.

const shorten = (terms) =>
  terms.length > TERMS_SHOWN ? [...terms.slice(0, TERMS_SHOWN), "…"] : terms;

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

export const capitalize = (text) => text[0].toUpperCase() + text.slice(1);
/** Join items as "a, b and c". */
export const formatList = (items) => items.join(", ").replace(/, ([^,]*)$/, `${TEXT.and}$1`);

/** Return true if the owner's server has exited. It uses a new URL when it is started again. */
const isExpired = ({ connectionError, disconnectedAt }) =>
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
  if (game.isRemoved) return TEXT.status.removed[0];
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

/** Return [key, values] for the trust badge: the table's fault tolerance, or a current problem. */
export function trustLevel(game) {
  const count = game.validators.length;
  const online = count - game.offline.length;
  if (game.verificationFailed) return ["failed", {}];
  if (game.waitingFor.length)
    return ["paused", { name: formatList(game.waitingFor), online, count }];
  if (count === 1) return ["house", { name: game.validators[0] }];
  return [count < 4 ? "unanimous" : "quorum", { online, count }];
}

/** Return [headline, hint, countdown] for the status area. The last two may be empty. */
export function statusTexts(game) {
  // A tentative shooter is not named, because another player's bet may still take the dice.
  const shooter = game.isShooterTentative ? null : game.shooter;
  const isMyRoll = Boolean(shooter?.me);
  const stillBetting = playersStillBetting(game);
  const key = statusKey(game, shooter, stillBetting);
  const name =
    key === "paused"
      ? formatList(game.waitingFor)
      : key === "ready"
        ? formatList(stillBetting)
        : shooter?.name;
  const last = game.recentDice.length ? total(game.recentDice.at(-1)) : 0;
  const [request] = game.joinRequests;
  const values = {
    host: game.host,
    pausedBy: game.pausedBy,
    approvals: request?.approvals,
    needed: request?.needed,
    name: name ?? "",
    terms: shorten(game.changedTerms ?? []).join(", "),
    returningName: game.returningName,
    n: game.decision ? last : game.point,
    last,
  };
  let [headline, hint] = TEXT.status[key].map((text) => fill(text, values));
  const s = Math.ceil(msUntil(key === "ready" ? game.rollAllowedMs : game.dueMs) / 1000);
  const isPlaying = game.isSeated && !blockedReason(game);
  const isCountingDown = s > 0 && s <= COUNTDOWN_SECONDS && isPlaying;
  const countdown = isCountingDown
    ? fill(TEXT.countdown[key] ?? TEXT.countdown.autoRoll, { s })
    : "";
  if (key.startsWith("point")) {
    if (shooter && last !== game.point) headline = fill(TEXT.pointStillOn, values);
    if (game.myBets.pass || game.myBets.dont)
      hint = fill(TEXT.hint[game.myBets.pass ? "pass" : "dontPass"], values);
  }
  if (!game.hasPuck && last && key.startsWith("nextRoll"))
    headline = `${fill(TEXT.rolled, values)} ${headline}`;
  // These sentences stay until the viewer's first bet or the first roll of the next game.
  if (game.cashedOut.length && !game.connectionError && !Object.keys(game.myBets).length)
    return [headline, `${game.isSeated ? "" : hint} ${game.cashedOut.join(" ")}`.trim(), countdown];
  if (game.isPaused) return [headline, hint, ""];
  const result = resultText(game);
  if (isPlaying && game.sitsOut && !isMyRoll) hint = TEXT.hint.sittingOut;
  else if (isPlaying && game.shooterChange) {
    const { reason, previous } = game.shooterChange;
    hint = fill(TEXT.shooterChange[reason], { previous: previous.me ? TEXT.you : previous.name });
  } else if (result && !game.decision) hint = "";
  return [headline, `${result} ${hint}`.trim(), countdown];
}

/** Return the names of the other players who are neither ready, sitting out, nor the shooter. */
const playersStillBetting = (game) =>
  game.players
    .filter((player) => !(player.me || player.isReady || player.sitsOut || player === game.shooter))
    .map((player) => player.name);

/** Return the caption that shows the shooter which players are still betting, and for how long. */
function rollWaitText(game) {
  const stillBetting = playersStillBetting(game);
  const s = Math.ceil(msUntil(game.rollAllowedMs) / 1000);
  // The betting timer starts only when a bet is final.
  return game.rollAllowedMs
    ? fill(TEXT.rollWait[stillBetting.length ? "forPlayers" : "forTimer"], {
        name: formatList(stillBetting),
        s,
      })
    : "";
}

/** Return the text for the viewer's net win or loss on the last roll, or "" if there is none. */
function resultText(game) {
  const amounts = Object.values(game.winnings);
  if (!amounts.length || game.rolling || game.connectionError) return "";
  const net = amounts.reduce((a, b) => a + b, 0);
  return fill(TEXT.hint[net > 0 ? "won" : net ? "lost" : "even"], { n: Math.abs(net) });
}

/** Return the key in `TEXT.status` that describes the table now. */
function statusKey(game, shooter, stillBetting) {
  const suffix = shooter?.me ? "Me" : "";
  if (game.isInOtherTab) return "otherTab";
  if (game.isRemoved) return "removed";
  if (game.hasEnded) return "ended";
  if (game.connectionError) return isExpired(game) ? "expired" : "reconnecting";
  if (game.scene === "join" && game.joinRequests[0]?.replaces.length) return "awaitingRestore";
  if (game.scene === "join" && game.joinRequests.length)
    return game.joinRequests[0].uninvited ? "awaitingHost" : "awaitingApproval";
  if (isTurnedAway(game)) return game.isLocked ? "locked" : "full";
  if (game.isReturning) return game.changedTerms?.length ? "newRules" : "returning";
  if (game.scene) return game.scene;
  if (!game.isMember) return "syncing";
  if (game.waitingFor.length) return "paused";
  if (game.session < 0) return "empty";
  if (game.rolling) return "rolling";
  if (game.isPaused) return game.pausedBy ? "pausedByPlayer" : "pausedIdle";
  if (!game.isSeated) return "watching";
  if (game.decision && shooter) return game.decision + suffix;
  if (game.decision === "sevenOut") return "sevenOutNoShooter";
  if (game.isReady && stillBetting.length && msUntil(game.rollAllowedMs) > 0) return "ready";
  if (!game.hasPuck) return shooter ? `nextRoll${suffix}` : "nextRollNoShooter";
  if (!shooter) return game.point ? "pointNoShooter" : "comeOutNoShooter";
  return (game.point ? "point" : "comeOut") + suffix;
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
  const canBet = [...game.areas.values()].some(({ min_bet: min }) => Math.max(min, 1) <= game.stack);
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
