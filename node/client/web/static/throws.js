/* One throw in words: what it showed and paid, and how its dice were made, worked out again here. */

import { checkRoll } from "./check.js";
import { die, h, signed } from "./draw.js";
import { total } from "./game.js";
import { listed, wordsOf } from "./moment.js";
import { ask } from "./node.js";
import { diceOf, fromHex, secretsOf, toHex } from "./proof.js";
import { TEXT, fill } from "./texts.js";

const proofs = new Map(); // what the node shows of a throw, by game and number

/** Return the proof of a throw; `refresh` is called when the node has shown it. */
function proofOf(serial, number, refresh) {
  const name = `rolls/${number}?game=${serial}`;
  if (!proofs.has(name)) {
    const shown = { dice: null, secrets: [], verdict: "" };
    proofs.set(name, shown);
    ask("GET", name).then((answer) => {
      if (answer.error === undefined) {
        shown.proof = fromHex(answer.proof);
        shown.dice = answer.dice;
        shown.secrets = secretsOf(shown.proof);
      } else {
        shown.verdict = answer.error || TEXT.why.lost;
        proofs.delete(name); // it is asked for again when somebody looks again
      }
      refresh();
    });
  }
  return proofs.get(name);
}

/** Say how the dice of a throw were made, with a button that works them out again. */
export function madeOf(game, number, isAlone, refresh) {
  const { serial, game: plays } = game.last.at(-1);
  const shown = proofOf(serial, number, refresh);
  const dice = game.last.find((roll) => roll.number === number)?.dice ?? shown.dice;
  const secret = ([dealer, bytes]) =>
    h(
      "li",
      h(
        "span",
        game.names[dealer] === game.me
          ? TEXT.book.own
          : fill(TEXT.book.secret, { who: game.names[dealer] }),
      ),
      h("code", bytes.length ? `${toHex(bytes).slice(0, 12)}…` : TEXT.book.silent),
    );
  const check = async () => {
    shown.verdict = TEXT.book.checking;
    refresh();
    const roll = game.last.find((one) => one.number === number);
    const { error, proof, isRight } = roll ? await checkRoll(game.chain, roll, game.height) : shown;
    if (error !== undefined) shown.verdict = error || TEXT.why.lost;
    else {
      const found = diceOf(proof, { serial, number, dice, game: plays });
      const isSame = isRight !== false && String(found) === String(dice);
      const verdict = isSame ? (isRight ? "good" : "unsigned") : "bad";
      shown.verdict = fill(TEXT.book[verdict], { dice: listed(dice) });
    }
    refresh();
  };
  return [
    h("h3", TEXT.book.dice),
    h("p", isAlone ? fill(TEXT.book.diceOne, { who: game.voters[0] }) : TEXT.book.diceWhy),
    dice && h("div.recipe", h("ul", shown.secrets.map(secret)), h("div.dice", dice.map((n) => die(n)))),
    shown.proof && h("button.gold", { onclick: check }, h("strong", TEXT.book.check)),
    h("p.verdict", { role: "status" }, shown.verdict),
  ];
}

/** Say what a throw was to everybody who had a bet that it decided: [title, ...what it did]. */
export function toldOf(game, number) {
  const roll = game.last.find((one) => one.number === number);
  const title = fill(roll ? TEXT.told.title : TEXT.told.old, {
    n: number,
    dice: roll && listed(roll.dice),
    total: roll && total(roll.dice),
  });
  if (!roll) return [title];
  const players = new Map();
  for (const paid of roll.paid) {
    if (!players.has(paid.player)) players.set(paid.player, []);
    players.get(paid.player).push(paid);
  }
  const becameOf = ({ name, chips, moved }) => {
    const [bet] = wordsOf(game, name);
    if (moved) return fill(TEXT.told.moved, { bet, n: moved.split(" ").pop() });
    return chips ? `${bet} ${signed(chips)}` : fill(TEXT.told.back, { bet });
  };
  const line = ([player, all]) =>
    h(
      "li",
      h("b", player === game.seat ? TEXT.you : game.names[player]),
      ": ",
      listed(all.map(becameOf)),
    );
  return [
    title,
    players.size ? h("ul.told", [...players].map(line)) : h("p", TEXT.told.nothing),
    game.checks.get(number) && h("p", `✓ ${TEXT.signed}.`),
    game.checks.get(number) === null && h("p.no", fill(TEXT.notSigned, { who: game.host })),
  ];
}
