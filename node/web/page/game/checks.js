/** @file Verifies the node's rolls and results against the table's signatures. */

import { nameInSentence } from "../lib/format.js";
import { game, redraw } from "../lib/store.js";
import { isBigScreen, isOwner } from "../lib/viewer.js";
import { t } from "../texts/catalog.js";
import { withVerifiedBets } from "../verify/bets.js";
import { genesisValidators } from "../verify/finality.js";
import { areListed, includesBlock, lineageOf } from "../verify/lineage.js";
import { manifestOf } from "../verify/manifest.js";
import { diceFromProof, fromHex, toHex } from "../verify/proof.js";
import { hasFailedCheck, reportFailedCheck } from "./failure.js";
import { feedback } from "./feedback.js";
import { buildGame } from "./model.js";
import { verifyAccepted, verifyClaim, verifyRoll } from "./proofs.js";
import { outcomeOf } from "./rolls.js";

/** @typedef {{chain: string, descriptor: Bytes, validatorSet: ValidatorSet, first: Validators}} GuestTable */

/**
 * @typedef {BlockId & {number: number, dice: number[], session: number, serial?: number,
 *   server: Server}} EarlyRoll
 */

const VERIFIED_REDRAW_MS = 150;

/** What the page has verified so far. Only this module writes it. */
export const checks = {
  /** @type {Game["rollValidity"]} */
  rollValidity: new Map(),
  /** @type {Map<string, BlockId>} The block that has proven each valid roll, by `rollKey`. */
  rollBlocks: new Map(),
  /** @type {Map<string, Gap>} Why each unchecked roll has no proof, by `rollKey`. */
  rollGaps: new Map(),
  isVerifying: false,
  /** @type {Timer} Draws a new check mark if no state update does so first. */
  verifiedRedrawTimer: undefined,
  /**
   * The guest's table, verified from the table id.
   *
   * @type {?GuestTable}
   */
  table: null,
  /** @type {?{chain: string, manifest: ?Manifest}} The current table's manifest. */
  described: null,
  requestedHeight: 0, // The table's height when the validators' proof was last requested.
  /**
   * The dice that a node has shown and whose settlement has not arrived, oldest first.
   *
   * @type {EarlyRoll[]}
   */
  earlyRolls: [],
  /**
   * Whether a verified block has accepted each of the guest's operations; null without proof.
   *
   * @type {WeakMap<Operation, ?boolean>}
   */
  operationValidity: new WeakMap(),
};

/** How many rolls the strip above the felt shows. The page verifies each of them. */
export const historyRolls = () => (isBigScreen ? 12 : 7);

/**
 * Return the key of a roll in `RollValidity`. It has all that is verified, so that a node cannot
 * change a roll and keep its check mark.
 *
 * @param {Partial<Roll>} [roll]
 */
export const rollKey = ({ serial, number, dice, payouts } = {}) =>
  JSON.stringify([serial, number, dice, payouts, game?.view.me]);

/**
 * Return the game model for a node's state. The owner's node has verified everything itself. For a
 * guest, the bets, their limits and the validators are those that the page has verified.
 *
 * Throws an Error with a message for the player if the descriptor does not belong to the table.
 *
 * @param {TableState} state
 */
export function checkedGame(state) {
  const { chain } = state;
  if (!isOwner && checks.table?.chain !== chain) {
    const descriptor = fromHex(state.descriptor);
    const first = genesisValidators(descriptor);
    if (toHex(first.table) !== chain) throw new Error(t("table.trust.wrongRules"));
    checks.table = { chain, descriptor, validatorSet: first, first };
    checks.requestedHeight = 0;
  }
  const descriptor = checks.table?.descriptor ?? fromHex(state.descriptor);
  const lineage = lineageOf(chain, descriptor);
  const checked = { ...lineage, verificationFailed: hasFailedCheck(lineage.gameId) };
  if (checks.described?.chain !== chain)
    checks.described = { chain, manifest: manifestOf(descriptor) };
  const { manifest } = checks.described;
  if (!checks.table) return { ...buildGame(state, manifest), ...checked };
  const { validatorSet, first } = checks.table;
  if (state.view.epoch > validatorSet.epoch) verifyValidators(checks.table, state);
  const hasUnknownDealers = Boolean(state.server.url) && !areListed(first, state.founding_keys);
  return {
    ...buildGame(withVerifiedBets(state, descriptor, manifest), manifest),
    ...checked,
    validatorSet,
    hasUnknownDealers,
  };
}

