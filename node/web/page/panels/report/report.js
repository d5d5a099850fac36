/** @file Loads the report of a game, and shows it in the sheet for standings and earlier games. */

import { game, redraw } from "../../lib/store.js";
import { isBigScreen, isOwner } from "../../lib/viewer.js";
import { request, saveAs } from "../../net/api.js";
import { retryDelay } from "../../net/retry.js";
import { hasText, t } from "../../texts/catalog.js";
import { openSheet, toast } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { fileName } from "./format.js";
import { awards, openPicture } from "./podium.js";
import * as sections from "./sections.js";

const ATTEMPTS_MAX = 30;
const WIDE_MIN_WIDTH = 1000; // From here report.css has two columns.

export const reports = {
  decisions: 0, // A decision changes the group's standings in every report.
};

export const ownKey = () => game.view.member_keys[game.view.me];

/** A `ReportReply` (docs/openapi.json), which is loaded on demand and kept if the node stops. */
export class Report {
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
        reply.standings?.other_tables.includes(this.id) ||
        results?.some((each) => each.height >= height && [each.id, each.chain].includes(this.id))
      ) {
        this.data = /** @type {Api<"ReportReply">} */ (reply);
        return redraw();
      }
      this.error = results ? "" : reply.error || t("results.unreachable");
      redraw();
      await retryDelay();
    }
    if (version === this.#version) this.#version = null; // The next redraw tries again.
  }
}

/** @param {Api<"StandingsReport">} standings @returns {sections.Phase} */
const phaseOf = ({ result }) =>
  ["ended", "superseded"].includes(result.status) ? "final" : "open";

/** @param {Api<"ReportReply">} report */
export const hasPodium = ({ standings }) =>
  phaseOf(standings) === "final" &&
  !standings.result.no_winner &&
  !standings.game.on_hold &&
  standings.game.players.some(({ net, place }) => net && place);

/** @param {Api<"ReportReply">} report @param {string} me */
export function drawSummary({ standings, charts }, me) {
  const { result, game: totals } = standings;
  const [ranking, phase] = [sections.rankingOf(totals, me), phaseOf(standings)];
  const note = `results.status.${result.status}`;
  return [
    result.no_winner
      ? sections.noWinner(result.name, charts, ranking, result.no_winner)
      : sections.summary(result.name, charts, ranking, phase, totals.on_hold, totals.ranked),
    hasText(note) && h("p.note", t(note)),
  ];
}

/** @param {Api<"ReportReply">} report */
function drawReport(report) {
  const { standings, charts, owner } = report;
  const chains = standings.tables.map(({ result }) => result.chain).concat(standings.other_tables);
  const isAtTable = chains.includes(game?.chain);
  const me = isBigScreen ? "" : isAtTable ? ownKey() : owner;
  const { on_hold: onHold, omitted } = standings.game;
  const ranking = sections.rankingOf(standings.game, me);
  const chartWidth = innerWidth >= WIDE_MIN_WIDTH ? 652 : Math.min(innerWidth, 640) - 48;
  return [
    drawSummary(report, me),
    standings.tables.map((table) => sections.decision(table.result, decide)),
    h(
      "div.columns",
      h(
        "div",
        sections.ledger(ranking, phaseOf(standings), onHold, omitted),
        hasPodium(report) && awards(report),
        sections.groupStandings(standings, me),
      ),
      h(
        "div",
        sections.newDevices(standings.new_devices, setAlias),
        sections.chartPanels(charts, ranking, chartWidth),
        sections.gameList(standings, openResult),
        isOwner && sections.deviceList(standings.history, setAlias),
      ),
    ),
  ];
}

/** @param {string} id @param {"confirm" | "reject"} choice */
async function decide(id, choice) {
  const reply = await request("POST", `results/${id}/${choice}`);
  if (!reply.result) return toast(reply.error || t("results.unreachable"));
  reports.decisions++;
  openResult(reply.result.id);
}

/** @param {string} device @param {string} name */
export async function setAlias(device, name) {
  const reply = await request("POST", "aliases", { device, name });
  if (reply) return toast(reply.error || t("results.unreachable"));
  reports.decisions++;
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
  return h("button.secondary download hbox", { onclick }, icon("download"), t("results.download"));
}

/** @param {Report} report */
export function pictureButton({ data }) {
  if (!(data && hasPodium(data))) return null;
  const totals = data.standings.game;
  const headline = sections.headline(sections.rankingOf(totals, ""), "final", totals.ranked);
  return h(
    "button.secondary",
    { onclick: () => openPicture(data, headline) },
    t("results.picture"),
  );
}

/** @param {string} title @param {Report} report @param {() => unknown} [load] */
export function openReport(title, report, load) {
  openSheet(() => {
    load?.();
    const body = report.data
      ? drawReport(report.data)
      : h("p", { role: "status" }, report.error || t("results.loading"));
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
  openReport(t("results.result"), report, () => report.load(reports.decisions));
}

/** Show the standings of the current game in a sheet, which follows the rolls. */
export function openStandings() {
  const report = new Report(game.chain);
  openReport(t("results.standings"), report, () =>
    report.load(`${game.view.rolls} ${game.view.ended} ${reports.decisions}`, game.view.height),
  );
}

addEventListener("resize", () => document.querySelector(".result") && redraw());
