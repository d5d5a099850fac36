/** @file Handles taps, long presses and keys on the betting areas, and the shooter's swipe. */

import { roomOn, roundStake, TRAY_CHIPS } from "../../game/amounts.js";
import { closedReason } from "../../game/bets.js";
import {
  betting,
  onToolButton,
  placeBet,
  placeCombination,
  selectChip,
  selectTool,
} from "../../game/betting.js";
import { game } from "../../lib/store.js";
import { t } from "../../texts/catalog.js";
import { toast } from "../../ui/dialog.js";
import { $ } from "../../ui/dom.js";
import { cancelLongPress, ignoreSecondTap, onLongPress } from "../../ui/taps.js";
import { openBetSheet, openMyBets, openOddsSheet } from "./bet_sheets.js";
import { onSwipe } from "./rail.js";
import { state } from "./state.js";
import { applyTool, combinationNamed } from "./tools.js";

const SWIPE_PX = 60; // Far more than a finger slips during a tap.
const SWIPE_AREAS = ".may-throw :is(#dice, #primary, #felt:not(.scrolls))"; // As in roll.css.

/** @param {string} name */
function onBetTap(name) {
  // A line bet cannot grow once the point is set, so a tap on it asks for its odds.
  const lineOdds = game.point && game.myBets[name] && { pass: "odds", dont: "lay" }[name];
  if (lineOdds && game.areas.has(lineOdds)) return openOddsSheet([lineOdds]);
  const hasOdds = game.areas.get(name)?.flat && !closedReason(game, name) && !$("sheet").open;
  if (hasOdds) return openOddsSheet([name]);
  // The node says how much fits, so the player has to see a lower amount before it is signed.
  const [n, room] = [roundStake(game, name, betting.chip), roomOn(game, name)];
  return room > 0 && room < n ? openBetSheet(name, n) : placeBet(name);
}

/**
 * Offer odds on the viewer's bets that have traveled to a number.
 *
 * @param {number} number
 */
function onLaneTap(number) {
  const odds = [...game.areas.values()].filter(
    (area) => area.number === number && game.myBets[area.flat],
  );
  if (odds.length) return openOddsSheet(odds.map((area) => area.name));
  const hasMovedBet = [`come ${number}`, `dontcome ${number}`].some((bet) => game.myBets[bet]);
  return hasMovedBet ? openMyBets() : toast(t("table.odds.emptyLane", { n: number }));
}

/** @type {(event: Event, selector: string) => Found} */
const closest = ({ target }, selector) =>
  target instanceof Element ? target.closest(selector) : null;
/** @param {Event} event */
const targetArea = (event) =>
  closest(event, "[data-bet], [data-lane], [data-combination]")?.dataset;
const { input } = state;

addEventListener("pointerdown", (event) => {
  input.isGesture = false;
  // Two fingers zoom.
  input.swipeStart = event.isPrimary && closest(event, SWIPE_AREAS) ? event : null;
});
onLongPress((press) => {
  const area = targetArea(press);
  if (!area) return;
  input.isGesture = true;
  applyTool("explain", area);
});
addEventListener("pointermove", ({ clientX, clientY }) => {
  if (!input.swipeStart || input.isGesture) return;
  const across = clientX - input.swipeStart.clientX;
  const distance = Math.hypot(across, clientY - input.swipeStart.clientY);
  if (distance < SWIPE_PX) return;
  input.isGesture = true;
  cancelLongPress();
  onSwipe(across / distance);
});
function endGesture() {
  input.swipeStart = null;
  setTimeout(() => (input.isGesture = false), 400);
}
for (const type of ["pointerup", "pointercancel", "scroll"])
  addEventListener(type, endGesture, true);
addEventListener("contextmenu", (event) => targetArea(event) && event.preventDefault());
// The click that ends a gesture would place a bet, or hit the sheet that has just opened.
addEventListener("click", (event) => input.isGesture && event.stopPropagation(), true);
document.addEventListener("click", (event) => {
  const [area, { tool }] = [targetArea(event), betting];
  if (!area) return;
  if (tool) {
    selectTool(null);
    ignoreSecondTap(); // Without the tool, it would bet.
    applyTool(tool, area);
  } else if (area.lane) onLaneTap(Number(area.lane));
  else if (area.bet) onBetTap(area.bet);
  else placeCombination(combinationNamed(area.combination));
});

/** @type {Record<string, import("../../game/betting.js").Tool>} */
const TOOL_KEYS = { i: "explain", p: "press", Delete: "down" };
/** @type {Record<string, number[]>} */
const ARROW_KEYS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && betting.tool) selectTool(null);
  const area = targetArea(event);
  if (!area || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key in ARROW_KEYS) {
    nearestBet(/** @type {Element} */ (event.target), ARROW_KEYS[event.key])?.focus();
    event.preventDefault();
  } else if (/^[1-5]$/.test(event.key)) selectChip(TRAY_CHIPS[Number(event.key) - 1]);
  else if (event.key === "u") onToolButton("undo");
  else if (event.key in TOOL_KEYS) applyTool(TOOL_KEYS[event.key], area);
});

/**
 * Return the bet button nearest to `current` in the direction [x, y], or null if there is none.
 *
 * @param {Element} current
 * @param {number[]} direction
 */
function nearestBet(current, [x, y]) {
  const from = current.getBoundingClientRect();
  const scope = $("sheet").open ? $("sheet") : $("table");
  /** @param {Element} button */
  const distance = (button) => {
    const to = button.getBoundingClientRect();
    const [right, left] = [to.left - from.right, from.left - to.right];
    const [below, above] = [to.top - from.bottom, from.top - to.bottom];
    const forward = x ? (x > 0 ? right : left) : y > 0 ? below : above;
    const sideways = x ? Math.max(0, below, above) : Math.max(0, right, left);
    return forward < -3 ? Infinity : forward + 3 * sideways + Math.abs(to.left - from.left) / 1000;
  };
  const nearest = /** @type {HTMLElement[]} */ ([...scope.querySelectorAll(".bet, [data-lane]")])
    .filter((button) => button !== current && button.offsetParent)
    .map((button) => ({ button, distance: distance(button) }))
    .sort((a, b) => a.distance - b.distance)[0];
  return nearest?.distance < Infinity ? nearest.button : null;
}
