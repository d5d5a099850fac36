/** @file Verifies rolls and receipts from the node against quorum signatures (verify/finality.js). */

import { total } from "../lib/total.js";
import { identity } from "../net/guest.js";
import { askOnce } from "../net/requests.js";
import { genesisValidators } from "../verify/finality.js";
import { areListed } from "../verify/lineage.js";
import { diceFromProof, digest, fromHex, toHex } from "../verify/proof.js";

const workerScript = new Blob([self.loader.read("worker.js")], { type: "text/javascript" });
const worker = new Worker(URL.createObjectURL(workerScript), { type: "module" });
/** Resolves if the browser cannot run the worker. */
const workerFailure = new Promise((resolve) => (worker.onerror = resolve));
const requests = {
  /** @type {Map<number, (result: Verdict) => void>} By request id. */
  resolvers: new Map(),
  lastRequestId: 0,
};

/** @param {MessageEvent<[number, Verdict]>} event */
worker.onmessage = ({ data: [id, result] }) => {
  requests.resolvers.get(id)?.(result);
  requests.resolvers.delete(id);
};

/**
 * Verify a claim for the viewer of a state. The proof of the seat and the validators is requested
 * only if the worker needs it. If the verdict still has `needsSeatProof`, nothing was checked.
 *
 * @param {ProvedState} state
 * @param {Claim} claim
 * @returns {Promise<Verdict>}
 */
export async function verifyClaim(
  { chain, descriptor, view: { me: slot }, hasUnknownDealers },
  claim,
) {
  if (hasUnknownDealers) return { needsSeatProof: true }; // Their signatures prove nothing.
  const viewer = { chain, descriptor, slot, identity };
  /** @type {(seatProof: object) => Promise<Verdict>} */
  const ask = (seatProof) =>
    new Promise((resolve) => {
      requests.resolvers.set(++requests.lastRequestId, resolve);
      workerFailure.then(() => resolve({ needsSeatProof: true }));
      worker.postMessage([requests.lastRequestId, viewer, claim, seatProof]);
    });
  const verdict = await ask({});
  if (!verdict.needsSeatProof) return verdict;
  return ask(await askOnce("seat_proof", { chain, slot }));
}

/**
 * Resolve to true if a block has exactly this signed action and accepted the operations at these
 * positions in it, or to null if a proof is unavailable.
 *
 * @param {ProvedState} state
 * @param {Partial<Api<"OperationResult">>} result The action's first result.
 * @param {Bytes} envelope
 * @param {number[]} positions
 */
export async function verifyAccepted(state, { height = 0, proof }, envelope, positions) {
  if (!proof) return null;
  const { needsSeatProof, codes } = await verifyClaim(state, { proof, height, envelope });
  return needsSeatProof ? null : positions.every((position) => codes?.[position] === 0);
}

/**
 * Return the parts of a `PayoutProof` that prove this roll for this slot, or null if one is missing.
 *
 * @param {Partial<Api<"PayoutProof">>} offered
 * @param {Roll} roll
 * @param {number} slot
 */
function partsFor({ proof, account_proof: account, origin }, { serial, number }, slot) {
  const secrets = proof?.rolls?.find((roll) => roll.session === serial && roll.number === number);
  const hasAccount = slot < 0 || (account?.slot === slot && account.height === proof?.height);
  if (!proof || !secrets || !hasAccount) return null;
  return {
    proof: proof.block,
    account: account?.leaf ?? "",
    origin,
    secrets: fromHex(secrets.proof),
  };
}

/**
 * Request the proofs of a roll for the viewer, and with `payouts` the roll itself.
 *
 * @param {ProvedState} state
 * @param {Pick<Roll, "serial" | "number">} roll
 * @returns {Promise<Partial<Api<"PayoutProof">>>}
 */
export const askForRoll = ({ chain, view }, { serial, number }, payouts = false) =>
  askOnce("payout_proof", { chain, session: serial, roll: number, slot: view.me, payouts });

/**
 * Return the reason that a reply gives for a missing proof.
 *
 * @param {Partial<Api<"PayoutProof">>} reply
 * @returns {Gap}
 */
export const gapOf = ({ gap, keepers }) => ({
  gap,
  keepers: Array.isArray(keepers) ? keepers.map(String) : [],
});

/**
 * Verify that a displayed roll and the viewer's net win on it match a final block.
 *
 * @param {ProvedState} state It has the proofs of the latest roll. Others are requested.
 * @param {Roll} roll The roll as the node reported it.
 * @returns {Promise<{isValid: ?boolean, house?: ?string, secrets?: Bytes, height?: number,
 *   reason?: Gap}>}
 *   `isValid` is null if a proof is unavailable or unreadable. `house` is a name if one validator
 *   made the roll alone. `height` is that of the block. `reason` explains a missing proof.
 */
export const verifyRoll = (state, roll) =>
  compareWithProof(state, roll).catch(() => ({ isValid: null }));

/** Return the slot whose account a payout has changed. @param {Roll["payouts"][number]} payout */
const memberOf = ({ member, player }) => member ?? player;

/** @type {typeof verifyRoll} Rejects if the node's reply is malformed. */
async function compareWithProof(state, roll) {
  const { serial, number, dice, payouts } = roll;
  const slot = state.view.me;
  const offered = partsFor(state, roll, slot) ? state : await askForRoll(state, roll);
  const parts = partsFor(offered, roll, slot);
  if (!parts) return { isValid: null, reason: gapOf(offered) };
  // A fallback could otherwise pass its own dice off as those of an earlier table that it made up.
  const earlier = parts.origin && genesisValidators(fromHex(parts.origin.descriptor));
  if (earlier && state.server.url && !areListed(earlier, state.founding_keys))
    return { isValid: null };
  const { needsSeatProof, rolls, house, height } = await verifyClaim(state, parts);
  const signed = rolls?.find((settled) => settled.serial === serial && settled.number === number);
  if (needsSeatProof || signed?.chips === null) return { isValid: null };
  const own = payouts.filter((payout) => memberOf(payout) === slot).map(({ chips }) => chips);
  // The comparisons below would take "1" for 1, but the page would show the dice 1 and "1" as 11.
  const numbers = [...dice, ...payouts.flatMap((payout) => [payout.player, payout.chips])];
  const isValid =
    numbers.every(Number.isSafeInteger) &&
    Number.isSafeInteger(total(own.map(Math.abs))) && // Or else a sum would depend on its order.
    signed?.seed === toHex(digest("roll", parts.secrets)) &&
    String(signed.dice) === String(dice) &&
    String(diceFromProof(parts.secrets, roll)) === String(dice) &&
    signed.chips === total(own);
  // The proof covers one account, but a restored seat also shows the results of earlier ones.
  const isCovered = payouts.every(
    (payout) => !payout.chips || (payout.player === slot) === (memberOf(payout) === slot),
  );
  if (isValid && !isCovered) return { isValid: null, reason: { gap: "restored" } };
  const sharedHouse = state.view.has_one_operator ? "" : null; // Its computers have many names.
  return { isValid, house: house ?? sharedHouse, height, secrets: parts.secrets };
}
