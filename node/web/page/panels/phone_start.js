/** @file How the phones start a game at a computer that is the table (PROTOCOL 15.4). */

import { formatNames } from "../lib/format.js";
import { askOnce } from "../net/requests.js";
import { proveSeat } from "../net/seat_pass.js";
import { t } from "../texts/catalog.js";
import { captioned, primaryButton, switchButton } from "../ui/controls.js";
import { toast } from "../ui/dialog.js";
import { digest, utf8 } from "../verify/proof.js";
import { post } from "./actions.js";

/** @typedef {Api<"PhoneStart">} PhoneStart */

/** @param {string} start */
async function tap(start) {
  const proof = btoa(String.fromCharCode(...proveSeat(digest("start-tap", utf8(start)))));
  const reply = await askOnce("start", { start, proof });
  if (reply.error !== undefined) toast(reply.error || t("panels.offline"));
}

/**
 * Return a phone's Start or Again button.
 *
 * @param {PhoneStart} start
 * @param {Child[]} texts
 */
export const tapButton = ({ id }, texts) => primaryButton(texts, { onclick: () => tap(id) });

/** Return the owner's switch. @param {PhoneStart} start */
export const phoneStartSwitch = ({ id }) =>
  switchButton(captioned("panels.phoneStart.option"), Boolean(id), () =>
    post("app/phone-start", { on: !id }),
  );

/** Return how far the players on a podium are from the next match. @param {PhoneStart} start */
export function againText({ tapped, missing }) {
  if (!missing) return t("panels.phoneStart.starting");
  if (!tapped.length) return t("panels.phoneStart.nobody");
  return t("panels.phoneStart.missing", { names: formatNames(tapped), count: missing });
}
