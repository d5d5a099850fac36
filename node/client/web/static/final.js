/* What a table agreed on, from bytes alone (docs/protocol.md 4, 5 and 9.4): nobody who shows them has to
   be believed. Whatever does not hold is an error with the reason. */

import { decode, encode } from "./cbor.js";
import { verify } from "./ed25519.js";
import { digest, eight, toHex } from "./proof.js";
import { sha256 } from "./sha2.js";

const VOTE = 1;
const FINALIZE = 3;
const [SEAL, TAIL] = [1, 2];
const PROTOCOL = new TextEncoder().encode("bitcraps/1");
const EMPTY_ROOT = digest("merkle/root", eight(0));

const same = (one, other) => toHex(one) === toHex(other);
const keyId = (key) => sha256(key).slice(0, 8);

function need(holds, why) {
  if (!holds) throw new Error(why);
}

/** Return the root to which a path leads from a leaf: [number of leaves, its place, content, path]. */
function rootAbove([count, index, content, path]) {
  const siblings = [...path];
  let node = digest("merkle/leaf", content);
  need(index < count, "a leaf stands beside its tree");
  for (let [at, width] = [index, count]; width > 1; at >>= 1, width = Math.ceil(width / 2)) {
    if ((at ^ 1) >= width) continue;
    need(siblings.length, "a path is too short");
    const sibling = siblings.shift();
    node = digest("merkle/node", at & 1 ? [...sibling, ...node] : [...node, ...sibling]);
  }
  need(!siblings.length, "a path is too long");
  return digest("merkle/root", [...eight(count), ...node]);
}

/** Return who votes as a table begins. The hash of its terms is what the table is known by. */
export function foundersOf(terms) {
  const [, , , members, voters] = decode(terms);
  const table = digest("table", terms);
  return { table, epoch: 0, keys: voters.map((slot) => members[slot][1]), seed: table };
}

/** Return who votes behind the seal that a step leads over (`epoch-step`). */
export function nextVoters(voters, step) {
  const [view, height, time, parentView, parent, body, state, keys, count, path, tails, ...by] =
    decode(step);
  const order = voters.keys
    .map((key, index) => [toHex(digest("leader", [...voters.seed, ...keyId(key)])), index])
    .sort(([one], [other]) => (one < other ? -1 : 1));
  const hashOf = (at, above, [ownView, ownTime, ownBody], flag, receipts) =>
    digest(
      "block",
      encode([
        1,
        voters.table,
        voters.epoch,
        ownView,
        at,
        ownTime,
        ...above,
        order[ownView % order.length][1],
        flag,
        ownBody,
        state,
        receipts,
      ]),
    );
  const receipts = rootAbove([count, count - 1, encode(keys), path]);
  const seal = hashOf(height, [parentView, parent], [view, time, body], SEAL, receipts);
  let last = [view, seal];
  tails.forEach((tail, i) => {
    last = [tail[0], hashOf(height + 1 + i, last, tail, TAIL, EMPTY_ROOT)];
  });
  checkVotes(voters, [...by, FINALIZE, voters.epoch, ...last], ...last);
  return { table: voters.table, epoch: voters.epoch + 1, keys, seed: seal };
}

/** Check that a certificate holds the votes of a quorum that made the block of a view final. */
function checkVotes(voters, [signers, signatures, ...statement], view, hash) {
  const n = voters.keys.length;
  const quorum = n - Math.floor((n - 1) / 3);
  const vote = encode([FINALIZE, voters.epoch, view, hash]);
  need(same(encode(statement), vote), "the votes are for something else");
  const who = [...signers].flatMap((byte, i) =>
    [0, 1, 2, 3, 4, 5, 6, 7].filter((bit) => (byte >> bit) & 1).map((bit) => 8 * i + bit),
  );
  const fits = signers.length === Math.ceil(n / 8) && who.length === signatures.length;
  need(fits, "the votes are not those of the voters");
  need(who.length >= quorum, `${who.length} of ${n} voted, not ${quorum}`);
  const about = Uint8Array.of(...PROTOCOL, VOTE, ...voters.table);
  who.forEach((index, i) => {
    const key = voters.keys[index]; // a bit behind the last voter has none, and is an error below
    const headers = Uint8Array.of(0xa2, 1, 0x27, 4, 0x48, ...keyId(key));
    const signed = encode(["Signature1", headers, about, vote]);
    need(verify(key, signed, signatures[i]), "a vote is not signed by its voter");
  });
}

/** Return height and receipts root of a header that the voters of its epoch made final (`final-header`).

    What else a header says needs no look: a quorum has signed for it. */
function checkFinal(voters, [first, path, certificate]) {
  let hash = digest("block", first);
  for (const data of path) {
    need(same(decode(data)[7], hash), "a block builds on another one");
    hash = digest("block", data);
  }
  const [kind, epoch, view, voted, signers, signatures] = decode(certificate);
  checkVotes(
    voters,
    [signers, signatures, kind, epoch, view, voted],
    decode(path.at(-1) ?? first)[3],
    hash,
  );
  const header = decode(first);
  return { height: header[4], receipts: header[12] };
}

const [RECEIPT_FIELDS, ROLL_FIELDS] = [5, 15];

/** Return what a final block did: its rolls with the dice, their seed and each player's chips, won or
    lost, and how many operations of each player it took. `leaves` are under its receipts root, `proof` shows it final. */
export function readBlock(voters, [proof, leaves]) {
  const { height, receipts } = checkFinal(voters, proof);
  const [rolls, taken] = [[], {}];
  for (const leaf of leaves) {
    need(same(rootAbove(leaf), receipts), "a result is not the one that was agreed on");
    const values = decode(leaf[2]);
    if (typeof values[0] !== "number") continue; // who votes next
    if (values.length === RECEIPT_FIELDS) {
      const done = values[4].filter(([code]) => code === 0).length;
      taken[values[0]] = (taken[values[0]] ?? 0) + done;
    } else if (values.length === ROLL_FIELDS) {
      const chips = {};
      for (const [player, , , lost, profit, vig, rake] of values[10])
        chips[player] = (chips[player] ?? 0) + profit - rake - lost - vig;
      const seed = toHex(values[13]);
      rolls.push({ serial: values[1], number: values[2], dice: values[4], chips, seed });
    }
  }
  return { height, rolls, taken };
}
