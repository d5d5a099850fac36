/** @file The way to the next table: the dialog of a stalled game, and Play again. */

import { capitalize, fill, formatList, formatNames } from "../lib/format.js";
import { game } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { TEXT } from "../texts/panels.js";
import { primaryButton } from "../ui/controls.js";
import { closeSheet, openSheet } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";
import { avatar, colorOf } from "../ui/player.js";
import { post } from "./actions.js";
import { agreementControls, statusLine } from "./agreement.js";

/** @import { Choice } from "./agreement.js" */

const { next: NEXT, stalled: STALLED } = TEXT;
const SHEET_CLASS = "stalled";

const state = {
  promptedFor: "", // The situation for which the dialog has opened by itself.
  isRequested: false, // The player has asked for the dialog before the node allows continuing.
};

/** @param {NextGameRequest} fields */
const send = (fields) => post("next-game", fields);
const cancel = () => send({ action: "cancel" });
/** @param {string} text */
const reasonLine = (text) => text && h("p.reason", `${capitalize(text)}.`);
const isConnectedMember = () =>
  game?.isMember && !game.isRemoved && !game.connectionError && !game.isInOtherTab;

/** Return true if the game has not ended, but the players may continue at a new table. */
export const isStalled = () =>
  Boolean(isConnectedMember()) &&
  !(game.view.ended || game.view.next_game.removed_by.length) &&
  (game.waitingFor.length > 0 || game.view.next_game.is_possible);

/**
 * Return the way to the group's other table.
 *
 * @param {Api<"OfferView">} offer
 */
function offerControls({ names, stack, house, is_asking: isAsking }) {
  const name = formatNames(names);
  const decline = h("button.compact", { onclick: cancel }, NEXT.declineOffer);
  if (isAsking) return [statusLine(fill(NEXT.asking, { name })), decline];
  const moved = fill(NEXT.moved, { name, n: stack });
  return [
    statusLine(`${moved} ${house && fill(NEXT.house, { name: house })}`),
    primaryButton([NEXT.rejoin], { onclick: () => send({ shown: game.view.next_game.shown }) }),
    !game.view.next_game.has_agreed && decline, // The agreement has its own Cancel.
  ];
}

/** Return who has proposed which game. */
function proposal() {
  const { offer, supporters, terms } = game.view.next_game;
  const name = formatList(supporters);
  return offer && statusLine(fill(terms ? NEXT.proposed : NEXT.proposedSame, { name, terms }));
}

/**
 * Return the owner's controls. Once someone has proposed a game, only the first choice remains.
 *
 * @param {Choice[]} choices
 */
function controls(choices) {
  const { next_game: next, offer, offer_text: problem } = game.view;
  if (next.is_checking) return statusLine(next.text);
  if (offer && !next.has_agreed) return offerControls(offer);
  if (!next.is_possible) return null; // The node has no screen to agree to yet.
  const [label, caption] = choices[0];
  const isAlone = next.computers.length === 1 && game.validators.length > 1;
  const agreement = { ...next, notes: isAlone ? [...next.notes, STALLED.alone] : next.notes };
  return [
    offer ? offerControls(offer) : problem && h("p.reason", problem),
    !next.has_agreed && proposal(),
    agreementControls(agreement, {
      choices: next.offer
        ? [[label, game.view.ended ? "" : caption, { offer: next.offer }]]
        : choices,
      send,
      cancel,
      absent: next.absent,
    }),
  ];
}

/**
 * Return the Play again control for the results of the current game, or null if there is none.
 */
export function playAgain() {
  if (!isConnectedMember() || !game.view.ended) return null;
  const why = reasonLine(game.view.next_game.reason);
  if (!isOwner) return h("div.play-again", why, proposal() || statusLine(NEXT.forGuests));
  /** @type {Choice[]} */
  const choices = [[...NEXT.playAgain, { action: "new" }]];
  if (!game.view.match?.is_over) choices.push([NEXT.keepStacks]);
  return h("div.play-again", why, controls(choices));
}

function computers() {
  /** @param {PlayerView} player @param {number} index */
  const item = ({ name, votes }, index) => {
    const isOffline = game.view.offline.includes(name);
    const face = avatar(name, colorOf(index), isOffline ? "off" : "");
    const state = isOffline ? h("small.down", STALLED.offline) : h("small", STALLED.online);
    return votes && h("li", face, h("b", name), state);
  };
  return h("ul.computers wrapping", game.view.players.map(item));
}

function stalledSheet() {
  const { next_game: next, offer, offline, quorum_shortfall: shortfall } = game.view;
  const choices = () => h("div.choices wrapping", controls([STALLED.continue]));
  if (isOwner && offer) return [STALLED.movedTitle, choices()];
  const online = game.validators.filter((name) => !offline.includes(name));
  const isRemoval =
    next.disputed.length > 0 ||
    game.validators.some((name) => game.view.removed_names.includes(name));
  const [title, why] = shortfall
    ? [STALLED.title[Number(offline.length > 1)], STALLED[game.view.tolerated ? "why" : "whyAll"]]
    : isRemoval && !game.view.tolerated
      ? [STALLED.removalTitle, STALLED.removalWhy]
      : [STALLED.stuckTitle, STALLED.stuckWhy];
  const intro = [
    fill(title, { name: formatList(offline) }),
    shortfall > 0 && computers(),
    h("p", fill(why, { needed: online.length + shortfall, count: game.validators.length })),
  ];
  if (!isOwner)
    return [...intro, statusLine(fill(STALLED.forGuests, { name: formatList(online) }))];
  return [
    ...intro,
    !shortfall && reasonLine(next.reason),
    choices(),
    !next.has_agreed && h("button.secondary", { onclick: closeSheet }, STALLED.wait),
    !next.terms && h("small", STALLED.terms),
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
  const { next_game: next, offer } = game.view;
  const situation =
    isOwner && offer
      ? "moved"
      : next.text && `stalled ${isOwner ? [next.offer, next.must_confirm] : ""}`;
  if (!situation || situation === state.promptedFor) return;
  state.promptedFor = situation;
  openStalled();
}