/**
 * Follow the changes of validators.
 *
 * @param {GuestTable} verified
 * @param {TableState} state
 */
async function verifyValidators(verified, state) {
  if (state.view.height === checks.requestedHeight) return;
  checks.requestedHeight = state.view.height;
  const { newestSet, invalid } = await verifyClaim(state, { epoch: state.view.epoch });
  if (verified !== checks.table) return;
  if (invalid !== undefined) reportFailedCheck();
  if (!newestSet) return;
  game.validatorSet = verified.validatorSet = newestSet;
  redraw();
}

/**
 * Set `game.earlyRoll`, and report a node whose dice differ from those that were shown early.
 *
 * Early dice have no proof. They are compared with the settled roll, which `verifyRecentRolls`
 * verifies. They stay on the page if the node restarts or another node takes over. They also bind
 * a table that continues from the block at which they were shown, or from a later one.
 *
 * @param {Api<"DiceMessage">} [message] The next roll, which may be ahead of the state.
 */
export function trackEarlyRoll(message) {
  const { chain, recentRolls, server, view } = game;
  const { session } = view;
  const { height } = message ?? view;
  const received = message ?? view.early_roll;
  // The serial number of a settled roll is verified, so it takes precedence.
  const serial = (recentRolls.at(-1) ?? received)?.serial;
  const next = { number: game.view.rolls + 1, dice: received?.dice };
  /** @param {{number: number}} roll */
  const shownAs = ({ number }) =>
    checks.earlyRolls.find(
      (roll) =>
        includesBlock(game, roll) &&
        roll.number === number &&
        (serial === undefined ? roll.session === session : roll.serial === serial),
    );
  if ((message || game.rolling) && next.dice && !shownAs(next))
    checks.earlyRolls = [
      ...checks.earlyRolls,
      { ...next, dice: next.dice, chain, height, session, serial, server },
    ].slice(-historyRolls());
  /** @param {{number: number, dice?: number[]}} roll */
  const differs = (roll) =>
    roll.dice && JSON.stringify((shownAs(roll) ?? roll).dice) !== JSON.stringify(roll.dice);
  if (!game.verificationFailed && [...recentRolls, next].some(differs)) reportFailedCheck();
  const settled = recentRolls.map(shownAs);
  checks.earlyRolls = checks.earlyRolls.filter((roll) => !settled.includes(roll));
  const early = shownAs(next);
  // A state can be older than the dice. Another server's word must not keep the guest from betting.
  if (early?.server === server && view.height < early.height && !view.ended) game.rolling = true;
  game.earlyRoll = early
    ? {
        ...early,
        game: game.game,
        manifest: game.manifest,
        outcome: outcomeOf(early.dice, game.pointNumbers, game.point),
      }
    : null;
}

/** Verify the unverified rolls in the history, newest first. */
export async function verifyRecentRolls() {
  if (checks.isVerifying) return;
  checks.isVerifying = true;
  const nextUnverified = () =>
    game.recentRolls
      .slice(-historyRolls())
      .findLast((roll) => !checks.rollValidity.has(rollKey(roll)));
  for (let roll = nextUnverified(); roll; roll = nextUnverified()) await markRoll(roll);
  checks.isVerifying = false;
}

/**
 * Verify a roll, and record the result in `checks`.
 *
 * @param {Roll} roll
 */
