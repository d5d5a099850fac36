/** @file Draws the status, the dice, the puck and the recent rolls. */

import { $, h, patch } from "../../lib/dom.js";
import { fill, formatList } from "../../lib/format.js";
import { die } from "../../lib/icons.js";
import { total } from "./model.js";
import { drawPlayers } from "./players.js";
import { statusTexts } from "./stickman.js";
import { TEXT } from "./texts.js";

export const HISTORY_ROLLS = 7;
const DICE_ANIMATION_MS = 600;
let announcedRoll = -1;
let lastRollAt = 0;

/** Draw the stage. `onOpenRoll` is called with the number of a roll when it is tapped. */
export function drawStage(game, onOpenRoll) {
  $("versions").hidden = !game.versionNotice;
  $("versions").textContent = `${game.versionNotice}.`.replace(/^./, (c) => c.toUpperCase());
  const [headline, hint, countdown] = statusTexts(game);
  // Screen readers must announce a new roll even if the text is unchanged.
  const isNewRoll = announcedRoll !== game.rolls;
  announcedRoll = game.rolls;
  if (isNewRoll) {
    // Skip the animation when rolls arrive faster than it can play.
    $("dice").classList.toggle("quick", performance.now() - lastRollAt < DICE_ANIMATION_MS);
    lastRollAt = performance.now();
  }
  if (isNewRoll || $("headline").textContent !== headline)
    $("headline").textContent = document.title = headline;
  if (isNewRoll || $("hint").textContent !== hint) $("hint").textContent = hint;
  // The countdown replaces the hint only visually. A screen reader would announce every second.
  $("countdown").textContent = countdown;
  $("status").className = countdown && "counting-down";
  document.body.className = game.scene ? `scene ${game.scene}` : game.hasPuck ? "" : "no-puck";
  document.body.dataset.net = String(
    game.rolling ? 0 : Math.sign(Object.values(game.winnings).reduce((a, b) => a + b, 0)),
  );
  const placeholder = game.scene === "join" ? [5, 2] : game.hasPuck ? [0, 0] : [0, 0, 0];
  const dice = game.recentDice.at(-1) ?? placeholder;
  // The ids change with each roll, so the elements are recreated and their animation restarts.
  patch(
    $("dice"),
    dice.map((n, index) => die(n, `die-${game.rolls}-${index}`)),
  );
  $("dice").setAttribute("aria-label", dice[0] ? formatList(dice) : TEXT.fairness.noRolls);
  $("dice").classList.toggle("rolling", game.rolling);
  $("puck").className = game.point ? "is-on" : "";
  patch(
    $("puck"),
    h("b", game.point ? TEXT.on : TEXT.off),
    h("span", game.point ? `${TEXT.point} ${game.point}` : TEXT.noPoint),
  );
  $("history").setAttribute("aria-label", TEXT.history);
  patch(
    $("history"),
    game.recentRolls.slice(-HISTORY_ROLLS).map(({ number, dice }) => {
      const isVerified = game.rollValidity.get(number);
      const className = [game.hasPuck && total(dice) === 7 && "seven", isVerified && "verified"]
        .filter(Boolean)
        .join(" ");
      const attributes = {
        class: className || null,
        title: isVerified && TEXT.verified,
        onclick: () => onOpenRoll(number),
      };
      // Only the latest roll is a tab stop. Its sheet has buttons that lead to the other rolls.
      return number === game.rolls
        ? h(
            "li",
            attributes,
            h(
              "button",
              { "aria-label": fill(TEXT.rollSheet.open, { n: total(dice) }) },
              total(dice),
            ),
          )
        : h("li", attributes, total(dice));
    }),
  );
  drawPlayers(game);
}
