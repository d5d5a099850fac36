/** @file What the controls send to the node, and the questions that they ask first. */

import { op, submit } from "../game/operations.js";
import { formatNames, refusalOf } from "../lib/format.js";
import { sessionStorage } from "../lib/storage.js";
import { app, game } from "../lib/store.js";
import { isOwner, isPublicAddress } from "../lib/viewer.js";
import { request } from "../net/api.js";
import { t } from "../texts/catalog.js";
import { closeSheet, confirm, toast } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";

/** Return true if the guest has left this game. The page then takes a seat only after a tap. */
export const hasLeft = () => sessionStorage.getItem("left") === game.gameId;

/** Return true if the viewer has a vote on admissions, removals, pauses and the end. */
export const mayModerate = () => game.mayModerate;

/**
 * POST to the owner's API. Resolves to the reply, or shows the error and resolves to null.
 *
 * @template {string} Path
 * @param {Path} path
 * @param {object} [body]
 * @returns {Promise<?Reply<"POST", Path>>}
 */
export async function post(path, body = undefined) {
  const reply = await request("POST", path, body);
  // The app's state has an `error` too, which is empty like that of a network error.
  if (reply?.error === undefined || "stage" in reply)
    return /** @type {Reply<"POST", Path>} */ (reply);
  toast(reply.error || t("panels.offline"));
  return null;
}

/**
 * @param {string} question Its key below `panels.confirm` in the catalog.
 * @param {object} [values]
 * @param {Child} [option]
 */
export function ask(question, values, option = undefined) {
  const [title, text, action] = ["title", "text", "action"].map((part) =>
    t(`panels.confirm.${question}.${part}`, values),
  );
  return confirm({ title, text, option, action });
}

export const stopServing = () => post("guests?serves=false");

export async function rebuy() {
  if (await ask(game.view.match ? "topUp" : "rebuy", { count: game.rebuy })) submit([op.rebuy()]);
}

/**
 * The ids of the join requests that the player has approved on this page.
 *
 * @type {Set<string>}
 */
export const approvedByClick = new Set();

/**
 * Approve a join request. Anyone on the network can make a request for a guest's chips appear.
 *
 * @param {Api<"JoinRequestView">} request
 */
export async function approve(request) {
  if (request.replaces.length && !(await ask("restore", request))) return;
  approvedByClick.add(request.id);
  post(`requests/${request.id}/approve`);
}

const APPROVED_KEYS_MAX = 512; // As in node/control/requests.py.

/** Approve computers that are at the table. @param {string[]} keys */
export async function approveComputers(keys) {
  for (let start = 0; start < keys.length; start += APPROVED_KEYS_MAX)
    await post("computers/approve", { keys: keys.slice(start, start + APPROVED_KEYS_MAX) });
}

/** Practice bots vote as their player does. */
export const votesNeeded = () =>
  game.validators.length > 1 && !app?.practice ? t("panels.confirm.votes") : "";

export async function endGame() {
  const question = game.view.match ? "endMatch" : "end";
  if (await ask(question, { votes: votesNeeded() })) submit([op.endGame()]);
}

/** Agree to another player's motion to remove several phones. @param {Api<"MotionView">} motion */
export async function removeGuests({ guests, names }) {
  if (!(await ask("removeGuests", { names, votes: votesNeeded() }))) return;
  const [result] = (await post("operations", { op: "remove_guests", guests })) ?? [];
  if (result?.refused) toast(refusalOf(result));
}

/**
 * Return true if the dice need this player's computer, so that no vote can remove them.
 *
 * @param {PlayerView} player
 */
export const isNeeded = (player) => player.votes && !game.view.tolerated;

/**
 * Remove all devices of a player from the group and from the table (PROTOCOL 15.7).
 *
 * @param {PlayerView} player
 */
export async function remove(player) {
  const { name } = player;
  const others = game.members
    .map((other) => other.name)
    .filter((other) => ![name, game.myName].includes(other));
  const tables = game.members.filter((member) => member.is_table).length;
  const values = {
    name,
    votes: votesNeeded(),
    others: formatNames(others, game.playerCount + tables - 2),
    house: game.validators.length === 2 ? t("panels.stalled.alone") : "",
  };
  const box = h("input", { id: "reset-link", type: "checkbox" });
  const option = player.guest
    ? h(
        "p",
        isPublicAddress(game.guest_address) ? t("public.linkStays") : t("panels.confirm.newCode"),
      )
    : h("label.option hbox", box, t("panels.confirm.alsoReset", { name }));
  const continuing = values.others ? "removeAndContinue" : "removeAndContinueAlone";
  if (!(await ask(isNeeded(player) ? continuing : "remove", values, option))) return;
  if (!player.guest && $("reset-link").checked) await post("invite/reset");
  await post("remove", { name });
}

/** Return the warning for phones that may play through this computer, or "" if there are none. */
export const guestsWarning = () =>
  isOwner && game.guest_address && (game.isCrowd || game.members.some(({ guest }) => guest))
    ? t("panels.confirm.guests")
    : "";

function leaveQuestion() {
  if (isOwner && app?.practice) return "leavePractice";
  if (isOwner && game.view.quorum_shortfall) return "leaveAsAbsent";
  if (!mayModerate() || game.validators.length > 2) return "leave";
  return game.validators.length === 2 ? "leaveAsAbsent" : "leaveAndEnd";
}

/** Give up the seat. The owner also hands the vote back if the table can spare it, and goes home. */
export async function leave() {
  if (!(await ask(leaveQuestion(), { guests: guestsWarning() }))) return;
  closeSheet();
  if (!isOwner) {
    if (await submit([op.leave()])) sessionStorage.setItem("left", game.gameId);
    return;
  }
  toast(t("panels.leaving"));
  await post("leave");
}
