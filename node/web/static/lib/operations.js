/** @file Builds operations (docs/api.md) and submits them, in batches if they queue up. */

import { verifyResults } from "../screens/table/checks.js";
import { TEXT } from "../screens/table/texts.js";
import { isOwner, request } from "./api.js";
import { toast } from "./dialog.js";
import { fill } from "./format.js";
import * as guest from "./guest.js";
import { game } from "./store.js";

const inGame = (name, fields = {}) => ({ op: name, session: Math.max(0, game.session), ...fields });

/** The named operations of the HTTP API. `bet` is a bet's name. */
export const op = {
  sit: () => inGame("sit"),
  leave: () => inGame("leave"),
  bet: (bet, amount) => inGame("bet", { bet, amount }),
  /** Several bets, all or none. Each stake is [bet, amount]. */
  bets: (stakes) => inGame("bets", { bets: stakes.map(([bet, amount]) => ({ bet, amount })) }),
  reduce: (bet, amount) => inGame("take_down", { bet, amount }),
  takeDown: (bet) => inGame("take_down", { bet }),
  call: (bet, isOn) => inGame("call", { bet, working: isOn ? "on" : "off" }),
  passDice: () => inGame("pass_dice"),
  ready: () => inGame("ready"),
  roll: () => inGame("roll"),
  rebuy: () => ({ op: "rebuy" }),
  endGame: () => ({ op: "end_game" }),
  setLocked: (isLocked) => ({ op: isLocked ? "lock" : "unlock" }),
  setPaused: (isPaused) => ({ op: isPaused ? "pause" : "resume" }),
};

const keyOf = (bet) => game.betKeys.get(bet);
/** The operations that are open to guests, in the form that they sign (docs/protocol.md 11.8). */
const PROTOCOL_FORMS = {
  sit: ({ session }) => [2, session],
  leave: ({ session }) => [3, session],
  bet: ({ session, bet, amount }) => [4, session, ...keyOf(bet), amount],
  take_down: ({ session, bet, amount }) =>
    amount === undefined ? [6, session, ...keyOf(bet)] : [5, session, ...keyOf(bet), amount],
  call: ({ session, bet, working }) => [7, session, ...keyOf(bet), working === "on" ? 1 : 2],
  ready: ({ session }) => [8, session],
  roll: ({ session }) => [9, session],
  pass_dice: ({ session }) => [10, session],
  bets: ({ session, bets }) => [
    15,
    session,
    bets.map(({ bet, amount }) => [...keyOf(bet), amount]),
  ],
  rebuy: () => [16],
};

/** Return a named operation in the form that a guest signs. */
export const toProtocol = (operation) => PROTOCOL_FORMS[operation.op](operation);

let outbox = [];
let isSending = false;
let resultChecks = Promise.resolve();
let lastResultHeight = 0; // The newest block that accepted an operation from this page.

/** Submit operations. Resolves to their block's height, or shows the refusal and resolves to 0. */
export function submit(operations) {
  // Check now: operations built from a fallback's state may be signed after the host is back.
  if (!guest.isApproved(game)) {
    toast(fill(TEXT.seat.notApproved, game));
    return Promise.resolve(0);
  }
  return new Promise((resolve) => {
    outbox.push({ operations: isOwner ? operations : operations.map(toProtocol), resolve });
    if (!isSending) flushOutbox();
  });
}

async function flushOutbox() {
  isSending = true;
  while (outbox.length) {
    const batch = outbox;
    outbox = [];
    const operations = batch.flatMap((entry) => entry.operations);
    const { chain } = game;
    const heightBefore = Math.max(game.height, lastResultHeight);
    const reply = isOwner
      ? await request("POST", "operations", operations)
      : await guest.submit(() => game, operations);
    let offset = 0;
    for (const { operations, resolve } of batch) {
      const results = Array.isArray(reply)
        ? reply.slice(offset, (offset += operations.length))
        : [{ refused: reply.error || TEXT.blocked.disconnected }];
      const refusal = results.map((result) => result.refused).find(Boolean);
      if (refusal) toast(refusal);
      const height = refusal ? 0 : Math.max(...results.map((result) => result.height));
      if (chain === game.chain) lastResultHeight = Math.max(lastResultHeight, height);
      resolve(height);
    }
    // One at a time, or slow proofs would use up the browser's connections and block the next bet.
    if (Array.isArray(reply))
      resultChecks = resultChecks.finally(() => verifyResults(chain, reply, heightBefore));
  }
  isSending = false;
}

/** Forget the heights of earlier results, because they are from another table or a fallback. */
export function forgetResults() {
  lastResultHeight = 0;
}

/** Drop the operations that have not been sent yet. */
export function dropOutbox() {
  for (const { resolve } of outbox.splice(0)) resolve(0);
}
