/** @file The way to the next table: the dialog of a stalled game, and Play again. */

import { formatList, formatNames, namesInSentence, nodeText } from "../lib/format.js";
import { game } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { playHere } from "../net/tabs.js";
import { t } from "../texts/catalog.js";
import { captioned, primaryButton } from "../ui/controls.js";
import { closeSheet, openSheet } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";
import { post } from "./actions.js";
import { agreementControls, statusLine } from "./agreement.js";
import { againText, countdown, hasTapped, tapButton } from "./phone_start.js";
import { openResult } from "./report/report.js";

/** @import { Choice } from "./agreement.js" */

const SHEET_CLASS = "stalled";
/** @type {Choice} */
const PLAY_AGAIN = { prefix: "panels.next.playAgain", fields: { action: "new" } };

const state = {
  promptedFor: "", // The situation for which the dialog has opened by itself.
  isRequested: false, // The player has asked for the dialog before the node allows continuing.
};

/** @param {NextGameRequest} fields */
const send = (fields) => post("next-game", fields);
const cancel = () => send({ action: "cancel" });
/** Close the dialog too, which would otherwise go on to offer a game without the others. */
function declineOffer() {
  closeSheet();
  return cancel();
}
/** Return false if Continue starts a new game, because the others have finished this match. */
const continuesGame = () => game.view.next_game.dealers.length > 0;
/** Return true if a stalled game is to be ended, not continued. @param {Api<"NextGameView">} next */
const endsGame = (next) => next.is_roll_held || next.lacks_game || next.terms.length > 0;
const reconsider = () => send({ action: "reconsider" });
/** @param {NodeText | string} text */
const reasonLine = (text) => text && h("p.reason", nodeText(text));
const isConnectedMember = () =>
  game?.isMember && !game.isRemoved && !game.connectionError && !game.isInOtherTab;

/** Return true if the game has not ended, but the players may continue at a new table. */
export const isStalled = () =>
  Boolean(isConnectedMember()) &&
  !(game.view.ended || game.isCutOff || game.view.next_game.removed_by.length) &&
  (game.waitingFor.length > 0 || game.view.next_game.is_possible);

/** Return the button that shows how the game has ended elsewhere. @param {string} result */
const resultButton = (result) =>
  result &&
  h("button.secondary", { onclick: () => openResult(result) }, t("panels.next.showResult"));

/**
 * Return an offer's news, and the labels of the buttons that accept and decline it.
 *
 * @param {Api<"OfferView">} offer
 */
function offerTexts({ kind, names, is_finished: isFinished }) {
  const values = { name: formatNames(names), count: names.length };
  const notNow = t("panels.next.notNow");
  if (kind === "lobby") return [t("panels.next.lobby", values), t("panels.next.toLobby"), notNow];
  if (kind === "stored") return [t("panels.next.stored", values), t("panels.next.toGame"), notNow];
  if (kind === "next_game")
    return [t("panels.next.atResults", values), t("panels.next.toNextGame"), notNow];
  return isFinished
    ? [
        t("panels.next.finished", values),
        t("panels.next.acceptResult"),
        t("panels.next.declineResult"),
      ]
    : [t("panels.next.moved", values), t("panels.next.rejoin"), t("panels.next.declineOffer")];
}

/**
 * Return the offer of the group's lobby if it belongs in a notice. The first players who accept it
 * may stop the table, and a dialog would then cover the button that the others are about to press.
 */
export function offeredLobby() {
  const { offer, ended, next_game: next } = game.view;
  return offer?.kind === "lobby" && !(ended && next.is_possible) ? offer : null;
}

/**
 * Return the notice that offers the group's lobby.
 *
 * @param {Api<"OfferView">} offer
 * @returns {import("./notices.js").Notice}
 */
export function lobbyNotice(offer) {
  const [news, accept, decline] = offerTexts(offer);
  const { shown } = game.view.next_game;
  return {
    key: `lobby ${offer.names}`,
    text: [news, ...offer.terms.map(nodeText)].join(" "),
    isUrgent: true,
    isQuestion: true,
    accept: [accept, () => send({ shown })],
    refuse: [decline, cancel],
  };
}

/**
 * Return the way to the group's other table, or to its lobby.
 *
 * @param {Api<"OfferView">} offer
 */
