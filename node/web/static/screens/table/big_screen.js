/**
 * @file The big screen: the table without controls, for a TV or a computer that everyone can see.
 *
 * It only watches. It loads no key, sends no operation, and leaves the seat to the player's tab.
 * The table screen looks the same, but it replaces the owner's tab, and so has their controls.
 */

import { netsOf } from "../../game/rolls.js";
import { clockText, countdownOf } from "../../game/stickman.js";
import { fill, signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { isTableScreen } from "../../lib/viewer.js";
import { howToPlay } from "../../panels/help.js";
import { screenControls } from "../../panels/players.js";
import { joinCode } from "../../panels/qr_code.js";
import { podium } from "../../panels/report/podium.js";
import { PLAIN, TEXT } from "../../texts/table.js";
import { netChips } from "../../ui/controls.js";
import { $, h, keepUntranslated, patch } from "../../ui/dom.js";
import { avatar, colorOf, playerClass } from "../../ui/player.js";
import { dial, LAST_SECONDS } from "./stage.js";

// The size for which big_screen.css is written.
const WIDTH_PX = 1280;
const HEIGHT_PX = 800;
const NAMES_PER_ROW = 4;
const LOWEST_TOTAL = 2;

/**
 * Return the line below the table's name that shows the time left, if the game has a length.
 *
 * @param {Game} game
 */
export const clockLine = (game) =>
  clockText(game) &&
  h("small", { id: "clock", class: !game.view.minutes_left && "up" }, clockText(game));

/** Move the table's parts to their places on the big screen, and remove the controls. */
export function arrangeBigScreen() {
  /** @param {string} tag @param {string} id */
  const create = (tag, id) => Object.assign(document.createElement(tag), { id });
  const aside = create("aside", "standings");
  aside.append(create("div", "table-name"), $("crowd"), $("players"), create("div", "join-code"));
  if (isTableScreen) aside.append(create("nav", "screen-controls"));
  $("status").append(create("ul", "winners"));
  $("stage").append(Object.assign(create("div", "countdown"), { role: "timer" }));
  const footer = create("footer", "rolls");
  footer.append($("history"));
  $("table").append(footer, aside);
  $("table").classList.add("big-screen");
  for (const id of ["bar", "recent", "seats", "side", "rail"]) $(id).hidden = true;
  document.querySelector("meta[name=viewport]")?.setAttribute("content", `width=${WIDTH_PX}`);
  const zoom = () => Math.min(innerWidth / WIDTH_PX, innerHeight / HEIGHT_PX);
  const fit = () => $("table").style.setProperty("zoom", String(zoom()));
  addEventListener("resize", fit);
  fit();
}

/** Draw the parts that only the big screen has: the countdown, the winners and the QR code. */
export function drawBigScreen() {
  drawCountdown(countdownOf(game));
  if (game.view.match) patch($("felt"), matchBoard(game.view.match));
  const lastRoll = game.recentRolls.at(-1);
  const showsRoll = lastRoll && !game.rolling && $("status").className === "call";
  /** @param {number[]} entry */
  const winner = ([index, net]) =>
    h("li.hbox", avatar(game.names[index], colorOf(index)), signed(net));
  const wins = showsRoll ? netsOf(lastRoll).filter(([, net]) => net > 0) : [];
  const largest = showsRoll ? lastRoll.top_wins : [];
  for (const { name } of largest) keepUntranslated(name);
  const named = largest.map(({ name, chips }) => h("li.hbox", h("span", name), signed(chips)));
  patch($("winners"), game.isCrowd ? named : wins.map(winner));
  const shooter = game.shooter && !game.view.shooter_tentative && game.shooter.name;
  const values = { name: shooter, n: game.view.rolls + 1 };
  const status = game.verificationFailed
    ? h("p.down", { role: "alert" }, TEXT.trust.failed.join(" "))
    : h("p.lead", fill(TEXT.bigScreen[shooter ? "shooter" : "rolls"], values));
  patch($("table-name"), h("h2", game.view.table, clockLine(game)), status);
  if (isTableScreen) patch($("screen-controls"), screenControls());
  patch($("join-code"), joinCode(TEXT.bigScreen.scan));
}

/** Return what a match shows in place of the felt. @param {Api<"MatchView">} match */
function matchBoard(match) {
  const words = TEXT.bigScreen;
  const rows = needRows();
  const ranking = [...game.players].sort((a, b) => b.net - a.net);
  const hint = rows.length ? words[game.isCrowd ? "leadersNeed" : "needs"] : words.goal;
  const help = !rows.length && howToPlay(game.pointNumbers.includes(11));
  const showsRanking = !match.is_over && (game.decision === "sevenOut" || !rows.length);
  return h(
    "div.match-board vbox",
    h("header", h("h2", fill(PLAIN.hand, match)), !match.is_over && h("p", hint)),
    showsRanking && (ranking.some(({ net }) => net) ? podium(ranking) : help),
    rows.length > 0 && h("ul.needs vbox", rows),
  );
}

/** Return who wins and loses on each total that matters. Totals with one effect share a row. */
function needRows() {
  const needs = Object.entries(game.needs);
  const effects = needs[0]?.[1].map((_, at) => needs.map(([, nets]) => nets[at]).join()) ?? [];
  return [...new Set(effects)].flatMap((effect) => {
    const totals = effects.flatMap((each, at) => (each === effect ? at + LOWEST_TOTAL : []));
    const affected = needs
      .map(([slot, nets]) => ({ slot: Number(slot), net: nets[effects.indexOf(effect)] }))
      .filter(({ net }) => net)
      .sort((a, b) => Math.sign(b.net) - Math.sign(a.net) || Math.abs(b.net) - Math.abs(a.net));
    const n = affected.length > NAMES_PER_ROW ? affected.length - NAMES_PER_ROW + 1 : 0;
    const people = affected
      .slice(0, affected.length - n)
      .map(({ slot, net }) =>
        h("p", h("span", { class: playerClass(colorOf(slot)) }, game.names[slot]), netChips(net)),
      );
    const numbers = totals.map((total) => h("b", { class: total === game.point && "on" }, total));
    const more = n > 0 && h("small", fill(TEXT.bigScreen.more, { n }));
    return people.length ? h("li", h("div", numbers), people, more) : [];
  });
}

/**
 * @param {?Countdown} countdown
 */
function drawCountdown(countdown) {
  const element = $("countdown");
  element.hidden = !countdown;
  if (!countdown) return;
  const { kind, seconds } = countdown;
  const [caption, label] = TEXT.countdown[kind];
  element.className = seconds <= LAST_SECONDS ? "last-seconds" : "";
  element.setAttribute("aria-label", fill(label, { s: seconds }));
  patch(element, dial(countdown), h("b", seconds), h("span", caption));
}
