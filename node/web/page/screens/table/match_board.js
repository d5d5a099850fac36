/** @file A match on a large screen: the rules, the announcements, the race and the finale. */

import { handDetail, handName } from "../../game/hands.js";
import { isHeldUp } from "../../game/model.js";
import { aboutPlayer, formatList } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { hasControls } from "../../lib/viewer.js";
import { msUntil } from "../../net/clock.js";
import { howToPlay } from "../../panels/help.js";
import { t } from "../../texts/catalog.js";
import { cue } from "../../ui/cues.js";
import { $, fontScale, h, keepUntranslated, patch } from "../../ui/dom.js";
import { avatar } from "../../ui/player.js";
import {
  closingText,
  hasLeader,
  layOutRace,
  nameTag,
  netOn,
  race,
  raceRows,
  soleLeader,
} from "./race.js";
import { state } from "./state.js";

/** @import { RaceRow } from "./race.js" */
/** @typedef {Api<"MatchView">} Match */

// The least size for which match_board.css is written.
const BOARD_WIDTH_PX = 860;
const BOARD_HEIGHT_PX = 600;

/** Draw a match in place of the big screen's felt and list of players. @param {Match} match */
export function drawMatchBoard(match) {
  patch($("progress"), progress(match), !match.is_over && [shooterCard(), crowdSplit()]);
  // A ranking would give away the podium.
  if (match.is_over) return patch($("felt"), h("h2.suspense", closingText()));
  drawBoard($("felt"), match, h("p.prompt", promptText(match)));
}

/** Draw a match beside a player's cards, or nothing. @param {Match | false} match */
export function drawSideBoard(match) {
  if (match && !match.is_over) drawBoard($("side"), match);
  else patch($("side"));
}

new ResizeObserver(([{ contentRect: size }]) => {
  const zoom = Math.min(size.width / BOARD_WIDTH_PX, size.height / BOARD_HEIGHT_PX);
  $("side").style.setProperty("--zoom", String(zoom / fontScale() || 1));
}).observe($("side"));

/** @param {HTMLElement} parent @param {Match} match @param {Child} [prompt] */
function drawBoard(parent, match, prompt) {
  const rows = raceRows();
  announceChanges(match, rows);
  const count = game.totals.players - rows.filter(({ slot }) => slot >= 0).length;
  const more = count > 0 && h("p.unlisted", t("race.more", { count }));
  if (!game.view.rolls && !rows[0]?.place)
    return patch(parent, h("div.board vbox", introduction(rows), more, prompt));
  const heading = h("header", leadHeading(rows), h("p", h("i.stripes"), t("race.nextRoll")));
  const status = h("div", banner(match, rows));
  patch(parent, h("div.board vbox", status, heading, race(rows), more, prompt));
  layOutRace(rows, match.stake);
}

/** Return what the players have to do for the next roll. @param {Match} match */
function promptText({ is_quick: isQuick }) {
  const { view, shooter, rolling } = game;
  if (rolling || view.paused_by || game.connectionError || isHeldUp(game)) return "";
  if (!shooter) return t("race.prompt.join");
  if (isQuick) return t("race.prompt.quick");
  if (!view.roll_allowed_ms || view.paused) return t("race.prompt.bet");
  const isAwaited = game.totals.betting > Number(!shooter.ready) || !view.rolls;
  const isBetting = isAwaited && msUntil(view.roll_allowed_ms) > 0;
  return isBetting ? t("race.prompt.done") : t("race.prompt.roll", shooter);
}

/**
 * Record what the last roll has changed, and play its cue. A page that has just loaded is silent.
 *
 * @param {Match} match
 * @param {RaceRow[]} rows
 */
function announceChanges({ hand, hands }, rows) {
  const { gameId, view, finale } = game;
  const before = state.match.shown;
  const isSameGame = before.gameId === gameId;
  const leader = soleLeader(rows)?.slot ?? -1;
  if (isSameGame && before.rolls === view.rolls && before.leader === leader) return;
  const isNewLeader = isSameGame && leader !== -1 && leader !== before.leader;
  state.match.shown = { gameId, rolls: view.rolls, hand, leader, isNewLeader };
  if (!isSameGame || !hasControls) return;
  if (hand !== before.hand) cue(hand === hands ? "lastHand" : "newHand");
  else if (isNewLeader) cue("newLeader");
  else if (finale.length) cue("finale");
}

/** @param {Match} match */
function progress(match) {
  const steps = Array.from({ length: match.hands }, (_, n) =>
    h("i", { class: n < match.hand && "reached" }),
  );
  return h("div", h("h2", handName(match)), h("div.steps", steps), t("race.stakes", match));
}

function shooterCard() {
  const { shooter, point } = game;
  if (!shooter) return null;
  return h(
    "div.shooter-card vbox",
    { id: `shooter-${shooter.index}` },
    h(
      "div.hbox",
      avatar(shooter.name, shooter.color),
      point > 0 && h("p.centered", h("small", t("race.target")), h("b", point)),
    ),
    h("strong", t("race.shooter", shooter)),
  );
}

