/** @file Chooses the status text from the game model. No DOM access. */

import { msUntil } from "../../lib/api.js";
import { fill, formatList } from "../../lib/format.js";
import { total } from "./model.js";
import { blockedReason, isExpired, isTurnedAway } from "./next_step.js";
import { TEXT } from "./texts.js";

const COUNTDOWN_SECONDS = 10; // A deadline is shown only during its last seconds.
const TERMS_SHOWN = 6; // Another game changes dozens of rules, and its name comes first.

const shorten = (terms) =>
  terms.length > TERMS_SHOWN ? [...terms.slice(0, TERMS_SHOWN), "…"] : terms;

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
export function rollWaitText(game) {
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
  if (game.isRemoved) return game.isReplaced ? "replaced" : "removed";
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
