/** @file The three pictures that explain craps, for the lobby and the table's help button. */

import { PLAIN } from "../texts/table.js";
import { h } from "../ui/dom.js";
import { dice } from "../ui/icons.js";

/** @param {number[]} faces @param {keyof typeof PLAIN.help.labels} tone */
const example = (faces, tone) =>
  h(`span.example ${tone}`, h("span", dice(faces)), h("b", PLAIN.help.labels[tone]));

const PICTURES = [
  [example([3, 4], "wins"), example([1, 2], "loses")],
  [example([2, 4], "target")],
  [example([5, 1], "wins"), example([5, 2], "loses")],
];

/** Return the pictures with their captions. @param {boolean} [isCrapless] */
export function howToPlay(isCrapless) {
  const steps = PLAIN.help.steps.map(([title, text], index) => {
    const isChanged = isCrapless && index === 0;
    const picture = h(
      "div",
      { "aria-hidden": "true" },
      PICTURES[index].slice(0, isChanged ? 1 : 2),
    );
    return h("li", picture, h("p", h("b", title), " ", isChanged ? PLAIN.help.crapless : text));
  });
  return h("ol.how-to-play", { "aria-label": PLAIN.help.title }, steps);
}
