/** @file Builds operations (docs/api.md) and submits them, in batches if they queue up. */

import { verifyResults } from "../screens/table/checks.js";
import { TEXT } from "../screens/table/texts.js";
import { betKey } from "../verify/bets.js";
import { isOwner, request, retryDelay } from "./api.js";
import { toast } from "./dialog.js";
import * as guest from "./guest.js";
import { game } from "./store.js";

/**
 * @template {Operation["op"]} Name
 * @typedef {Extract<Operation, {op: Name}>} Named
 */
/**
 * @typedef {<N extends Operation["op"]>(name: N, fields?: Partial<Named<N>>) => Operation} Builder
 */

/** @type {Builder} */
const inGame = (name, fields = {}) =>
  /** @type {never} */ ({ op: name, session: Math.max(0, game.view.session), ...fields });
/**
 * The table refuses such an operation once the roll on the screen is over. 0 would be any roll.
 *
 * @type {Builder}
 */
const forRoll = (name, fields = {}) =>
  inGame(name, { roll: Math.max(1, game.view.rolls + 1), ...fields });

/** The named operations of the HTTP API. `bet` is a bet's name. */
export const op = {
  sit: () => inGame("sit"),
  leave: () => inGame("leave"),
  /** @param {string} bet @param {number} amount */
  bet: (bet, amount) => forRoll("bet", { bet, amount }),
  /**
   * Several bets, all or none. Each stake is [bet, amount].
   *
   * @param {[string, number][]} stakes
   */
  bets: (stakes) => forRoll("bets", { bets: stakes.map(([bet, amount]) => ({ bet, amount })) }),
  /** @param {string} bet @param {number} amount */
  reduce: (bet, amount) => forRoll("take_down", { bet, amount }),
  /** @param {string} bet */
  takeDown: (bet) => forRoll("take_down", { bet }),
  /** @param {string} bet @param {boolean} isOn */
  call: (bet, isOn) => forRoll("call", { bet, working: isOn ? "on" : "off" }),
  passDice: () => forRoll("pass_dice"),
  ready: () => forRoll("ready"),
  /** @param {boolean} stay */
  stayReady: (stay) => inGame("ready", { stay, roll: 0 }),
  roll: () => forRoll("roll"),
  /** @returns {Operation} */
  rebuy: () => ({ op: "rebuy" }),
  /** @returns {Operation} */
  endGame: () => ({ op: "end_game" }),
  /** @param {boolean} isLocked @returns {Operation} */
  setLocked: (isLocked) => ({ op: isLocked ? "lock" : "unlock" }),
  /** @param {boolean} isPaused @returns {Operation} */
  setPaused: (isPaused) => ({ op: isPaused ? "pause" : "resume" }),
};

/**
 * @template {Operation["op"]} Name
 * @typedef {{[K in keyof Named<Name>]-?: NonNullable<Named<Name>[K]>}} Signed As `op` builds it.
 */

/** @typedef {(operation: Operation) => Encodable[]} Form */

/** @param {string} bet */
const keyOf = (bet) => betKey(game.game, bet);
/**
 * The operations that are open to guests, in the form that they sign (PROTOCOL 11.8).
 *
 * @type {{[Name in Operation["op"]]?: (operation: Signed<Name>) => Encodable[]}}
 */
const PROTOCOL_FORMS = {
  sit: ({ session }) => [2, session],
  leave: ({ session }) => [3, session],
  bet: ({ session, bet, amount }) => [4, session, ...keyOf(bet), amount],
  take_down: ({ session, bet, amount }) =>
    amount === undefined ? [6, session, ...keyOf(bet)] : [5, session, ...keyOf(bet), amount],
  call: ({ session, bet, working }) => [7, session, ...keyOf(bet), working === "on" ? 1 : 2],
  ready: ({ session, stay }) => [8, session, stay == null ? 0 : stay ? 1 : 2],
  roll: ({ session }) => [9, session],
  pass_dice: ({ session }) => [10, session],
  bets: ({ session, bets }) => [15, session, bets.map((part) => [...keyOf(part.bet), part.amount])],
  rebuy: () => [16],
};

/**
 * Return a named operation in the form that a guest signs.
 *
 * @param {Operation & {roll?: number}} operation
 * @returns {Encodable[]}
 */
export const toProtocol = (operation) =>
  /** @type {Form} */ (PROTOCOL_FORMS[operation.op])(operation).concat(operation.roll ?? []);

/** @type {{operations: Operation[], resolve: (height: number) => void}[]} */
let outbox = [];
let isSending = false;
const ACTIONS_AHEAD_MAX = 16; // A node accepts no more actions, and keeps no more results.
/** @type {Promise<void>[]} For each of the latest batches, resolves once it has its results. */
const answered = [];
let resultChecks = Promise.resolve();

/**
 * Submit operations. Resolves to their block's height, or shows the refusal and resolves to 0.
 *
 * @param {Operation[]} operations
 * @returns {Promise<number>}
 */
export function submit(operations) {
  return new Promise((resolve) => {
    outbox.push({ operations, resolve });
    if (!isSending) flushOutbox();
  });
}

/**
 * Send one batch at a time, which keeps the taps in order. The node replies within 0.4 s, with or
 * without results, so a batch that a cheater holds back does not hold back the next.
 */
async function flushOutbox() {
  isSending = true;
  while (outbox.length) {
    const batch = outbox;
    outbox = [];
    const operations = batch.flatMap((entry) => entry.operations);
    const state = game;
    const submitted = isOwner
      ? await submitAsOwner(operations)
      : await guest.submit(game, operations.map(toProtocol));
    // One request at a time waits for results, because a browser has only six connections.
    const turn = answered.at(-1) ?? Promise.resolve();
    answered.push(turn.then(() => answer(batch, state, submitted)).catch(reportError));
    if (answered.length === ACTIONS_AHEAD_MAX) await answered.shift();
  }
  isSending = false;
}

/** @param {Operation[]} operations @returns {Promise<Submitted>} */
async function submitAsOwner(operations) {
  const key = crypto.getRandomValues(new BigUint64Array(1))[0];
  const reply = await request("POST", `operations?key=${key}`, operations);
  const askAgain = async () => {
    // A table without a quorum can take longer than a request may.
    for (; ; await retryDelay()) {
      const results = await request("GET", `operations/${key}`);
      if (results.error !== "" || game.connectionError) return results;
    }
  };
  return { reply, askAgain };
}

/**
 * Wait for a batch's results, and give each tap its own.
 *
 * @param {typeof outbox} batch
 * @param {Game} state The game model when it was submitted.
 * @param {Submitted} submitted
 */
async function answer(batch, state, { reply: first, askAgain, envelope }) {
  const reply = askAgain && Array.isArray(first) && !first.length ? await askAgain() : first;
  let offset = 0;
  for (const { operations, resolve } of batch) {
    const results = Array.isArray(reply)
      ? reply.slice(offset, (offset += operations.length))
      : [{ height: 0, refused: reply.error || TEXT.blocked.disconnected }];
    const refusal = results.map((result) => result.refused).find(Boolean);
    if (refusal) toast(refusal);
    resolve(refusal ? 0 : Math.max(0, ...results.map((result) => result.height)));
  }
  const operations = batch.flatMap((entry) => entry.operations);
  // One at a time, so that the proof of the seat is requested only once.
  if (envelope && Array.isArray(reply))
    resultChecks = resultChecks.finally(() => verifyResults(state, envelope, operations, reply));
}

/** Drop the operations that have not been sent yet. */
export function dropOutbox() {
  for (const { resolve } of outbox.splice(0)) resolve(0);
}
