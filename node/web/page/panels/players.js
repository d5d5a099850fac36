/** @file The players sheet: everyone's chips, and the controls that run the table. */

import { op, submit } from "../game/operations.js";
import { chips, formatAllNames, memberName, nodeText, ordinal, signed } from "../lib/format.js";
import { app, game, redraw } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { request } from "../net/api.js";
import { retryDelay } from "../net/retry.js";
import { hasText, t } from "../texts/catalog.js";
import { netClass, rowText, singleClick } from "../ui/controls.js";
import { muteButton } from "../ui/cues.js";
import { openSheet } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { avatar } from "../ui/player.js";
import {
  endGame,
  isNeeded,
  leave,
  mayModerate,
  post,
  rebuy,
  remove,
  votesNeeded,
} from "./actions.js";
import { openInvite, openRestore } from "./invite.js";
import { openLanguages } from "./language.js";
import { openProblems, quit } from "./program.js";
import { openStandings } from "./report/report.js";
import { searchControls } from "./search.js";
import { addressList, openHall, sharedAddress } from "./seats.js";

/** @import { IconName } from "../ui/icons.js" */

const state = {
  expanded: -1, // The index of the player whose controls are shown.
  query: { search: "", offset: 0 },
  /** @type {OrFailure<Reply<"GET", "players">>} The page of a crowd that the node has sent last. */
  found: { error: "" },
  foundFor: "", // The request and the state of the table to which `found` belongs.
  isSearching: false,
  /** @type {() => Child} */
  trustButton: () => null,
};

/** Supply the button that says who makes the dice of a match. @param {() => Child} render */
export function setTrustButton(render) {
  state.trustButton = render;
}

/** Ask for the page of players if it is outdated. Only one request is open at a time. */
async function search() {
  const path = /** @type {const} */ (
    `players?search=${encodeURIComponent(state.query.search)}&offset=${state.query.offset}`
  );
  const wanted = `${path} ${game.view.rolls} ${game.totals.players}`;
  if (state.isSearching || wanted === state.foundFor) return;
  state.isSearching = true;
  state.found = await request("GET", path);
  state.foundFor = state.found.players ? wanted : "";
  if (!state.found.players) {
    redraw();
    await retryDelay();
  }
  state.isSearching = false;
  redraw();
}

export function openPlayers() {
  state.expanded = -1;
  state.query = { search: "", offset: 0 };
  state.found = { error: t("search.loading") };
  state.foundFor = "";
  openSheet(playersSheet, "drawer");
}

/** Return true if the table can decide anything now. */
const isLive = () => !game.view.quorum_shortfall && !game.connectionError && !game.view.ended;

/** Return true if a motion would remove the player with this index. @param {number} index */
const isUnderVote = (index) =>
  game.view.motions.some(
    ({ removes, guests }) => removes === index || (BigInt(`0x0${guests}`) >> BigInt(index)) & 1n,
  );

/** @param {string} name */
const isNameUnderVote = (name) =>
  game.view.motions.some(({ removes }) => game.view.players[removes]?.name === name);

/**
 * Return a label followed by the state of its motion, such as "Remove · 1 of 2".
 *
 * @param {string} label
 * @param {Api<"MotionView">["kind"]} kind
 */
function withCount(label, kind, removes = -1) {
  const motion = game.view.motions.find((open) => open.kind === kind && open.removes === removes);
  if (!motion) return label;
  const count = t("panels.count", { approvals: motion.approvers.length, needed: motion.needed });
  return [label, " ", h("span.tag", count)];
}

/** @param {PlayerView} player @param {number} index */
function playerControls(player, index) {
  const mayRemove = isNeeded(player) ? !game.connectionError : isLive();
  return [
    player.guest &&
      !game.view.has_one_operator &&
      h("button.compact", { onclick: () => openRestore(player.name) }, t("panels.players.restore")),
    h(
      "button.compact danger",
      { disabled: !mayRemove, onclick: () => remove(player) },
      withCount(t("panels.players.remove"), "remove", index),
    ),
  ];
}

/** @param {string} [path] An entry of the view's `connections`. */
function connectionText(path = "") {
  const name = path.match(/^through (.+)/)?.[1];
  if (name) return t("panels.players.through", { name: memberName(name) });
  const key = `panels.players.connection.${path}`;
  return hasText(key) ? t(key) : "";
}

