/** @file The result of a game: the screen at its end, and the sheet for standings and earlier games. */

import { hasControls, isBigScreen, isOwner, request, retryDelay, saveAs } from "../../lib/api.js";
import { openSheet, toast } from "../../lib/dialog.js";
import { h, redraw } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import { icon } from "../../lib/icons.js";
import { game } from "../../lib/store.js";
import { joinCode } from "../manage/invite.js";
import { playAgain } from "../manage/next_game.js";
import { fileName } from "./format.js";
import * as panels from "./panels.js";
import { awards, openPicture, podium } from "./podium.js";
import { TEXT } from "./texts.js";

const ATTEMPTS_MAX = 30;
const LAST_ROLL_MS = 3000; // A game's last roll stays on the screen for this long.
const WIDE_MIN_WIDTH = 1000; // From here results.css has two columns.

const ownKey = () => game.view.member_keys[game.view.me];

/** A `ReportReply` (docs/openapi.json), which is loaded on demand and kept if the node stops. */
class Report {
  /** @type {?Api<"ReportReply">} */
  data = null;
  error = "";
  /** @type {?(string | number)} */
  #version = null;

  /** @param {string} id The id of a result or of its table. A guest always gets the current game. */
  constructor(id) {
    this.id = id;
  }

  /**
   * Load the report unless that was done for this `version`. Retry if it is older than `height`.
   *
   * @param {string | number} version
   */
  async load(version, height = 0) {
    if (version === this.#version) return;
    this.#version = version;
    for (let attempt = 0; attempt < ATTEMPTS_MAX && version === this.#version; attempt++) {
      const viewer = isOwner ? "" : `&as=${ownKey()}`;
      const reply = await request("GET", `report?result=${encodeURIComponent(this.id)}${viewer}`);
      if (version !== this.#version) return;
      const results = reply.standings?.tables.map((table) => table.result);
      if (
        results?.some((each) => each.height >= height && [each.id, each.chain].includes(this.id))
      ) {
        this.data = /** @type {Api<"ReportReply">} */ (reply);
        return redraw();
      }
      this.error = results ? "" : reply.error || TEXT.unreachable;
      redraw();
      await retryDelay();
    }
    if (version === this.#version) this.#version = null; // The next redraw tries again.
  }
}

/** @param {Api<"StandingsReport">} standings @returns {panels.Phase} */
const phaseOf = ({ result }) =>
  ["ended", "superseded"].includes(result.status) ? "final" : "open";

/** @param {Api<"ReportReply">} report */
const hasPodium = ({ standings }) =>
  phaseOf(standings) === "final" &&
  !standings.game.on_hold &&
  standings.game.players.some(({ net }) => net);

/** @param {Api<"ReportReply">} report @param {string} me */
function drawSummary({ standings, charts }, me) {
  const { result, game: totals } = standings;
  const [ranking, phase] = [panels.rankingOf(totals, me), phaseOf(standings)];
  return [
    panels.summary(result.name, charts, ranking, phase, totals.on_hold, totals.omitted?.count),
    TEXT.status[result.status] && h("p.note", TEXT.status[result.status]),
  ];
}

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
        isUnmerged && h("p.panel", fill(TEXT.ownRow, { host: game.host, name: game.myName })),
        hasControls && panels.newDevices(standings.new_devices, setAlias),
        joinCode(TEXT.scan),
        panels.leaders(standings, me),
      ),
    ),
  ];
}

