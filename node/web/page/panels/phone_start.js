/** @file How the phones start a game at a computer that is the table (PROTOCOL 15.4). */

import { formatNames } from "../lib/format.js";
import { game, redraw } from "../lib/store.js";
import { askOnce } from "../net/requests.js";
import { proveSeat } from "../net/seat_pass.js";
import { t } from "../texts/catalog.js";
import { captioned, primaryButton, switchButton } from "../ui/controls.js";
import { toast } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { digest, utf8 } from "../verify/proof.js";
import { post } from "./actions.js";

/** @typedef {Api<"PhoneStart">} PhoneStart */

const state = {
  /** The id of the podium at which this page has asked for a next game. */
  askedAt: "",
  /** The id of the lobby or podium at which the node has last accepted this page's tap. */
  tappedAt: "",
};

/** @param {string} start */
function send(start) {
  const proof = btoa(String.fromCharCode(...proveSeat(digest("start-tap", utf8(start)))));
  return askOnce("start", { start, proof });
}

/** @param {string} start */
async function tap(start) {
  const reply = await send(start);
  if (reply.error !== undefined) return toast(reply.error || t("panels.offline"));
  state.tappedAt = start;
  return redraw();
}

/** Return true if the guest has tapped. A hall lists only some who have. @param {PhoneStart} start */
export const hasTapped = ({ id, tapped }) => tapped.includes(game.myName) || state.tappedAt === id;

/**
 * Tell an unattended server that this guest waits for its next game. Call this after each update.
 *
 * @param {?PhoneStart} [start]
 */
export async function askForNextGame(start) {
  if (!start?.is_automatic || state.askedAt === start.id) return;
  state.askedAt = start.id;
  if ((await send(start.id)).error !== undefined) state.askedAt = "";
}

/** Return the countdown of an unattended server, if it is running. @param {?PhoneStart} [start] */
export const countdown = (start) =>
  typeof start?.seconds === "number" &&
  h("p.again", { role: "timer" }, t("panels.phoneStart.countdown", { count: start.seconds }));

/**
 * Return a phone's Start or Again button.
 *
 * @param {PhoneStart} start
 * @param {Child[]} texts
 */
export const tapButton = ({ id }, texts) =>
  primaryButton(texts, { "data-key": "tap", onclick: () => tap(id) });

/** Return the owner's switch. @param {PhoneStart} start */
export const phoneStartSwitch = ({ id, is_automatic: isAutomatic }) =>
  !isAutomatic &&
  switchButton(captioned("panels.phoneStart.option"), Boolean(id), () =>
    post("app/phone-start", { on: !id }),
  );

/** Return how far the players on a podium are from the next match. @param {PhoneStart} start */
export function againText({ tapped, missing, is_automatic: isAutomatic }) {
  if (!missing) return t("panels.phoneStart.starting");
  if (isAutomatic) return t("panels.phoneStart.anybody");
  if (!tapped.length) return t("panels.phoneStart.nobody");
  return t("panels.phoneStart.missing", { names: formatNames(tapped), count: missing });
}
