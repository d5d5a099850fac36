/** @file The home screen: new table, join, practice, and the player's groups. */

import { formatNames, nodeText, signed } from "../../lib/format.js";
import { redraw } from "../../lib/store.js";
import { cleanName, ownNameProblem } from "../../lib/typed.js";
import { programLinks } from "../../panels/program.js";
import { shortDate } from "../../panels/report/format.js";
import { openResult } from "../../panels/report/report.js";
import { t } from "../../texts/catalog.js";
import { checkedField, primaryButton, rowText } from "../../ui/controls.js";
import { confirm } from "../../ui/dialog.js";
import { $, h } from "../../ui/dom.js";
import { die, TOSSED_DICE } from "../../ui/icons.js";
import { avatar } from "../../ui/player.js";
import { bluetoothSwitch, errorLine, returnError, send, showError } from "./actions.js";
import { openForm, renderForm } from "./new_table.js";
import { state } from "./state.js";

/** The number of a group's games that are listed until the player asks for all. */
const PEOPLE_SHOWN = 32;
const GAMES_SHOWN = 2;
/** For this long, an unfinished game is more likely interrupted than abandoned. */
const INTERRUPTED_MS = 24 * 3_600_000;

/**
 * Return the screen for the stage "home".
 *
 * @param {State} latest
 */
export function render({ app }) {
  const form = renderForm(app);
  if (form) return form;
  const nickname = state.typedName ?? app.nickname;
  const lists = [joinForm(app, nickname), nearbyTables(app, nickname), groupList(app, nickname)];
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
  if (!cleanName(nickname)) showError("start", t("home.needsName"));
  else if (!ownNameProblem(nickname)) return action(cleanName(nickname));
  $("nickname").focus();
};

/**
 * Return the large button, or null for a player without a group.
 *
 * @param {App} app
 * @returns {?{texts: string[], action: (nickname: string) => unknown}}
 */
function mainButton({ group_places: [place], groups: [group] }) {
  if (place) {
    const { id, kind, name, host } = place;
    const person = t(kind === "lobby" ? "home.hostedBy" : "home.through", { name: host });
    return {
      texts: [t(`home.place.${kind}`), [name, person].filter(Boolean).join(" · ")],
      action: (nickname) => send("start", "join", { nickname, nearby: id }),
    };
  }
  if (!group) return null;
  const [last] = group.games;
  if (last?.can_resume && Date.now() - last.date_ms < INTERRUPTED_MS) {
    return {
      texts: [t("home.place.game"), `${last.name} · ${t("home.unfinished")}`],
      action: () => send("start", "resume", { id: last.id }),
    };
  }
  return {
    texts: [t("home.nextGame.label"), group.name],
    action: (nickname) => openForm(nickname, group),
  };
}

/** @param {App} app @param {string} nickname */
function welcome(app, nickname) {
  /** @param {FieldEvent} event */
  const oninput = (event) => {
    state.typedName = event.target.value;
    showError();
  };
  const onclick = withName(nickname, (name) =>
    send("start", "practice", { nickname: name, name: t("home.practiceTable") }),
  );
  const main = mainButton(app);
  const onsubmit = withName(nickname, main?.action ?? openForm);
  const newTable = { id: "open-form", type: "button", onclick: withName(nickname, openForm) };
  const field = { id: "nickname", value: nickname, autocomplete: "nickname", oninput };
  const isRenamed = app.groups.length > 0 && cleanName(nickname) !== app.nickname;
  return h(
    "section.cloth",
    h("header", h("p.brand hbox", die(5), t("home.brand")), programLinks()),
    h(
      "form.middle",
      { onsubmit },
      TOSSED_DICE,
      h("h1", t("home.headline")),
      h("p.lead", t("home.lead")),
      checkedField(t("home.name"), field, ownNameProblem(nickname)),
      isRenamed && h("p.note", t("home.renamed")),
      main && primaryButton(main.texts, { id: "next-game" }),
      h(
        "div.pair",
        main
          ? h("button.secondary", newTable, t("home.newTable"))
          : primaryButton([t("home.newTable")], { id: "open-form" }),
        h("button.secondary", { type: "button", onclick }, t("home.practice")),
      ),
      returnError(app, "start") ?? errorLine("start"),
      h("p.note", { role: "status" }, nodeText(app.progress)),
    ),
  );
}

