/** @file Builds operations (docs/api.md) and submits them, in batches if they queue up. */

import { verifyResults } from "../screens/table/checks.js";
import { TEXT } from "../screens/table/texts.js";
import { isOwner, request } from "./api.js";
import { toast } from "./dialog.js";
import * as guest from "./guest.js";
import { game } from "./store.js";

const inGame = (name, fields = {}) => ({ op: name, session: Math.max(0, game.session), ...fields });
/** The table refuses such an operation once the roll on the screen is over. */
const forRoll = (name, fields = {}) => inGame(name, { roll: game.rolls + 1, ...fields });

/** The named operations of the HTTP API. `bet` is a bet's name. */
export const op = {
  sit: () => inGame("sit"),
  leave: () => inGame("leave"),
  bet: (bet, amount) => forRoll("bet", { bet, amount }),
  /** Several bets, all or none. Each stake is [bet, amount]. */
  bets: (stakes) => forRoll("bets", { bets: stakes.map(([bet, amount]) => ({ bet, amount })) }),
  reduce: (bet, amount) => forRoll("take_down", { bet, amount }),
  takeDown: (bet) => forRoll("take_down", { bet }),
  call: (bet, isOn) => forRoll("call", { bet, working: isOn ? "on" : "off" }),
  passDice: () => forRoll("pass_dice"),
  ready: () => forRoll("ready"),
  stayReady: (stay) => inGame("ready", { stay, roll: 0 }),
  roll: () => forRoll("roll"),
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
  ready: ({ session, stay }) => [8, session, { true: 1, false: 2 }[stay] ?? 0],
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
export const toProtocol = (operation) =>
  PROTOCOL_FORMS[operation.op](operation).concat(operation.roll ?? []);

let outbox = [];
let isSending = false;
let resultChecks = Promise.resolve();

/** Submit operations. Resolves to their block's height, or shows the refusal and resolves to 0. */
export function submit(operations) {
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
    const [reply, envelope] = isOwner
      ? [await request("POST", "operations", operations)]
      : await guest.submit(game, operations.map(toProtocol));
    let offset = 0;
    for (const { operations, resolve } of batch) {
      const results = Array.isArray(reply)
        ? reply.slice(offset, (offset += operations.length))
        : [{ refused: reply.error || TEXT.blocked.disconnected }];
      const refusal = results.map((result) => result.refused).find(Boolean);
      if (refusal) toast(refusal);
      resolve(refusal ? 0 : Math.max(0, ...results.map((result) => result.height)));
    }
    // One at a time, or slow proofs would use up the browser's connections and block the next bet.
    if (envelope && Array.isArray(reply))
      resultChecks = resultChecks.finally(() => verifyResults(chain, envelope, operations, reply));
  }
  isSending = false;
}

/** Drop the operations that have not been sent yet. */
export function dropOutbox() {
  for (const { resolve } of outbox.splice(0)) resolve(0);
}
