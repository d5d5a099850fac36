/** @file The rail: the viewer's stack, chips, tools and action buttons. */

import { $, h, patch } from "../../lib/dom.js";
import { chips, fill } from "../../lib/format.js";
import { op, submit } from "../../lib/operations.js";
import { game } from "../../lib/store.js";
import { openStalled } from "../manage/next_game.js";
import { availableChips, chipsInPlay, suggestedStake } from "./amounts.js";
import { openMyBets } from "./bet_sheets.js";
import {
  chip,
  hasBetSinceRoll,
  onToolButton,
  placeBet,
  repeatBets,
  selectChip,
  selectTool,
  tool,
} from "./betting.js";
import { chipTray } from "./chips.js";
import { blockedReason, nextStep, updateTapGuard } from "./next_step.js";
import { hidesResult, showThrow } from "./stage.js";
import { countdownOf } from "./stickman.js";
import { TEXT } from "./texts.js";

/** @import { NextStep, Step } from "./next_step.js" */

let tapGuard = { actions: "", enabledAt: 0 }; // See `updateTapGuard`.
/** @type {Timer} */
let tapGuardTimer;
let isHandlingTap = false; // True while a tap on the primary or secondary button is handled.

let myChips = { available: 0, inPlay: 0 }; // As shown.

/** @type {NextStep[2][]} */
const THROW_STEPS = ["roll", "rollAnyway"];
const touchScreen = matchMedia("(pointer: coarse)");

/**
 * Throw the dice if a button offers that. `aim` is from -1 (to the left) to 1 (to the right).
 *
 * @param {number} aim
 */
export function onSwipe(aim) {
  if ($("table").classList.contains("may-throw")) onStepButton("roll", aim);
}

/** @param {Step} step @param {number} [aim] */
function onStepButton(step, aim = undefined) {
  if (performance.now() < tapGuard.enabledAt) return;
  isHandlingTap = true;
  performStep(step, aim);
  isHandlingTap = false;
}

// For these steps the primary button is only outlined, because it does not prompt for a tap.
const PASSIVE_STEPS = [
  "tapBet",
  "outOfChips",
  "joining",
  "full",
  "locked",
  "waiting",
  "rolling",
  "rollSoon",
  "mayRollSoon",
  "tool",
  "reconnecting",
  "ended",
  "removed",
  "expired",
  "lost",
  "paused",
  "pausedByPlayer",
];

export function drawRail() {
  const ui = { chip, tool, hasBetSinceRoll };
  const [step, values, secondaryStep] = nextStep(game, ui);
  tapGuard = updateTapGuard(tapGuard, [step, secondaryStep], isHandlingTap);
  const guardMs = tapGuard.enabledAt - performance.now();
  const ariaDisabled = guardMs > 0 ? "true" : null;
  clearTimeout(tapGuardTimer);
  if (ariaDisabled) tapGuardTimer = setTimeout(drawRail, guardMs + 1);
  const [label, caption] = TEXT.step[step].map((text) => fill(text, values));
  const mayThrow = THROW_STEPS.includes(step) || THROW_STEPS.includes(secondaryStep);
  $("table").classList.toggle("may-throw", mayThrow);
  const isBlocked = Boolean(blockedReason(game));
  /** @param {[string, string]} tool */
  const toolButton = ([name, text]) =>
    h(
      "button",
      {
        id: `tool-${name}`,
        "aria-pressed": name in TEXT.toolPrompt ? String(tool === name) : null,
        onclick: () => onToolButton(name),
      },
      text,
    );
  if (!hidesResult(game)) myChips = { available: availableChips(game), inPlay: chipsInPlay(game) };
  const { available, inPlay } = myChips;
  const stack = h(
    "p",
    h("strong", chips(available)),
    h("span", inPlay ? fill(TEXT.inPlay, { n: inPlay }) : TEXT.chips),
  );
  const isBroke = step === "rebuy" && !available;
  const countdown = !isBlocked && !tool && countdownOf(game);
  const ring = countdown && countdownRing(countdown);
  $("rail").className = isBroke ? "broke" : "";
  patch(
    $("rail"),
    isBroke && h("div", h("h2", TEXT.broke[0]), h("p", TEXT.broke[1])),
    !isBroke && [
      h("div.stack", stack, chipTray(chip, selectChip, isBlocked)),
      h("div.tools", { inert: isBlocked }, Object.entries(TEXT.tools).map(toolButton)),
    ],
    h(
      "div.actions",
      game.isSeated &&
        !isBroke &&
        h("button.secondary", { id: "my-bets", onclick: openMyBets }, TEXT.myBets.title),
      secondaryStep &&
        h(
          "button.secondary",
          {
            id: "secondary",
            "aria-disabled": ariaDisabled,
            onclick: () => onStepButton(secondaryStep),
          },
          TEXT.step[secondaryStep][0],
        ),
      h(
        "button",
        {
          class: `primary${PASSIVE_STEPS.includes(step) ? " passive" : ""}${ring ? " timed" : ""}`,
          id: "primary",
          "aria-disabled": ariaDisabled,
          onclick: () => onStepButton(step),
        },
        h("strong", label),
        caption &&
          h("span", THROW_STEPS.includes(step) && touchScreen.matches ? TEXT.swipe : caption),
        ring,
      ),
    ),
  );
}

let ringStart = { deadline: 0, seconds: 0 }; // The ring is full when a deadline first appears.

/**
 * Return the ring of a countdown. Screen readers get the countdown from the status area.
 *
 * @param {Countdown} countdown
 */
function countdownRing({ deadline, seconds }) {
  if (deadline !== ringStart.deadline) ringStart = { deadline, seconds };
  const circle = { cx: 20, cy: 20, r: 18 };
  const arc = {
    pathLength: ringStart.seconds,
    "stroke-dasharray": `${seconds} ${ringStart.seconds}`,
  };
  return h(
    "i.ring",
    { "aria-hidden": "true", "data-seconds": seconds },
    h("svg", { viewBox: "0 0 40 40" }, h("circle", circle), h("circle", { ...circle, ...arc })),
  );
}

/** @param {Step} step */
export function performStep(step, aim = 0.5) {
  switch (step) {
    case "playHere":
      return location.reload();
    case "sit":
      return submit([op.sit()]);
    case "pass":
    case "come":
    case "odds":
      return placeBet(step, suggestedStake(game, step, chip));
    case "repeat":
      return repeatBets();
    case "paused":
      return openStalled();
    case "rebuy":
      return submit([op.rebuy()]);
    case "ready":
      return submit([op.ready()]);
    case "stayReady":
    case "waitForMe":
      return submit([op.stayReady(step === "stayReady")]);
    case "roll":
    case "rollAnyway":
      return showThrow(game, submit([op.roll()]), aim);
    case "passDice":
      return submit([op.passDice()]);
    case "tool":
      return selectTool(null);
    default:
      return undefined;
  }
}