function offerControls(offer) {
  const { kind, names, terms, result } = offer;
  const [news, accept, refusal] = offerTexts(offer);
  const decline = h("button.secondary", { onclick: declineOffer }, refusal);
  const sentences = terms.length > 0 && h("p", terms.map(nodeText).join(" "));
  const values = { name: formatNames(names), count: names.length };
  if (offer.is_asking && kind === "next_game")
    return [
      statusLine(t("panels.next.awaiting", values)),
      sentences,
      resultButton(result),
      decline,
    ];
  if (offer.is_asking) return [statusLine(t("panels.next.asking", values)), decline];
  return [
    statusLine(news),
    sentences,
    primaryButton([accept], { onclick: () => send({ shown: game.view.next_game.shown }) }),
    resultButton(result),
    !game.view.next_game.has_agreed && decline, // The agreement has its own Cancel.
  ];
}

/** Return who has proposed which game. */
function proposal() {
  const { offer, supporters } = game.view.next_game;
  const terms = game.view.next_game.terms.map(nodeText).join("; ");
  const name = namesInSentence(supporters);
  const plainKey = game.view.ended ? "panels.next.proposedSame" : "panels.next.continues";
  // The first term is about the stacks, which a match does not show.
  const isRematch = game.view.match && game.view.next_game.terms.length === 1;
  const key = isRematch ? "panels.next.proposedMatch" : terms ? "panels.next.proposed" : plainKey;
  return offer && statusLine(t(key, { name, terms, count: supporters.length }));
}

/**
 * Return the owner's controls. Once someone has proposed a game, the first choice agrees to it.
 *
 * @param {Choice[]} choices
 */
function controls(choices) {
  const { next_game: next, offer, offer_text: problem } = game.view;
  if (next.is_checking) return statusLine(t("node.progress_edges"));
  if (offer && !next.has_agreed) return offerControls(offer);
  if (!next.is_possible) return null; // The node has no screen to agree to yet.
  const isAlone =
    next.computers.length === 1 && game.validators.length > 1 && !next.consequences.length;
  const agreement = { ...next, remarks: isAlone ? [t("panels.stalled.alone")] : [] };
  const consequences = next.consequences
    .filter(({ code }) => code !== "move_keeps_game") // The button's caption says that.
    .map((text) => h("li", nodeText(text)));
  const hidesCaption = game.view.ended || next.terms.length > 0 || !continuesGame();
  /** @type {Choice[]} */
  const answers = [{ ...choices[0], fields: { offer: next.offer }, hidesCaption }];
  // One player's proposal of a new game must not keep the others from finishing this one.
  if (next.terms.length && next.consequences.length && !next.is_roll_held && !next.is_over)
    answers.push({ prefix: "panels.stalled.continue" });
  // The devices are listed only if there are other computers than the screen names anyway.
  const ownComputers = game.members
    .filter(({ guest }) => !guest)
    .filter(
      ({ is_ranked: isRanked, bets, name }) => isRanked || bets.length || name === game.myName,
    )
    .map(({ name }) => name);
  const listed = [...(game.view.ended ? ownComputers : next.dealers), ...next.phones];
  const startsNewGame = game.view.ended || next.is_over || endsGame(next);
  const hasDeclined = next.declined.length > 0;
  return [
    offer ? offerControls(offer) : reasonLine(problem),
    hasDeclined && primaryButton([t("panels.next.reconsider")], { onclick: reconsider }),
    !next.has_agreed && proposal(),
    consequences.length > 0 && h("ul.consequences", consequences),
    game.view.locked && startsNewGame && h("p", t("node.next_game_unlocked")),
    agreementControls(next.lacks_game ? { ...agreement, has_agreed: false } : agreement, {
      choices: next.offer && !next.lacks_game ? answers : choices,
      send,
      cancel,
      absent: next.absent,
      isSecondary: hasDeclined,
      listed,
    }),
    resultButton(next.result),
    next.lacks_game && h("button.secondary", { onclick: cancel }, t("agreement.cancel")),
  ];
}

/**
 * Return the Play again control for the results of the current game, or null if there is none.
 */
