/** @file The way to the next table: the dialog of a stalled game, and Play again. */

import { isOwner } from "../../lib/api.js";
import { closeSheet, openSheet } from "../../lib/dialog.js";
import { $, h } from "../../lib/dom.js";
import { fill, formatList } from "../../lib/format.js";
import { colorOf, initial, playerClass } from "../../lib/player.js";
import { game } from "../../lib/store.js";
import { post } from "./actions.js";
import { TEXT } from "./texts.js";

const { next: NEXT, stalled: STALLED } = TEXT;
const SHEET_CLASS = "stalled";

let promptedFor = ""; // The situation for which the dialog has opened by itself.
let isRequested = false; // The player has asked for the dialog before the node allows continuing.

const consent = (body) => () => post("next-game", body);
const goldButton = (onclick, label, caption = "") =>
  h("button.primary", { onclick }, h("strong", label), caption && h("span", caption));
const statusLine = (text) => h("p.consent", { role: "status" }, text);
const reasonLine = (text) => text && h("p.reason", `${text[0].toUpperCase()}${text.slice(1)}.`);
const isConnectedMember = () =>
  game?.isMember && !game.isRemoved && !game.connectionError && !game.isInOtherTab;

/** Return true if the game has not ended, but the players may continue at a new table. */
export const isStalled = () =>
  Boolean(isConnectedMember()) &&
  !game.hasEnded &&
  (game.waitingFor.length > 0 || game.view.next_game.is_possible);

/** Return the controls for a player who has consented or has an offer to rejoin, otherwise null. */
function progress() {
  const { next_game: next, offer, offer_text: problem } = game.view;
  if (next.is_checking) return [statusLine(next.text)];
  if (offer && !next.has_agreed) {
    const moved = fill(NEXT.moved, { name: formatList(offer.names), n: offer.stack });
    const house = offer.house && fill(NEXT.house, { name: offer.house });
    return [statusLine(`${moved} ${house}`), goldButton(consent({}), NEXT.rejoin)];
  }
  if (!next.has_agreed) return null;
  const start = (label) => h("button.secondary", { onclick: consent({ action: "start" }) }, label);
  if (problem) return [statusLine(NEXT.starting)];
  if (next.waiting_for.length) {
    const count = new Set([...next.supporters, ...next.waiting_for]).size;
    const values = {
      name: formatList(next.waiting_for),
      n: count - next.waiting_for.length,
      count,
    };
    return [statusLine(fill(NEXT.agreed, values)), start(fill(NEXT.startWithout, values))];
  }
  if (next.is_left_alone) return [statusLine(NEXT.leftAlone), start(NEXT.startAlone)];
  return [statusLine(NEXT.starting)];
}

/** Return who has proposed which game, and why the group's other table cannot be joined. */
function proposal() {
  const { next_game: next, offer_text: problem } = game.view;
  const values = { name: formatList(next.supporters), terms: next.terms };
  return [
    isOwner && problem && h("p", problem),
    next.offer && statusLine(fill(next.terms ? NEXT.proposed : NEXT.proposedSame, values)),
  ];
}

/** Return the Play again control for the results of the current game, or null if there is none. */
export function playAgain(_state) {
  if (!isConnectedMember() || !game.hasEnded) return null;
  const { offer, reason } = game.view.next_game;
  const why = reasonLine(reason);
  if (!isOwner) return h("div.play-again", why, offer ? proposal() : statusLine(NEXT.forGuests));
  const [label, caption] = NEXT.playAgain;
  const choices = offer
    ? goldButton(consent({ offer }), label)
    : [
        goldButton(consent({ action: "new" }), label, caption),
        h("button.secondary", { onclick: consent({}) }, NEXT.keepStacks),
      ];
  return h("div.play-again", why, progress() ?? [proposal(), choices]);
}

function computers() {
  const item = ({ name, votes }, index) => {
    const isOffline = game.view.offline.includes(name);
    const style = `avatar ${playerClass(colorOf(index))}${isOffline ? " off" : ""}`;
    return (
      votes &&
      h(
        "li",
        h("b", { class: style, "aria-hidden": "true" }, initial(name)),
        h("b", name),
        isOffline ? h("small.down", STALLED.offline) : h("small", STALLED.online),
      )
    );
  };
  return h("ul.computers", game.view.players.map(item));
}

function stalledSheet() {
  const { next_game: next, offer, offline, quorum_shortfall: shortfall } = game.view;
  if (isOwner && offer) return [STALLED.movedTitle, progress()];
  const online = game.validators.filter((name) => !offline.includes(name));
  const name = formatList(offline);
  const count = game.validators.length;
  const [title, why, label] = shortfall
    ? [
        STALLED.title[Number(offline.length > 1)],
        STALLED[game.view.tolerated ? "why" : "whyAll"],
        STALLED.without,
      ]
    : [STALLED.stuckTitle, STALLED.stuckWhy, STALLED.atNewTable];
  const intro = [
    fill(title, { name }),
    computers(),
    h("p", fill(why, { needed: online.length + shortfall, count })),
    isOwner && !shortfall && reasonLine(next.reason),
  ];
  if (!isOwner)
    return [...intro, statusLine(fill(STALLED.forGuests, { name: formatList(online) }))];
  const others = online.filter((other) => other !== game.myName);
  const awaited = formatList(others.filter((other) => !next.supporters.includes(other)));
  const note = others.length
    ? awaited && fill(STALLED.mustAgree, { name: awaited })
    : STALLED.alone;
  const choices = h(
    "div.pair",
    h("button.secondary", { onclick: closeSheet }, STALLED.wait),
    goldButton(consent({ offer: next.offer }), fill(label, { name })),
  );
  const terms = h("small", !next.terms && STALLED.terms, " ", note);
  return [...intro, progress() ?? [proposal(), choices, terms]];
}

/** Open the dialog. The node offers to continue up to a second after it reports a lost quorum. */
export function openStalled() {
  isRequested = !isStalled();
  if (isStalled()) openSheet(stalledSheet, SHEET_CLASS);
}

/**
 * Open the dialog once the node suggests continuing, and again for each new proposal. Close it when
 * play resumes.
 */
export function promptIfStalled() {
  if (!isStalled()) {
    if (!game?.connectionError) promptedFor = "";
    if (!game?.waitingFor.length) isRequested = false;
    if ($("sheet").classList.contains(SHEET_CLASS)) closeSheet();
    return;
  }
  if (isRequested) openStalled();
  const { next_game: next, offer } = game.view;
  const situation =
    isOwner && offer ? "moved" : next.text && `stalled ${isOwner ? next.offer : ""}`;
  if (!situation || situation === promptedFor) return;
  promptedFor = situation;
  openStalled();
}