/** Return how the players of a crowd who have picked a side are split, and how many are ready. */
function crowdSplit() {
  const { totals, shooter, isCrowd, view } = game;
  if (!isCrowd || !shooter) return null;
  const sided = totals.with_shooter + totals.against_shooter;
  const percent = Math.round((100 * totals.with_shooter) / sided);
  return h(
    "div.sides vbox",
    sided > 0 && [
      h("b.up", t("race.with", { count: percent, name: shooter.name })),
      h("svg", { "aria-hidden": "true" }, h("rect", { width: `${percent}%`, height: "100%" })),
      h("b.down", t("race.against", { count: 100 - percent })),
    ],
    !view.match?.is_quick &&
      h("p", t("race.ready", { count: totals.ready, players: totals.players })),
  );
}

/** @param {RaceRow[]} rows */
const introduction = (rows) => [
  h("header", h("h2", t("race.goal"))),
  howToPlay(game.pointNumbers.includes(11)),
  h("div.starters wrapping", rows.map(nameTag)),
];

/** @param {RaceRow[]} rows */
function leadHeading(rows) {
  const [first, second] = rows;
  if (!first?.place) return h("h2", t("race.goal"));
  if (game.isSolo) return h("h2", aboutPlayer("race.solo", first));
  if (!hasLeader(rows)) return h("h2", t("race.noLeader"));
  if (!second?.place) return h("h2", aboutPlayer("race.leadsAlone", first));
  if (second.place === 1) return h("h2", t("race.tied"));
  const values = { n: first.net - second.net };
  return state.match.shown.isNewLeader
    ? h(
        "h2.new-leader",
        { id: `leader-${first.slot}` },
        aboutPlayer("race.newLeader", first, values),
      )
    : h("h2", aboutPlayer("race.leads", first, values));
}

/**
 * Return the finale, or announce a hand until its first roll.
 *
 * @param {Match} match
 * @param {RaceRow[]} rows
 */
function banner(match, rows) {
  if (game.finale.length) return h("ul.finale", finaleCards(rows));
  if (game.decision !== "sevenOut") return null;
  return h("div.announcement hbox", h("h2", handName(match)), h("strong", handDetail(match)));
}

/** @param {string} name */
const playerNamed = (name) => ({ name, me: name === game.myName });

/**
 * Like `aboutPlayer`, for two players. If the viewer is one of them, `name` is the other one.
 *
 * @param {string} key
 * @param {string[]} names
 * @param {object} [values]
 */
function aboutPair(key, names, values) {
  const others = names.filter((name) => name !== game.myName);
  return aboutPlayer(key, { name: formatList(others), me: others.length < names.length }, values);
}

/** Return who wins on each total or, if it is one player, the next contest. @param {RaceRow[]} rows */
function finaleCards(rows) {
  const { finale } = game;
  const [name] = finale[0].winners;
  if (!finale.every(({ winners }) => winners.length === 1 && winners[0] === name))
    return finale.map(endingCard);
  keepUntranslated(name);
  const isSafe = finale.every((ending) => ending.is_out_of_reach);
  const contest = closestContest(rows.filter((row) => row.place && row.name !== name));
  /** @param {string} caption @param {string} text */
  const card = (caption, text) => h("li.hbox", h("p.vbox", caption, h("strong", text)));
  const result = aboutPlayer("race.winsEitherWay", playerNamed(name));
  return [
    card(t(isSafe ? "race.outOfReach" : "race.withinReach"), result),
    contest && card(t("race.closest"), aboutPair("race.contest", contest.names, contest)),
  ];
}

/**
 * Return the two adjacent players in the ranking whose contest is closest. A pair whose order
 * depends on the last roll comes first, and then the pair that would end with the smallest gap.
 *
 * @param {RaceRow[]} rows
 */
function closestContest(rows) {
  const pairs = rows.slice(1).map((behind, index) => {
    const ahead = rows[index];
    const n = ahead.net - behind.net;
    const gaps = game.finale.map(
      ({ total }) => n + netOn(ahead.slot, total) - netOn(behind.slot, total),
    );
    const isOpen = gaps[0] * gaps[1] < 0;
    const distance = isOpen ? 0 : Math.min(...gaps.map(Math.abs));
    return { names: [ahead.name, behind.name], n, distance };
  });
  return pairs.sort((a, b) => a.distance - b.distance)[0];
}

/** @param {Game["finale"][number]} ending */
function winnersText({ winners, winner_count: count }) {
  if (count === 1) return aboutPlayer("race.wins", playerNamed(winners[0]));
  if (count === 2) return aboutPair("race.share", winners);
  return count ? t("race.manyShare", { count }) : t("race.nobodyWins");
}

/** @param {Game["finale"][number]} ending */
function endingCard(ending) {
  const { total, winners } = ending;
  winners.forEach(keepUntranslated);
  const result = h("strong", winnersText(ending));
  return h(
    "li.hbox",
    h("b.centered", { "aria-hidden": "true" }, total),
    h("p.vbox", t("race.ifTotal", { total }), result),
  );
}