export function playAgain() {
  /** @param {...Child} content */
  const panel = (...content) => h("div.play-again", { "data-key": "again" }, content);
  if (game.isInOtherTab) {
    const button = primaryButton(captioned("table.step.playHere"), { onclick: playHere });
    return panel(statusLine(t("table.status.otherTab.title")), button);
  }
  if (!isConnectedMember() || !game.view.ended) return null;
  const why = reasonLine(game.view.next_game.reason);
  const start = game.view.next_game.phone_start;
  if (!isOwner && start?.id) {
    const button = !hasTapped(start) && tapButton(start, [t("panels.phoneStart.again")]);
    return panel(againStatus(), button);
  }
  if (!isOwner) return panel(why, proposal() || statusLine(t("panels.next.forGuests")));
  const choices = [PLAY_AGAIN];
  if (!game.view.match) choices.push({ prefix: "panels.next.keepStacks" });
  return panel(why, againStatus(), controls(choices));
}

/** Return the line about the phones' taps on Again, if those can start the next match. */
export function againStatus() {
  const start = game.view.next_game.phone_start;
  if (!start?.id) return null;
  return (start.missing && countdown(start)) || h("p.again", { role: "status" }, againText(start));
}

function stalledSheet() {
  const { next_game: next, offline, elsewhere, quorum_shortfall: shortfall } = game.view;
  /** @type {Choice} */
  const choice = endsGame(next)
    ? {
        prefix: game.view.match ? "panels.stalled.endMatch" : "panels.stalled.end",
        fields: { action: "new", keep_stacks: true },
      }
    : { prefix: "panels.stalled.continue", hidesCaption: !continuesGame() };
  const choices = () => h("div.choices wrapping", controls([next.is_over ? PLAY_AGAIN : choice]));
  if (isOwner && next.is_over && !game.view.offer)
    return [t("panels.stalled.overTitle"), choices()];
  if (game.isLeftBehind) return [t("panels.stalled.movedTitle"), choices()];
  const online = game.validators.filter((name) => !game.absent.includes(name));
  const isRemoval =
    next.disputed.length > 0 ||
    game.validators.some((name) => game.view.removed_names.includes(name));
  const [title, why] = shortfall
    ? ["panels.stalled.title", game.view.tolerated ? "panels.stalled.why" : "panels.stalled.whyAll"]
    : isRemoval && !game.view.tolerated
      ? ["panels.stalled.removalTitle", "panels.stalled.removalWhy"]
      : ["panels.stalled.stuckTitle", "panels.stalled.stuckWhy"];
  const intro = [
    shortfall && elsewhere.length
      ? t("panels.stalled.elsewhereTitle", { name: formatList(elsewhere), count: elsewhere.length })
      : t(title, { name: formatList(offline), count: offline.length }),
    h("p", t(why, { needed: online.length + shortfall, count: game.validators.length })),
  ];
  if (!isOwner)
    return [
      ...intro,
      statusLine(
        t("panels.stalled.forGuests", { name: namesInSentence(online), count: online.length }),
      ),
    ];
  return [
    ...intro,
    !shortfall && reasonLine(next.reason),
    choices(),
    !next.has_agreed && h("button.secondary", { onclick: closeSheet }, t("panels.stalled.wait")),
  ];
}

/** Open the dialog. The node offers to continue up to a second after it reports a lost quorum. */
export function openStalled() {
  state.isRequested = !isStalled();
  if (isStalled()) openSheet(stalledSheet, SHEET_CLASS);
}

/**
 * Open the dialog once the node suggests continuing, and again for each new proposal. Close it when
 * play resumes.
 */
export function promptIfStalled() {
  if (!isStalled()) {
    if (!game?.connectionError) state.promptedFor = "";
    if (!game?.waitingFor.length) state.isRequested = false;
    if ($("sheet").classList.contains(SHEET_CLASS)) closeSheet();
    return;
  }
  if (state.isRequested) openStalled();
  if (isOwner && offeredLobby()) return;
  const { next_game: next, offer } = game.view;
  // Whoever has declined to rejoin is not urged to split the game.
  const isSuggested = next.is_suggested && (!game.isLeftBehind || next.offer || next.is_over);
  const situation =
    isOwner && offer
      ? `moved ${offer.kind}`
      : isSuggested && `stalled ${isOwner ? [next.offer, next.must_confirm, next.is_over] : ""}`;
  if (!situation || situation === state.promptedFor) return;
  state.promptedFor = situation;
  openStalled();
}
