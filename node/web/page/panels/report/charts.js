/** @file The bankroll chart and the dice histogram, as SVG images with a text alternative. */

import { chips, signed } from "../../lib/format.js";
import { language, t } from "../../texts/catalog.js";
import { h } from "../../ui/dom.js";
import { playerClass } from "../../ui/player.js";

const LINE_HEIGHT = 15;
const CHAR_WIDTH = 7; // An upper estimate for the chart's 13 px font.
const AXIS_HEIGHT = 22;
const LABELS_MAX = 12;
const ONE_DECIMAL = { minimumFractionDigits: 1, maximumFractionDigits: 1 };

/**
 * Return the multiples of 1, 2 or 5 times a power of ten in a range: at most `count` + 1.
 *
 * @param {number} low
 * @param {number} high
 * @param {number} count
 */
function ticks(low, high, count) {
  const rough = Math.max((high - low) / count, 1);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.ceil(low / step);
  return Array.from({ length: Math.floor(high / step) - first + 1 }, (_, i) => (first + i) * step);
}

/**
 * Move ascending y coordinates a line apart, without passing `bottom`.
 *
 * @param {number[]} wanted
 * @param {number} bottom
 */
function spread(wanted, bottom) {
  /** @type {number[]} */
  const placed = [];
  for (const y of wanted) placed.push(Math.max(y, (placed.at(-1) ?? 0) + LINE_HEIGHT));
  return placed.map((y, i) => Math.min(y, bottom - (placed.length - 1 - i) * LINE_HEIGHT));
}

/** @param {string} name @param {number} length */
const shorten = (name, length) =>
  [...name].length > length ? `${[...name].slice(0, length - 1).join("")}…` : name;

