/** @file The parts of a result: headline, ledger, charts and the group's standings. */

import { aboutPlayer, chips, formatList, nodeText, ordinal } from "../../lib/format.js";
import { isOwner } from "../../lib/viewer.js";
import { isolate, t } from "../../texts/catalog.js";
import { netChips, rowText, singleClick } from "../../ui/controls.js";
import { h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { avatar } from "../../ui/player.js";
import { bankrollChart, diceHistogram, outcomeChart } from "./charts.js";
import { date, duration } from "./format.js";

/** @typedef {"final" | "open"} Phase */
/** @typedef {Omit<Ranked, "devices" | "rebuys" | "wins" | "games" | "row"> & Partial<Ranked>} Line */
/** @typedef {[heading: string, field: "wins" | "games" | "bought_in" | "stack"]} Column */

const WINNERS_NAMED_MAX = 3;
const KEY_CHARS = 8; // The digits of the identity key that name a device.
const GAMES_LISTED_MAX = 30;
const LEADERS_LISTED = 5; // Nobody can scroll a TV.

/** @param {Column[1]} field */
const isChips = (field) => field === "bought_in" || field === "stack";

/**
 * Return the people of a `Standings`, each with their `row` and `isMe`.
 *
 * @param {Api<"Standings">} standings
 * @param {string} myIdentity
 */
export const rankingOf = ({ players }, myIdentity) =>
  players.map((player, row) => ({ ...player, row, isMe: player.devices.includes(myIdentity) }));

/** @param {Line[]} ranking @param {Phase} phase @param {number} ranked How many have a place. */
export function headline(ranking, phase, ranked) {
  const leaders = ranking.filter((player) => player.place === 1);
  const names = leaders.map((player) => player.name);
  const me = leaders.length === 1 && leaders[0].isMe;
  if (ranked === 1)
    return aboutPlayer(phase === "final" ? "results.alone" : "race.solo", { name: names[0], me });
  if (!ranking.some((player) => player.net && player.place))
    return t(`results.headline.${phase}.even`);
  const nextPlace = ranking[names.length]?.place || ranked + 1;
  const count = nextPlace - 1;
  if (count > WINNERS_NAMED_MAX) return t(`results.headline.${phase}.crowd`, { count });
  if (me && count === 1 && phase === "open") return t("results.youLead");
  const winners = names.length > 1 ? "tied" : "single";
  return t(`results.headline.${phase}.${winners}`, { names: formatList(names) });
}

/**
 * Return the game's name, its winner and the viewer's place. `phase` is "final" or "open".
 *
 * @param {string} name
 * @param {?GameCharts} charts
 * @param {Line[]} lines
 * @param {Phase} phase
 * @param {number} onHold The most that an unsettled roll can add to anyone's net. A winner or a
 *   place that it could change is not named.
 * @param {number} count The number of players who have a place. Of a crowd, `lines` has only some.
 */
export function summary(name, charts, lines, phase, onHold, count) {
  const ranking = lines.filter((player) => player.place);
  const me = ranking.find((player) => player.isMe);
  const place = me && ordinal(me.place);
  const isTied = ranking.filter((player) => player.net === me?.net).length > 1;
  /** @param {Line} line */
  const mayMove = (line) =>
    lines.some((other) => other !== line && Math.abs(other.net - line.net) <= onHold);
  const hasWon = phase === "final" && me?.place === 1 && !isTied && count > 1;
  const settledTitle = hasWon ? t("results.youWin") : headline(ranking, phase, count);
  const title =
    onHold && ranking.slice(0, 1).every(mayMove) ? t("results.undecided") : settledTitle;
  const rankKey = isTied ? `results.tied.${phase}` : `results.place.${phase}`;
  const placeKey = count > 1 ? rankKey : "results.noWinner.mine";
  const settledText = t(placeKey, { place, total: count });
  const placeText = me && onHold && mayMove(me) ? t("results.atLeast") : settledText;
  return banner(name, charts, h("h1", { class: hasWon && "sole-winner" }, title), me, placeText);
}

/**
 * Return what takes the place of `summary` for a match without a winner.
 *
 * @param {string} name
 * @param {?GameCharts} charts
 * @param {Line[]} lines
 * @param {"unfinished" | "disputed"} reason
 */
export function noWinner(name, charts, lines, reason) {
  const me = lines.find((player) => player.isMe && player.net);
  const title = [h("h1", t("results.noWinner.title")), h("p", t(`results.noWinner.${reason}`))];
  return banner(name, charts, title, me, t("results.noWinner.mine"));
}

/**
 * @param {string} name
 * @param {?GameCharts} charts
 * @param {Child} title
 * @param {Line | undefined} me
 * @param {string} ownText
 */
function banner(name, charts, title, me, ownText) {
  const isComplete = charts && !charts.gaps.length; // Charts count only what this computer saw.
  const facts = [
    name,
    isComplete && t("results.rollCount", { count: charts.rolls }),
    isComplete && duration(charts.duration_ms),
  ];
  return h(
    "div.summary",
    h("div", h("p.rules", facts.filter(Boolean).join(" · ")), title),
    me && h("p.mine", h("span", ownText), netChips(me.net)),
  );
}

/**
 * Return a table of players. Each of `columns` is [heading, field of a player].
 *
 * @param {string} label
 * @param {Line[]} ranking
 * @param {Column[]} columns
 * @param {number} onHold
 * @param {?Api<"Omitted">} [omitted]
 */
function playerTable(label, ranking, columns, onHold, omitted) {
  /** @param {"bought_in" | "stack" | "net"} field */
  const sum = (field) =>
    ranking.reduce((total, player) => total + player[field], omitted?.[field] ?? 0);
  /** @param {Child} title @param {Child[]} cells */
  const row = (title, cells, isMe = false) => {
    const data = cells.map((cell) => h("td", cell));
    return h(isMe ? "tr.me" : "tr", h("th", { scope: "row" }, title), data);
  };
  const players = ranking.map((player) => {
    const { name, color, isMe } = player;
    const mark = omitted ? h("small", player.place > 0 && `${player.place}.`) : avatar(name, color);
    const title = h("div.hbox", mark, h("span", isMe ? t("results.youNamed", { name }) : name));
    const amounts = columns.map(([, field]) => chips(player[field] ?? 0));
    return row(title, [...amounts, netChips(player.net)], isMe);
  });
  if (omitted) {
    const amounts = columns.map(([, field]) => isChips(field) && chips(omitted[field]));
    players.push(row(t("format.others", omitted), [...amounts, netChips(omitted.net)]));
  }
  const titles = [t("results.player"), ...columns.map(([title]) => title), t("results.net")];
  const headings = titles.map((title) => h("th", { scope: "col" }, title));
  const totals = columns.map(([, field]) => isChips(field) && chips(sum(field)));
  const held = onHold > 0 && row(t("results.onHold"), [...columns.map(() => ""), chips(onHold)]);
  return h(
    "table",
    { "aria-label": label },
    h("thead", h("tr", headings)),
    h("tbody", players),
    h("tfoot", row(t("results.total"), [...totals, netChips(sum("net"))]), held),
  );
}

/** @param {string} title @param {Child} [hint] */
const heading = (title, hint) => h("div.heading wrapping", h("h2", title), h("small", hint));

/**
 * @param {Line[]} ranking
 * @param {Phase} phase
 * @param {number} onHold
 * @param {?Api<"Omitted">} [omitted]
 */
export function ledger(ranking, phase, onHold, omitted) {
  /** @type {Column[]} */
  const columns = [
    [t("results.buyIns"), "bought_in"],
    [t(`results.stack.${phase}`), "stack"],
  ];
  return h(
    "section.panel ledger",
    playerTable(t("results.ledger"), ranking, columns, onHold, omitted),
  );
}

/**
 * Return the leaders of the group, or those of the game if that is the group's first.
 *
 * @param {Api<"StandingsReport">} standings
 * @param {string} myIdentity
 */
export function leaders({ group, game, history }, myIdentity) {
  const isSeason = group.games > 1;
  const totals = isSeason ? history : game;
  const shown = rankingOf(totals, myIdentity).filter(
    ({ row, place, isMe }) => place && (isMe || row < LEADERS_LISTED),
  );
  const items = shown.map(({ place, name, color, wins, net }) => {
    const score = isSeason && h("b.net", t("results.winCount", { count: wins }));
    return h("li", h("small", place), avatar(name, color), rowText(name), score, netChips(net));
  });
  const count = totals.ranked;
  const hint = count > shown.length && t("results.excerpt", { shown: shown.length, count });
  const title = heading(isSeason ? t("results.mostWins") : t("results.thisGame"), hint);
  return count > 1 && h("section.panel leaders", title, h("ol.list", items));
}

/**
 * Return the two charts for `width` pixels, or a note on why there are none.
 *
 * @param {?GameCharts} charts
 * @param {Ranked[]} ranking
 * @param {number} width
 */
export function chartPanels(charts, ranking, width) {
  if (!charts?.rolls) {
    const note = charts && !charts.gaps.length ? t("results.noRolls") : t("results.noCharts");
    return h("section.panel", h("p.note", note));
  }
  /** @param {string} className @param {string} label */
  const key = (className, label) => [h("i", { class: `key ${className}` }), label];
  const rebuyKey = charts.rebuys.length > 0 && key("rebuy", t("results.rebuy"));
  return [
    h(
      "section.panel",
      heading(t("results.bankrolls"), [t("results.bankrollsHint"), rebuyKey]),
      bankrollChart(charts, ranking, width),
      charts.gaps.length > 0 && h("p.note", t("results.gaps", { count: charts.rolls })),
    ),
    h(
      "section.panel",
      heading(t(charts.dice[0]?.name ? "results.outcomes" : "results.dice"), [
        key("bar", t("results.rolled")),
        key("expected", t("results.expected")),
      ]),
      (charts.dice[0]?.name ? outcomeChart : diceHistogram)(charts.dice, width),
    ),
  ];
}

/**
 * Return the totals of all games of the group, or null if they equal the ledger.
 *
 * @param {Api<"StandingsReport">} standings
 * @param {string} myIdentity
 */
export function groupStandings({ group, history, result }, myIdentity) {
  if (group.games < 2 && !["waiting", "rejected", "replaced"].includes(result.state)) return null;
  /** @type {Column[]} */
  const columns = [
    [t("results.wins"), "wins"],
    [t("results.games"), "games"],
  ];
  const ranking = rankingOf(history, myIdentity);
  const table = playerTable(t("results.group"), ranking, columns, history.on_hold, history.omitted);
  return h(
    "section.panel all-games",
    heading(t("results.group"), t("results.gameCount", { count: group.games })),
    table,
  );
}

/**
 * Return the group's other games: first those that wait for a decision, then the latest.
 *
 * @param {Api<"StandingsReport">} standings
 * @param {(id: string) => void} onOpen
 */
export function gameList({ results, result: shown }, onOpen) {
  /** @param {Api<"ResultView">} result */
  const isWaiting = (result) => Number(result.state === "waiting");
  const others = results.filter((result) => result.id !== shown.id).reverse();
  others.sort((a, b) => isWaiting(b) - isWaiting(a));
  /** @param {Api<"ResultView">} result */
  const item = (result) => {
    const title = `${isolate(result.name)} · ${result.time_ms ? date(result.time_ms) : t("results.notBegun")}`;
    const action = isWaiting(result) ? "results.review" : "results.view";
    // The id of a running game's result changes with each block, but that of its table does not.
    const onclick = () => onOpen(result.state === "played" ? result.chain : result.id);
    return h(
      "li",
      rowText(title, result.trust.map(nodeText).join(" ")),
      h(
        "button.secondary",
        { "aria-label": t(`${action}.named`, { name: title }), onclick },
        t(`${action}.label`),
      ),
    );
  };
  const list = h("ul.list", others.slice(0, GAMES_LISTED_MAX).map(item));
  return others.length > 0 && h("section.panel", heading(t("results.gameList")), list);
}

/**
 * Return how far a result from a peer can be trusted, with the buttons that decide on it.
 *
 * @param {Api<"ResultView">} result
 * @param {(id: string, choice: "confirm" | "reject") => void} onDecide
 */
export function decision(result, onDecide) {
  if (result.state === "played") return null;
  /** @param {"confirm" | "reject"} choice */
  const button = (choice) =>
    h(
      "button.secondary",
      { onclick: () => onDecide(result.id, choice) },
      t(`results.decide.${choice}`),
    );
  return h(
    "section.panel decision hbox wrapping",
    h("p", { role: "status" }, result.trust.map(nodeText).join(" ")),
    isOwner && ["waiting", "rejected"].includes(result.state) && button("confirm"),
    isOwner && result.state !== "rejected" && button("reject"),
  );
}

/**
 * Return the devices that have a row of their own, each with the button that merges it.
 *
 * @param {Api<"NewDevice">[]} devices
 * @param {(device: string, name: string) => void} onAlias
 */
export function newDevices(devices, onAlias) {
  const items = devices.map(({ device, name, row }) => {
    const onclick = singleClick(() => onAlias(device, name));
    return h("li", rowText(row), h("button.secondary", { onclick }, t("results.merge", { name })));
  });
  const parts = [
    heading(t("results.newDevices")),
    h("p.note", t("results.newDevicesNote")),
    h("ul.list", items),
  ];
  return items.length > 0 && h("section.panel new-devices", parts);
}

/**
 * Return each person's devices, with a choice of the name under which each one counts.
 *
 * @param {Api<"Standings">} standings
 * @param {(device: string, name: string) => void} onAlias
 */
export function deviceList({ players }, onAlias) {
  const names = players.map(({ name }) => name).sort();
  /** @param {Api<"PlayerStanding">} person */
  const item = (person) => (/** @type {string} */ device) => {
    const id = device.slice(0, KEY_CHARS);
    /** @type {Properties} */
    const field = {
      // A browser ignores `selected` after the first choice, so a new id replaces the field.
      id: `device-${device}-${names.indexOf(person.name)}-${names.length}`,
      "aria-label": t("results.countsAs", { id }),
      onchange: (event) => onAlias(device, event.target.value),
    };
    const options = [
      names.map((name) => h("option", { value: name, selected: name === person.name }, name)),
      h("option", { value: "" }, t("results.ownName")),
    ];
    return h(
      "li",
      rowText(person.name, t("results.device", { id })),
      h("div.input", h("select", field, options), icon("down")),
    );
  };
  const items = players.flatMap((person) => person.devices.map(item(person)));
  return h(
    "details.panel devices",
    h("summary", h("h2", t("results.devices")), icon("down")),
    h("p.note", t("results.devicesNote")),
    h("ul.list", items),
  );
}
