/** @file The podium and the awards, on the page and as a picture to keep. */

import { ordinal, signed } from "../../lib/format.js";
import { saveAs } from "../../net/api.js";
import { isolate, t } from "../../texts/catalog.js";
import { netChips, primaryButton } from "../../ui/controls.js";
import { openSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { avatar } from "../../ui/player.js";
import { date, fileName } from "./format.js";

/** @typedef {Pick<Ranked, "name" | "color" | "net"> & {place?: number}} Contender */

const NAMES_PER_STEP = 3;
const PICTURE_PX = 1080;
/** The center, top and color of each step in the picture, from first place to third. */
const STEPS = [
  { x: 540, y: 470, metal: "--gold" },
  { x: 220, y: 550, metal: "--silver" },
  { x: 860, y: 610, metal: "--bronze" },
];
const FLOOR_Y = 790;

/**
 * Return the occupied steps. Tied players share one, and the places that they use up stay empty.
 *
 * @param {Contender[]} contenders By net result, the best first.
 */
function stepsOf(contenders) {
  const ranking = contenders.filter(({ place }) => place !== 0);
  return ranking.slice(0, STEPS.length).flatMap(({ net }, index) => {
    if (net === ranking[index - 1]?.net) return [];
    const tied = ranking.filter((player) => player.net === net);
    const players = tied.slice(0, NAMES_PER_STEP);
    const names = players.map(({ name }) => name);
    if (tied.length > players.length) names.push(t("results.andOthers"));
    const label = ranking.length > 1 ? ordinal(index + 1) : t("results.result");
    return { place: index + 1, label, net, players, names };
  });
}

/** @param {Contender[]} ranking By net result, the best first. */
export function podium(ranking) {
  const steps = stepsOf(ranking).map(({ place, label, net, players, names }) => {
    const faces = players.map(({ name, color }) => avatar(name, color));
    const labels = names.map((name) => h("strong", name));
    const block = h("p", h("b", label), netChips(net));
    return h(`li.place-${place} vbox`, h("div", faces), labels, block);
  });
  return h("ol.podium", { "aria-label": t("results.podium") }, steps);
}

/** @param {Api<"ReportReply">} report */
const awardsOf = ({ charts, standings }) =>
  (charts?.awards ?? []).map(({ kind, row, amount }) => ({
    title: t(`results.awards.${kind}.title`),
    name: standings.game.players[row].name,
    feat: t(`results.awards.${kind}.feat`, { amount, count: amount }),
  }));

/** @param {Api<"ReportReply">} report */
export function awards(report) {
  const items = awardsOf(report).map(({ title, name, feat }) =>
    h("li.panel vbox", h("h2", title), h("strong", name), h("small", feat)),
  );
  return items.length > 0 && h("ul.awards", items);
}

/** Return the data URL of a PNG. @param {Api<"ReportReply">} report @param {string} headline */
function paint(report, headline) {
  const canvas = document.createElement("canvas");
  canvas.width = canvas.height = PICTURE_PX;
  const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  /** @param {string} name */
  const style = (name) => getComputedStyle(document.body).getPropertyValue(name);
  /** @param {string} text @param {number} x @param {number} y @param {number} size */
  const write = (text, x, y, size, color = "--ink", width = 290) => {
    pen.font = `600 ${size}px ${style("--heading")}`;
    const scale = Math.min(1, width / pen.measureText(text).width);
    pen.font = `600 ${size * scale}px ${style("--heading")}`;
    pen.fillStyle = style(color);
    pen.fillText(text, x, y);
  };
  const { result, game } = report.standings;
  const middle = PICTURE_PX / 2;
  const light = pen.createRadialGradient(middle, 400, 0, middle, 400, 700);
  light.addColorStop(0, style("--open"));
  light.addColorStop(1, style("--felt"));
  pen.fillStyle = light;
  pen.fillRect(0, 0, PICTURE_PX, PICTURE_PX);
  pen.textAlign = "center";
  write(`${isolate(result.name)} · ${date(result.time_ms)}`, middle, 100, 34, "--soft", 960);
  write(headline, middle, 195, 76, "--ink", 960);
  for (const { place, label, net, names } of stepsOf(game.players)) {
    const { x, y, metal } = STEPS[place - 1];
    pen.fillStyle = style(metal);
    pen.fillRect(x - 155, y, 310, FLOOR_Y - y);
    for (const [line, name] of names.reverse().entries()) write(name, x, y - 26 - 54 * line, 50);
    write(label, x, y + 85, 72, "--dark");
    write(signed(net), x, y + 145, 44, "--dark");
  }
  awardsOf(report).forEach(({ title, name, feat }, index, all) => {
    const x = middle + 320 * (index - (all.length - 1) / 2);
    write(title, x, FLOOR_Y + 75, 30, "--gold");
    write(name, x, FLOOR_Y + 125, 42);
    write(feat, x, FLOOR_Y + 168, 26, "--soft");
  });
  write(t("results.brand"), middle, PICTURE_PX - 40, 28, "--soft");
  return canvas.toDataURL();
}

/**
 * Show the result as an image that can be pressed and saved: plain http has no `navigator.share`.
 *
 * @param {Api<"ReportReply">} report
 * @param {string} headline
 */
export function openPicture(report, headline) {
  const src = paint(report, headline);
  const onclick = () => saveAs(fileName(report.standings.result.name, "png"), src);
  openSheet(() => [
    t("results.picture"),
    h("img.picture", { src, alt: headline }),
    h("p.note", t("results.pictureHint")),
    primaryButton([t("results.savePicture")], { onclick }),
  ]);
}
