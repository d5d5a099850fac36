/** @file The rail: the viewer's stack, chips, tools and action buttons. */

import { availableChips, suggestedStake } from "../../game/amounts.js";
import { blockedReason } from "../../game/bets.js";
import {
  betting,
  onToolButton,
  placeBet,
  repeatBets,
  selectTool,
  TOOLS,
} from "../../game/betting.js";
import {
  nextStep,
  offersThrow,
  stepTexts,
  THROW_STEPS,
  updateTapGuard,
} from "../../game/next_step.js";
import { op, submit } from "../../game/operations.js";
import { stakesInPlay } from "../../game/restored.js";
import { countdownOf } from "../../game/stickman.js";
import { chips } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { total } from "../../lib/total.js";
import { playHere } from "../../net/tabs.js";
import { post } from "../../panels/actions.js";
import { openStalled } from "../../panels/next_game.js";
import { t } from "../../texts/catalog.js";
import { $, h, patch } from "../../ui/dom.js";
import { openMyBets } from "./bet_sheets.js";
import { openTakeBack, removableBets } from "./cards.js";
import { chipTray } from "./chips.js";
import { restoreFocus } from "./focus.js";
import { dial, hidesEnding, hidesResult, showThrow } from "./stage.js";
import { state } from "./state.js";

/** @import { Step } from "../../game/next_step.js" */

const { rail } = state;

const touchScreen = matchMedia("(pointer: coarse)");

/**
 * Throw the dice if a button offers that. `aim` is from -1 (to the left) to 1 (to the right).
 *
 * @param {number} aim
 */
export function onSwipe(aim) {
  if ($("table").classList.contains("may-throw")) onStepButton("roll", aim);
}

/** Return true while the rail stays as it was. A new countdown would tell that a finale goes on. */
const isHeld = () => hidesEnding(game) || (game.finale.length > 0 && hidesResult(game));

/** @param {Step} step @param {number} [aim] */
function onStepButton(step, aim = 0.5) {
  if (isHeld() || performance.now() < rail.tapGuard.enabledAt) return;
  rail.isHandlingTap = true;
  ACTIONS[step]?.(aim);
  rail.isHandlingTap = false;
}

/** @param {string} name */
const suggestedBet = (name) => () => placeBet(name, suggestedStake(game, name, betting.chip));
/** @param {number} aim */
const throwDice = (aim) => showThrow(game, submit([op.roll()]), aim);

/**
 * What a tap does at each step that prompts for one. At any other, the button is only outlined,
 * and in a match it is a line of text.
 *
 * @type {Partial<Record<Step, (aim: number) => unknown>>}
 */
const PROMPTED_ACTIONS = {
  playHere,
  sit: () => submit([op.sit()]),
  pass: suggestedBet("pass"),
  come: suggestedBet("come"),
  odds: suggestedBet("odds"),
  repeat: repeatBets,
  rebuy: () => submit([op.rebuy()]),
  topUp: () => submit([op.rebuy()]),
  ready: () => submit([op.ready()]),
  skip: () => submit([op.ready()]),
  resume: () => submit([op.setPaused(false)]),
  stayReady: () => submit([op.stayReady(true)]),
  waitForMe: () => submit([op.stayReady(false)]),
  roll: throwDice,
  rollAnyway: throwDice,
  passDice: () => submit([op.passDice()]),
};
/** @type {typeof PROMPTED_ACTIONS} */
const ACTIONS = {
  ...PROMPTED_ACTIONS,
  paused: openStalled,
  leftBehind: openStalled,
  halted: () => post("leave"),
  tool: () => selectTool(null),
};

