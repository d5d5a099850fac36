/** @file The parts that the lobby's screens share. */

import { addOn } from "../../lib/add_on.js";
import {
  formatList,
  LISTED_MAX,
  memberName,
  nameInSentence,
  nodeText,
  ownerName,
} from "../../lib/format.js";
import { localStorage } from "../../lib/storage.js";
import { redraw } from "../../lib/store.js";
import { cleanName, ownNameProblem } from "../../lib/typed.js";
import { isLinkDamaged } from "../../lib/viewer.js";
import { howToPlay } from "../../panels/help.js";
import { languageButton } from "../../panels/language.js";
import { PAGE_ROWS, searchControls } from "../../panels/search.js";
import { sharedAddress } from "../../panels/seats.js";
import { hasText, t } from "../../texts/catalog.js";
import { captioned, checkedField, primaryButton, rowText } from "../../ui/controls.js";
import { $, h } from "../../ui/dom.js";
import { icon, TOSSED_DICE } from "../../ui/icons.js";
import { avatar, initial, playerClass } from "../../ui/player.js";
import { isSecondTap } from "../../ui/taps.js";
import { state } from "./state.js";

/** @typedef {string} StatusKey A key below `lobby.status` in the catalog. */

const FACES_SHOWN = 6;

/** @param {number} count */
export const playerCount = (count) => t("lobby.here", { count });

/**
 * Return the headline and hint of a status, as a live region.
 *
 * @param {StatusKey} key
 * @param {{host?: string, [name: string]: unknown}} [facts]
 */
export function statusText(key, facts = {}) {
  const { host = "" } = facts;
  const values = { ...facts, host: nameInSentence(host), owner: ownerName(host) };
  const headline = t(`lobby.status.${key}.title`, values);
  const hint = hasText(`lobby.status.${key}.hint`) && t(`lobby.status.${key}.hint`, values);
  return h("div", { id: "lobby-status", role: "status" }, h("h1", headline), h("p.lead", hint));
}

/**
 * Return the list of those who have arrived in a `LobbyState`. Its host can `decline` them.
 *
 * @param {LobbyState} lobby
 * @param {(player: Pick<Api<"LobbyPlayer">, "name" | "request">) => Child} [decline]
 */
export function arrivals({ players, you, addresses, is_table: isTable, is_host: isHost }, decline) {
  const { query } = state;
  /** @param {[number, Api<"LobbyPlayer">]} entry */
  const row = ([index, { name, kind, request, note, is_latecomer: isLatecomer }]) =>
    h(
      "li",
      avatar(name, index),
      rowText(
        (isHost ? index === 0 : name === you) ? t("lobby.you", { name }) : memberName(name),
        // Everybody sees the table's screen, so it shows no address.
        isLatecomer ? t("lobby.latecomer") : !isTable && sharedAddress(addresses, name),
        nodeText(note),
      ),
      index === 0 && h("em.tag", t("lobby.hostTag")),
      h("small.device", icon(kind === "phone" ? "phone" : "laptop"), t(`lobby.kind.${kind}`)),
      decline?.({ name, request }),
    );
  const isOwnTable = isTable && isHost;
  const entries = [...players.entries()].slice(Number(isOwnTable));
  if (isOwnTable) entries.reverse(); // Whoever has just joined looks for their name.
  const count = playerCount(players.length - Number(isTable));
  if (entries.length <= LISTED_MAX)
    return [h("h2", { "aria-live": "polite" }, count), h("ul.list arrivals", entries.map(row))];
  const text = query.search.toLowerCase();
  const found = entries.filter(([, { name }]) => name.toLowerCase().includes(text));
  const rows = found.slice(query.offset, query.offset + PAGE_ROWS).map(row);
  return [h("h2", count), searchControls(query, found.length), h("ul.list arrivals", rows)];
}

/**
 * Return the chip, the headline and the game's rules for a player who has a seat in a `LobbyState`.
 *
 * @param {LobbyState} lobby
 * @param {StatusKey} [key]
 */
