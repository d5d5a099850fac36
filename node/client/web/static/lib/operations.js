/** @file Builds operations (docs/protocol.md 11.8) and submits them, in batches if they queue up. */

import { verifyResults } from "../screens/table/checks.js";
import { TEXT } from "../screens/table/texts.js";
import { isOwner, request } from "./api.js";
import { toast } from "./dialog.js";
import * as guest from "./guest.js";
import { game } from "./store.js";

/** The operations in protocol form. `key` is a bet's [kind, number]. */
export const op = {
  sit: () => [2, Math.max(0, game.session)],
  leave: () => [3, game.session],
  bet: (key, amount) => [4, game.session, ...key, amount],
  reduce: (key, amount) => [5, game.session, ...key, amount],
  takeDown: (key) => [6, game.session, ...key],
  working: (key, isOn) => [7, game.session, ...key, isOn ? 1 : 2],
  passDice: () => [10, game.session],
  /** Several bets, all or none. Each part is [kind, number, amount]. */
  bets: (parts) => [15, game.session, parts],
  ready: () => [8, game.session],
  roll: () => [9, game.session],
  rebuy: () => [16],
  admit: ({ join, stack, replaces }) => [20, join, stack, replaces],
  remove: (player) => [23, player],
  endGame: () => [24],
  setLocked: (isLocked) => [25, Number(isLocked)],
  setPaused: (isPaused) => [26, Number(isPaused)],
};

let outbox = [];
let isSending = false;
let resultChecks = Promise.resolve();
let lastResultHeight = 0; // The newest block that accepted an operation from this page.

/** Submit operations. Resolves to their block's height, or shows the refusal and resolves to 0. */
export function submit(operations) {
  // Ask now: operations built from a fallback's state may be signed after the host is back.
  if (!guest.askApproval(game)) {
    toast(TEXT.seat.notApproved);
    return Promise.resolve(0);
  }
  return new Promise((resolve) => {
    outbox.push({ operations, resolve });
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
