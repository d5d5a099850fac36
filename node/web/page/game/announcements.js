/**
 * @file Decides what a screen reader is told about a game, and tells it each thing once.
 *
 * The table's texts change several times in a roll, so none of them is a live region.
 */

import { aboutPlayer, nodeText, ordinal, signed } from "../lib/format.js";
import { t } from "../texts/catalog.js";
import { betToWin } from "./amounts.js";
import { matchCall } from "./calls.js";
import { feedback } from "./feedback.js";
import { handDetail, handName } from "./hands.js";
import { offersThrow } from "./next_step.js";
import { countdownKey, countdownOf, statusOf } from "./stickman.js";

/** @import { NextStep } from "./next_step.js" */

/**
 * What there is to say, by topic, in the order of speaking. A topic is announced whenever its
 * `occasion` differs from the last one, so its lines can change in silence.
 *
 * @typedef {Record<string, false | {occasion: unknown, lines: string[]}>} Topics
 */

/** @type {NextStep[2][]} */
const BET_STEPS = ["pickBet", "pickFirst", "pickOrRoll", "pickToRoll", "ready", "rebuy"];
const LOWEST_TOTAL = 2;

const state = {
  gameId: "",
  /** @type {Map<string, string>} The last occasion of each topic. */
  occasions: new Map(),
};

/** @param {unknown} occasion @param {...string} lines */
const topic = (occasion, ...lines) => ({ occasion, lines });

/**
 * Announce the topics that are new in this game.
 *
 * @param {Game} game
 * @param {Topics} topics
 */
export function announceNews({ gameId }, topics) {
  if (state.gameId !== gameId) state.occasions.clear();
  state.gameId = gameId;
  const news = Object.entries(topics).flatMap(([name, each]) => {
    if (!each || state.occasions.get(name) === String(each.occasion)) return [];
    state.occasions.set(name, String(each.occasion));
    return each.lines.filter(Boolean);
  });
  if (news.length) feedback.announce(news);
}

/**
 * Return the topics of a table whose dice lie still.
 *
 * @param {Game} game
 * @param {NextStep} next What the two buttons offer.
 * @returns {Topics}
 */
export function tableTopics(game, next) {
  const { rolls, match, ended, version_text: versions } = game.view;
  const { headline, result, hint, isCall } = statusOf(game);
  if (game.rolling && isCall) return {}; // The call comes with the payouts.
  const notice = hint === matchCall(game) ? "" : hint; // A remark would delay the player's turn.
  const status = {
    headline: topic([rolls, headline], headline),
    result: Boolean(result) && topic(rolls, result),
    hint: topic(notice, notice),
    versions: topic(nodeText(versions), nodeText(versions)),
  };
  // A place would give away the podium.
  if (game.rolling || ended || match?.is_over) return status;
  const mayThrow = offersThrow(next);
  return {
    ...status,
    ...(match && matchTopics(game, match)),
    bet: Boolean(match) && BET_STEPS.includes(next[0]) && topic(rolls, t("spoken.bet")),
    roll: mayThrow && topic(rolls, t("spoken.roll")),
    ...timeTopics(game, mayThrow),
  };
}

/** @param {Game} game @param {Api<"MatchView">} match @returns {Topics} */
function matchTopics(game, match) {
  const { view, rank, totals } = game;
  const offer = betToWin(game, {});
  const hasRivals = totals.ranked > 1;
  const score = signed(view.players[view.me]?.net ?? 0);
  const standing = t("spoken.place", { place: ordinal(rank), players: totals.ranked, score });
  return {
    place: hasRivals && rank > 0 && topic([match.hand, rank], standing),
    hand: topic(match.hand, handName(match), handDetail(match)),
    shooter: shooterTopic(game),
    finale: game.finale.length > 0 && topic("", t("spoken.finale", { n: game.point })),
    chances: game.finale.length > 0 && hasRivals && chancesTopic(game),
    // It is news each time that it appears. Its amount changes often, and the button has the latest.
    offer: topic(offer?.total, offer ? t("plain.betToWin", { ...offer, n: offer.amount }) : ""),
  };
}

/** @param {Game} game */
function shooterTopic({ view, shooter }) {
  if (!shooter) return false;
  if (!view.rolls) return topic(shooter.index); // The headline names the first shooter.
  if (view.shooter_tentative) return false;
  return topic(shooter.index, aboutPlayer("table.hint.hasDice", shooter));
}

/** Return the viewer's place on each last total. It is news if a win comes or goes. @param {Game} game */
function chancesTopic({ finale, places }) {
  const endings = finale
    .map(({ total, winner_count: winners }) => {
      const place = places[total - LOWEST_TOTAL];
      return { total, place, key: place === 1 && winners > 1 ? "spoken.tiedOn" : "spoken.placeOn" };
    })
    .filter(({ place }) => place);
  return topic(
    endings.map(({ place, key }) => place === 1 && key),
    ...endings.map(({ total, place, key }) => t(key, { total, place: ordinal(place) })),
  );
}

/**
 * Return the time that the viewer has left to bet or to throw. Each countdown is a topic of its
 * own, because a late message can set the clock back from the second to the first.
 *
 * @param {Game} game
 * @param {boolean} mayThrow
 * @returns {Topics}
 */
function timeTopics(game, mayThrow) {
  const countdown = countdownOf(game);
  const isToldToThrow = mayThrow || state.occasions.get("roll") === String(game.view.rolls);
  const mayBet = game.isSeated && !isToldToThrow && (!game.isReady || game.view.match?.is_quick);
  if (!countdown || !(countdown.kind === "betting" ? mayBet : mayThrow)) return {};
  const key = countdownKey(game, countdown);
  const line = t(`table.countdown.${key}.label`, { count: countdown.seconds });
  return { [countdown.kind]: topic(game.view.rolls, line) };
}