export function welcome({ players, host, you: name, game, hands }, key = "joined") {
  const found = players.findIndex((player) => player.name === name);
  const index = found < 0 ? players.length : found; // A phone gets only the start of a long list.
  return [
    h(`b.hero ${playerClass(index)}`, { "aria-hidden": "true" }, initial(name)),
    statusText(key, { name, host }),
    lobbyHelp(game, hands),
  ];
}

/**
 * Return two dice, the status, and the avatars of `players`, which are [name, color].
 *
 * @param {StatusKey} key
 * @param {{host?: string, [name: string]: unknown}} [values]
 * @param {[string, number][]} [players]
 * @param {number} [count] The number of players, if `players` has only some of them.
 */
export const greeting = (key, values, players = [], count = players.length) => [
  TOSSED_DICE,
  statusText(key, values),
  players.length > 0 &&
    h(
      "p.faces hbox",
      players.slice(0, FACES_SHOWN).map(([name, color]) => avatar(name, color)),
      h("span", playerCount(count)),
    ),
];

/**
 * Return a phone's screen: the table's name, the centered `middle`, and what lies `below` it.
 *
 * @param {string} table
 * @param {Child} middle
 * @param {...Child} below
 */
export const guestScreen = (table, middle, ...below) =>
  h(
    "main.guest vbox",
    { id: "lobby" },
    h("header", h("strong.title", table), languageButton()),
    h("div.middle", middle),
    below,
  );

/**
 * Return the form in which a guest enters a name.
 *
 * @param {object} form
 * @param {(name: string) => void} form.onName Called with the name, which may be empty.
 * @param {string} form.problem Why the last name was refused, or "".
 * @param {string} [form.terms] The table's rules in one line.
 * @param {string} [form.freeName] A name to offer instead of the last one, which is taken.
 * @param {Child} [form.remedy] A button that solves the problem.
 */
export function nameForm({ onName, problem, terms, freeName, remedy }) {
  const offered = !state.isEdited && freeName;
  /** @param {FieldEvent} event */
  const oninput = (event) => {
    state.typedName = event.target.value;
    state.isEdited = true;
    redraw();
  };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (ownNameProblem(state.typedName)) return $("name").focus();
    state.typedName = (!state.isEdited && freeName) || cleanName(state.typedName);
    state.isEdited = false;
    localStorage.setItem("name", state.typedName);
    if (!state.typedName) $("name").focus();
    onName(state.typedName);
  };
  const field = {
    id: "name",
    value: state.typedName,
    autocomplete: "nickname",
    enterkeyhint: "go",
  };
  const labels = offered
    ? [t("lobby.joinAs", { name: offered }), t("lobby.orRename")]
    : captioned("lobby.takeSeat");
  /** @param {MouseEvent} event The second tap of a double tap must not accept that name. */
  const onclick = (event) => void (offered && isSecondTap() && event.preventDefault());
  return h(
    "form",
    { onsubmit },
    h(
      "div.fields",
      checkedField(
        t("lobby.name"),
        { ...field, oninput },
        ownNameProblem(state.typedName) || problem,
      ),
      remedy,
      isLinkDamaged && h("p.problem", t("lobby.damagedLink")),
      localStorage.isTemporary && h("p.problem", t("lobby.notSaved")),
      terms && h("p.rules", terms),
      addOn && h("p.note", icon("info"), addOn.joinNote(formatList(addOn.relayHosts))),
    ),
    h("footer.wood", primaryButton(labels, { type: "submit", onclick })),
  );
}

/** Return a table's main rules in one line. @param {Api<"LobbyState">} lobby */
export const termsLine = (lobby) => lobby.terms.map(nodeText).join(" · ");

/** Return the help for a game, if there is any. @param {string} game @param {number} hands */
export const lobbyHelp = (game, hands) =>
  ["craps", "crapless"].includes(game) && howToPlay(game === "crapless", hands);
