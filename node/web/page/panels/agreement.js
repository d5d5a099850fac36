/** @file The agreement on a table (PROTOCOL 15.4), for the lobby, Play again and Continue. */

import { formatList, formatNames, nodeText } from "../lib/format.js";
import { t } from "../texts/catalog.js";
import { primaryButton, singleClick } from "../ui/controls.js";
import { h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";

/** @import { IconName } from "../ui/icons.js" */

/**
 * @typedef {object} Choice A way to agree.
 * @property {string} prefix The key above its texts: `label`, `without` for the label that names
 *   who is left out, and `caption` if it is the first choice.
 * @property {NextGameRequest} [fields]
 * @property {boolean} [hidesCaption]
 */

/** @param {string} text */
export const statusLine = (text) => h("p.consent", { role: "status" }, text);

/**
 * Return who would play, and the notes. Names that the screen has `listed` are not repeated.
 *
 * @param {Api<"Agreement"> & {remarks?: string[]}} agreement `remarks` are the page's own notes.
 * @param {string[]} listed
 */
function facts({ computers: shown, phones, notes, remarks = [], without }, listed) {
  const sentences = [...notes.map(nodeText), ...remarks];
  const computers = shown.filter((name) => !without.includes(name));
  const names = [...computers, ...phones];
  const isListed = String(names.sort()) === String([...listed].sort());
  /** @param {IconName} symbol @param {string} label @param {string[]} list */
  const devices = (symbol, label, list) =>
    list.length > 0 && h("span", icon(symbol), h("small", label), " ", formatNames(list), " ");
  return h(
    "div.agreement",
    { "aria-live": "polite" },
    !isListed &&
      h(
        "p",
        devices("laptop", t("agreement.computers"), computers),
        devices("phone", t("agreement.phones"), phones),
      ),
    sentences.length > 0 && h("p.remarks", icon("info"), sentences.join(" ")),
  );
}

/**
 * Return what a click agrees to, and the buttons. Each click names the screen that it was made on.
 *
 * @param {Api<"Agreement">} agreement
 * @param {object} place
 * @param {Choice[]} place.choices
 * @param {(fields: NextGameRequest) => unknown} place.send Sends a click.
 * @param {() => unknown} place.cancel Withdraws the click.
 * @param {string} [place.awaiting] The status after a click, if only a host can leave someone out.
 * @param {string[]} [place.absent] Those who are missing already. The labels name them too.
 * @param {boolean} [place.isSecondary] The screen has another main button.
 * @param {string[]} [place.listed] The names that the screen lists elsewhere.
 */
export function agreementControls(agreement, place) {
  const { choices, send, cancel, awaiting, absent = [], listed = [] } = place;
  const { shown, has_agreed: hasAgreed, must_confirm: mustConfirm } = agreement;
  const { without = [], disputed = [], waiting_for: awaited = [] } = awaiting ? {} : agreement;
  /**
   * A button's key includes its label, so that a tap in progress never agrees to something else.
   *
   * @param {string} label
   * @param {() => unknown} action
   */
  const button = (label, action, key = label) =>
    h("button.secondary", { "data-key": key, onclick: singleClick(action) }, label);
  /** @param {Choice} choice */
  const agree = (choice, index = 0) => {
    const { prefix, fields, hidesCaption } = choice;
    const names = formatList(hasAgreed ? without : [...absent, ...without]);
    const text = names ? t(`${prefix}.without`, { names }) : t(`${prefix}.label`);
    const click = () => send({ ...fields, shown, without });
    const key = `${index} ${text}`; // Two choices can have the same label.
    if (index || place.isSecondary) return button(text, click, key);
    const caption = !hidesCaption && t(`${prefix}.caption`);
    return primaryButton([text, caption], { "data-key": key, onclick: singleClick(click) });
  };
  /** @param {string[]} names */
  const leaveOut = (names) =>
    button(t("agreement.startWithout", { names: formatList(names) }), () =>
      send({ ...choices[0].fields, shown, without: names }),
    );
  const name = formatList(awaited);
  const status = name
    ? t("agreement.waiting", { name, count: awaited.length })
    : t(disputed.length ? "agreement.choose" : "agreement.starting");
  const mustChoose = disputed.length > 0 && !without.length; // These cannot all play together.
  const isWaiting = hasAgreed && !mustConfirm;
  return [
    facts(agreement, listed),
    isWaiting && statusLine(awaiting || status),
    !hasAgreed && !mustChoose && choices.map(agree),
    mustConfirm && agree({ prefix: "agreement.confirm", fields: choices[0].fields }),
    isWaiting && name && leaveOut(awaited),
    disputed
      .filter((other) => other !== (isWaiting ? name : formatList(without)))
      .map((other) => leaveOut([other])),
    hasAgreed && button(t("agreement.cancel"), cancel),
  ];
}
