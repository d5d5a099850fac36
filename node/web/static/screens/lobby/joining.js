/** @file A guest's request for a seat at a running table. */

import { reconnect } from "../../lib/api.js";
import { closeSheet, openSheet, toast } from "../../lib/dialog.js";
import { h, redraw } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import * as guest from "../../lib/guest.js";
import { game } from "../../lib/store.js";
import { cleanName, greeting, guestScreen, nameForm, primaryButton } from "./parts.js";
import { TEXT } from "./texts.js";
import { setWaitingName, waitingName } from "./waiting.js";

const TERMS_SHOWN = 6; // Another game changes dozens of rules, and its name comes first.

let chain = ""; // The id of the table to which the variables below belong.
let namesake; // The member whose name was entered in the form, if any.
let problem = ""; // Why the last request was refused.
let isReturnRefused = false;
let isJoining = false; // True from the request until the table admits or refuses the guest.

/** Send the join requests that need no tap. Call this after each update of the table's state. */
export function continueJoining() {
  if (chain !== game.chain)
    [chain, namesake, problem, isReturnRefused] = [game.chain, undefined, "", false];
  if (game.scene !== "join") {
    if (waitingName) setWaitingName("");
    return;
  }
  if (game.isInOtherTab || problem) return;
  const [pending] = game.joinRequests;
  // A guest who reloaded the page while waiting must keep repeating the request.
  if (pending) requestSeat(pending.name, pending.replaces.length > 0);
  else if (isReturning() && (waitingName || guest.changedTerms(game)?.length === 0)) follow();
  else if (waitingName) requestSeat(waitingName);
}

/** Return true if the guest played in an earlier game of the group, and can join this one. */
const isReturning = () =>
  Boolean(game.returningName) && !game.isLocked && !game.hasEnded && !isReturnRefused;

const follow = () => requestSeat(game.returningName);

const memberNamed = (name) =>
  game.members.find((member) => member.name.toLowerCase() === name.toLowerCase());

function join(name) {
  namesake = memberNamed(name);
  if (name && !namesake) return void requestSeat(name);
  problem = name
    ? fill(namesake.guest ? TEXT.isThisYou : TEXT.nameTaken, namesake)
    : TEXT.nameMissing;
  redraw();
}

async function requestSeat(name, restores = false) {
  if (isJoining) return;
  [isJoining, namesake, problem] = [true, undefined, ""];
  redraw();
  problem = await guest.join(name, () => game.isMember || game.isInOtherTab, restores);
  if (problem) setWaitingName("");
  if (problem && name === game.returningName) isReturnRefused = true;
  isJoining = false;
  redraw();
}

/** Take the seat of a rejoin code. A guest's name works too, even at a full or locked table. */
async function restoreSeat(event) {
  event.preventDefault();
  const text = cleanName(event.target.elements.code.value);
  const member = memberNamed(text);
  const error = member?.guest ? "" : await guest.restoreSeat(text);
  if (error) return toast(error);
  closeSheet();
  return member?.guest ? requestSeat(member.name, true) : reconnect();
}

const restoreSheet = () => [
  TEXT.restore.title,
  h("p", TEXT.restore.help),
  h(
    "form.restore-seat",
    { onsubmit: restoreSeat },
    h("label.input", TEXT.restore.label, h("input", { name: "code", autocomplete: "off" })),
    h("button.primary", h("strong", TEXT.restore.action)),
  ),
];

/** Return the key in `TEXT.status` that describes the guest's situation. */
function statusKey(changedTerms) {
  const [pending] = game.joinRequests;
  if (game.isInOtherTab) return "otherTab";
  if (game.connectionError) return "reconnecting";
  if (game.hasEnded) return "ended";
  if (problem.includes(" declined your request")) return "declined";
  if (pending && !problem) {
    if (pending.replaces.length) return "restoring";
    if (pending.uninvited) return "waiting";
    if (pending.needed > 1) return "voting";
  }
  if (isJoining) return "sending";
  if (game.isLocked) return "locked";
  if (isReturning()) return changedTerms.length ? "newRules" : "returning";
  return game.isFull && !game.returningName ? "full" : "form";
}

/** Return the screen of a guest who is not a member of the running table, otherwise null. */
export function renderJoining(model) {
  if (!model) return waitingName ? guestScreen("", greeting("sending")) : null;
  if (game.scene !== "join") return null;
  const changed = (game.returningName && guest.changedTerms(game)) || [];
  const key = statusKey(changed);
  const values = {
    ...game.joinRequests[0],
    host: game.host,
    name: game.returningName,
    terms: [...changed.slice(0, TERMS_SHOWN), ...(changed[TERMS_SHOWN] ? ["…"] : [])].join(", "),
  };
  const players = game.members.map(({ name, color }) => [name, color]);
  return guestScreen(game.table, greeting(key, values, players), controls(key, values));
}

function controls(key, values) {
  const button = (className, label, onclick) =>
    h("button", { class: className, type: "button", onclick }, label);
  const restore = button("compact plain", TEXT.restore.title, () => openSheet(restoreSheet));
  switch (key) {
    case "form": {
      const askRestore = () => requestSeat(namesake.name, true);
      const remedy = namesake?.guest && button("secondary", TEXT.askRestore, askRestore);
      return nameForm({ onName: join, problem, remedy, secondary: restore });
    }
    case "returning":
    case "newRules": {
      const labels = TEXT.follow.map((text) => fill(text, values));
      return h("footer.wood", primaryButton(labels, { onclick: follow }));
    }
    case "full":
    case "locked":
    case "declined":
      return h(
        "footer.wood",
        key !== "declined" && h("p.problem", { role: "alert" }, problem),
        restore,
      );
    default:
      return null;
  }
}
