/** @file The home screen: new table, join, practice, and the player's groups. */

import { fill, formatNames, signed } from "../../lib/format.js";
import { redraw } from "../../lib/store.js";
import { cleanName, ownNameProblem } from "../../lib/typed.js";
import { programLinks } from "../../panels/program.js";
import { counted } from "../../panels/report/format.js";
import { openResult } from "../../panels/report/report.js";
import { HOME } from "../../texts/home.js";
import { PROGRAM } from "../../texts/panels.js";
import { checkedField, primaryButton, rowText } from "../../ui/controls.js";
import { confirm } from "../../ui/dialog.js";
import { $, h } from "../../ui/dom.js";
import { die, TOSSED_DICE } from "../../ui/icons.js";
import { avatar } from "../../ui/player.js";
import { bluetoothSwitch, errorLine, send, showError } from "./actions.js";
import { openForm, renderForm } from "./new_table.js";
import { state } from "./state.js";

/** The number of a group's games that are listed until the player asks for all. */
const PEOPLE_SHOWN = 32;
const GAMES_SHOWN = 2;

/**
 * Return the screen for the stage "home".
 *
 * @param {State} latest
 */
export function render({ app }) {
  const form = renderForm(app);
  if (form) return form;
  const nickname = state.typedName ?? app.nickname;
  const lists = [joinForm(nickname), nearbyTables(app, nickname), groupList(app, nickname)];
  const rail = h("section.wood", h("div.middle", lists));
  return h("main.split", { id: "home" }, welcome(app, nickname), rail);
}

/**
 * Return an event handler that calls `action` with the player's name, or asks for that name.
 *
 * @param {string} nickname
 * @param {(name: string) => unknown} action
 * @returns {(event: Event) => unknown}
 */
const withName = (nickname, action) => (event) => {
  event.preventDefault();
  if (!cleanName(nickname)) showError("start", HOME.needsName);
  else if (!ownNameProblem(nickname)) return action(cleanName(nickname));
  $("nickname").focus();
};

/** @param {App} app @param {string} nickname */
function welcome(app, nickname) {
  /** @param {FieldEvent} event */
  const oninput = (event) => {
    state.typedName = event.target.value;
    showError();
  };
  const onclick = withName(nickname, (name) => send("start", "practice", { nickname: name }));
  const [group] = app.groups;
  const newTable = { id: "open-form", type: "button", onclick: withName(nickname, openForm) };
  const field = { id: "nickname", value: nickname, autocomplete: "nickname", oninput };
  return h(
    "section.cloth",
    h("header", h("p.brand hbox", die(5), HOME.brand), programLinks()),
    h(
      "form.middle",
      { onsubmit: withName(nickname, (name) => openForm(name, group)) },
      TOSSED_DICE,
      h("h1", HOME.headline),
      h("p.lead", HOME.lead),
      checkedField(HOME.name, field, ownNameProblem(nickname)),
      group && primaryButton([HOME.nextGame, group.name], { id: "next-game" }),
      h(
        "div.pair",
        group
          ? h("button.secondary", newTable, HOME.newTable)
          : primaryButton([HOME.newTable], { id: "open-form" }),
        h("button.secondary", { type: "button", onclick }, HOME.practice),
      ),
      errorLine("start", app.error),
      app.error && h("p.note path", fill(PROGRAM.log, app)),
      h("p.note", { role: "status" }, app.progress),
    ),
  );
}

/** @param {string} nickname */
function joinForm(nickname) {
  const onsubmit = withName(nickname, (name) =>
    state.link.trim()
      ? send("join", "join", { nickname: name, link: state.link.trim() })
      : showError("join", HOME.needsLink),
  );
  const field = {
    "aria-label": HOME.link,
    placeholder: HOME.linkHint,
    autocomplete: "off",
    spellcheck: "false",
    value: state.link,
    /** @param {FieldEvent} event */
    oninput: (event) => void (state.link = event.target.value),
  };
  return [
    h("h2", HOME.joinTitle),
    h("form.paste", { onsubmit }, h("input", field), h("button.compact", HOME.join)),
    errorLine("join"),
  ];
}

/**
 * Return a list item. Its id keeps a click from reaching another table when the list changes.
 *
 * @param {string} id
 * @param {string} name
 * @param {Child[]} details
 * @param {...Child} controls
 */
const row = (id, name, details, ...controls) =>
  h("li", { id }, rowText(name, details.filter(Boolean).join(" · ")), controls);

/** @param {string} text @param {string} label @param {string} name @param {OnClick} onclick */
const rowButton = (text, label, name, onclick) =>
  h("button.compact", { "aria-label": fill(label, { name }), onclick }, text);

