/** @file Draws the betting areas. */

import { $, h, patch } from "../../lib/dom.js";
import { fill, signed } from "../../lib/format.js";
import { initial } from "../../lib/player.js";
import { localStorage } from "../../lib/storage.js";
import { qrFigure } from "../manage/manage.js";
import { moreBetGroups } from "./bet_sheets.js";
import { areaOf, BOX_NUMBERS, lineOddsBet } from "./model.js";
import { blockedReason, closedReason, describeBet, isTurnedAway } from "./next_step.js";
import { TEXT } from "./texts.js";

export const MAIN_BETS = ["pass", "dont", "come", "dontcome", "field"];
const BETS_WITH_PAYS_LABEL = [...MAIN_BETS, "odds", "lay"];
const FIELD_NUMBERS = [2, 3, 4, 9, 10, 11, 12];
export const wideScreen = matchMedia("(min-width: 1160px)");

/** Return the chips on a betting area: the viewer's stakes, then the other players' initials. */
function areaChips(game, pending, name) {
  const myChips = Object.entries(game.displayedBets)
    .filter(([bet]) => areaOf(bet) === name)
    .map(([bet, chips]) => {
      const prefix =
        bet === name ? "" : bet.startsWith("dont") ? "D" : bet.startsWith("come") ? "C" : "+";
      return h(
        "b",
        { class: pending[bet] ? "my-chip pending" : "my-chip" },
        prefix && h("i", prefix),
        chips.toLocaleString("en"),
      );
    });
  const others = game.otherBets[name] ?? [];
  const capacity = /^(place|hard)/.test(name) ? (myChips.length ? 1 : 2) : name === "field" ? 2 : 3;
  const visible = others.length > capacity ? capacity - 1 : capacity;
  return h(
    "span.chips",
    myChips,
    others.slice(0, visible).map(([player]) => h("span.other-chip", initial(player))),
    others.length > visible && h("span.other-chip", `+${others.length - visible}`),
  );
}

/** Return the button for a betting area, or null if the table does not offer the bet. */
export function betButton(game, pending, name, label, extra) {
  const area = game.areas.get(name);
  if (!area) return null;
  const [title] = describeBet(game, name);
  const reason = closedReason(game, name);
  const chips = game.displayedBets[name];
  const won = game.rolling ? 0 : game.winnings[name];
  const isPoint = name === `place ${game.point}`;
  // Use the first ratio of a list such as "1:1 on 3,4,9,10,11, 2:1 on 2, 2:1 on 12".
  const payout = area.pays.split(/[ ,]/)[0];
  const ariaParts = [
    title,
    payout && fill(TEXT.pays, { payout }),
    chips && fill(TEXT.yourBet, { n: chips }),
    pending[name] && TEXT.pending,
    reason,
    won && signed(won),
  ];
  const kind = name === "lay" ? "odds" : name.split(" ")[0];
  const hasMyChips = Object.keys(game.displayedBets).some((bet) => areaOf(bet) === name);
  const className = ["bet", kind, isPoint && "point", hasMyChips && "has-chips"]
    .filter(Boolean)
    .join(" ");
  return h(
    "button",
    {
      class: className,
      id: `bet-${name.replaceAll(" ", "-")}`,
      "data-bet": name,
      "aria-disabled": reason ? "true" : null,
      "aria-label": ariaParts.filter(Boolean).join(", "),
    },
    isPoint && h("span.puck", TEXT.on),
    h("span.name", label ?? title),
    extra,
    !(won && name.startsWith("place")) &&
      payout &&
      h("span.pay", payoutLabel(name, payout, area.pays)),
    areaChips(game, pending, name),
    won && h("span", { class: won < 0 ? "won lost" : "won" }, signed(won)),
  );
}

/** Return the payout printed on a betting area. The field adds that of its circled numbers. */
function payoutLabel(name, payout, allPayouts) {
  if (!BETS_WITH_PAYS_LABEL.includes(name)) return payout;
  const bonus = name === "field" && allPayouts.match(/([\d:]+) on 12$/)?.[1];
  return bonus ? fill(TEXT.paysField, { payout, bonus }) : fill(TEXT.pays, { payout });
}

/** Draw the betting areas, or the join form or QR code that replaces them before play starts. */
export function drawFelt(game, pending, onMoreBets, onAskRestore) {
  if (game.scene) {
    const input = { id: "name", maxlength: 24, autocomplete: "nickname", enterkeyhint: "go" };
    const { namesake } = game;
    const taken = namesake && fill(namesake.guest ? TEXT.isThisYou : TEXT.nameTaken, namesake);
    const warning = taken && h("p.warning", { role: "alert" }, taken);
    const notSaved = localStorage.isTemporary && h("p.warning", TEXT.seat.notSaved);
    const fields = [
      warning || notSaved || h("p", TEXT.hint.firstBet),
      h("label", TEXT.name, h("input", input)),
      namesake?.guest && h("button.secondary", { onclick: onAskRestore }, TEXT.askRestore),
    ];
    const form = !isTurnedAway(game) && !game.isReturning && fields;
    patch($("felt"), game.scene === "join" ? form : qrFigure(game));
    patch($("side"));
    return;
  }
  if (!game.hasPuck) {
    patch($("felt"), moreBetGroups(game, pending, "h2"));
    patch($("side"));
    return;
  }
  const bet = (name, label, extra) => betButton(game, pending, name, label, extra);
  const odds = bet(lineOddsBet(game));
  const numbers = BOX_NUMBERS.map((n) => bet(`place ${n}`, n));
  const fieldNumbers = h(
    "span.field-numbers",
    FIELD_NUMBERS.map((n) => h(n === 2 || n === 12 ? "span.double" : "span", n)),
  );
  const moreButton = h(
    "button",
    { class: blockedReason(game) ? "bet more idle" : "bet more", id: "more", onclick: onMoreBets },
    h("span.name", TEXT.moreBets[0]),
    h("span.pay", TEXT.moreBets[1]),
    moreBetsTotals(game),
  );
  patch(
    $("felt"),
    wideScreen.matches
      ? [
          bet("dontcome"),
          numbers,
          bet("come"),
          bet("field", null, fieldNumbers),
          bet("dont"),
          bet("pass"),
          odds,
        ]
      : [
          numbers,
          bet("come"),
          bet("dontcome"),
          bet("field", null, fieldNumbers),
          bet("pass"),
          odds,
          bet("dont"),
          moreButton,
        ],
  );
  patch($("side"), wideScreen.matches && moreBetGroups(game, pending, "h2"));
}

/** Return the names of the bets on the main felt. All others are under "More bets". */
export const mainFeltBets = (game) =>
  new Set([...BOX_NUMBERS.map((n) => `place ${n}`), ...MAIN_BETS, lineOddsBet(game)]);

/** Return the badges for the viewer's total stake and winnings under "More bets". */
function moreBetsTotals(game) {
  const mainBets = mainFeltBets(game);
  const sum = (amounts) =>
    Object.entries(amounts).reduce(
      (subtotal, [name, n]) => subtotal + (mainBets.has(areaOf(name)) ? 0 : n),
      0,
    );
  const [staked, won] = [sum(game.displayedBets), game.rolling ? 0 : sum(game.winnings)];
  return [
    staked > 0 && h("span.chips", h("b.my-chip", staked.toLocaleString("en"))),
    won !== 0 && h("span", { class: won < 0 ? "won lost" : "won" }, signed(won)),
  ];
}
