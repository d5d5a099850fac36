/** @file The home screen: new table, join, practice and earlier games. */

import { $, h, redraw } from "../../lib/dom.js";
import { fill, signed } from "../../lib/format.js";
import { die } from "../../lib/icons.js";
import { openResult } from "../results/results.js";
import { errorLine, send, showError } from "./actions.js";
import { openForm, renderForm } from "./new_table.js";
import { HOME } from "./texts.js";

/** The number of earlier games that are listed until the player asks for all. */
const GAMES_SHOWN = 4;

/** @type {string | null} The name in the field, or null until the player edits the saved one. */
let typedName = null;
let link = "";
let showsAllGames = false;

/** Return the screen for the stage "home". */
export function render({ app }) {
  if (app.stage !== "home") return null;
  const nickname = typedName ?? app.nickname;
  return (
    renderForm(app) ??
    h(
      "main",
      { id: "home", class: "split" },
      welcome(app, nickname),
      h(
        "section.wood",
        h("div.middle", joinForm(nickname), nearbyTables(app, nickname), earlierGames(app)),
      ),
    )
  );
}

/** Return an event handler that calls `action` with the player's name, or asks for that name. */
const withName = (nickname, action) => (event) => {
  event.preventDefault();
  if (nickname.trim()) return action(nickname.trim());
  showError("start", HOME.needsName);
  $("nickname").focus();
};

function welcome(app, nickname) {
  const oninput = (event) => {
    typedName = event.target.value;
    showError();
  };
  const onclick = withName(nickname, (name) => send("start", "practice", { nickname: name }));
  const field = { id: "nickname", value: nickname, autocomplete: "nickname", oninput };
  return h(
    "section.cloth",
    h("header", h("p.brand", die(5), HOME.brand)),
    h(
      "form.middle",
      { onsubmit: withName(nickname, openForm) },
      h("div.tossed", die(5), die(6)),
      h("h1", HOME.headline),
      h("p.lead", HOME.lead),
      h("label.input", HOME.name, h("input", field)),
      h(
        "div.pair",
        h("button.primary", { id: "open-form" }, h("strong", HOME.newTable)),
        h("button.secondary", { type: "button", onclick }, HOME.practice),
      ),
      errorLine("start", app.error),
      h("p.note", { role: "status" }, app.progress),
    ),
  );
}

function joinForm(nickname) {
  const onsubmit = withName(nickname, (name) =>
    link.trim()
      ? send("join", "join", { nickname: name, link: link.trim() })
      : showError("join", HOME.needsLink),
  );
  const field = {
    "aria-label": HOME.link,
    placeholder: HOME.linkHint,
    autocomplete: "off",
    spellcheck: "false",
    value: link,
    oninput: (event) => void (link = event.target.value),
  };
  return [
    h("h2", HOME.joinTitle),
    h("form.paste", { onsubmit }, h("input", field), h("button.compact", HOME.join)),
    errorLine("join"),
  ];
}

/** Return a list item. Its id keeps a click from reaching another table when the list changes. */
const row = (id, name, details, ...controls) =>
  h(
    "li",
    { id },
    h("p.who", h("b", name), h("small", details.filter(Boolean).join(" · "))),
    controls,
  );

const rowButton = (text, label, name, onclick) =>
  h("button.compact", { "aria-label": fill(label, { name }), onclick }, text);

function nearbyTables(app, nickname) {
  const rows = app.nearby.map(({ id, table, host, address, started }) => {
    const join = withName(nickname, (name) => send("join", "join", { nickname: name, nearby: id }));
    const details = [
      host && fill(HOME.hostedBy, { name: host }),
      started ? HOME.started : HOME.inLobby,
      address,
    ];
    return row(`nearby-${id}`, table, details, rowButton(HOME.join, HOME.joinNamed, table, join));
  });
  return [
    h("h3", h("i.dot"), HOME.nearby),
    rows.length ? h("ul.list", rows) : h("p.note", HOME.noneNearby),
  ];
}

function earlierGames({ games }) {
  const shown = showsAllGames ? games : games.slice(0, GAMES_SHOWN);
  const onclick = () => {
    showsAllGames = true;
    redraw();
  };
  return [
    h("h2.later", HOME.games),
    games.length ? h("ul.list", shown.map(gameRow)) : h("p.note", HOME.noGames),
    errorLine("games"),
    shown.length < games.length &&
      h("button.all", { onclick }, fill(HOME.allGames, { count: games.length })),
  ];
}

function gameRow({ id, name, date_ms: dateMs, players, net, ...game }) {
  const date = new Date(dateMs).toLocaleDateString("en", { month: "short", day: "numeric" });
  const resume = () => send("games", "resume", { id });
  return row(
    `game-${id}`,
    name,
    [dateMs && date, players === 1 ? HOME.onePlayer : fill(HOME.players, { players })],
    h("b", { class: `net ${net > 0 ? "up" : net < 0 ? "down" : ""}` }, signed(net)),
    game.has_result && rowButton(HOME.results, HOME.resultsNamed, name, () => openResult(id)),
    game.can_resume && rowButton(HOME.resume, HOME.resumeNamed, name, resume),
  );
}