/** @param {App} app @param {string} nickname */
function nearbyTables(app, nickname) {
  const rows = app.nearby.map(({ id, table, host, address, started, version_text: notice }) => {
    if (notice) return row(`nearby-${id}`, table, [notice]);
    const join = withName(nickname, (name) => send("join", "join", { nickname: name, nearby: id }));
    const details = [
      host && fill(started ? HOME.through : HOME.hostedBy, { name: host }),
      started ? HOME.started : HOME.inLobby,
      address || HOME.bluetooth,
    ];
    return row(`nearby-${id}`, table, details, rowButton(HOME.join, HOME.joinNamed, table, join));
  });
  return [
    h("h3.hbox", h("i.dot"), HOME.nearby),
    rows.length ? h("ul.list", rows) : h("p.note", HOME.noneNearby),
    bluetoothSwitch(app),
    h("p.note", app.bluetooth_notice),
  ];
}

/** @param {App} app @param {string} nickname */
function groupList({ groups }, nickname) {
  return [
    h("h2.later", HOME.groups),
    groups.length ? groups.map((group) => groupCard(group, nickname)) : h("p.note", HOME.noGames),
    errorLine("games"),
  ];
}

/**
 * Return a group's people with their standings, its latest games, and its next game's button.
 *
 * @param {Api<"HomeGroup">} group
 * @param {string} nickname
 */
function groupCard(group, nickname) {
  const { id, name, people, games } = group;
  const isExpanded = state.expandedGroups.has(id);
  const shown = games.filter((game, index) => isExpanded || game.can_resume || index < GAMES_SHOWN);
  const rows = shown.map((game) => gameRow(game, isExpanded));
  const toggle = () => {
    if (!state.expandedGroups.delete(id)) state.expandedGroups.add(id);
    redraw();
  };
  /** @param {Api<"PlayerStanding">} person @param {number} index */
  const person = ({ name, color, wins }, index) =>
    (index < PEOPLE_SHOWN || index === group.me) &&
    h(
      "li.hbox",
      avatar(name, color),
      index === group.me ? HOME.you : name,
      h("b.net", counted(wins, "win")),
    );
  const nextGame = withName(nickname, (host) => openForm(host, group));
  return h(
    "div.group",
    { id: `group-${id}`, role: "group", "aria-label": name },
    h("header", h("h3.hbox", name), rowButton(HOME.nextGame, HOME.nextGameNamed, name, nextGame)),
    h("ul.people wrapping", { "aria-label": HOME.standings }, people.map(person)),
    group.results_waiting > 0 &&
      h("p.note", fill(HOME.resultsWaiting, { n: group.results_waiting })),
    h("ul.list", rows),
    h(
      "footer",
      h("button.all", { onclick: toggle }, isExpanded ? HOME.done : HOME.allGames),
      isExpanded &&
        h("button.all", { onclick: () => remove("group", group, games) }, HOME.deleteGroup),
    ),
  );
}

/**
 * Return a game's row. A phone has room for two buttons, so Delete takes the place of Resume.
 *
 * @param {Api<"EarlierGame">} game
 * @param {boolean} canDelete
 */
function gameRow(game, canDelete) {
  const { id, name, date_ms: dateMs, players, winners } = game;
  const date = new Date(dateMs).toLocaleDateString("en", { month: "short", day: "numeric" });
  const time = new Date(dateMs).toLocaleTimeString("en", { timeStyle: "short" });
  const resume = () => send("games", "resume", { id });
  return row(
    `game-${id}`,
    winners.length ? fill(HOME.won, { names: formatNames(winners) }) : name,
    [
      dateMs && `${date}, ${time}`,
      players === 1 ? HOME.onePlayer : fill(HOME.players, { players }),
      game.net && fill(HOME.yourResult, { net: signed(game.net) }),
      game.has_older_rules && HOME.olderRules,
    ],
    game.has_result && rowButton(HOME.results, HOME.resultsNamed, name, () => openResult(id)),
    canDelete
      ? rowButton(HOME.delete, HOME.deleteNamed, name, () => remove("game", game, [game]))
      : game.can_resume && rowButton(HOME.resume, HOME.resumeNamed, name, resume),
  );
}

/**
 * Delete a "game" or a "group", which has these `games`, once the player has confirmed it.
 *
 * @param {"game" | "group"} kind
 * @param {{id: string, name: string}} item
 * @param {Api<"EarlierGame">[]} games
 */
async function remove(kind, { id, name }, games) {
  const [title, effect] = HOME.deleting[kind];
  const isUnsettled = games.some((game) => game.has_unsettled_roll);
  const text = isUnsettled ? `${HOME.unsettled} ${effect}` : effect;
  if (await confirm({ title: fill(title, { name }), text, action: HOME.delete }))
    send("games", `${kind}s/${id}/delete?force=${Number(isUnsettled)}`, {});
}
