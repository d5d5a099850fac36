/** @file A match on the big screen: the rules, the announcements, the race and the finale. */

import { formatList } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { hasControls } from "../../lib/viewer.js";
import { howToPlay } from "../../panels/help.js";
import { t } from "../../texts/catalog.js";
import { cue } from "../../ui/cues.js";
import { $, h, keepUntranslated, patch } from "../../ui/dom.js";
import { avatar } from "../../ui/player.js";
import { hasLeader, layOutRace, nameTag, race, raceRows } from "./race.js";
import { state } from "./state.js";

/** @import { RaceRow } from "./race.js" */
/** @typedef {Api<"MatchView">} Match */

/** Draw a match in place of the felt and the list of players. @param {Match} match */
export function drawMatchBoard(match) {
  patch($("progress"), progress(match), !match.is_over && [shooterCard(), crowdSplit()]);
  // A ranking would give away the podium.
  if (match.is_over) return patch($("felt"), h("h2.suspense", t("race.over")));
  const rows = raceRows();
  announceChanges(match, rows);
  const count = game.totals.players - rows.filter(({ slot }) => slot >= 0).length;
  const more = count > 0 && h("p.unlisted", t("race.more", { count }));
  if (!game.view.rolls && !rows[0]?.place) return patch($("felt"), introduction(rows), more);
  const heading = h("header", leadHeading(rows), h("p", h("i.stripes"), t("race.nextRoll")));
  patch($("felt"), h("div", { role: "status" }, banner(match)), heading, race(rows), more);
  layOutRace(rows, match.stake);
}

/**
 * Record what the last roll has changed, and play its cue. A page that has just loaded is silent.
 *
 * @param {Match} match
 * @param {RaceRow[]} rows
 */
function announceChanges({ hand, hands }, rows) {
  const [first, second] = rows;
  const { gameId, view, finale } = game;
  const before = state.match.shown;
  const isSameGame = before.gameId === gameId;
  const leader = hasLeader(rows) && second?.place !== 1 ? first.slot : -1;
  if (isSameGame && before.rolls === view.rolls && before.leader === leader) return;
  const isNewLeader = isSameGame && leader !== -1 && leader !== before.leader;
  state.match.shown = { gameId, rolls: view.rolls, hand, leader, isNewLeader };
  if (!isSameGame || !hasControls) return;
  if (hand !== before.hand) cue(hand === hands ? "lastHand" : "newHand");
  else if (isNewLeader) cue("newLeader");
  else if (finale.length) cue("finale");
}

/** @param {Match} match */
const handName = (match) => t(match.hand === match.hands ? "race.lastHand" : "race.hand", match);

/** @param {Match} match */
function progress(match) {
  const steps = Array.from({ length: match.hands }, (_, n) =>
    h("i", { class: n < match.hand && "reached" }),
  );
  return h("div", h("h2", handName(match)), h("div.steps", steps), t("race.stakes", match));
}

function shooterCard() {
  const { shooter, shooterChange, point } = game;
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
    shooterChange?.reason === "timedOut" &&
      h("small.why", t("race.timedOut", shooterChange.previous)),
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
  if (!hasLeader(rows)) return h("h2", t("race.noLeader"));
  if (!second?.place) return h("h2", t("race.leadsAlone", first));
  if (second.place === 1) return h("h2", t("race.tied"));
  const values = { name: first.name, n: first.net - second.net };
  return state.match.shown.isNewLeader
    ? h("h2.new-leader", { id: `leader-${first.slot}` }, t("race.newLeader", values))
    : h("h2", t("race.leads", values));
}

/** Return the finale, or announce a hand until its first roll. @param {Match} match */
function banner(match) {
  if (game.finale.length) return h("ul.finale", game.finale.map(endingCard));
  if (game.decision !== "sevenOut") return null;
  const detail = t(match.hand === match.hands ? "race.lastHandRule" : "race.newHand", match);
  return h(
    "div.announcement hbox",
    h("h2", handName(match)),
    h("p.vbox", game.shooter && h("strong", t("race.shooter", game.shooter)), detail),
  );
}

/** @param {Game["finale"][number]} ending */
function endingCard({ total, winners, winner_count: count }) {
  winners.forEach(keepUntranslated);
  const key = ["race.nobodyWins", "race.wins", "race.share"][count] ?? "race.manyShare";
  const result = h("strong", t(key, { name: winners[0], names: formatList(winners), count }));
  return h(
    "li.hbox",
    h("b.centered", { "aria-hidden": "true" }, total),
    h("p.vbox", t("race.ifTotal", { total }), result),
  );
}
