/** @file A guest's request for a seat at a running table. */

import { reconnect } from "../../lib/api.js";
import { toast } from "../../lib/dialog.js";
import { $, redraw } from "../../lib/dom.js";
import * as guest from "../../lib/guest.js";
import { game } from "../../lib/store.js";
import { isInOtherTab } from "../table/table.js";
import { TEXT } from "../table/texts.js";

export let namesake; // The member whose name was entered in the join form, if any.
let refusedAt = ""; // The id of a table that has refused to readmit this guest.
export let isJoining = false; // True from the tap until the table admits the guest.

/** Send a join request with the name in the form. The guest is seated once admitted. */
export async function join() {
  const name = $("name").value.normalize("NFC").trim().replace(/\s+/g, " ");
  if (!name) {
    $("name").focus();
    return toast(TEXT.nameMissing);
  }
  game.namesake = namesake = memberNamed(name);
  return namesake ? redraw() : requestSeat(name);
}

const memberNamed = (name) =>
  game.members.find((member) => member.name.toLowerCase() === name.toLowerCase());

/** Return true if the guest played in an earlier game of the group, and can join this one. */
export const isReturning = () =>
  Boolean(game.returningName) && !game.isLocked && !game.hasEnded && refusedAt !== game.chain;

/** Join the group's next game under the same name. After a refusal, the join form is shown. */
export const follow = () => requestSeat(game.returningName);

export async function requestSeat(name, restores = false) {
  if (isJoining) return undefined;
  isJoining = true;
  redraw();
  const refusal = await guest.join(name, () => game.isMember || isInOtherTab, restores);
  if (!refusal) return undefined;
  if (name === game.returningName) refusedAt = game.chain;
  isJoining = false;
  redraw();
  return toast(refusal);
}

/**
 * Ask for a rejoin code, and show that seat. A reload would lose it if site data is blocked. A
 * guest's name is accepted too, because a full or locked table has no join form.
 */
export async function restoreSeat() {
  const code = prompt(TEXT.seat.enterCode);
  if (!code) return;
  const member = memberNamed(code.normalize("NFC").trim());
  if (member?.guest) return void requestSeat(member.name, true);
  const error = await guest.restoreSeat(code);
  if (error) toast(error);
  else reconnect();
}

/** Note that the table has admitted the guest. */
export function finishJoining() {
  isJoining = false;
}

export function forgetNamesake() {
  namesake = undefined;
}
