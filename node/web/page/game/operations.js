/** @file Builds operations (docs/api.md) and submits them in batches that fit an action. */

import { refusalOf } from "../lib/format.js";
import { game, redraw } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import * as guest from "../net/guest.js";
import { sendOperations } from "../net/requests.js";
import { t } from "../texts/catalog.js";
import { betKey } from "../verify/bets.js";
import { GUEST_LIMITS, OWNER_LIMITS } from "./action_limits.js";
import { verifyResults } from "./checks.js";
import { feedback } from "./feedback.js";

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

/** @typedef {"default" | "on" | "off"} Call Whether a bet works. The default depends on the roll. */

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
  /** @param {string} bet @param {Call} working */
  call: (bet, working) => forRoll("call", { bet, working }),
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
const keyOf = (bet) => betKey(game, bet);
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
  call: ({ session, bet, working }) => [
    7,
    session,
    ...keyOf(bet),
    { default: 0, on: 1, off: 2 }[working],
  ],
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

/** @typedef {Pick<Api<"OperationResult">, "height" | "refused"> & {code?: number}} Result */
/**
 * @typedef {object} Entry An operation that the player has submitted.
 * @property {Operation & {session?: number, roll?: number}} operation
 * @property {Promise<Result>} result
 * @property {(result: Result) => void} resolve
 */

const LIMITS = isOwner ? OWNER_LIMITS : GUEST_LIMITS;
const WAITING_MS = 1_500; // After this time without a result, the page says that a tap is waiting.
const NEXT_TABLE_MS = 5_000; // How long a node may take to open the next table.
/** Repeating one of these for the same roll changes nothing, but uses up a guest's share. */
const IDEMPOTENT = ["ready", "roll"];

// Receipt codes, as in node/game/receipts.py.
const ALREADY_SEATED = 9;
const GAME_CODES = 100;
/** @type {Record<string, number[]>} The codes about chips, by their key in `plain.refused`. */
const CHIP_CODES = { bet: [12, 17], amount: [13, 14, 37], topUp: [50, 51, 52] };

/** The operations on their way to the table. Only this module writes it. */
export const sending = {
  /** The number of taps that have had no result for `WAITING_MS` or longer. */
  waitingTaps: 0,
  /** @type {Entry[]} The operations that have not been sent, oldest first. */
  outbox: [],
  /** @type {?Entry} The newest operation, for as long as it has no result. */
  newest: null,
  /** @type {Promise<Result>[]} The results of all that the running event handler has submitted. */
  tap: [],
  isSending: false,
  /** @type {Promise<void>[]} For each of the latest batches, resolves once it has its results. */
  answered: [],
  resultChecks: Promise.resolve(),
  /** Ends the wait in `nextTable`. */
  onNextTable: () => {},
};

/**
 * Submit operations, which may take several actions. Resolves to the height of the last block with
 * one of them, or to 0 if one was refused. The page shows the refusal.
 *
 * @param {Operation[]} operations
 * @returns {Promise<number>}
 */
export async function submit(operations) {
  if (!sending.tap.length) queueMicrotask(sendTap);
  const awaited = operations.map(enqueue);
  sending.tap.push(...awaited);
  const results = await Promise.all(awaited);
  if (results.some((result) => result.refused)) return 0;
  return Math.max(0, ...results.map((result) => result.height));
}

/** @param {Operation} operation */
function enqueue(operation) {
  const isRepeated = JSON.stringify(sending.newest?.operation) === JSON.stringify(operation);
  if (sending.newest && isRepeated && IDEMPOTENT.includes(operation.op))
    return sending.newest.result;
  const entry = /** @type {Entry} */ ({ operation });
  entry.result = new Promise((resolve) => (entry.resolve = resolve));
  sending.outbox.push(entry);
  sending.newest = entry;
  return entry.result;
}

/** @param {Entry} entry @param {Result} result */
function settle(entry, result) {
  if (entry === sending.newest) sending.newest = null;
  entry.resolve(result);
}

/** Send what one tap has submitted. Once all of it has a result, say what did not go through. */
async function sendTap() {
  const awaited = sending.tap;
  sending.tap = [];
  if (!sending.isSending) flushOutbox();
  const timer = setTimeout(() => countWaitingTap(awaited), WAITING_MS);
  const results = await Promise.all(awaited);
  clearTimeout(timer);
  const refusals = results.filter((result) => result.refused);
  if (!refusals.length) return;
  // A reason without a block comes first, because it may say that the outcome is unknown.
  const reason = refusalText(refusals.find(({ height }) => !height) ?? refusals[0]);
  const [total, count] = [results.length, results.length - refusals.length];
  feedback.say(count ? t("table.partlyRefused", { count, total, reason }) : reason);
}

/**
 * Return the sentence for a refusal. A match replaces those that use the casino's words.
 *
 * @param {Result} result
 */
function refusalText({ refused, code = 0 }) {
  const key =
    code >= GAME_CODES
      ? "bet"
      : Object.keys(CHIP_CODES).find((key) => CHIP_CODES[key].includes(code));
  return game.view.match && key ? t(`plain.refused.${key}`) : refused;
}

