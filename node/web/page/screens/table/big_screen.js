/**
 * @file The big screen: the table without controls, for a TV or a computer that everyone can see.
 *
 * It only watches. It loads no key, sends no operation, and leaves the seat to the player's tab.
 * The table screen looks the same, but it replaces the owner's tab, and so has their controls.
 */

import { failedCheckText } from "../../game/failure.js";
import { netsOf } from "../../game/rolls.js";
import { clockText, countdownKey, countdownOf } from "../../game/stickman.js";
import { signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { isTableScreen } from "../../lib/viewer.js";
import { screenControls } from "../../panels/players.js";
import { joinCode } from "../../panels/qr_code.js";
import { t } from "../../texts/catalog.js";
import { $, fontScale, h, keepUntranslated, patch } from "../../ui/dom.js";
import { avatar, colorOf } from "../../ui/player.js";
import { drawMatchBoard } from "./match_board.js";
import { dial, LAST_SECONDS } from "./stage.js";

// The size for which big_screen.css is written.
const WIDTH_PX = 1280;
const HEIGHT_PX = 800;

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
  aside.append(create("div", "table-name"), create("div", "progress"));
  aside.append($("crowd"), $("players"), create("div", "join-code"));
  if (isTableScreen) aside.append(create("nav", "screen-controls"));
  $("status").append(create("ul", "winners"));
  $("stage").append(Object.assign(create("div", "countdown"), { role: "timer" }));
  const footer = create("footer", "rolls");
  footer.append($("history"));
  $("table").append(footer, aside);
  $("table").classList.add("big-screen");
  $("screen").classList.toggle("no-controls", !isTableScreen);
  for (const id of ["bar", "recent", "seats", "side", "rail"]) $(id).hidden = true;
  document.querySelector("meta[name=viewport]")?.setAttribute("content", `width=${WIDTH_PX}`);
  const zoom = () => Math.min(innerWidth / WIDTH_PX, innerHeight / HEIGHT_PX) / fontScale();
  const fit = () => $("table").style.setProperty("zoom", String(zoom()));
  addEventListener("resize", fit);
  fit();
}

/** Draw the parts that only the big screen has: the countdown, the winners and the QR code. */
export function drawBigScreen() {
  drawCountdown(countdownOf(game));
  $("table").classList.toggle("match-board", Boolean(game.view.match));
  if (game.view.match) drawMatchBoard(game.view.match);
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
    ? h("p.down", { role: "alert" }, failedCheckText())
    : h("p.lead", t(shooter ? "table.bigScreen.shooter" : "table.bigScreen.rolls", values));
  patch($("table-name"), h("h2", game.view.table, clockLine(game)), status);
  if (isTableScreen) patch($("screen-controls"), screenControls());
  patch($("join-code"), joinCode(t("table.bigScreen.scan")));
}

/**
 * @param {?Countdown} countdown
 */
function drawCountdown(countdown) {
  const element = $("countdown");
  element.hidden = !countdown;
  if (!countdown) return;
  const { seconds } = countdown;
  const key = countdownKey(game, countdown);
  element.className = seconds <= LAST_SECONDS ? "last-seconds" : "";
  element.setAttribute("aria-label", t(`table.countdown.${key}.label`, { count: seconds }));
  patch(element, dial(countdown), h("b", seconds), h("span", t(`table.countdown.${key}.caption`)));
}
