/** @file The history of rolls: who won what, and the secrets from which the dice came. */

import { describeBet } from "../../game/bets.js";
import { rollCall } from "../../game/calls.js";
import { checkListedRoll, historyRolls, rollKey } from "../../game/checks.js";
import { netsOf, topWins } from "../../game/rolls.js";
import { formatList, memberName, signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { total } from "../../lib/total.js";
import { isBigScreen } from "../../lib/viewer.js";
import { request } from "../../net/api.js";
import { t } from "../../texts/catalog.js";
import { primaryButton } from "../../ui/controls.js";
import { openSheet, refreshSheet } from "../../ui/dialog.js";
import { $, h, patch } from "../../ui/dom.js";
import { dice as drawDice } from "../../ui/icons.js";
import { colorOf, initial, playerClass } from "../../ui/player.js";
import { fromHex, readProof, toHex } from "../../verify/proof.js";
import { state } from "./state.js";

/** @param {string} name */
const rolledBy = (name) =>
  name ? t("table.rolledBy", { name: memberName(name) }) : t("table.rolledByHouse");

/**
 * Return what the page has checked about a roll, or that it could not check.
 *
 * @param {Game} game
 * @param {Roll} roll
 * @param {Validity} [validity]
 */
function checkText(game, roll, validity) {
  const net = signed(new Map(netsOf(roll)).get(game.view.me) ?? 0);
  if (validity === null && game.hasUnknownDealers) return t("table.trust.unknown.title");
  if (validity === null) return t("table.notVerified", { name: memberName(game.host) });
  if (validity === true)
    return game.view.me < 0 ? t("table.verifiedDice") : t("table.verified", { net });
  return validity && rolledBy(validity.house);
}

/**
 * Draw the strip of recent rolls.
 *
 * @param {Game} game
 */
export function drawHistory(game) {
  /** @param {Roll} roll */
  const rollItem = (roll) => {
    const { number, dice, outcome } = roll;
    const validity = game.rollValidity.get(rollKey(roll));
    const mark = validity === true ? " verified" : validity === null ? " unchecked" : "";
    const attributes = {
      class: `centered ${outcome}${mark}`,
      title: checkText(game, roll, validity),
      onclick: !isBigScreen && (() => selectRoll(number)),
    };
    if (isBigScreen) return h("li", attributes, smallDice(dice), total(dice));
    // Only the latest roll is a tab stop. Its sheet has buttons that lead to the other rolls.
    const label = { "aria-label": t("table.rollSheet.open", { n: total(dice) }) };
    const isLatest = number === game.view.rolls;
    return h("li", attributes, isLatest ? h("button", label, total(dice)) : total(dice));
  };
  patch($("history"), game.recentRolls.slice(-historyRolls()).map(rollItem));
}

/** @param {number[]} dice */
const smallDice = (dice) => h("span.small-dice", drawDice(dice));

/**
 * @typedef {object} ProofEntry
 * @property {?number[]} dice
 * @property {[number, Bytes][]} secrets
 * @property {string} status The key of its message in the section table.fairness, or "".
 * @property {Bytes} [proof]
 * @property {string} [chain]
 * @property {number} [epoch]
 */

/**
 * Return the fields of a `ProofEntry` for a node's reply, which may be an error or malformed.
 *
 * @param {Decoded} reply
 */
function readSecrets(reply) {
  try {
    const proof = fromHex(reply.proof);
    return { proof, dice: reply.dice, ...readProof(proof) };
  } catch {
    return { status: "unavailable" }; // The node's words could pose as a verdict.
  }
}

/**
 * Return the cache entry for a roll's proof. The sheet is redrawn once a new entry has loaded.
 *
 * @param {string} key
 * @param {number} serial
 * @param {number} number
 */
function loadProof(key, serial, number) {
  const { proofCache } = state;
  if (!proofCache.has(key)) {
    /** @type {ProofEntry} */
    const entry = { dice: null, secrets: [], status: "" };
    proofCache.set(key, entry);
    request("GET", `rolls/${number}?session=${serial}`).then((reply) => {
      Object.assign(entry, readSecrets(reply));
      refreshSheet();
      if (!entry.proof) proofCache.delete(key); // Retry the next time the roll is displayed.
    });
  }
  return /** @type {ProofEntry} */ (proofCache.get(key));
}

/**
 * Return the elements that list a roll's secrets, with a button that verifies the dice.
 *
 * @param {Game} game
 * @param {number} number
 */
export function fairnessSection(game, number) {
  if (!game.recentRolls.length) return null; // The rolls can be gone while the sheet is open.
  const { serial, game: gameName } = game.recentRolls[game.recentRolls.length - 1];
  const roll = game.recentRolls.find((recent) => recent.number === number);
  const key = `${game.chain} ${serial} ${number} ${rollKey(roll)}`;
  const entry = loadProof(key, serial, number);
  const dice = roll?.dice ?? entry.dice;
  // The page knows only the current validators, so it cannot name those of an earlier epoch.
  const { epoch, names } = game.validatorSet;
  const isOfThisTable = !game.startHeight || entry.chain === game.chain;
  const isCurrentEpoch = isOfThisTable && entry.epoch === epoch && !game.hasUnknownDealers;
  /** @param {number} dealer */
  const secretLabel = (dealer) => {
    const name = isCurrentEpoch && names[dealer];
    if (!name) return t("table.fairness.unnamedSecret", { n: dealer + 1 });
    return name === game.myName
      ? t("table.fairness.mySecret")
      : t("table.fairness.secret", { name: memberName(name) });
  };
  /** @param {[number, Bytes]} secret */
  const secretItem = ([dealer, bytes]) =>
    h(
      "li",
      h("span", secretLabel(dealer)),
      h("code", bytes.length ? `${toHex(bytes).slice(0, 12)}…` : t("table.fairness.noSecret")),
    );
  const verify = async () => {
    entry.status = "verifying";
    refreshSheet();
    entry.status = await checkListedRoll(game, entry, roll, { serial, number, game: gameName });
    refreshSheet();
  };
  // A table's set never shrinks to one validator, but it may have grown since the roll.
  const house =
    names.length === 1 && isOfThisTable
      ? names[0]
      : /** @type {{house?: string}} */ (game.rollValidity?.get(rollKey(roll)))?.house;
  const isSolo = house !== undefined || game.view.has_one_operator || entry.secrets.length === 1;
  const source = !isSolo ? "shared" : house ? "house" : "unnamedHouse";
  const isSourceKnown =
    (isOfThisTable || isSolo || entry.secrets.length > 0) && !game.hasUnknownDealers;
  const message =
    entry.status && t(`table.fairness.${entry.status}`, { dice: formatList(dice ?? []) });
  return [
    h("h3", t("table.fairness.title")),
    isSourceKnown && h("p", t(`table.fairness.${source}`, { name: memberName(house ?? "") })),
    dice &&
      h("div.secrets hbox", h("ul", entry.secrets.map(secretItem)), h("div.dice", drawDice(dice))),
    entry.proof && primaryButton([t("table.fairness.verify")], { onclick: verify }),
    h("p.verify-result", { role: "status" }, message),
  ];
}

/**
 * Return [title, ...elements] that list each player's wins and losses on a roll.
 *
 * @param {Game} game
 * @param {number} number
 */
function payoutSection(game, number) {
  const roll = game.recentRolls.find((recent) => recent.number === number);
  if (!roll) return [t("table.rollSheet.shortTitle", { n: number })];
  const values = { n: number, dice: formatList(roll.dice), total: total(roll.dice) };
  const players = [...new Set(roll.payouts.map((payout) => payout.player))];
  /** @param {Api<"PayoutView">} payout */
  const payoutText = ({ name, chips, moved_to: movedTo }) => {
    const [bet] = describeBet(game, name);
    if (movedTo && !chips) return t("table.rollSheet.moved", { bet, n: movedTo.split(" ").pop() });
    return chips ? `${bet} ${signed(chips)}` : t("table.rollSheet.returned", { bet });
  };
  /** @param {number} player */
  const playerItem = (player) => {
    const name = player === game.view.me ? t("table.you") : game.names[player];
    const payouts = roll.payouts.filter((payout) => payout.player === player);
    return h("li", h("b", name), ": ", formatList(payouts.map(payoutText)));
  };
  const validity = game.rollValidity.get(rollKey(roll));
  const statement = checkText(game, roll, validity);
  const noDecision = t(game.isCrowd ? "table.crowd.noDecision" : "table.rollSheet.noDecision");
  const wins = formatList(topWins(roll));
  return [
    t("table.rollSheet.title", values),
    players.length ? h("ul.payouts", players.map(playerItem)) : h("p", noDecision),
    validity && h("p", validity === true && "✓ ", t("table.rollSheet.check", { statement })),
    validity === null && h("p.warning", statement),
    validity === false && h("p.warning", t("table.fairness.invalid")),
    wins && [h("h3", t("table.crowd.topWins")), h("p", wins)],
  ];
}

/** @param {number} number */
function selectRoll(number) {
  state.selectedRoll = number;
  if ($("sheet").open) refreshSheet();
  else openSheet(rollSheet);
}

/** Return the recent rolls with each player's result, newest first. A tap selects a roll. */
function rollList() {
  const { selectedRoll } = state;
  /** @param {number[]} entry */
  const result = ([index, net]) =>
    h(
      `b.other-chip ${playerClass(colorOf(index))}`,
      { title: game.names[index] },
      h("i", { "aria-hidden": "true" }, initial(game.names[index])),
      h("span.visually-hidden", `${game.names[index]} `),
      signed(net),
    );
  /** @param {Roll} roll */
  const rollItem = (roll) => {
    const onclick = () => selectRoll(roll.number);
    const attributes = { onclick, "aria-current": roll.number === selectedRoll && "true" };
    const texts = [h("span", rollCall(roll)), h("span.chips hbox", netsOf(roll).map(result))];
    return h("li", h("button", attributes, smallDice(roll.dice), texts));
  };
  return [h("h3", t("table.history")), h("ol.roll-list", game.recentRolls.map(rollItem).reverse())];
}

function rollSheet() {
  /** @param {"earlier" | "later"} id @param {number} delta */
  const navButton = (id, delta) => {
    const target = state.selectedRoll + delta;
    const onclick = () => selectRoll(target);
    const disabled = target < 1 || target > game.view.rolls;
    return h("button.secondary", { id, onclick, disabled }, t(`table.rollSheet.${id}`));
  };
  return [
    ...payoutSection(game, state.selectedRoll),
    rollList(),
    fairnessSection(game, state.selectedRoll),
    h("div.row", navButton("earlier", -1), navButton("later", 1)),
  ];
}