/** @param {number} width @param {number} height @param {string} label @param {...Child} children */
const image = (width, height, label, ...children) =>
  h("svg.chart", { viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": label }, children);

/** @param {number} x @param {number} y @param {string} anchor @param {Child} content */
const text = (x, y, anchor, content) => h("text", { x, y, "text-anchor": anchor }, content);

/** @param {GameCharts} charts @param {Ranked[]} players */
function describeBankrolls(charts, players) {
  const lines = players.map(({ name, row }) => {
    const values = charts.bankrolls[row];
    const [low, high] = [Math.min(...values), Math.max(...values)].map(signed);
    const last = signed(values.at(-1) ?? 0);
    return t("results.bankrollAlternative", { name, low, high, last });
  });
  return [t("results.bankrollsAlternative", { count: charts.rolls }), ...lines].join(" ");
}

/**
 * Return the chart of each player's net result by roll.
 *
 * @param {GameCharts} charts With at least one roll.
 * @param {Ranked[]} players The best first.
 * @param {number} width The width in CSS pixels at which the text has its natural size.
 */
export function bankrollChart(charts, players, width) {
  const values = charts.bankrolls.flat();
  const [least, most] = [Math.min(0, ...values), Math.max(0, ...values)];
  const margin = Math.max((most - least) / 10, 1);
  const [low, high] = [least - margin, most + margin];
  const levels = ticks(low, high, 6);
  const [height, nameChars] = width > 500 ? [270, 11] : [250, 6];
  const left = 8 + CHAR_WIDTH * Math.max(...levels.map((level) => signed(level).length));
  const [right, bottom] = [width - 14 - CHAR_WIDTH * nameChars, height - AXIS_HEIGHT];
  /** @param {number} position */
  const x = (position) => Math.round(10 * (left + (position / charts.rolls) * (right - left))) / 10;
  /** @param {number} net */
  const y = (net) => Math.round((10 * bottom * (high - net)) / (high - low)) / 10;

  const labeled = players.filter((player, rank) => rank < LABELS_MAX || player.isMe);
  const endYs = labeled.map(({ net }) => y(net));
  const labelYs = spread(endYs, bottom);
  /** @param {Ranked} player */
  const series = (player) => {
    const points = charts.bankrolls[player.row].map((net, i) => [x(charts.positions[i]), y(net)]);
    const labelY = labelYs[labeled.indexOf(player)];
    const label = player.isMe ? t("results.you") : shorten(player.name, nameChars);
    const rebuys = charts.rebuys.filter(([row]) => row === player.row);
    return h(
      `g.series ${playerClass(player.color)}${player.isMe ? " me" : ""}`,
      h("polyline", { points: points.join(" ") }),
      rebuys.map(([, position]) => {
        const [cx, cy] = /** @type {number[]} */ (
          points.findLast((_, i) => charts.positions[i] <= position)
        );
        return h("circle.rebuy", { cx, cy, r: 4.5 });
      }),
      labelY !== undefined && [
        h("path", { d: `M${right} ${y(player.net)}L${right + 10} ${labelY}` }),
        text(right + 13, labelY + 4, "start", label),
      ],
    );
  };
  /** @param {Api<"Hand">} hand */
  const band = ({ start, end }) => [
    h("rect.band", { x: x(start), width: x(end) - x(start), height: bottom, rx: 4 }),
    text(Math.max(x((start + end) / 2), left + 40), 12, "middle", t("results.longestHand")),
  ];
  return image(
    width,
    height,
    describeBankrolls(charts, players),
    charts.longest_hand && band(charts.longest_hand),
    levels.map((level) => [
      h("path", { class: level ? "level" : "zero", d: `M${left} ${y(level)}H${right}` }),
      text(left - 7, y(level) + 4, "end", signed(level)),
    ]),
    ticks(0, charts.rolls, width > 500 ? 6 : 4).map((position) =>
      text(x(position), height - 4, "middle", position ? chips(position) : t("results.firstRoll")),
    ),
    charts.gaps.map((position) => h("path.gap", { d: `M${x(position)} 0V${bottom}` })),
    players.map(series).reverse(),
  );
}

/**
 * Return a bar for each `DiceTotal`, with a line at the count that fair dice give on average.
 *
 * @param {Api<"DiceTotal">[]} totals
 * @param {number} width
 */
export function diceHistogram(totals, width) {
  const [height, bottom] = [150, 116];
  const column = width / totals.length;
  const most = Math.max(...totals.flatMap(({ count, expected }) => [count, expected]));
  /** @param {number} count */
  const y = (count) => bottom - ((bottom - 2) * count) / most;
  const hasRoomForCounts = column >= (CHAR_WIDTH - 1) * `×${Math.round(most)}`.length;
  const lines = totals.map(({ total, count, expected }) =>
    t("results.totalAlternative", {
      total,
      rolled: count,
      expected: expected.toLocaleString(language, ONE_DECIMAL),
    }),
  );
  return image(
    width,
    height,
    [t("results.diceAlternative"), ...lines].join(" "),
    totals.map(({ total, count, expected }, i) => {
      /** @param {number} fraction */
      const at = (fraction) => (i + fraction) * column;
      return [
        h("rect.bar", { x: at(0.2), y: y(count), width: 0.6 * column, height: bottom - y(count) }),
        h("path.zero", { d: `M${at(0.1)} ${bottom}H${at(0.9)}` }),
        h("path.expected", { d: `M${at(0.1)} ${y(expected)}H${at(0.9)}` }),
        h("g.total", text(at(0.5), bottom + 17, "middle", total)),
        hasRoomForCounts && text(at(0.5), bottom + 32, "middle", `×${count}`),
      ];
    }),
  );
}

/**
 * Like `diceHistogram`, with a row for each outcome, because names need more room than totals.
 *
 * @param {Api<"DiceTotal">[]} totals
 * @param {number} width
 */
export function outcomeChart(totals, width) {
  const row = 20;
  const left = Math.min(
    0.5 * width,
    CHAR_WIDTH * Math.max(...totals.map(({ name }) => name.length)) + 12,
  );
  const most = Math.max(...totals.flatMap(({ count, expected }) => [count, expected]));
  /** @param {number} count */
  const length = (count) => ((width - left - 6 * CHAR_WIDTH) * count) / most;
  const lines = totals.map(({ name, count, expected }) =>
    t("results.totalAlternative", {
      total: name,
      rolled: count,
      expected: expected.toLocaleString(language, ONE_DECIMAL),
    }),
  );
  return image(
    width,
    row * totals.length,
    lines.join(" "),
    totals.map(({ name, count, expected }, i) => [
      text(left - 6, row * i + 14, "end", name),
      h("rect.bar", { x: left, y: row * i + 4, width: length(count), height: row - 8 }),
      h("path.expected", { d: `M${left + length(expected)} ${row * i + 1}v${row - 2}` }),
      text(width, row * i + 14, "end", `×${count}`),
    ]),
  );
}
