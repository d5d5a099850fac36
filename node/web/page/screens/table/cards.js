/** @file A match for a player: the score, what the next roll can do, and the three cards. */

import { cardRemedy, cardStake, profit } from "../../game/amounts.js";
import { betTitle, blockedReason, noBetsReason, plainBet } from "../../game/bets.js";
import { betting, placeBet, takeDownAll } from "../../game/betting.js";
import { handDetail, handName } from "../../game/hands.js";
import { TAP_GUARD_MS } from "../../game/next_step.js";
import { stakesInPlay } from "../../game/restored.js";
import { aboutPlayer, ordinal, shortName, signed } from "../../lib/format.js";
import { game, redraw } from "../../lib/store.js";
import { total } from "../../lib/total.js";
import { rebuy } from "../../panels/actions.js";
import { t } from "../../texts/catalog.js";
import { primaryButton, rowText, singleClick } from "../../ui/controls.js";
import { closeSheet, openSheet, toast } from "../../ui/dialog.js";
import { $, h, patch } from "../../ui/dom.js";
import { betToWinItem, updateBetToWin } from "./bet_to_win.js";
import { chipRow } from "./chips.js";
import { roomyScreen } from "./felt.js";
import { closingText, raceRows, soleLeader } from "./race.js";
import { refusesHeldTap } from "./stage.js";
import { state } from "./state.js";

/** @type {Record<string, string>} The bet from before the target that a card continues. */
const LINE_BETS = { buy: "pass", lay: "dont" };
const LOWEST_TOTAL = 2;

const { cards } = state;

/** Return the names of the cards' bets. A crapless table has no bet against the shooter. */
function offeredBets() {
  const { point, areas } = game;
  const sides = point ? [`buy ${point}`, `lay ${point}`] : ["pass", "dont"];
  return [...sides, "field"].filter((name) => areas.has(name));
}

/** Return the title of a bet on the next roll, which names any other shooter. @param {string} name */
function titleOf(name) {
  const { shooter } = game;
  const isSide = Object.values(LINE_BETS).includes(name);
  if (!isSide || !shooter || shooter.me) return betTitle(game, name);
  return t(`plain.sides.${name}`, { name: shortName(shooter.name) });
}

/** Return the viewer's chips on a card, as `chipRow` takes them. @param {string} name */
function stakesOn(name) {
  const names = [name, LINE_BETS[name.split(" ")[0]]];
  const chips = total(names.map((each) => stakesInPlay(game)[each] ?? 0));
  const player = game.players.find(({ me }) => me);
  const isPending = names.some((each) => betting.pending[each]);
  return player && chips ? [{ player, chips, isPending }] : [];
}

/** Return the button that bets the amount which it shows. @param {string} name */
function card(name) {
  const area = /** @type {BettingArea} */ (game.areas.get(name));
  const [n, stakes] = [cards.prices[name], stakesOn(name)];
  const remedy = n || game.isRemoved ? "" : cardRemedy(game, name, removableBets());
  const limit = remedy && t(`plain.noBet.${remedy}.label`);
  const advice = remedy && remedy !== "topUp" && t(`plain.noBet.${remedy}.hint`);
  const refusal = noBetsReason(game) || (advice && `${titleOf(name)}: ${advice}`);
  const act = () => (n ? placeBet(name, n, titleOf(name)) : rebuy());
  const isGuarded = Boolean(cards.guardTimer);
  const wins = t(area.win ? "table.odds.wins" : "plain.winsAtLeast", { n: profit(area, n) || n });
  const price = t(stakes.length ? "plain.addToBet" : "table.placeBet", { n });
  return h(
    "button.offer-card",
    {
      id: `bet-${name.replace(" ", "-")}`,
      "aria-disabled": refusal || isGuarded ? "true" : null,
      onclick: () => refusesHeldTap(game) || isGuarded || (refusal ? toast(refusal) : act()),
    },
    h("span.what", h("b", titleOf(name)), " ", h("small", plainBet(game, name)?.[1])),
    chipRow(stakes, 1),
    h("span.price", n ? [h("b", price), " ", h("small", wins)] : limit),
  );
}

/** Return the viewer's score as the race has it, with their place and the leader. */
function score() {
  const { rank, totals, view } = game;
  const rows = raceRows();
  const leader = soleLeader(rows);
  const isTied = rows[1]?.place === 1;
  const place = { rank: ordinal(rank), players: totals.ranked };
  return h(
    "div.standing hbox",
    h("p.score", h("small", t("plain.score")), " ", h("b", signed(view.players[view.me].net))),
    totals.ranked > 1 &&
      h(
        "p.vbox",
        rank > 0 && h("b", t("plain.place", place)),
        leader
          ? h("span", aboutPlayer("race.leadsAlone", { ...leader, name: shortName(leader.name) }))
          : isTied && h("span", t("race.tied")),
      ),
  );
}

