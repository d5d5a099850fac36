/** @file The sheet of a roll: who won what, and the secrets from which the dice came. */

import { describeBet } from "../../game/bets.js";
import { rollCall } from "../../game/calls.js";
import { checkListedRoll, checks, rollKey } from "../../game/checks.js";
import { netsOf, topWins } from "../../game/rolls.js";
import { aboutMember, formatList, memberName, signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { total } from "../../lib/total.js";
import { request } from "../../net/api.js";
import { inEnglish, t } from "../../texts/catalog.js";
import { primaryButton } from "../../ui/controls.js";
import { openSheet, refreshSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { dice as drawDice } from "../../ui/icons.js";
import { colorOf, initial, playerClass } from "../../ui/player.js";
import { facesOf, outcomeName } from "../../verify/manifest.js";
import { fromHex, readProof, toHex } from "../../verify/proof.js";
import { saveSection, select, selectedRoll, uncheckedText } from "./selection.js";

/** @import { SheetRoll } from "./selection.js" */

/**
 * A key includes `rollKey`, so a changed roll loses its message.
 *
 * @type {Map<string, ProofEntry>}
 */
const proofCache = new Map();

/** @param {string} name */
const rolledBy = (name) => (name ? aboutMember("table.rolledBy", name) : t("table.rolledByHouse"));

/**
 * Return what the page has checked about a roll, or that it could not check.
 *
 * @param {Game} game
 * @param {Roll} roll
 * @param {Validity} [validity]
 */
export function checkText(game, roll, validity) {
  const net = signed(new Map(netsOf(roll)).get(game.view.me) ?? 0);
  if (validity === null && game.hasUnknownDealers) return t("table.trust.unknown.title");
  if (validity === null) return uncheckedText(game, checks.rollGaps.get(rollKey(roll)));
  if (validity === true)
    return game.view.me < 0 ? t("table.verifiedDice") : t("table.verified", { net });
  return validity && rolledBy(validity.house);
}

/** @param {Roll} roll */
export const smallDice = (roll) => h("span.small-dice", drawDice(facesOf(roll)));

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
 * @param {Roll} [olderRoll] That roll, if it is too old to be in the state.
 */
export function fairnessSection(game, number, olderRoll) {
  if (!game.recentRolls.length) return null; // The rolls can be gone while the sheet is open.
  const { serial, game: gameName, manifest } = game.recentRolls[game.recentRolls.length - 1];
  const roll = game.recentRolls.find((recent) => recent.number === number) ?? olderRoll;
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
    entry.status = await checkListedRoll(game, entry, roll, {
      serial,
      number,
      game: gameName,
      manifest,
    });
    refreshSheet();
  };
  // A table's set never shrinks to one validator, but it may have grown since the roll.
  const house =
    names.length === 1 && isOfThisTable
      ? names[0]
      : /** @type {{house?: string}} */ (game.rollValidity?.get(rollKey(roll)))?.house;
  const isSolo = house !== undefined || game.view.has_one_operator || entry.secrets.length === 1;
  const source = house
    ? aboutMember("table.fairness.house", house)
    : t(isSolo ? "table.fairness.unnamedHouse" : "table.fairness.shared");
  const isSourceKnown =
    (isOfThisTable || isSolo || entry.secrets.length > 0) && !game.hasUnknownDealers;
  const result = { manifest, dice: dice ?? [] };
  const named = inEnglish(outcomeName(result)) || formatList(result.dice);
  const message = entry.status && t(`table.fairness.${entry.status}`, { dice: named });
  return [
    h("h3", t("table.fairness.title")),
    isSourceKnown && h("p", source),
    dice &&
      h(
        "div.secrets hbox",
        h("ul", entry.secrets.map(secretItem)),
        h("div.dice", drawDice(facesOf(result))),
      ),
    entry.proof && primaryButton([t("table.fairness.verify")], { onclick: verify }),
    h("p.verify-result", { role: "status" }, message),
  ];
}

/**
 * Return [title, ...elements] that list each player's wins and losses on a roll.
 *
 * @param {Game} game
 * @param {SheetRoll} shown
 */
function payoutSection(game, { id: { number }, roll, reason }) {
  if (!roll) {
    const isSkipped = reason?.gap === "skipped";
    const failure = isSkipped ? uncheckedText(game, reason) : t("table.rollSheet.notLoaded");
    const text = reason ? h("p.warning", failure) : h("p", t("table.rollSheet.loading"));
    return [t("table.rollSheet.shortTitle", { n: number }), text];
  }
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
    roll.manifest
      ? t("table.rollSheet.namedTitle", { n: number, name: inEnglish(outcomeName(roll)) })
      : t("table.rollSheet.title", values),
    players.length ? h("ul.payouts", players.map(playerItem)) : h("p", noDecision),
    validity && h("p", validity === true && "✓ ", t("table.rollSheet.check", { statement })),
    validity === null && h("p.warning", statement),
    validity === false && h("p.warning", t("table.fairness.invalid")),
    wins && [h("h3", t("table.crowd.topWins")), h("p", wins)],
  ];
}