/** @param {PlayerView} player @param {number} index */
function playerRow(player, index, rank = 0) {
  const { view } = game;
  const isMe = index === view.me;
  const { net } = player;
  const problem = player.cheated
    ? nodeText(player.offence)
    : isUnderVote(index)
      ? t("panels.players.underVote")
      : view.elsewhere.includes(player.name)
        ? t("panels.players.elsewhere")
        : view.offline.includes(player.name) && t("panels.players.offline");
  const role =
    index === view.shooter
      ? t("panels.players.shooter")
      : !player.seated && !player.is_table && t("panels.players.away");
  const connection = connectionText(view.connections[index]);
  const shared = player.guest && sharedAddress(view.addresses, player.name);
  const details = problem || [rank && ordinal(rank), role, connection].filter(Boolean).join(" · ");
  // Such as the computer that is used as the table, whose owner plays by phone.
  const plays = player.seated || net || player.bets.length || (isMe && !player.is_table);
  const onlyServes = !player.guest && !plays;
  const label = isMe && plays ? t("panels.players.you", player) : memberName(player.name);
  const summary = [
    avatar(player.name, player.color),
    h(
      "span.who",
      h("b", label),
      h(
        "small",
        icon(player.guest ? "phone" : "laptop"),
        h(
          details ? "span.device" : "span",
          player.guest ? t("panels.players.phone") : t("panels.players.computer"),
        ),
        problem ? h("span.down", problem) : details,
      ),
      shared && h("small", shared),
    ),
    !onlyServes && [
      !view.match &&
        h(
          "span.amount",
          h("span.visually-hidden", t("panels.players.stack"), " "),
          chips(player.bought_in + net),
        ),
      h(
        `span.net ${netClass(net)}`,
        h("span.visually-hidden", t("panels.players.net"), " "),
        signed(net),
      ),
    ],
  ];
  if (isMe || !mayModerate())
    return h("li", h("div.member hbox", summary, mayModerate() && h("i.icon")));
  const isOpen = index === state.expanded;
  const toggle = () => {
    state.expanded = isOpen ? -1 : index;
    redraw();
  };
  const button = { "aria-expanded": String(isOpen), onclick: toggle };
  return h(
    "li",
    { class: isOpen ? "open" : null },
    h("button.member hbox", button, summary, icon("down")),
    isOpen && h("div.member-controls", playerControls(player, index)),
  );
}

/**
 * Return the list of removed players, or false if it is empty.
 *
 * @param {string[]} names
 */
export function removedList(names) {
  /** @param {string} name */
  const row = (name) => {
    const onclick = singleClick(() => post("let-back", { name }));
    const button = { "aria-label": t("panels.players.letBackNamed", { name }), onclick };
    const isHere = game?.members.some((member) => member.name === name);
    const text = rowText(name, isHere && t("panels.players.stillHere"));
    return h(
      "li",
      avatar(name, -1),
      text,
      h("button.compact", button, t("panels.players.letBack")),
    );
  };
  const heading = [
    h("h3", t("panels.players.removed")),
    h("small", t("panels.players.removedHint")),
  ];
  return names.length > 0 && h("div.removed", heading, h("ul.list", names.map(row)));
}

/** @param {IconName} symbol @param {Child} label @param {OnClick} onclick */
const control = (symbol, label, onclick, isEnabled = isLive()) =>
  h("button", { onclick, disabled: !isEnabled }, icon(symbol), h("span", label));

const pauseControl = () =>
  control(
    "pause",
    game.view.paused_by ? t("panels.players.resume") : t("panels.players.pause"),
    () => submit([op.setPaused(!game.view.paused_by)]),
  );

const endControl = () => control("flag", withCount(t("panels.players.end"), "end_game"), endGame);

/** Return the controls that the table screen shows all the time. */
export const screenControls = () =>
  h(
    "div.table-controls wrapping",
    control("people", t("panels.players.title"), openPlayers, true),
    control("link", t("bar.invite"), openInvite, true),
    mayModerate() && [pauseControl(), endControl()],
    muteButton(),
  );

function tableControls() {
  const isLocked = game.view.locked;
  return [
    game.view.match && !app?.practice && control("link", t("bar.invite"), openInvite, true),
    mayModerate() && [
      (isLocked || !app?.practice) &&
        control("lock", isLocked ? t("panels.players.unlock") : t("panels.players.lock"), () =>
          submit([op.setLocked(!isLocked)]),
        ),
      pauseControl(),
      game.party_is_full &&
        control("people", withCount(t("seats.openHall"), "open_hall"), openHall),
    ],
    control("chart", t("panels.players.standings"), openStandings, true),
    control("leave", t("panels.players.leave"), leave, isOwner || (game.isSeated && isLive())),
    mayModerate() && endControl(),
    isOwner && control("info", t("program.problems"), openProblems, true),
    isOwner && control("close", t("program.quit"), quit, true),
  ];
}

/** Return the sentence that counts and names all computers that vote, or could take a vote. */
export const computersText = () =>
  t("panels.players.computers", {
    count: game.computers.length,
    names: formatAllNames(game.computers),
  });

function playersSheet() {
  if (game.isCrowd) search();
  const rows = game.isCrowd
    ? state.found.players?.map(({ player, slot, rank }) => playerRow(player, slot, rank))
    : game.view.players.map((player, slot) => !player.removed && playerRow(player, slot));
  const notice = state.found.players ? "" : state.found.error || t("panels.offline");
  // Rebuys are limited, so one is offered only once half of the buy-in is lost.
  const mayRebuy =
    game.rebuy > 0 && game.rebuy >= game.view.buy_in / 2 && !game.isRemoved && isLive();
  const rebuyKey = game.view.match ? "panels.confirm.topUp.action" : "panels.players.rebuy";
  return [
    t("panels.players.title"),
    h(
      "div.player-lists",
      { tabindex: 0 },
      game.view.match && state.trustButton(),
      addressList(game.view.addresses, mayModerate() ? votesNeeded() : t("panels.confirm.noVote")),
      game.isCrowd && searchControls(state.query, state.found.total ?? 0, notice),
      h("ul.roster", rows),
      game.computers.length > 1 && h("p.computers", computersText()),
      removedList(game.view.removed_names.filter((name) => !isNameUnderVote(name))),
    ),
    h(
      "div.table-controls wrapping",
      mayRebuy && h("button.rebuy", { onclick: rebuy }, t(rebuyKey, { n: game.rebuy })),
      (isOwner || game.isMember) && tableControls(),
      control("globe", t("language.title"), openLanguages, true),
    ),
  ];
}
