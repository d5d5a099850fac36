/** @file The parts that the lobby's screens share. */

import { fill, formatList, LISTED_MAX } from "../../lib/format.js";
import { linkedTable } from "../../lib/site.js";
import { localStorage } from "../../lib/storage.js";
import { redraw } from "../../lib/store.js";
import { cleanName, ownNameProblem } from "../../lib/typed.js";
import { isLinkDamaged } from "../../lib/viewer.js";
import { howToPlay } from "../../panels/help.js";
import { PAGE_ROWS, searchControls } from "../../panels/search.js";
import { sharedAddress } from "../../panels/seats.js";
import { TEXT } from "../../texts/lobby.js";
import { checkedField, primaryButton, rowText } from "../../ui/controls.js";
import { $, h } from "../../ui/dom.js";
import { icon, TOSSED_DICE } from "../../ui/icons.js";
import { avatar, initial, playerClass } from "../../ui/player.js";
import { state } from "./state.js";

/** @typedef {keyof typeof TEXT.status} StatusKey */

const FACES_SHOWN = 6;

/** @param {number} n */
export const playerCount = (n) => fill(TEXT.here[n === 1 ? 0 : 1], { n });

/**
 * Return the headline and hint of a key in `TEXT.status`, as a live region.
 *
 * @param {StatusKey} key
 * @param {object} [values]
 */
export function statusText(key, values = {}) {
  const [headline, hint] = TEXT.status[key].map((text) => fill(text, values));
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
  const row = ([index, { name, kind, request, note }]) =>
    h(
      "li",
      avatar(name, index),
      rowText(
        (isHost ? index === 0 : name === you) ? fill(TEXT.you, { name }) : name,
        !isTable && sharedAddress(addresses, name), // Everybody sees the table's screen.
        note,
      ),
      index === 0 && h("em.tag", TEXT.hostTag),
      h("small.device", icon(kind === "phone" ? "phone" : "laptop"), TEXT.kind[kind]),
      decline?.({ name, request }),
    );
  const entries = [...players.entries()].slice(Number(isTable));
  if (isTable && isHost) entries.reverse(); // Whoever has just joined looks for their name.
  const count = playerCount(entries.length);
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
export function welcome({ players, host, you: name, game }, key = "joined") {
  const found = players.findIndex((player) => player.name === name);
  const index = found < 0 ? players.length : found; // A phone gets only the start of a long list.
  return [
    h(`b.hero ${playerClass(index)}`, { "aria-hidden": "true" }, initial(name)),
    statusText(key, { name, host }),
    game !== "sicbo" && howToPlay(game === "crapless"),
  ];
}

/**
 * Return two dice, the status, and the avatars of `players`, which are [name, color].
 *
 * @param {StatusKey} key
 * @param {object} [values]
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
    h("header", h("strong.title", table)),
    h("div.middle", middle),
    below,
  );

const siteNote = () =>
  fill(TEXT.siteNote, { site: location.host, relays: formatList(linkedTable?.relayHosts ?? []) });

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
  const labels = offered ? [fill(TEXT.joinAs, { name: offered }), TEXT.orRename] : TEXT.takeSeat;
  /** @param {MouseEvent} event The second tap of a double tap must not accept that name. */
  const onclick = (event) => void (offered && event.detail > 1 && event.preventDefault());
  return h(
    "form",
    { onsubmit },
    h(
      "div.fields",
      checkedField(TEXT.name, { ...field, oninput }, ownNameProblem(state.typedName) || problem),
      remedy,
      isLinkDamaged && h("p.problem", TEXT.damagedLink),
      localStorage.isTemporary && h("p.problem", TEXT.notSaved),
      terms && h("p.rules", terms),
      linkedTable && h("p.note", icon("info"), siteNote()),
    ),
    h("footer.wood", primaryButton(labels, { type: "submit", onclick })),
  );
}
