/**
 * @file A guest's request for a seat, in a lobby or at a table (PROTOCOL 15.3).
 *
 * The browser stores two names for a group: `asking` from a tap until the answer, and `name` once
 * the guest has had a seat. With either, the page asks by itself, also after a reload.
 */

import { outageOf } from "../../game/model.js";
import { nameInSentence, nodeText, refusalOf } from "../../lib/format.js";
import { app, game, redraw } from "../../lib/store.js";
import * as guest from "../../net/guest.js";
import { askForNextGame, countdown, tapButton } from "../../panels/phone_start.js";
import { t } from "../../texts/catalog.js";
import { captioned, primaryButton } from "../../ui/controls.js";
import { h } from "../../ui/dom.js";
import {
  arrivals,
  greeting,
  guestScreen,
  nameForm,
  playerCount,
  termsLine,
  welcome,
} from "./parts.js";
import { state } from "./state.js";

/** @import { StatusKey } from "./parts.js" */

const TERMS_SHOWN = 6; // Another game changes dozens of rules, and its name comes first.

const { joining } = state;

/** @param {string} name */
const nameInSentenced = (name) =>
  game?.members.find((member) => member.name.toLowerCase() === name.toLowerCase());

/** Return the guest's name from an earlier game, unless it is refused or taken at this table. */
const returningName = () =>
  joining.problem || nameInSentenced(guest.recall("name")) ? "" : guest.recall("name");

/** Return the name under which the page should ask now, or "". */
function nameToAsk() {
  if (joining.problem || !(game ? game.isJoining && !game.isInOtherTab : app.lobby)) return "";
  if (game?.view.ended) return ""; // The request waits for the next table.
  const needsTap = game && (game.view.locked || guest.changedTerms(game).length);
  return guest.recall("asking") || (needsTap ? "" : returningName());
}

/** Return true if the guest would ask by itself at a table with the rules of this one. */
const wantsNextGame = () =>
  Boolean(guest.recall("asking") || (returningName() && !guest.changedTerms(game).length));

function forgetReply() {
  joining.status = "";
  joining.held = "";
  joining.problem = null;
  joining.namesake = undefined;
}

/** Make the request at the node match what the guest wants now. Call this after each update. */
export function continueJoining() {
  if (joining.chain !== guest.chain) {
    joining.chain = guest.chain;
    joining.isRestoring = false;
    forgetReply();
  }
  if (game?.view.ended && game.isJoining && wantsNextGame())
    askForNextGame(game.view.next_game.phone_start);
  const name = nameToAsk();
  if (name) guest.askForSeat(name, onReply);
  else if (joining.problem || game?.isMember || game?.isInOtherTab) guest.stopAsking();
  else guest.withdraw();
}

/** @param {Api<"JoinReply">} reply */
function onReply({ status, held = "", taken, refused, text }) {
  if (!nameToAsk()) return; // The lobby has closed, and the table's state is on its way.
  joining.status = status;
  joining.held = held;
  joining.namesake = taken;
  const problem = () =>
    taken?.may_restore ? t("lobby.isThisYou", taken) : refusalOf({ refused, text });
  joining.problem = problem() ? problem : null;
  joining.problemCode = text?.code ?? "";
  if (status === "seated") guest.remember("restoring", "");
  if (joining.problem) guest.remember("asking", "");
  continueJoining();
  redraw();
}

/** @param {string} name */
function ask(name, restores = false) {
  guest.remember("restoring", restores ? joining.chain : "");
  forgetReply();
  guest.remember("asking", name);
  continueJoining();
  redraw();
}

/** @param {string} name */
function onName(name) {
  if (name) return ask(name);
  joining.problem = () => t("lobby.nameMissing");
  joining.problemCode = "";
  joining.namesake = undefined;
  redraw();
}

function leave() {
  guest.remember("name", "");
  ask("");
}

/** @param {string} className @param {string} label @param {OnClick} onclick */
const button = (className, label, onclick) =>
  h("button", { class: className, type: "button", onclick }, label);

const leaveButton = () => button("compact plain", t("lobby.leave"), leave);

/** Return the form for a name, with the ways out if that name is taken. @param {string} terms */
function form(terms) {
  const problem = joining.problem?.() ?? "";
  const taken = joining.namesake;
  const remedy =
    taken?.may_restore && button("secondary", t("lobby.askRestore"), () => ask(taken.name, true));
  return nameForm({ onName, problem, freeName: taken?.free_name, remedy, terms });
}

const isDeclined = () =>
  Boolean(joining.problem) && joining.problemCode.startsWith("join_declined");

/**
 * Return the screen of a guest in a lobby. `lobby` is null if this computer does not host it.
 *
 * @param {App} app
 */