/** @param {Promise<Result>[]} results */
async function countWaitingTap(results) {
  sending.waitingTaps += 1;
  redraw();
  await Promise.all(results);
  sending.waitingTaps -= 1;
  redraw();
}

/**
 * Send the batches in order, without waiting for results, so that one that a cheater holds back does
 * not hold back the next. Only what a node has is protected by the inclusion rule, so a tap stays
 * here only while the node takes no more.
 */
async function flushOutbox() {
  sending.isSending = true;
  try {
    for (let batch = takeBatch(); batch.length; batch = takeBatch()) {
      sending.answered.push(sendBatch(batch).catch((error) => failEntries(batch, error)));
      if (sending.answered.length === LIMITS.ahead) await sending.answered.shift();
    }
  } catch (error) {
    failEntries(sending.outbox.splice(0), error);
  }
  sending.isSending = false;
}

/**
 * Give operations a result after an exception, which a server's malformed value can cause.
 *
 * @param {Entry[]} entries
 * @param {unknown} error
 */
function failEntries(entries, error) {
  for (const entry of entries) settle(entry, { height: 0, refused: t("table.outcomeUnknown") });
  reportError(error);
}

/** Remove and return as many of the oldest operations in the outbox as fit into one action. */
function takeBatch() {
  const { outbox } = sending;
  // The table would refuse these too, but the bets for the next roll would wait behind them.
  while (outbox.length && isForPastRoll(outbox[0].operation))
    settle(/** @type {Entry} */ (outbox.shift()), { height: 0, refused: t("table.tooLate") });
  const operations = outbox.map((entry) => entry.operation);
  let count = 1;
  while (count < operations.length && fitsOneAction(operations.slice(0, count + 1))) count += 1;
  return outbox.splice(0, count);
}

/** @param {Entry["operation"]} operation */
const isForPastRoll = ({ session, roll = 0 }) =>
  session === game.view.session && roll > 0 && roll <= game.view.rolls;

/** @param {Operation[]} operations */
function fitsOneAction(operations) {
  if (isOwner) return operations.length <= OWNER_LIMITS.operations;
  const counts = operations.map((each) => (each.op === "bets" ? each.bets.length : 1));
  return (
    counts.reduce((sum, count) => sum + count) <= GUEST_LIMITS.operations &&
    guest.actionBytes(operations.map(toProtocol)) <= GUEST_LIMITS.bytes
  );
}

/**
 * Submit a batch, and give each operation its result.
 *
 * @param {Entry[]} batch
 */
async function sendBatch(batch) {
  const operations = batch.map((entry) => entry.operation);
  const [state, previous] = [game, sending.answered.at(-1)];
  /** @type {Submitted} */
  const {
    results: reply,
    envelope,
    seq = state.view.seq + 1,
  } = isOwner
    ? { results: await sendOperations(operations) }
    : await guest.submit(state, operations.map(toProtocol));
  await previous; // The node may answer in any order, but taps get their results in theirs.
  // The owner's node closes its table before it shows the next one.
  if (reply.code === "no_table" && game.chain === state.chain) await nextTable();
  const error = Array.isArray(reply)
    ? t("table.outcomeUnknown")
    : movedText(state, seq) || reply.error;
  const failure = { height: 0, refused: error || t("table.blocked.disconnected") };
  batch.forEach((entry, i) => {
    const result = Array.isArray(reply) && reply[i];
    if (!result) settle(entry, failure);
    else settle(entry, resultOf(entry.operation, result));
  });
  // One at a time, so that the proof of the seat is requested only once.
  if (envelope && Array.isArray(reply))
    sending.resultChecks = sending.resultChecks.finally(() =>
      verifyResults(state, envelope, operations, reply),
    );
}

/**
 * Return the result of an operation as the page shows it. A request for a seat has succeeded if the
 * player already has one: the node, another tab or an earlier request may have been faster.
 *
 * @param {Operation} operation
 * @param {Api<"OperationResult">} result
 * @returns {Result}
 */
function resultOf(operation, result) {
  const hasSeat = operation.op === "sit" && result.code === ALREADY_SEATED;
  return { ...result, height: Number(result.height), refused: hasSeat ? "" : refusalOf(result) };
}

/** @returns {Promise<void>} Resolves once the page shows another table, or should have. */
const nextTable = () =>
  new Promise((resolve) => {
    sending.onNextTable = resolve;
    setTimeout(resolve, NEXT_TABLE_MS);
  });

/**
 * Return what has become of an action without a result, or "" if the page is still at its table.
 *
 * @param {Game} state The game model from which the action was built.
 * @param {number} seq The lowest sequence number that it can have. A move carries these numbers.
 */
function movedText(state, seq) {
  if (state.chain === game.chain) return "";
  if (state.gameId !== game.gameId) return t("table.previousGame");
  const isDropped = game.lastHeights.has(state.chain) && game.view.seq < seq;
  return t(isDropped ? "table.moved.tapDropped" : "table.moved.tapUnanswered");
}

/**
 * Drop the operations that have not been sent yet, because their table is gone.
 *
 * @param {Game} before The last game model of that table.
 */
export function dropOutbox(before) {
  for (const entry of sending.outbox.splice(0))
    settle(entry, { height: 0, refused: movedText(before, Infinity) });
  sending.newest = null;
  sending.onNextTable();
}
