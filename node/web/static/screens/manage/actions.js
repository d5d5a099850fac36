/** @file What the controls send to the node, and the questions that they ask first. */

import { isOwner, request } from "../../lib/api.js";
import { closeSheet, confirm, toast } from "../../lib/dialog.js";
import { fill, formatList } from "../../lib/format.js";
import { op, submit } from "../../lib/operations.js";
import { sessionStorage } from "../../lib/storage.js";
import { app, game } from "../../lib/store.js";
import { TEXT } from "./texts.js";

/** The `removes` field of the motion to end the game. */
export const END_GAME = -1;

/** Return true if the guest has left this game. The page then takes a seat only after a tap. */
export const hasLeft = () => sessionStorage.getItem("left") === game.chain;

/** Return true if the viewer has a vote on admissions, removals, pauses and the end. */
export function mayModerate() {
  const me = game.view.players[game.view.me];
  return isOwner && Boolean(me?.votes) && !me.removed && !me.cheated && !game.hasEnded;
}

/** POST to the owner's API. Resolves to the reply, or shows the error and resolves to null. */
export async function post(path, body = undefined) {
  const reply = await request("POST", path, body);
  if (reply.error === undefined) return reply;
  toast(reply.error || TEXT.offline);
  return null;
}

function ask(question, values) {
  const [title, text, action] = TEXT.confirm[question].map((part) => fill(part, values));
  return confirm({ title, text, action });
}

export async function rebuy() {
  if (await ask("rebuy", { n: game.rebuy })) submit([op.rebuy()]);
}

/** Approve a join request. Anyone on the network can make a request for a guest's chips appear. */
export async function approve(request) {
  if (!request.replaces.length || (await ask("restore", request))) submit([op.admit(request)]);
}

/** Vote to remove the player with this index, or for `END_GAME`. */
export async function vote(removes) {
  const votes = game.validators.length > 1 ? TEXT.confirm.votes : "";
  const isEnd = removes === END_GAME;
  if (await ask(isEnd ? "end" : "remove", { name: game.view.players[removes]?.name, votes }))
    submit([isEnd ? op.endGame() : op.remove(removes)]);
}

/** Give up the seat. The owner also hands the vote back and stops the node. */
export async function leave() {
  const endsGame = mayModerate() && game.validators.length <= 2 && !game.waitingFor.length;
  const hostsGuests = isOwner && game.guestAddress && game.members.some(({ guest }) => guest);
  const guests = hostsGuests ? TEXT.confirm.guests : "";
  const question = isOwner && app?.practice ? "leavePractice" : endsGame ? "leaveAndEnd" : "leave";
  if (!(await ask(question, { guests }))) return;
  closeSheet();
  if (!isOwner) {
    if (await submit([op.leave()])) sessionStorage.setItem("left", game.chain);
    return;
  }
  toast(TEXT.leaving);
  const absent = (await post("leave"))?.stalls_on ?? [];
  if (absent.length && (await ask("leaveAndStall", { name: formatList(absent) })))
    post("leave?force=1");
}
