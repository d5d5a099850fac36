/** @file Reads the manifest with which a table describes a game from a package (PROTOCOL 17.4). */

import { PACKAGED, RULES_FIELD } from "./bet_codes.js";
import { decode } from "./cbor.js";

const PARAMS_FIELD = 6; // In the descriptor.
const FACES = [1, 2, 3, 4, 5, 6];

/** Return a table's parameters. @param {Bytes} descriptor @returns {Decoded[]} */
export const paramsOf = (descriptor) => decode(decode(descriptor)[PARAMS_FIELD]);

/**
 * Return the manifest in a table's descriptor, or null if the game is built in.
 *
 * @param {Bytes} descriptor
 * @returns {?Manifest}
 */
export function manifestOf(descriptor) {
  const choice = descriptor.length ? paramsOf(descriptor)[RULES_FIELD] : [];
  const [number, encoded] = choice.length ? decode(choice) : [];
  if (number !== PACKAGED) return null;
  /** @type {[string, string, Bytes, number, Bytes, [string, number][], Decoded[][]]} */
  const [name, , , dice, rolls, outcomes, kinds] = decode(encoded);
  /** @type {(kind: Decoded[]) => ManifestBet[]} */
  const betsOf = ([kind, group, range, bets]) =>
    bets.map((/** @type {Decoded[]} */ [bet, n, step]) => ({
      name: bet,
      kind,
      number: n,
      group,
      step,
      range,
    }));
  const listed = dice ? rollsOf(dice, rolls.length === FACES.length ** dice) : [];
  return {
    name,
    dice,
    names: outcomes.map(([outcome]) => outcome),
    weights: outcomes.map(([, weight]) => weight),
    rolls: new Map(listed.map((faces, position) => [String(faces), rolls[position]])),
    bets: new Map(kinds.flatMap(betsOf).map((bet) => [bet.name, bet])),
  };
}

/**
 * Return the rolls of `count` dice in the manifest's order.
 *
 * @param {number} count
 * @param {boolean} isOrdered Otherwise only the rolls with ascending faces are listed.
 * @returns {number[][]}
 */
function rollsOf(count, isOrdered) {
  if (!count) return [[]];
  return rollsOf(count - 1, isOrdered).flatMap((roll) =>
    FACES.filter((face) => isOrdered || face >= (roll.at(-1) ?? 1)).map((face) => [...roll, face]),
  );
}

/**
 * Return the name of a roll's outcome, or "" if the game is built in.
 *
 * @param {{manifest?: ?Manifest, dice: number[]}} roll
 */
export function outcomeName({ manifest, dice }) {
  if (!manifest) return "";
  const { rolls, names } = manifest;
  const rolled = rolls.get(String(dice)) ?? rolls.get(String([...dice].sort()));
  return names[(manifest.dice ? rolled : dice[0]) ?? -1] ?? "?";
}

/** Return true if a game draws its outcomes, and has no dice. @param {{manifest?: ?Manifest}} game */
export const isDrawn = ({ manifest }) => manifest?.dice === 0;

/** Return the dice that a roll shows. @param {{manifest?: ?Manifest, dice: number[]}} roll */
export const facesOf = (roll) => (isDrawn(roll) ? [] : roll.dice);