/** @param {boolean} inert Whether betting is blocked. */
function toolButtons(inert) {
  /** @param {string} name */
  const toolButton = (name) => {
    const text = t(`table.tools.${name}`);
    const onclick = () => onToolButton(name);
    const isPressed = TOOLS.includes(name) && String(betting.tool === name);
    // Undo and Repeat can bet, which a player with a selected tool does not expect.
    const disabled = !TOOLS.includes(name) && Boolean(betting.tool);
    const properties = { id: `tool-${name}`, "aria-pressed": isPressed, inert, disabled, onclick };
    return h("button", properties, text);
  };
  return ["undo", "repeat", ...TOOLS].map(toolButton);
}

/**
 * Return the stack, the chips and the tools of the full table.
 *
 * @param {boolean} isBlocked Whether betting is blocked.
 */
function stackAndTools(isBlocked) {
  const { available, inPlay } = rail.myChips;
  const note = inPlay ? t("table.inPlay", { n: inPlay }) : t("table.chips", { count: available });
  const stack = h("p", h("strong", chips(available)), h("span", note));
  return [
    h("div.stack hbox", stack, chipTray(isBlocked)),
    h("div.tools wrapping", toolButtons(isBlocked)),
  ];
}

/** Return the button that leads to the viewer's bets, if there is anything to do with them. */
function betsButton() {
  if (!game.view.match)
    return h("button.secondary", { id: "my-bets", onclick: openMyBets }, t("table.myBets.title"));
  const button = { id: "take-back", onclick: openTakeBack };
  return removableBets().length > 0 && h("button.secondary", button, t("plain.takeBack.button"));
}

export function drawRail() {
  if (isHeld()) return;
  const isMatch = Boolean(game.view.match);
  const [step, values, secondaryStep] = nextStep(game, betting);
  rail.tapGuard = updateTapGuard(rail.tapGuard, [step, secondaryStep], rail.isHandlingTap);
  const guardMs = rail.tapGuard.enabledAt - performance.now();
  const ariaDisabled = guardMs > 0 ? "true" : null;
  clearTimeout(rail.tapGuardTimer);
  if (ariaDisabled) rail.tapGuardTimer = setTimeout(drawRail, guardMs + 1);
  const [label, caption] = stepTexts(step, values);
  $("table").classList.toggle("may-throw", offersThrow([step, values, secondaryStep]));
  const isBlocked = Boolean(blockedReason(game));
  /** @param {string} id @param {Step} key @param {string} style @param {...Child} content */
  const stepButton = (id, key, style, ...content) => {
    if (isMatch && !(key in ACTIONS)) return h(`p.${id} ${style}`, { id, tabindex: -1 }, content);
    const onclick = () => onStepButton(key);
    return h(`button.${id} ${style}`, { id, "aria-disabled": ariaDisabled, onclick }, content);
  };
  if (!hidesResult(game))
    rail.myChips = {
      available: availableChips(game),
      inPlay: total(Object.values(stakesInPlay(game))),
    };
  const isBroke = step === "rebuy" && !rail.myChips.available;
  const countdown = !isBlocked && !betting.tool && countdownOf(game);
  // Screen readers get the countdown as an announcement.
  const ring =
    countdown &&
    h("i.ring", { "aria-hidden": "true", "data-seconds": countdown.seconds }, dial(countdown));
  const style = `${step in PROMPTED_ACTIONS ? "" : "passive"}${ring ? " timed" : ""}`;
  const hint = THROW_STEPS.includes(step) && touchScreen.matches ? t("table.swipe") : caption;
  $("rail").className = isBroke ? "broke" : "";
  patch(
    $("rail"),
    isBroke && h("div", h("h2", t("table.broke.title")), h("p", t("table.broke.hint"))),
    !(isBroke || isMatch) && stackAndTools(isBlocked),
    h(
      "div.actions",
      { "data-key": "actions" },
      game.isSeated && !isBroke && betsButton(),
      secondaryStep && stepButton("secondary", secondaryStep, "", stepTexts(secondaryStep)[0]),
      stepButton("primary", step, style, h("strong", label), caption && h("span", hint), ring),
    ),
  );
  restoreFocus();
}