/** @param {Api<"ReportReply">} report */
function drawReport(report) {
  const { standings, charts, owner } = report;
  const isAtTable = standings.tables.some(({ result }) => result.chain === game?.chain);
  const me = isBigScreen ? "" : isAtTable ? ownKey() : owner;
  const { on_hold: onHold, omitted } = standings.game;
  const ranking = panels.rankingOf(standings.game, me);
  const chartWidth = innerWidth >= WIDE_MIN_WIDTH ? 652 : Math.min(innerWidth, 640) - 48;
  return [
    drawSummary(report, me),
    standings.tables.map((table) => panels.decision(table.result, decide)),
    h(
      "div.columns",
      h(
        "div",
        panels.ledger(ranking, phaseOf(standings), onHold, omitted),
        hasPodium(report) && awards(report),
        panels.groupStandings(standings, me),
      ),
      h(
        "div",
        panels.newDevices(standings.new_devices, setAlias),
        panels.chartPanels(charts, ranking, chartWidth),
        panels.gameList(standings, openResult),
        isOwner && panels.deviceList(standings.history, setAlias),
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
  const note = h("p.note", error ? TEXT.noReport : TEXT.loading);
  // In a crowd, the view has too few of the players to rank them. While the report loads, a
  // ledger would give away the podium.
  if (game.isCrowd || !error) return note;
  const ranking = game.view.players
    .flatMap(({ name, bought_in, net, color, guest, seated }, slot) => {
      if (!(guest || seated || net)) return []; // Such as a computer that only shows the table.
      const isMe = slot === game.view.me && !isBigScreen;
      return { name, bought_in, net, stack: bought_in + net, color, isMe };
    })
    .sort((a, b) => b.net - a.net);
  const isSettled = game.view.sessions.every((session) => session.betting);
  return [
    panels.summary(game.view.table, null, ranking, "final", isSettled ? 0 : Infinity),
    note,
    game.view.layout > 0 && h("p.note", TEXT.faceValue),
    h("div.columns", h("div", panels.ledger(ranking, "final", 0))),
  ];
}

let decisions = 0; // A decision changes the group's standings in every report.

/** @param {string} id @param {"confirm" | "reject"} choice */
async function decide(id, choice) {
  const reply = await request("POST", `results/${id}/${choice}`);
  if (!reply.result) return toast(reply.error || TEXT.unreachable);
  decisions++;
  openResult(reply.result.id);
}

/** @param {string} device @param {string} name */
async function setAlias(device, name) {
  const reply = await request("POST", "aliases", { device, name });
  if (reply) return toast(reply.error || TEXT.unreachable);
  decisions++;
  redraw();
}

/** @param {Report} report */
function downloadButton({ data }) {
  if (!data?.csv) return null;
  const onclick = () => {
    // Excel reads the file as UTF-8 only if it starts with a byte order mark.
    const text = encodeURIComponent(`\ufeff${data.csv}`);
    saveAs(fileName(data.standings.result.name, "csv"), `data:text/csv;charset=utf-8,${text}`);
  };
  return h("button.secondary download hbox", { onclick }, icon("download"), TEXT.download);
}

/** @param {Report} report */
function pictureButton({ data }) {
  if (!(data && hasPodium(data))) return null;
  const totals = data.standings.game;
  const headline = panels.headline(panels.rankingOf(totals, ""), "final", totals.omitted?.count);
  return h("button.secondary", { onclick: () => openPicture(data, headline) }, TEXT.picture);
}

/** @param {string} title @param {Report} report @param {() => unknown} [load] */
function openReport(title, report, load) {
  openSheet(() => {
    load?.();
    const body = report.data
      ? drawReport(report.data)
      : h("p", { role: "status" }, report.error || TEXT.loading);
    const files = h("div.pair", pictureButton(report), downloadButton(report));
    return [title, h("div.result", body, files)];
  }, "result-sheet");
}

/**
 * Show a game's result in a sheet. `id` is that of the result or of its table. No node is needed.
 *
 * @param {string} id
 */
export function openResult(id) {
  const report = new Report(id);
  openReport(TEXT.result, report, () => report.load(decisions));
}

/** Show the standings of the current game in a sheet, which follows the rolls. */
export function openStandings() {
  const report = new Report(game.chain);
  openReport(TEXT.standings, report, () =>
    report.load(`${game.view.rolls} ${game.view.ended} ${decisions}`, game.view.height),
  );
}

/** @type {?Report} */
let finalReport = null;
let showsLastHand = false;

async function goHome() {
  const { error } = await request("POST", "app/home");
  if (error) toast(error);
}

/**
 * Return the screen if the game has ended, otherwise null.
 *
 * @param {State} state
 */
export function render(state) {
  if (!game?.view.ended) {
    showsLastHand = game?.view.minutes_left === 0 || game?.view.match?.next_stake === 0;
    return null;
  }
  if (game.isJoining) return null; // A newcomer gives a name for the next game instead.
  if (showsLastHand) {
    setTimeout(() => {
      showsLastHand = false;
      redraw();
    }, LAST_ROLL_MS);
    return null;
  }
  if (finalReport?.id !== game.chain) finalReport = new Report(game.chain);
  const report = finalReport;
  report.load(decisions, game.view.height);
  const openDetails = () => openReport(TEXT.details, report);
  const saved = isOwner ? TEXT.saved : fill(TEXT.savedAtHost, { host: game.host });
  return h(
    "div.vbox",
    { id: "results" },
    game.verificationFailed && h("p.warning wood", { role: "alert" }, TEXT.verificationFailed),
    h("main.result", report.data ? drawEnding(report.data) : drawLastState(report.error)),
    hasControls &&
      h(
        "footer.wood",
        h("p.saved", icon("check"), saved),
        state.app.has_home && h("button.secondary", { onclick: goHome }, TEXT.home),
        report.data && h("button.secondary", { onclick: openDetails }, TEXT.details),
        pictureButton(report),
        playAgain(),
      ),
  );
}

addEventListener("resize", () => document.querySelector(".result") && redraw());
