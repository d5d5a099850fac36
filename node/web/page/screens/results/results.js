/** @file The screen at the end of a game. */

import { nameInSentence } from "../../lib/format.js";
import { app, game, redraw } from "../../lib/store.js";
import { hasControls, isBigScreen, isOwner, isTableScreen } from "../../lib/viewer.js";
import { request } from "../../net/api.js";
import { againStatus, playAgain } from "../../panels/next_game.js";
import { phoneStartSwitch } from "../../panels/phone_start.js";
import { joinCode, screenNetworkSwitch } from "../../panels/qr_code.js";
import { awards, podium } from "../../panels/report/podium.js";
import {
  drawSummary,
  hasPodium,
  openReport,
  ownKey,
  pictureButton,
  Report,
  reports,
  setAlias,
} from "../../panels/report/report.js";
import * as sections from "../../panels/report/sections.js";
import { rollsButton } from "../../panels/roll_sheet/sheet.js";
import { optionsButton } from "../../panels/screen_options.js";
import { t } from "../../texts/catalog.js";
import { cue } from "../../ui/cues.js";
import { closeSheet, toast } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { state } from "./state.js";

const LAST_ROLL_MS = 3000; // A game's last roll stays on the screen for this long.
const WINNER_DELAY_MS = 1800; // report.css reveals first place after this time.
const CONFETTI = h("div.confetti", { "aria-hidden": "true" }, Array(60).fill(h("i")));

/** Return the content of the screen at the end of a game. @param {Api<"ReportReply">} report */
function drawEnding(report) {
  const { standings } = report;
  const me = isBigScreen ? "" : ownKey();
  const myRow = standings.game.players.find(({ devices }) => devices.includes(me));
  const isUnmerged = !isOwner && myRow?.name.startsWith(`${game.myName} (`);
  return [
    drawSummary(report, me),
    h(
      "div.ending hbox wrapping",
      hasPodium(report) && h("div.honors", podium(standings.game.players), awards(report)),
      h(
        "div",
        isUnmerged &&
          h("p.panel", t("results.ownRow", { host: nameInSentence(game.host), name: game.myName })),
        hasControls && sections.newDevices(standings.new_devices, setAlias),
        (isOwner || isBigScreen) && joinCode(t("results.scan"), false),
        sections.leaders(standings, me),
      ),
    ),
  ];
}

/**
 * Return a ledger from the table's last state, in case the node stops before it sends a report.
 *
 * @param {string} error
 */
function drawLastState(error) {
  const note = h("p.note", error ? t("results.noReport") : t("results.loading"));
  // In a crowd, the view has too few of the players to rank them. While the report loads, a
  // ledger would give away the podium.
  if (game.isCrowd || !error) return note;
  const { players } = game.view;
  const ranked = players.filter((player) => player.is_ranked);
  const ranking = players
    .flatMap(({ name, bought_in, net, color, guest, seated, is_ranked }, slot) => {
      if (!(guest || seated || net || is_ranked)) return []; // Such as the table's screen.
      const isMe = slot === game.view.me && !isBigScreen;
      const place = is_ranked ? 1 + ranked.filter((other) => other.net > net).length : 0;
      return { name, bought_in, net, stack: bought_in + net, color, isMe, place };
    })
    .sort((a, b) => Number(!a.place) - Number(!b.place) || b.net - a.net);
  const isSettled = game.view.sessions.every((session) => session.betting);
  const { table, match, is_disputed: isDisputed } = game.view;
  return [
    isDisputed || (match && !match.is_over)
      ? sections.noWinner(table, null, ranking, isDisputed ? "disputed" : "unfinished")
      : sections.summary(table, null, ranking, "final", isSettled ? 0 : Infinity, ranked.length),
    note,
    game.view.layout > 0 && h("p.note", t("results.faceValue")),
    h("div.columns", h("div", sections.ledger(ranking, "final", 0))),
  ];
}

/** Hold the fanfare and the winner's colors back until first place appears, once for each table. */
function beginReveal() {
  if (state.revealedChain === game.chain) return;
  state.revealedChain = game.chain;
  closeSheet();
  state.hidesWinner = matchMedia("(prefers-reduced-motion: no-preference)").matches;
  const showWinner = () => {
    state.hidesWinner = false;
    if (game.totals.ranked > 1) cue("fanfare");
    redraw();
  };
  setTimeout(showWinner, state.hidesWinner ? WINNER_DELAY_MS : 0);
}

/** Return true if the viewer has or shares first place of several. @param {Api<"ReportReply">} report */
function hasWon(report) {
  if (isBigScreen || game.verificationFailed || !hasPodium(report)) return false;
  const { players, ranked } = report.standings.game;
  const me = players.find(({ devices }) => devices.includes(ownKey()));
  return me?.place === 1 && ranked > 1;
}

async function goHome() {
  const reply = await request("POST", "app/home");
  if (!reply.stage && reply.error) toast(reply.error);
}

/** Return the controls other than Play again. @param {Report} report */
function options(report) {
  const start = isOwner && game.view.next_game.phone_start;
  const openDetails = () => openReport(t("results.details"), report);
  return [
    start && phoneStartSwitch(start),
    screenNetworkSwitch(),
    app.has_home && h("button.secondary", { onclick: goHome }, t("results.home")),
    report.data && h("button.secondary", { onclick: openDetails }, t("results.details")),
    pictureButton(report),
    !isBigScreen && rollsButton(),
  ];
}

/** Return the screen if the game has ended, otherwise null. */
export function render() {
  if (!game?.view.ended) {
    state.watchedChain = game?.chain ?? "";
    state.showsLastHand = game?.view.minutes_left === 0 || game?.view.match?.next_stake === 0;
    return null;
  }
  if (game.isJoining) return null; // A newcomer gives a name for the next game instead.
  // The report loads during the last roll, so that the podium can follow it at once.
  if (state.finalReport?.id !== game.chain) state.finalReport = new Report(game.chain);
  const report = state.finalReport;
  report.load(`${reports.decisions} ${game.view.is_disputed}`, game.view.height);
  if (state.showsLastHand) {
    setTimeout(() => {
      state.showsLastHand = false;
      redraw();
    }, LAST_ROLL_MS);
    return null;
  }
  const isRevealing = state.watchedChain === game.chain && report.data && hasPodium(report.data);
  if (isRevealing) beginReveal();
  const showsWin = report.data && !state.hidesWinner && hasWon(report.data);
  return h(
    `div.vbox${isRevealing && game.totals.ranked > 1 ? " revealing" : ""}${showsWin ? " victory" : ""}`,
    { id: "results" },
    game.verificationFailed &&
      h("p.warning wood", { role: "alert" }, t("results.verificationFailed")),
    h("main.result", report.data ? drawEnding(report.data) : drawLastState(report.error)),
    !hasControls && againStatus(),
    hasControls &&
      h(
        "footer.wood",
        { "data-key": "controls" },
        app.practice && h("p.unsaved", t("results.notSaved")),
        isTableScreen ? optionsButton(() => options(report)) : options(report),
        playAgain(),
      ),
    isRevealing && showsWin && CONFETTI,
  );
}