/** Return what a total wins for the viewer and, in the finale, their place. @param {number} n */
function forecast(n) {
  const [chips] = game.outlook[n - LOWEST_TOTAL] ?? [0];
  const place = game.places[n - LOWEST_TOTAL];
  const isGood = place ? place === 1 : chips > 0;
  const tone = isGood ? "wins" : !place && chips < 0 ? "loses" : "";
  const isShared = game.finale.some((ending) => ending.total === n && ending.winner_count > 1);
  const finish = place === 1 && isShared ? "plain.finishTied" : "plain.finish";
  return h(
    `li.${tone}`,
    h("span", t("plain.onTotal", { n })),
    " ",
    h("b", place ? t(finish, { place: ordinal(place) }) : signed(chips)),
  );
}

/** Return the question of this roll, or announce a hand if no race does. @param {Api<"MatchView">} match */
function adviceLine(match) {
  const { point, decision } = game;
  if (decision === "sevenOut" && !roomyScreen.matches)
    return h("p.advice new-hand", `${handName(match)} · ${handDetail(match)}`);
  return h("p.advice", t(point ? "plain.advice.target" : "plain.advice.noTarget", { n: point }));
}

/** Return the names of the viewer's bets that can be taken back. */
export const removableBets = () =>
  [...game.betControls.values()]
    .filter(({ name, can_take_down: isFree }) => isFree && game.displayedBets[name])
    .map(({ name }) => name);

export const openTakeBack = () => openSheet(takeBackSheet, "my-bets");

/** List the viewer's bets, with a button for each that can be taken back, and one for all. */
function takeBackSheet() {
  const [stakes, free] = [game.displayedBets, removableBets()];
  const disabled = Boolean(blockedReason(game));
  /** @param {string[]} names */
  const takeBack = (names) =>
    singleClick(() => {
      closeSheet();
      takeDownAll(names);
    });
  const names = [...game.betControls.keys()].filter((name) => stakes[name]);
  const rows = names.map((name) => {
    const [bet, isFree] = [titleOf(name), free.includes(name)];
    const note = !isFree ? "stays" : name === "dont" && game.point ? "final" : "stake";
    const button = {
      onclick: takeBack([name]),
      disabled,
      "aria-label": t("plain.takeBack.label", { bet }),
    };
    return h(
      "li",
      rowText(bet, t(`plain.takeBack.${note}`, { n: stakes[name] })),
      isFree && h("button.compact", button, t("plain.takeBack.button")),
    );
  });
  const all = t("plain.takeBack.all", { n: total(free.map((name) => stakes[name])) });
  return [
    t("plain.takeBack.title"),
    rows.length ? h("ul.list", rows) : h("p", t("table.myBets.none")),
    free.length > 1 && primaryButton([all], { onclick: takeBack(free), disabled }),
  ];
}

/**
 * Set the cards' amounts. They briefly ignore taps if the table has changed a card or raised its
 * amount, because such a tap was meant for what the card showed before.
 *
 * @param {string[]} offered
 */
function updatePrices(offered) {
  const before = cards.prices;
  cards.prices = Object.fromEntries(offered.map((name) => [name, cardStake(game, name)]));
  const isSameOrder = String(offered) === String(Object.keys(before));
  if (isSameOrder && !offered.some((name) => cards.prices[name] > before[name])) return;
  clearTimeout(cards.guardTimer);
  cards.guardTimer = setTimeout(() => {
    cards.guardTimer = undefined;
    redraw();
  }, TAP_GUARD_MS);
}

/** Draw the score and the cards in place of the betting areas. @param {Api<"MatchView">} match */
export function drawCards(match) {
  // A ranking would give away the podium.
  if (match.is_over) return patch($("felt"), h("h2.suspense", closingText()));
  const offered = offeredBets();
  updatePrices(offered);
  const { point, isMember, places } = game;
  const hasForecast = point && (Object.keys(stakesInPlay(game)).length || places.some(Boolean));
  const offer = updateBetToWin();
  const items = [point, 7].map((n) => (n === offer?.total ? betToWinItem(offer) : forecast(n)));
  patch(
    $("felt"),
    isMember && score(),
    hasForecast || offer
      ? h("ul.forecast", { id: "forecast", tabindex: -1 }, items)
      : adviceLine(match),
    h("div.offers", offered.map(card)),
  );
}
