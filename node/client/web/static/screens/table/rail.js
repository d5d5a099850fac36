/** @file The rail: the viewer's stack, chips, tools and action buttons. */

import { isOwner } from "../../lib/api.js";
import { openSheet } from "../../lib/dialog.js";
import { $, h, patch } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import * as guest from "../../lib/guest.js";
import { op, submit } from "../../lib/operations.js";
import { game } from "../../lib/store.js";
import { rejoinSheet } from "../manage/manage.js";
import { openStalled } from "../manage/next_game.js";
import {
  availableChips,
  CHIPS,
  chip,
  hasBetSinceRoll,
  onToolButton,
  placeBet,
  repeatBets,
  selectChip,
  selectTool,
  tool,
} from "./betting.js";
import { blockedReason, nextStep, stakePerTap, updateTapGuard } from "./next_step.js";
import { TEXT } from "./texts.js";

let tapGuard = { actions: "", enabledAt: 0 }; // See `updateTapGuard`.
let tapGuardTimer;
let isHandlingTap = false; // True while a tap on the primary or secondary button is handled.

function onStepButton(step) {
  if (performance.now() < tapGuard.enabledAt) return;
  isHandlingTap = true;
  performStep(step);
  isHandlingTap = false;
}

// For these steps the primary button is only outlined, because it does not prompt for a tap.
const PASSIVE_STEPS = [
  "tapBet",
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
  "paused",
  "pausedByPlayer",
];

export function drawRail() {
  const rejoinStep = isOwner || guest.hasSeenRejoinCode() ? null : "rejoinCode";
  const ui = { chip, tool, hasBetSinceRoll, rejoinStep };
  const [step, values, secondaryStep] = nextStep(game, ui);
  tapGuard = updateTapGuard(tapGuard, [step, secondaryStep], isHandlingTap);
  const guardMs = tapGuard.enabledAt - performance.now();
  const ariaDisabled = guardMs > 0 ? "true" : null;
  clearTimeout(tapGuardTimer);
  if (ariaDisabled) tapGuardTimer = setTimeout(drawRail, guardMs + 1);
  const [label, caption] = TEXT.step[step].map((text) => fill(text, values));
  const isBlocked = Boolean(blockedReason(game));
  const toolButton = (name) =>
    h(
      "button",
      {
        id: `tool-${name}`,
        "aria-pressed": name in TEXT.toolPrompt ? String(tool === name) : null,
        onclick: () => onToolButton(name),
      },
      TEXT.tools[name],
    );
  const stack = h("p", h("strong", availableChips().toLocaleString("en")), h("span", TEXT.chips));
  patch(
    $("rail"),
    !game.scene && h("div.stack", stack, chipTray(chip, selectChip, isBlocked)),
    !game.scene && h("div.tools", { inert: isBlocked }, Object.keys(TEXT.tools).map(toolButton)),
    h(
      "div.actions",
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
          class: PASSIVE_STEPS.includes(step) ? "primary passive" : "primary",
          id: "primary",
          "aria-disabled": ariaDisabled,
          onclick: () => onStepButton(step),
        },
        h("strong", label),
        caption && h("span", caption),
      ),
    ),
  );
}

export function performStep(step) {
  switch (step) {
    case "playHere":
      return location.reload();
    case "start":
    case "sit":
      return submit([op.sit()]);
    case "rejoinCode":
      return openSheet(rejoinSheet);
    case "pass":
    case "come":
    case "odds":
      return placeBet(step, stakePerTap(game, step, chip));
    case "repeat":
      return repeatBets();
    case "paused":
      return openStalled();
    case "rebuy":
      return submit([op.rebuy()]);
    case "ready":
      return submit([op.ready()]);
    case "roll":
    case "rollAnyway":
    case "rollSoon":
    case "mayRollSoon":
      return submit([op.roll()]);
    case "tool":
      return selectTool(null);
    default:
      return undefined;
  }
}

/** Return the chip selector. `onSelect` is called with the value of the tapped chip. */
export function chipTray(selected, onSelect, isDisabled, name = "chip") {
  const chipOption = (n) =>
    h(
      "label",
      { class: `chip c${n}` },
      h("input", {
        type: "radio",
        name,
        value: n,
        checked: n === selected,
        onchange: () => onSelect(n),
      }),
      h("span", n),
    );
  return h(
    "fieldset.tray",
    { inert: isDisabled, "aria-label": TEXT.chipValue },
    CHIPS.map(chipOption),
  );
}
