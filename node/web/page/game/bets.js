/** @file Describes a bet, and says why it is closed. */

import { errorText, formatList, formatNames, nodeText } from "../lib/format.js";
import { isOwner } from "../lib/viewer.js";
import { hasText, inEnglish, t } from "../texts/catalog.js";

/**
 * Return [label, rule] of a bet. Falls back to the node's wording if the catalog has none.
 *
 * @param {Game} game
 * @param {string} name
 */
export function describeBet({ game, hasPuck, manifest, areas, pointNumbers, bar }, name) {
  const [word, ...numbers] = name.split(" ");
  /** @type {Record<string, string | false | undefined>} */
  const aliases = numbers.length
    ? { odds: "comeodds", layodds: "dontcomeodds" }
    : { lay: "layodds", pass: pointNumbers.includes(11) && "craplessPass" };
  const key = aliases[word] || word;
  const n = numbers.join(" ");
  if (hasPuck && hasText(`english.bets.${key}`)) {
    const label = t(`english.bets.${key}`, { n });
    return [label.includes(n) ? label : `${label} ${n}`, t(`table.betRules.${key}`, { n, bar })];
  }
  const area = areas.get(name);
  const title = n || manifest || !area ? inEnglish(name) : nodeText(area.group);
  const sicboKey = `table.sicboNames.${word}`;
  return [
    game === "sicbo" && hasText(sicboKey) ? t(sicboKey, { n: formatList(numbers) }) : title,
    area ? nodeText(`${area.rule.replace(/\.$/, "")}.`) : "",
  ];
}

/**
 * Return [title, rule] of a bet in plain words, or undefined if no card ever offers it.
 *
 * @param {Game} game
 * @param {string} name
 */
export function plainBet({ point, pointNumbers, bar }, name) {
  const [kind, n = point] = name.split(" ");
  const key = kind === "pass" && pointNumbers.includes(11) ? "craplessPass" : kind;
  if (!hasText(`plain.bets.${key}.title`)) return undefined;
  const values = { n, craps: bar === 2 ? 12 : 2 };
  return [t(`plain.bets.${key}.title`, values), t(`plain.bets.${key}.rule`, values)];
}

/**
 * Return what the viewer's view calls a bet. It names no shooter, so it also fits an earlier roll.
 *
 * @param {Game} game
 * @param {string} name
 */
export const betTitle = (game, name) =>
  ((game.view.match && plainBet(game, name)) || describeBet(game, name))[0];

/**
 * Return why the viewer can neither place a bet nor take one down now, or "".
 *
 * @param {Game} game
 */
export function blockedReason(game) {
  if (game.isInOtherTab) return t("table.status.otherTab.title");
  if (game.connectionError) return t("table.blocked.disconnected");
  if (game.isRemoved)
    return t(game.isReplaced ? "table.status.replaced.title" : "table.status.removed.title");
  if (game.view.ended) return t("table.status.ended.title");
  if (game.isHalted) return t("table.status.halted.title");
  if (game.isCutOff) return t("table.status.cutOff.title");
  if (game.rolling) return t(game.view.match ? "plain.refused.rolling" : "table.blocked.rolling");
  if (game.waitingFor.length)
    return t("table.blocked.paused", {
      name: formatNames(game.waitingFor),
      count: game.waitingFor.length,
    });
  return game.isSeated ? "" : t("table.blocked.notSeated");
}

/**
 * Return why the viewer cannot place any bet now, or "" if betting is open.
 *
 * @param {Game} game
 */
export const noBetsReason = (game) => blockedReason(game) || approvalReason(game);

const NAMES_IN_REASON = 3;

/** Return that the node takes no bet before its player approves a computer. @param {Game} game */
export function approvalReason({ view }) {
  if (!view.unapproved.length) return "";
  // The owner's question and the players sheet have room for all names.
  const first = view.unapproved.slice(0, NAMES_IN_REASON).map(({ name }) => name);
  const names = formatNames(first, view.unapproved.length);
  return t(isOwner ? "node.bet_needs_approval" : "node.bet_needs_host_approval", { names });
}

/**
 * Return why the viewer cannot add chips to the named bet now, or "" if the bet is open.
 *
 * @param {Game} game
 * @param {string} name
 */
export function closedReason(game, name) {
  if (noBetsReason(game)) return noBetsReason(game);
  const area = game.areas.get(name);
  if (!area) return t("table.betMoved");
  const { closed_reason: reason, max_bet: max } = area;
  if (reason && max) return t("table.maxBet", { n: max });
  if (reason && game.view.match) return t("plain.refused.bet");
  if (!reason) return "";
  const key = `table.betClosed.${name}`;
  return game.hasPuck && hasText(key) ? t(key) : errorText(reason);
}