/** @param {App} app @param {string} nickname */
function joinForm(app, nickname) {
  const onsubmit = withName(nickname, (name) =>
    state.link.trim()
      ? send("join", "join", { nickname: name, link: state.link.trim() })
      : showError("join", t("home.needsLink")),
  );
  const field = {
    "aria-label": t("home.link"),
    placeholder: t("home.linkHint"),
    autocomplete: "off",
    spellcheck: "false",
    value: state.link,
    /** @param {FieldEvent} event */
    oninput: (event) => void (state.link = event.target.value),
  };
  return [
    h("h2", t("home.joinTitle")),
    h("form.paste", { onsubmit }, h("input", field), h("button.compact", t("home.join.label"))),
    returnError(app, "join") ?? errorLine("join"),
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

/** @param {string} prefix @param {string} name @param {OnClick} onclick */
const rowButton = (prefix, name, onclick) =>
  h(
    "button.compact",
    { "aria-label": t(`${prefix}.named`, { name }), onclick },
    t(`${prefix}.label`),
  );

/** @param {App} app @param {string} nickname */
function nearbyTables(app, nickname) {
  const rows = app.nearby.map(({ id, table, host, address, started, version_text: notice }) => {
    if (notice) return row(`nearby-${id}`, table, [nodeText(notice)]);
    const join = withName(nickname, (name) => send("join", "join", { nickname: name, nearby: id }));
    const details = [
      host && t(started ? "home.through" : "home.hostedBy", { name: host }),
      started ? t("home.started") : t("home.inLobby"),
      address || t("home.bluetooth"),
    ];
    return row(`nearby-${id}`, table, details, rowButton("home.join", table, join));
  });
  const note = nodeText(app.nearby_problem) || (rows.length ? "" : t("home.noneNearby"));
  return [
    h("h3.hbox", h("i.dot"), t("home.nearby")),
    rows.length > 0 && h("ul.list", rows),
    note && h("p.note", note),
    bluetoothSwitch(app),
    h("p.note", nodeText(app.bluetooth_notice)),
  ];
}

/** @param {App} app @param {string} nickname */
function groupList(app, nickname) {
  const { groups, group_places: places } = app;
  /** @param {Api<"HomeGroup">} group */
  const card = (group) =>
    groupCard(
      group,
      places.find((place) => place.group === group.id),
      nickname,
    );
  return [
    h("h2.later", t("home.groups")),
    returnError(app, "games"),
    groups.length ? groups.map(card) : h("p.note", t("home.noGames")),
    errorLine("games"),
  ];
}

/**
 * Return a group's people with their standings, its latest games, and the button that leads to them.
 *
 * @param {Api<"HomeGroup">} group
 * @param {Api<"GroupPlace"> | undefined} place
 * @param {string} nickname
 */
function groupCard(group, place, nickname) {
  const { id, name, people, games } = group;
  const isExpanded = state.expandedGroups.has(id);
  const shown = isExpanded ? games : games.slice(0, GAMES_SHOWN);
  // The group has gone on from earlier games, and on the results it is done with the last one too.
  const current = place?.kind === "results" ? null : games[0];
  const rows = shown.map((game) =>
    gameRow(
      game,
      people[group.me]?.name,
      game.can_resume && (isExpanded || game === current),
      isExpanded,
    ),
  );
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
      index === group.me ? t("home.you") : name,
      h("b.net", t("results.winCount", { count: wins })),
    );
  const nextGame = withName(nickname, (host) => openForm(host, group));
  const join = withName(nickname, (own) =>
    send("games", "join", { nickname: own, nearby: place?.id }),
  );
  const goBack = () => send("games", "resume", { id: group.last_table });
  return h(
    "div.group",
    { id: `group-${id}`, role: "group", "aria-label": name },
    h(
      "header",
      h("h3.hbox", name),
      place && rowButton("home.join", name, join),
      place?.kind !== "lobby" && rowButton("home.nextGame", name, nextGame),
    ),
    h("ul.people wrapping", { "aria-label": t("home.standings") }, people.map(person)),
    group.results_waiting > 0 &&
      h("p.note", t("home.resultsWaiting", { n: group.results_waiting })),
    h("ul.list", rows),
    h(
      "footer",
      h("button.all", { onclick: toggle }, isExpanded ? t("home.done") : t("home.allGames")),
      !(isExpanded || place) &&
        group.last_table &&
        h("button.all", { onclick: goBack }, t("home.lastTable")),
      isExpanded &&
        h("button.all", { onclick: () => remove("group", group, games) }, t("home.deleteGroup")),
    ),
  );
}

/** @param {string[]} winners @param {string} [myName] */
const wonText = (winners, myName) =>
  winners.length === 1 && winners[0] === myName
    ? t("home.youWon")
    : t("home.won", { names: formatNames(winners), count: winners.length });

/**
 * Return a game's row.
 *
 * @param {Api<"EarlierGame">} game
 * @param {string | undefined} myName
 * @param {boolean} canResume
 * @param {boolean} canDelete
 */
function gameRow(game, myName, canResume, canDelete) {
  const { id, name, date_ms: dateMs, players, winners } = game;
  const resume = () => send("games", "resume", { id });
  return row(
    `game-${id}`,
    winners.length ? wonText(winners, myName) : name,
    [
      canResume && t("home.unfinished"),
      dateMs && shortDate(dateMs),
      t("home.players", { count: players }),
      game.has_no_winner && t("home.noWinner"),
      game.net && t(canResume ? "home.soFar" : "home.yourResult", { net: signed(game.net) }),
      game.has_older_rules && t("home.olderRules"),
      game.needs_game && t("home.needsGame", { game: game.needs_game }),
    ],
    game.has_result && rowButton("home.results", name, () => openResult(id)),
    canResume && rowButton("home.resume", name, resume),
    canDelete && rowButton("home.delete", name, () => remove("game", game, [game])),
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
  const title = t(`home.deleting.${kind}.title`, { name });
  const effect = t(`home.deleting.${kind}.text`);
  const isUnsettled = games.some((game) => game.has_unsettled_roll);
  const text = isUnsettled ? `${t("home.unsettled")} ${effect}` : effect;
  if (await confirm({ title, text, action: t("home.delete.label") }))
    send("games", `${kind}s/${id}/delete?force=${Number(isUnsettled)}`, {});
}
