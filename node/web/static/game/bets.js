/** @file Describes a bet, and says why it is closed. */

import { capitalize, fill, formatList } from "../lib/format.js";
import { PLAIN, TEXT } from "../texts/table.js";

/**
 * Return [label, rule] of a bet. Falls back to the node's wording if `TEXT` has none.
 *
 * @param {Game} game
 * @param {string} name
 */
export function describeBet({ hasPuck, areas, pointNumbers, bar }, name) {
  const [word, ...numbers] = name.split(" ");
  /** @type {Record<string, string | false | undefined>} */
  const aliases = numbers.length
    ? { odds: "comeodds", layodds: "dontcomeodds" }
    : { lay: "layodds", pass: pointNumbers.includes(11) && "craplessPass" };
  const key = aliases[word] || word;
  const n = numbers.join(" ");
  const texts = hasPuck && TEXT.bets[key];
  const area = areas.get(name);
  if (!texts)
    return [n || !area ? name : capitalize(area.group), area ? `${capitalize(area.rule)}.` : ""];
  const label = n && !texts[0].includes("{n}") ? `${texts[0]} ${n}` : texts[0];
  return [fill(label, { n }), fill(texts[1], { n, bar })];
}

/**
 * Return [title, rule] of a bet in plain words, or undefined if no card ever offers it.
 *
 * @param {Game} game
 * @param {string} name
 */
export function plainBet({ point, pointNumbers, bar }, name) {
  const [word, n = point] = name.startsWith("place ") ? name.split(" ") : [name];
  const key = word === "pass" && pointNumbers.includes(11) ? "craplessPass" : word;
  return PLAIN.bets[key]?.map((text) => fill(text, { n, craps: bar === 2 ? 12 : 2 }));
}

/**
 * Return what the viewer's view calls a bet. It names no shooter, so it also fits an earlier roll.
 *
 * @param {Game} game
 * @param {string} name
 */
export const betTitle = (game, name) =>
  ((game.isSimple && plainBet(game, name)) || describeBet(game, name))[0];

/**
 * Return why the viewer cannot place any bet now, or "" if betting is open.
 *
 * @param {Game} game
 */
export function blockedReason(game) {
  if (game.isInOtherTab) return TEXT.status.otherTab[0];
  if (game.connectionError) return TEXT.blocked.disconnected;
  if (game.isRemoved) return TEXT.status[game.isReplaced ? "replaced" : "removed"][0];
  if (game.view.ended) return TEXT.status.ended[0];
  if (game.rolling) return TEXT.blocked.rolling;
  if (game.waitingFor.length)
    return fill(TEXT.blocked.paused, { name: formatList(game.waitingFor) });
  return game.isSeated ? "" : TEXT.blocked.notSeated;
}

/**
 * Return why the viewer cannot add chips to the named bet now, or "" if the bet is open.
 *
 * @param {Game} game
 * @param {string} name
 */
export function closedReason(game, name) {
  if (blockedReason(game)) return blockedReason(game);
  const { closed_reason: reason, max_bet: max } = /** @type {BettingArea} */ (game.areas.get(name));
  if (reason && max) return fill(TEXT.maxBet, { n: max });
  if (reason && game.isSimple) return PLAIN.refused.bet;
  return reason && (TEXT.betClosed[name] ?? `${capitalize(reason)}.`);
}
