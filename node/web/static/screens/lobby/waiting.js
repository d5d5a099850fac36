/** @file A guest in the lobby, before the table exists (node/web/lobby.py). */

import { guestInvite, request, retryDelay, setGuestInvite } from "../../lib/api.js";
import { h, redraw } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import { localStorage, sessionStorage } from "../../lib/storage.js";
import { app } from "../../lib/store.js";
import { arrivals, greeting, guestScreen, nameForm, welcome } from "./parts.js";
import { TEXT } from "./texts.js";

/** The name under which the guest waits, or "". The page joins with it when the game starts. */
export let waitingName = sessionStorage.getItem("waiting as") ?? "";
let reply = null; // The latest `LobbyVisitReply`.
let problem = "";
let isConnected = true;
let isDeclined = false;
let isPolling = false;
let wake = () => {};

export function setWaitingName(name) {
  waitingName = name;
  sessionStorage.setItem("waiting as", name);
}

/** Return the secret by which the lobby recognizes this browser. */
function loadTicket() {
  const ticket =
    localStorage.getItem("ticket") ?? crypto.getRandomValues(new Uint32Array(4)).join();
  localStorage.setItem("ticket", ticket);
  return ticket;
}

/** Repeat the guest's request until the game starts. A restarted lobby thus learns it again. */
async function poll() {
  isPolling = true;
  const ticket = loadTicket();
  while (app.stage !== "table") {
    // Tabs share the ticket, so a hidden one would undo what the visible one asks for.
    if (!document.hidden) {
      const name = waitingName;
      const path = `lobby?invite=${encodeURIComponent(guestInvite)}`;
      const answer = await request("POST", path, { ticket, name });
      if (name !== waitingName) continue;
      receive(answer);
    }
    await new Promise((resolve) => {
      wake = () => resolve(undefined);
      retryDelay().then(resolve);
    });
  }
}

/** Handle an answer, which is null between the end of the lobby and the start of the table. */
function receive(answer) {
  isConnected = answer?.error === undefined;
  if (answer?.lobby) {
    reply = answer;
    if (answer.invite) setGuestInvite(answer.invite);
    if (answer.refused) problem = answer.refused;
    if (answer.refused || answer.status === "declined") setWaitingName("");
    if (answer.status === "declined") isDeclined = true;
  }
  redraw();
}

function askForSeat(name) {
  problem = name ? "" : TEXT.nameMissing;
  setWaitingName(name);
  wake();
  redraw();
}

function leave() {
  setWaitingName("");
  wake();
  redraw();
}

/** Return the guest's screen while no table is running. */
export function renderWaiting() {
  if (!isPolling) poll();
  if (app.stage === "home") return guestScreen("", greeting("closed"));
  if (!reply) return guestScreen("", greeting(isConnected ? "connecting" : "reconnecting"));
  const { lobby, status } = reply;
  const screen = (key, ...below) => {
    const players = lobby.players.map(({ name }, index) => [name, index]);
    return guestScreen(lobby.table, greeting(key, lobby, isConnected ? players : []), below);
  };
  const leaveButton = h("button", { class: "compact plain", onclick: leave }, TEXT.leave);
  if (!isConnected) return screen("reconnecting");
  if (isDeclined) return screen("declined");
  if (!waitingName)
    return screen("form", nameForm({ onName: askForSeat, problem, terms: lobby.terms }));
  if (status !== "seated")
    return screen(status === "waiting" ? "waiting" : "sending", h("footer.wood", leaveButton));
  return guestScreen(
    lobby.table,
    welcome(lobby),
    h(
      "footer.wood",
      arrivals(lobby.players),
      h("p.awaiting", fill(TEXT.waitingForStart, lobby)),
      leaveButton,
    ),
  );
}