/** Open the sheet of a roll of the viewer's session. @param {number} number */
export function openRoll(number) {
  select(number);
  openSheet(rollSheet);
}

/** Return a button that opens the latest roll, for a screen without the strip of rolls. */
export const rollsButton = () =>
  game.recentRolls.length > 0 &&
  h("button.secondary", { onclick: () => openRoll(game.view.rolls) }, t("table.rollSheet.all"));

/** Show another roll in the open sheet. @param {number} number */
function selectRoll(number) {
  select(number);
  refreshSheet();
}

/**
 * Return the recent rolls with each player's result, newest first. A tap selects a roll.
 *
 * @param {number} selected
 */
function rollList(selected) {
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
    const attributes = { onclick, "aria-current": roll.number === selected && "true" };
    const texts = [h("span", rollCall(roll)), h("span.chips hbox", netsOf(roll).map(result))];
    return h("li", h("button", attributes, smallDice(roll), texts));
  };
  return [h("h3", t("table.history")), h("ol.roll-list", game.recentRolls.map(rollItem).reverse())];
}

/** Return a field that leads to any roll, if the list lacks some. @param {number} selected */
function numberField(selected) {
  const max = game.view.rolls;
  if (max <= game.recentRolls.length) return null;
  /** @param {FieldEvent} event */
  const onchange = ({ target }) => {
    const number = Math.round(target.valueAsNumber);
    if (!Number.isNaN(number)) selectRoll(Math.max(1, Math.min(number, max)));
    target.value = "";
  };
  const label = { "aria-label": t("table.rollSheet.goTo"), placeholder: selected };
  return h("input.roll-number", { type: "number", min: 1, max, onchange, ...label });
}

function rollSheet() {
  const shown = selectedRoll(game);
  if (!shown) return [t("table.history"), h("p", t("table.fairness.noRolls"))];
  const { number } = shown.id;
  /** @param {"earlier" | "later"} id @param {number} delta */
  const navButton = (id, delta) => {
    const target = number + delta;
    const onclick = () => selectRoll(target);
    const disabled = target < 1 || target > game.view.rolls;
    return h("button.secondary", { id, onclick, disabled }, t(`table.rollSheet.${id}`));
  };
  const { gap } = shown.reason ?? checks.rollGaps.get(rollKey(shown.roll)) ?? {};
  const [title, ...result] = payoutSection(game, shown);
  // The parts keep their positions while a roll loads, so that no control loses the focus.
  return [
    title,
    h("div.row", navButton("earlier", -1), numberField(number), navButton("later", 1)),
    h("div.roll-result", result, gap !== "skipped" && saveSection(game, shown)),
    rollList(number),
    (shown.roll || (shown.reason && !gap)) && fairnessSection(game, number, shown.roll),
  ];
}