function renderLobby({ lobby, isOffline = false }) {
  if (!lobby)
    return guestScreen("", greeting(joining.chain && !isOffline ? "hostMoved" : "connecting"));
  guest.usePlace(lobby);
  const isFreed =
    lobby.is_table && joining.namesake?.name === lobby.host && !joining.namesake.may_restore;
  if (isFreed) {
    // The host's computer has become the table.
    joining.problem = null;
    joining.namesake = undefined;
  }
  continueJoining();
  const isCrowd = lobby.count > lobby.players.length;
  const tables = Number(lobby.is_table);
  /** @type {[string, number][]} */
  const listed = lobby.players.map(({ name }, index) => [name, index]);
  const players = isOffline || isCrowd ? [] : listed.slice(tables);
  /** @param {StatusKey} key @param {Child} [below] */
  const screen = (key, below) =>
    guestScreen(
      lobby.table,
      greeting(key, { ...lobby, held: nodeText(joining.held) }, players),
      below,
    );
  const you = nameToAsk();
  if (isOffline) return screen("lobbyLost");
  if (isDeclined()) return screen("declined");
  if (!you) return screen("form", form(termsLine(lobby)));
  if (joining.held) return screen("held", h("footer.wood", leaveButton()));
  const isListed = isCrowd || lobby.players.some(({ name }) => name === you);
  if (joining.status !== "seated" || !isListed) {
    const key = joining.status === "waiting" ? "waiting" : "sending";
    return screen(key, h("footer.wood", leaveButton()));
  }
  guest.remember("asking", you); // The guest sees the rules here, so Start needs no further tap.
  const start = lobby.phone_start;
  const mayStart = start?.starter === you;
  const host = start?.starter || lobby.host;
  const awaiting =
    countdown(start) ||
    (!mayStart && h("p.awaiting", t("lobby.waitingForStart", { host: nameInSentence(host) })));
  const others = isCrowd ? h("h2", playerCount(lobby.count - tables)) : arrivals({ ...lobby, you });
  const footer = h("footer.wood", others, h("small", termsLine(lobby)), awaiting, leaveButton());
  const startTexts = [t("lobby.start.label"), playerCount(lobby.count - tables)];
  const startBar = mayStart && h("div.start-bar wood", tapButton(start, startTexts));
  const key = start?.is_automatic ? "counting" : mayStart ? "first" : "joined";
  const middle = welcome({ ...lobby, you, host }, key);
  return guestScreen(lobby.table, middle, footer, startBar);
}

/**
 * Return the key below `lobby.status` that describes the situation of a guest at a table.
 *
 * @returns {StatusKey}
 */
function statusKey() {
  const [pending] = game.view.join_requests;
  if (game.isInOtherTab) return "otherTab";
  if (game.connectionError) return outageOf(game);
  if (game.view.ended) {
    if (!(guest.recall("asking") || returningName())) return "form";
    return game.view.next_game.phone_start?.is_automatic && !wantsNextGame() ? "newRules" : "ended";
  }
  if (isDeclined()) return "declined";
  if (nameToAsk()) {
    if (joining.held) return "held";
    if (pending?.replaces.length) return "restoring";
    if (pending?.needed > 1 && pending.approvals) return "voting";
    return pending && !pending.approved ? "waiting" : "sending";
  }
  if (joining.isRestoring) return "form";
  if (game.view.locked) return "locked";
  if (returningName()) return "newRules";
  return game.full ? "full" : "form";
}

/** Return the screen of a guest who has no seat, or null to show the table. */
export function renderJoining() {
  if (app.stage !== "table") return renderLobby(app);
  if (!game) return joining.chain ? guestScreen("", greeting("sending")) : null;
  if (!game.isJoining) return null;
  const [key, changed] = [statusKey(), guest.changedTerms(game)];
  const values = {
    approvals: game.view.join_requests[0]?.approvals,
    count: game.view.join_requests[0]?.needed,
    held: nodeText(joining.held),
    host: game.host,
    name: returningName(),
    terms: [
      ...changed.slice(0, TERMS_SHOWN).map(nodeText),
      ...(changed[TERMS_SHOWN] ? ["…"] : []),
    ].join(", "),
  };
  const mayHaveLeft = game.view.next_game.phone_start?.is_automatic;
  /** @type {[string, number][]} */
  const players = game.members
    .filter((each) => !(each.is_table || mayHaveLeft))
    .map(({ name, color }) => [name, color]);
  const middle = greeting(key, values, players, game.playerCount);
  return guestScreen(game.view.table, middle, controls(key, values));
}

function showForm() {
  joining.isRestoring = true;
  redraw();
}

/** @param {StatusKey} key @param {{name: string}} values */
function controls(key, values) {
  if (key === "form") return form(nodeText(game.view.dice_text));
  if (key === "newRules") {
    const labels = captioned("lobby.follow", values);
    return h("footer.wood", primaryButton(labels, { onclick: () => ask(values.name) }));
  }
  if (key === "ended") {
    const timer = countdown(game.view.next_game.phone_start);
    return timer && h("footer.wood", timer);
  }
  if (["waiting", "held", "restoring"].includes(key)) return h("footer.wood", leaveButton());
  if (key !== "full" && key !== "locked") return null;
  const restore = game.view.has_one_operator
    ? h("small", t("lobby.noRestore"))
    : button("compact plain", t("lobby.restore"), showForm);
  return h("footer.wood", h("p.problem", { role: "alert" }, joining.problem?.()), restore);
}