export async function markRoll(roll) {
  const results = checks.rollValidity; // The map may be replaced during the await.
  const { chain } = game;
  const key = rollKey(roll);
  const { isValid, house, height = 0, reason } = await verifyRoll(game, roll);
  if (chain !== game.chain) return; // The proof may be from the next table.
  if (isValid === null && (results.get(key) ?? null) !== null) return;
  results.set(key, isValid && (typeof house === "string" ? { house } : true));
  if (isValid) checks.rollBlocks.set(key, { chain, height });
  if (reason) checks.rollGaps.set(key, reason);
  else checks.rollGaps.delete(key);
  if (isValid === false) reportFailedCheck();
  clearTimeout(checks.verifiedRedrawTimer);
  checks.verifiedRedrawTimer = setTimeout(redraw, VERIFIED_REDRAW_MS);
}

/**
 * Verify that a block has accepted the operations of a guest's action that the node says it has.
 *
 * @param {Game} state The game model when the action was signed. A later one may lack the seat.
 * @param {Bytes} envelope The signed action.
 * @param {Operation[]} operations Its operations, in their named form.
 * @param {Api<"OperationResult">[]} results The node's result for each of them.
 */
export async function verifyResults(state, envelope, operations, results) {
  const positions = [...operations.keys()].filter((position) => !results[position]?.refused);
  if (!positions.length || state.chain !== game.chain) return;
  const isAccepted = await verifyAccepted(state, results[0] ?? {}, envelope, positions);
  if (state.chain !== game.chain) return;
  if (isAccepted === false) reportFailedCheck();
  if (isAccepted === null)
    feedback.say(t("table.trust.receiptUnchecked", { name: nameInSentence(game.host) }));
  for (const position of positions) checks.operationValidity.set(operations[position], isAccepted);
  feedback.resultsChecked();
}

/** Let the rolls whose proofs were unavailable be verified again. */
export function retryUncheckedRolls() {
  checks.rollValidity = new Map([...checks.rollValidity].filter(([, isValid]) => isValid !== null));
}

/** After a change of tables, keep only the check marks of the rolls that were carried along. */
export function keepCarriedMarks() {
  checks.rollBlocks = new Map(
    [...checks.rollBlocks].filter(([, block]) => includesBlock(game, block)),
  );
  checks.rollValidity = new Map(
    [...checks.rollValidity].filter(([key]) => checks.rollBlocks.has(key)),
  );
}

export const cancelVerifiedRedraw = () => clearTimeout(checks.verifiedRedrawTimer);

/**
 * Verify a roll with the secrets that its sheet lists, and report a failure like any other.
 *
 * @param {Game} state
 * @param {{proof?: Bytes, dice: ?number[]}} entry What the node has sent for the sheet.
 * @param {Roll | undefined} roll It is missing if the node has not sent its payouts.
 * @param {Pick<Roll, "serial" | "number" | "game" | "manifest">} id
 * @returns {Promise<"valid" | "validAlone" | "unsigned" | "invalid" | "unavailable">}
 */
export async function checkListedRoll(state, entry, roll, id) {
  /** @type {Partial<Awaited<ReturnType<typeof verifyRoll>>>} */
  const { isValid, house, secrets } = roll ? await verifyRoll(state, roll) : {};
  const [proof, dice] = [entry.proof, roll?.dice ?? entry.dice];
  // After a change of table, the proof may be from the next game.
  if (!proof || !dice || state.chain !== game.chain) return "unavailable";
  const isListed = String(secrets ?? proof) === String(proof);
  const givesDice = String(diceFromProof(proof, { ...id, dice })) === String(dice);
  if (isValid === false || !isListed || !givesDice) {
    reportFailedCheck();
    return "invalid";
  }
  if (!isValid) return "unsigned";
  return typeof house === "string" ? "validAlone" : "valid";
}
