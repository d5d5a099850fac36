/** @file The three pictures that explain craps, for the lobby and the table's help button. */

import { t } from "../texts/catalog.js";
import { h } from "../ui/dom.js";
import { dice } from "../ui/icons.js";

/** @param {number[]} faces @param {"wins" | "loses" | "target"} tone */
const example = (faces, tone) =>
  h(`span.example ${tone}`, h("span", dice(faces)), h("b", t(`help.labels.${tone}`)));

/** @param {string} key @param {Child[]} examples */
const step = (key, examples, text = t(`help.steps.${key}.text`)) =>
  h(
    "li",
    h("div", { "aria-hidden": "true" }, examples),
    h("p", h("b", t(`help.steps.${key}.title`)), " ", text),
  );

/**
 * Return the pictures with their captions.
 *
 * @param {boolean} [isCrapless]
 * @param {number} [hands] The length of a match, whose goal then comes first.
 */
export function howToPlay(isCrapless, hands = 0) {
  const seven = example([3, 4], "wins");
  const steps = [
    hands > 0 && h("li.match-goal", hands > 1 ? t("plain.help.goal", { hands }) : t("race.goal")),
    isCrapless
      ? step("first", [seven], t("help.crapless"))
      : step("first", [seven, example([1, 2], "loses")]),
    step("target", [example([2, 4], "target")]),
    step("last", [example([5, 1], "wins"), example([5, 2], "loses")]),
  ];
  return h("ol.how-to-play", { "aria-label": t("plain.help.title") }, steps);
}
