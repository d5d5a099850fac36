// Draws the HTML report from the data that html_report.py embeds. Times are milliseconds since the
// start of the run. Every text may come from an attacker, so it is inserted only as a text node.

/** @import { components } from "./report_schema.js" */
/** @typedef {components["schemas"]} Schemas The structs of html_report.py. */
/** @typedef {Schemas["Period"]} Period */
/** @typedef {ReturnType<typeof prepareTable>} Table */
/** @typedef {Table["messages"][number]} Message */
/** @typedef {{ms: number, node: number, kind: string, text: string, block?: number}} TableEvent */
/** @typedef {{node: number, start: number, end: number}} Downtime */
/** @typedef {ReturnType<typeof startPlot>} Plot */
/** @typedef {Plot & {top: number, lane: number, y: (node: number) => number}} Lanes */
/** @typedef {{tip: string, message?: never} | {tip?: never, message: Message}} Tooltip */
/** @typedef {Tooltip & {line: [number, number, number, number]}} Target */
/** @typedef {Node | string} Content */

/** @param {string} id */
const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const tableChoice = /** @type {HTMLSelectElement} */ ($("table"));
const filterField = /** @type {HTMLInputElement} */ ($("filter"));
/** @type {Schemas["ReportData"]} */
const report = JSON.parse($("data").textContent);
const isRecording = Object.values(report.tables)[0].clock_ms !== null;
const periodsLabel = isRecording ? "incidents" : "faults";

// Special arrival times of a message, as in event_log.py.
const LOST = -1;
const UNKNOWN = -2;
/** Margins of the overview and the timeline, in CSS pixels. */
const LEFT = 92;
const RIGHT = 14;
/** Limit on listed events of one kind, so that a frequent kind cannot displace a rare one. */
const LISTED_PER_KIND_MAX = 100;
const PLAY_KINDS = new Set(["bet", "betting-closed", "roll"]);
const BLUE = "#2f7fd1";
const AMBER = "#d98b1c";
/** @type {Record<string, string>} */
const MESSAGE_COLORS = {
  vote: BLUE,
  proposal: "#e0812b",
  certificate: "#8a63d2",
  action: "#2b9f63",
  deal: "#c79a15",
  ack: "#a3863a",
  reveal: "#cf4a9c",
  status: "#7d8995",
  get_blocks: "#d1524b",
  blocks: "#b5443e",
  get_cert: "#6d78d8",
  system_items: "#1f9c9c",
  encrypted: BLUE,
};
const FALLBACK_COLORS = ["#5f8dd3", "#7cb342", "#ec407a", "#8d6e63", "#00acc1", "#9575cd"];
/** @type {[RegExp, string][]} */
const PERIOD_COLORS = [
  [/partition|reset|one-way|byzantine/, "#d9534f"],
  [/crash|wipe|stop/, "#555f6b"],
  [/pause/, "#8e6cc9"],
  [/clog|latency|stall/, AMBER],
  [/throttle|slow/, "#b08900"],
  [/degraded/, "#3d8fb8"],
  [/clock/, "#6a8f3c"],
  [/full|disk|bit-rot|restore/, "#a0522d"],
];

/** @type {Table} The table that is shown, and the range of time in its timeline. */
let table;
let from = 0;
let until = 1;
/** @type {string[]} */
let filterTerms = [];
/** @type {Set<number>} */
const hiddenKinds = new Set();
/** @type {Target[]} Line segments of the timeline that have a tooltip. */
let targets = [];
/** @type {Message | undefined} */
let hoveredMessage;

// Formatting.

/** @param {string} name */
const css = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
/** @param {number} value */
const number = (value) => value.toLocaleString("en");
/** @param {number} count @param {string} noun */
const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
/** @param {number} ms */
const duration = (ms) => (ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`);
/** @param {number[]} values */
const sum = (values) => values.reduce((total, value) => total + value, 0);
/** @param {number[]} values */
const largest = (values) => values.reduce((most, value) => Math.max(most, value), 1);
/** @param {number} node */
const nameOf = (node) => table.names[node] ?? `node ${node}`;
/** @param {number[]} nodes */
const namesOf = (nodes) => nodes.map(nameOf).join(", ");
/** @param {number} kind */
const messageColor = (kind) =>
  MESSAGE_COLORS[report.kinds[kind]] ?? FALLBACK_COLORS[kind % FALLBACK_COLORS.length];
/** @param {string} kind */
const periodColor = (kind) => PERIOD_COLORS.find(([names]) => names.test(kind))?.[1] ?? "#7a8490";

/**
 * Formats a time as seconds since the start, or as the time of day for a recording.
 *
 * @param {number} ms
 */
function time(ms, decimals = 3) {
  if (table.clock_ms === null) return `${(ms / 1000).toFixed(decimals)} s`;
  return new Date(table.clock_ms + ms).toISOString().slice(11, decimals ? 20 + decimals : 19);
}

/** @param {Period} period */
function describePeriod({ kind, nodes, text }) {
  if (isRecording) return `${kind}: ${text}`;
  return [kind, namesOf(nodes), text].filter(Boolean).join(" ");
}

/**
 * @param {keyof HTMLElementTagNameMap} tag
 * @param {Partial<HTMLElement>} properties
 * @param {...Content} children
 */
function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

/** @param {string[]} lines */
const bulletList = (lines) => element("ul", {}, ...lines.map((line) => element("li", {}, line)));

/**
 * Returns a table row. The cells at the indices in `numeric` are aligned to the right.
 *
 * @param {"td" | "th"} tag
 * @param {Content[]} cells
 * @param {number[]} numeric
 * @param {Partial<HTMLElement>} properties
 */
function row(tag, cells, numeric, properties = {}) {
  /** @param {Content} content @param {number} index */
  const cell = (content, index) =>
    element(tag, { className: numeric.includes(index) ? "r" : "" }, content);
  return element("tr", properties, ...cells.map(cell));
}

// The data of a table.

/** @param {Schemas["TableData"]} data @param {number} tableNumber */
function prepareTable(data, tableNumber) {
  const messages = data.messages.map(
    ([ms, sender, kind, receiver, arrival, size, text, view, block]) => {
      return { ms, sender, kind, receiver, arrival, size, text, view, block };
    },
  );
  const events = data.events.map(([ms, node, kind, text, block]) => {
    return { ms, node, kind, text, block };
  });
  /** @param {string} kind */
  const ofKind = (kind) => events.filter((event) => event.kind === kind);
  const downtimes = [];
  /** @type {Map<number, Downtime>} */
  const down = new Map();
  for (const { ms, node, kind } of events) {
    const current = down.get(node);
    if ((kind === "crash" || kind === "stop") && !current) {
      const downtime = { node, start: ms, end: data.end };
      down.set(node, downtime);
      downtimes.push(downtime);
    } else if (kind === "boot" && current) {
      current.end = ms;
      down.delete(node);
    }
  }
  return {
    ...data,
    messages,
    events,
    downtimes,
    incidents: data.periods,
    periods: data.periods.toSorted((a, b) => a.start_ms - b.start_ms),
    messageCount: sum(Object.values(data.totals).map(({ count }) => count)),
    rolls: ofKind("roll"),
    blocks: ofKind("final"),
    viewChanges: ofKind("view-change"),
    convictions: ofKind("conviction"),
    healed: ofKind("heal").at(0),
    violation: report.violations.find((violation) => violation.table === tableNumber),
  };
}

const tables = new Map(
  Object.entries(report.tables).map(([key, data]) => [+key, prepareTable(data, +key)]),
);

/**
 * A term such as `view:7` must match exactly. Any other one must occur in the description.
 *
 * @param {{view?: number, block?: number}} item
 * @param {() => string} describe
 */
function matchesFilter(item, describe) {
  return filterTerms.every((term) => {
    const [, field, value] = /^(view|block):(\d+)$/.exec(term) ?? [];
    if (field === "view" || field === "block") return item[field] === +value;
    return describe().toLowerCase().includes(term);
  });
}

/** @param {TableEvent} event */
function matchesEvent(event) {
  const { kind, node, text } = event;
  return matchesFilter(event, () => `${kind} ${node < 0 ? "" : nameOf(node)} ${text}`);
}

/** @param {Message} message */
function matchesMessage(message) {
  const { kind, sender, receiver, arrival, text } = message;
  const link = () => `${sender}>${receiver} ${nameOf(sender)}>${nameOf(receiver)}`;
  // Without the digits of its text, so that a number selects a node.
  const words = () => `${text.replace(/\d/g, "")}${arrival === LOST ? " lost" : ""}`;
  const describe = () => `${report.kinds[kind]} ${link()} ${words()}`;
  return !hiddenKinds.has(kind) && matchesFilter(message, describe);
}

// The header: the verdict and its reasons.

function showHeader() {
  $("verdict").textContent = report.verdict_text;
  $("verdict").classList.add(report.verdict);
  $("title").textContent = report.title;
  $("description").textContent = report.description;
  for (const [value, label] of report.facts) {
    $("facts").append(element("div", {}, element("b", {}, value), element("span", {}, label)));
  }
  $("replay").hidden = !report.command;
  $("command").textContent = report.command;
  $("copy").onclick = () => navigator.clipboard?.writeText(report.command);
}

function showFindings() {
  /** @param {string} style @param {...Content} children */
  const card = (style, ...children) =>
    element("section", { className: `card why ${style}` }, ...children);
  const cards = [];
  if (table.violation) cards.push(card("", ...describeViolation(table.violation)));
  if (isRecording && table.periods.length) {
    cards.push(card("", element("h3", {}, "Incidents"), incidentTable()));
  }
  if (report.missing.length && !table.violation) {
    const heading = isRecording ? "Parts cannot be read" : "This run is inconclusive";
    cards.push(card("inconclusive", element("h3", {}, heading), bulletList(report.missing)));
  }
  const notes = [...report.notes, ...describeOmissions()];
  if (notes.length) {
    cards.push(card("plain", ...notes.map((note) => element("div", { className: "note" }, note))));
  }
  $("findings").replaceChildren(...cards);
}

/** Returns a sentence about the messages and events that the report lacks, if there are any. */
function describeOmissions() {
  /** @type {string[]} */
  const parts = [];
  /** @param {number} shown @param {number} all @param {string} noun */
  const add = (shown, all, noun) => {
    if (shown < all) parts.push(`${number(all - shown)} of ${number(all)} ${noun}`);
  };
  add(table.messages.length, table.messageCount, "messages");
  for (const [kind, count] of Object.entries(table.counts)) {
    add(table.events.filter((event) => event.kind === kind).length, count, `"${kind}" events`);
  }
  const kept = "It has the last ones and an even sample of the others. Its totals cover them all.";
  return parts.length ? [`Left out to keep this report small: ${parts.join(", ")}. ${kept}`] : [];
}

function incidentTable() {
  const rows = table.incidents.map((period) => {
    const times = `${time(period.start_ms, 0)} to ${time(period.end_ms, 0)}`;
    const onclick = () => {
      const margin = Math.max((period.end_ms - period.start_ms) / 4, 500);
      showRange(period.start_ms - margin, period.end_ms + margin);
    };
    const cells = [times, period.lost, element("b", {}, period.kind), period.text];
    return row("td", cells, [], { className: "go", onclick });
  });
  return element("div", { className: "list" }, element("table", {}, ...rows));
}

/** @param {Schemas["ShownViolation"]} violation */
function describeViolation(violation) {
  const ms = violation.at_ms;
  const block = table.blocks.findLast((event) => event.ms <= ms);
  const down = table.downtimes.filter(({ start, end }) => start <= ms && ms < end);
  const byzantine = Object.entries(table.byzantine).map(([n, name]) => `${nameOf(+n)} (${name})`);
  const others = report.violations.filter((other) => other !== violation);
  const context = [
    [`at ${time(ms)}`, `table ${violation.table}`, ...violation.nodes.map(nameOf)].join(", "),
    describeFaultsAt(ms),
    down.length && `down at that time: ${namesOf(down.map(({ node }) => node))}`,
    block
      ? `last finalized block: ${block.text}, ${duration(ms - block.ms)} earlier`
      : "no block had been finalized",
    byzantine.length && `Byzantine nodes: ${byzantine.join(", ")}`,
    others.length && `${plural(others.length, "more violation")}; select a table below`,
  ];
  /** @param {string} text @param {string} className @param {number} target */
  const button = (text, className, target) =>
    element("button", { className, onclick: () => jumpTo(target) }, text);
  return [
    element("h3", {}, violation.explanation || violation.rule),
    element("div", { className: "exact" }, violation.text),
    bulletList(context.filter((line) => line !== 0)),
    button("show the violation", "main", ms),
    " ",
    block ? button("show the last finalized block", "", block.ms) : "",
  ];
}

/** @param {number} ms */
function describeFaultsAt(ms) {
  const started = table.periods.filter((period) => period.start_ms <= ms);
  const active = started.filter((period) => period.end_ms >= ms);
  if (active.length) {
    /** @param {Period} period */
    const describe = (period) => `${describePeriod(period)} since ${time(period.start_ms)}`;
    return `active faults: ${active.slice(0, 4).map(describe).join("; ")}`;
  }
  const [last] = started.toSorted((a, b) => b.end_ms - a.end_ms);
  if (!last) return "no earlier fault";
  const ago = duration(ms - last.end_ms);
  return `no active fault; the last one, ${describePeriod(last)}, ended ${ago} earlier`;
}

// Canvas helpers. Coordinates are CSS pixels.

/**
 * Clears a canvas and draws the axis of a range of time. `x` converts a time to a coordinate.
 *
 * @param {string} id
 * @param {number} height
 * @param {number} start
 * @param {number} end
 */
function startPlot(id, height, start, end, left = LEFT) {
  const canvas = /** @type {HTMLCanvasElement} */ ($(id));
  const width = canvas.clientWidth;
  canvas.style.height = `${height}px`;
  canvas.width = Math.round(width * devicePixelRatio);
  canvas.height = Math.round(height * devicePixelRatio);
  const g = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  g.scale(devicePixelRatio, devicePixelRatio);
  g.font = "11px system-ui, sans-serif";
  /** @param {number} ms */
  const x = (ms) => left + ((ms - start) / (end - start)) * (width - left - RIGHT);

  const step = tickStep((end - start) / Math.max((width - left) / 95, 1));
  const decimals = Math.max(3 - Math.floor(Math.log10(step)), 0);
  const origin = table.clock_ms ?? 0;
  for (let ms = Math.ceil((origin + start) / step) * step - origin; ms <= end; ms += step) {
    g.fillStyle = css("--line");
    g.fillRect(Math.round(x(ms)), 0, 1, height);
    g.fillStyle = css("--dim");
    const label = time(ms, decimals);
    if (x(ms) + 3 + g.measureText(label).width < width) g.fillText(label, x(ms) + 3, 10);
  }
  return { g, x, width, height };
}

/** Returns a round number of milliseconds that is at least `minimum`. @param {number} minimum */
function tickStep(minimum) {
  const unit = isRecording && minimum > 30_000 ? 60_000 : 1;
  const power = unit * 10 ** Math.max(Math.floor(Math.log10(minimum / unit)), 0);
  return power * ([1, 2, 5].find((factor) => factor * power >= minimum) ?? 10);
}

/**
 * Draws a colored box with as much of a text as fits.
 *
 * @param {CanvasRenderingContext2D} g
 * @param {string} text
 * @param {string} color
 * @param {number} left
 * @param {number} top
 * @param {number} width
 */
function drawLabel(g, text, color, left, top, width) {
  g.save();
  g.fillStyle = color;
  g.beginPath();
  g.rect(left, top, width, 14);
  g.fill();
  g.clip();
  g.fillStyle = "#fff";
  if (width > 30) g.fillText(text, left + 4, top + 11);
  g.restore();
}

/**
 * Draws a vertical line from `top` downward, with a label.
 *
 * @param {Plot} plot
 * @param {number} ms
 * @param {number} top
 * @param {string} color
 * @param {string} text
 */
function drawFlag({ g, x, width, height }, ms, top, color, text) {
  const labelWidth = Math.max(g.measureText(text).width + 8, 31);
  g.fillStyle = color;
  g.fillRect(x(ms) - 1, top, 2, height);
  drawLabel(
    g,
    text,
    color,
    x(ms) + labelWidth > width ? x(ms) - labelWidth : x(ms),
    top,
    labelWidth,
  );
}

/** @param {Plot} plot @param {TableEvent[]} events @param {number} top @param {string} color */
function drawTicks({ g, x }, events, top, color) {
  g.fillStyle = color;
  for (const { ms } of events) g.fillRect(x(ms) - 0.75, top, 1.5, 10);
}

/**
 * Marks the range of the timeline and the violation in a plot of the whole run.
 *
 * @param {Plot} plot
 */
function drawSelection({ g, x, height }) {
  g.fillStyle = css("--view");
  if (until - from < table.end) g.fillRect(x(from), 0, Math.max(x(until) - x(from), 2), height);
  g.fillStyle = css("--bad");
  if (table.violation) g.fillRect(x(table.violation.at_ms) - 1, 0, 2, height);
}

/**
 * Returns the bytes of the given message types in each time bucket of the run.
 *
 * @param {number[]} kinds
 */
function bytesOf(kinds) {
  const length = largest(Object.values(table.buckets).map((bytes) => bytes.length));
  return Array.from({ length }, (_, i) => sum(kinds.map((kind) => table.buckets[kind][i] ?? 0)));
}

/**
 * @param {Plot} plot
 * @param {number[]} bytes
 * @param {string} color
 * @param {number} bottom
 * @param {number} pixelsPerByte
 */
function drawArea({ g, x }, bytes, color, bottom, pixelsPerByte) {
  g.fillStyle = color;
  g.beginPath();
  g.moveTo(x(0), bottom);
  for (const [i, size] of bytes.entries()) {
    g.lineTo(x(Math.min((i + 0.5) * table.step, table.end)), bottom - size * pixelsPerByte);
  }
  g.lineTo(x(Math.min(bytes.length * table.step, table.end)), bottom);
  g.fill();
}

// Plots of the whole run.

/**
 * Returns a row for each period, so that periods overlap only if all `rowsMax` rows are taken.
 *
 * @param {Period[]} periods
 * @param {number} rowsMax
 * @param {number} widthMinMs
 */
function assignRows(periods, rowsMax, widthMinMs) {
  /** @type {number[]} */
  const ends = [];
  return periods.map((period) => {
    let index = ends.findIndex((end) => end <= period.start_ms);
    if (index < 0) index = ends.length < rowsMax ? ends.length : ends.indexOf(Math.min(...ends));
    ends[index] = Math.max(period.end_ms, period.start_ms + widthMinMs);
    return index;
  });
}

function drawOverview() {
  const rows = assignRows(table.periods, 7, table.end / 200);
  const periodsTop = 66;
  const ticksTop = periodsTop + (rows.length && largest(rows.map((index) => index + 1))) * 16 + 2;
  const plot = startPlot("overview", ticksTop + 46, 0, table.end);
  const { g, x } = plot;
  g.fillText("bytes", 8, 56);
  if (rows.length) g.fillText(periodsLabel, 8, periodsTop + 11);
  g.fillText("view changes", 8, ticksTop + 9);
  g.fillText("blocks", 8, ticksTop + 25);
  g.fillText("rolls", 8, ticksTop + 41);
  const bytes = bytesOf(Object.keys(table.buckets).map(Number));
  drawArea(plot, bytes, `${BLUE}aa`, 60, 44 / largest(bytes));
  for (const [i, period] of table.periods.entries()) {
    const left = x(period.start_ms);
    const width = Math.max(x(period.end_ms) - left, 3);
    const top = periodsTop + rows[i] * 16;
    drawLabel(g, describePeriod(period), periodColor(period.kind), left, top, width);
  }
  drawTicks(plot, table.viewChanges, ticksTop, AMBER);
  drawTicks(plot, table.blocks, ticksTop + 16, css("--ok"));
  drawTicks(plot, table.rolls, ticksTop + 32, css("--fg"));
  drawSelection(plot);
  if (table.healed && rows.length) drawFlag(plot, table.healed.ms, 14, css("--ok"), "healed");
  for (const [i, { ms, node }] of table.convictions.entries()) {
    drawFlag(plot, ms, 14 + (i % 3) * 15, css("--bad"), `${nameOf(node)} convicted`);
  }
  if (table.violation) drawFlag(plot, table.violation.at_ms, 0, css("--bad"), "violation");
}

/** Draws each interval between two blocks as a bar that spans it. */
function drawIntervals() {
  const plot = startPlot("intervals", 150, 0, table.end, 60);
  const { g, x, height } = plot;
  const { intervals } = table;
  if (!intervals) return;
  const [[longest]] = intervals.bars;
  g.fillText(duration(longest), 2, 28);
  g.fillText("0", 2, height - 3);
  for (const [ms, start] of intervals.bars.toReversed()) {
    const barHeight = Math.max((ms / (longest || 1)) * (height - 22), 1);
    g.fillStyle = ms > 2 * intervals.p90 ? AMBER : BLUE;
    g.fillRect(
      x(start),
      height - barHeight,
      Math.max(x(start + ms) - x(start) - 0.5, 1),
      barHeight,
    );
  }
  drawSelection(plot);
}

function drawTraffic() {
  const plot = startPlot("traffic", 150, 0, table.end, 60);
  const kinds = kindsBySize().filter((kind) => !hiddenKinds.has(kind) && table.buckets[kind]);
  const peak = largest(bytesOf(kinds));
  plot.g.fillText(`${number(Math.round((peak * 1000) / table.step / 1024))} KiB`, 2, 28);
  plot.g.fillText("0", 2, plot.height - 3);
  for (let count = kinds.length; count > 0; count--) {
    const stacked = bytesOf(kinds.slice(0, count));
    drawArea(plot, stacked, messageColor(kinds[count - 1]), plot.height, (plot.height - 22) / peak);
  }
  drawSelection(plot);
}

// The timeline, with one lane per node.

/** Rows of labels above the lanes: enough for two faults and the stall that they cause. */
const PERIOD_ROWS = 3;

function drawLanes() {
  const lane = Math.max(15, Math.min(44, 620 / table.names.length));
  const top = 56 + (table.periods.length && PERIOD_ROWS * 16);
  const base = startPlot("lanes", top + table.names.length * lane + 8, from, until);
  /** @type {Lanes} */
  const plot = { ...base, top, lane, y: (node) => top + (node + 0.5) * lane };
  const { g, y, width, height } = plot;
  const involved = table.violation?.nodes ?? [];
  for (const [node, name] of table.names.entries()) {
    const strategy = table.byzantine[node];
    g.fillStyle = css("--line");
    g.fillRect(LEFT, Math.round(y(node)), width, 1);
    g.fillStyle = css(strategy || involved.includes(node) ? "--bad" : "--fg");
    g.fillText(name, 8, y(node) + 4, LEFT - 12);
    if (strategy && lane > 26) g.fillText(strategy, 8, y(node) + 17, LEFT - 12);
  }
  g.beginPath();
  g.rect(LEFT, 0, width, height);
  g.clip();
  targets = [];
  drawPeriods(plot);
  const messages = drawMessages(plot);
  drawEvents(plot);
  listTimeline(messages, drawPlay(plot));
  if (table.violation && from <= table.violation.at_ms && table.violation.at_ms <= until) {
    drawFlag(plot, table.violation.at_ms, 0, css("--bad"), table.violation.rule);
  }
  const isSample = from < table.complete_from;
  const sampleNote = `; those before ${time(table.complete_from, 1)} are only a sample`;
  $("shown").textContent =
    `${plural(messages.length, "message")} shown${isSample ? sampleNote : ""}`;
}

/** @param {Lanes} lanes */
function drawPeriods({ g, x, y, top, lane, height }) {
  /** @param {string} color @param {number} start @param {number} end @param {number[]} nodes */
  const shade = (color, start, end, nodes) => {
    const width = Math.max(x(end) - x(start), 3);
    g.fillStyle = `${color}${nodes.length ? "38" : "1c"}`;
    if (!nodes.length) g.fillRect(x(start), top, width, height);
    for (const node of nodes) g.fillRect(x(start), y(node) - lane / 2 + 1, width, lane - 2);
  };
  for (const { node, start, end } of table.downtimes) {
    if (end < from || start > until) continue;
    shade(css("--down"), start, end, [node]);
    g.fillStyle = css("--dim");
    const left = Math.max(x(start), LEFT);
    if (x(end) - left > 45) g.fillText("down", left + 9, y(node) - lane / 2 + 12);
  }
  const periods = table.periods.filter(
    ({ start_ms, end_ms }) => end_ms >= from && start_ms <= until,
  );
  const rows = assignRows(periods, PERIOD_ROWS, (until - from) / 200);
  for (const [i, period] of periods.entries()) {
    const [color, text] = [periodColor(period.kind), describePeriod(period)];
    shade(color, period.start_ms, period.end_ms, period.nodes);
    const left = Math.max(x(period.start_ms), LEFT);
    const right = Math.max(x(Math.min(period.end_ms, until)), left + 3);
    const middle = 22 + rows[i] * 15;
    drawLabel(g, text, color, left, middle - 7, right - left);
    const tip = `${text}\n${time(period.start_ms)} to ${time(period.end_ms)}`;
    targets.push({ line: [left, middle, right, middle], tip });
  }
}

/**
 * Draws an arrow for each message that passes the filter, and returns those messages.
 *
 * @param {Lanes} lanes
 */
function drawMessages({ g, x, y }) {
  const messages = table.messages.filter(
    (message) =>
      message.ms <= until &&
      Math.max(message.ms, message.arrival) >= from &&
      matchesMessage(message),
  );
  const isSparse = messages.length < 1500;
  // One path per message type is much faster than one per message.
  /** @type {Map<number, Path2D>[]} */
  const [dotted, solid] = [new Map(), new Map()];
  for (const message of messages) {
    const isLost = message.arrival === LOST;
    const [x1, y1] = [x(message.ms), y(message.sender)];
    const x2 = isLost ? x1 + (isSparse ? 12 : 0) : x(Math.max(message.ms, message.arrival));
    const y2 = y1 + (y(message.receiver) - y1) * (isLost ? 0.38 : 1);
    const paths = message.arrival === UNKNOWN ? dotted : solid;
    const path = paths.get(message.kind) ?? new Path2D();
    paths.set(message.kind, path);
    /** @param {number} a @param {number} b @param {number} c @param {number} d */
    const segment = (a, b, c, d) => {
      path.moveTo(a, b);
      path.lineTo(c, d);
    };
    segment(x1, y1, x2, y2);
    if (isLost) {
      segment(x2 - 3, y2 - 3, x2 + 3, y2 + 3);
      segment(x2 + 3, y2 - 3, x2 - 3, y2 + 3);
    } else if (isSparse) {
      const angle = Math.atan2(y2 - y1, x2 - x1);
      for (const side of [angle - 0.4, angle + 0.4]) {
        segment(x2, y2, x2 - 6 * Math.cos(side), y2 - 6 * Math.sin(side));
      }
    }
    targets.push({ line: [x1, y1, x2, y2], message });
  }
  g.globalAlpha = messages.length < 400 ? 0.85 : isSparse ? 0.55 : 0.22;
  for (const paths of [dotted, solid]) {
    g.setLineDash(paths === dotted ? [2, 3] : []);
    for (const [kind, path] of paths) {
      g.strokeStyle = messageColor(kind);
      g.stroke(path);
    }
  }
  g.globalAlpha = 1;
  const hovered = targets.find(({ message }) => message && message === hoveredMessage);
  if (hovered) {
    const [x1, y1, x2, y2] = hovered.line;
    g.strokeStyle = css("--fg");
    g.lineWidth = 2.5;
    g.stroke(new Path2D(`M${x1} ${y1}L${x2} ${y2}`));
  }
  return messages;
}

/** @param {Lanes} lanes */
function drawEvents({ g, x, y, top }) {
  /** @type {Record<string, string>} */
  const colors = { final: css("--ok"), boot: css("--ok"), crash: css("--bad") };
  colors.conviction = colors.crash;
  const ticks = [];
  for (const event of table.events) {
    const { ms, node, kind, text } = event;
    const isTick = kind === "final" || kind === "view-change";
    if (ms < from || ms > until || (node < 0 && !isTick) || !matchesEvent(event)) continue;
    if (PLAY_KINDS.has(kind)) continue;
    const [left, middle] = [x(ms), isTick ? top - 9 : y(node)];
    g.fillStyle = colors[kind] ?? AMBER;
    if (isTick) g.fillRect(left - 0.75, middle - 5, 1.5, 10);
    else if (kind === "crash" || kind === "stop") g.fillRect(left - 5, middle - 5, 10, 10);
    else if (kind === "boot") g.fill(new Path2D(`M${left - 5} ${middle - 6}l11 6l-11 6`));
    else g.fill(new Path2D(`M${left} ${middle - 6}l6 6l-6 6l-6 -6`));
    if (kind === "conviction") drawLabel(g, "convicted", colors.crash, left + 8, middle - 7, 64);
    if (isTick) ticks.push({ left, label: kind === "final" ? text.split(" ")[0] : "" });
    const tip = `${time(ms)}  ${kind} ${node < 0 ? "" : nameOf(node)}\n${text}`;
    targets.push({ line: [left - 4, middle, left + 4, middle], tip });
  }
  if (until - from >= 10_000) return;
  // A block's height is shown only if it fits before the next tick.
  g.fillStyle = colors.final;
  ticks.sort((a, b) => a.left - b.left);
  for (const [i, { left, label }] of ticks.entries()) {
    const room = (ticks[i + 1]?.left ?? Infinity) - left;
    if (g.measureText(label).width + 7 < room) g.fillText(label, left + 4, top - 5);
  }
}

/**
 * Draws the bets on the players' lanes and the rolls above them, and returns those events.
 *
 * @param {Lanes} lanes
 */
function drawPlay({ g, x, y, top }) {
  const events = table.events.filter(
    (event) =>
      PLAY_KINDS.has(event.kind) && from <= event.ms && event.ms <= until && matchesEvent(event),
  );
  g.fillStyle = g.strokeStyle = css("--fg");
  g.lineWidth = 1;
  g.font = "20px system-ui, sans-serif";
  let diceEnd = 0;
  for (const { ms, node, kind, text, block } of events) {
    const [left, middle] = [x(ms), node < 0 ? top - 27 : y(node)];
    if (kind === "bet") g.fill(new Path2D(`M${left} ${middle - 3}a3 3 0 1 0 0.01 0`));
    else if (kind === "roll") g.fillRect(left - 0.75, middle - 7, 1.5, 14);
    else if (left > diceEnd) g.stroke(new Path2D(`M${left} ${middle + 4}l-4 -8h8z`));
    if (kind === "roll" && left > diceEnd) {
      const faces = /^\d+ is ([1-6](?: [1-6])+)(?:;| \(|$)/.exec(text)?.[1].split(" ") ?? [];
      const dice = faces.map((face) => "⚀⚁⚂⚃⚄⚅"[+face - 1]).join("");
      g.fillText(dice, left + 2, middle + 7);
      diceEnd = left + g.measureText(dice).width + 4;
    }
    const tip = `${time(ms)}  ${kind} ${node < 0 ? "" : nameOf(node)}, block ${block}\n${text}`;
    targets.push({ line: [left - 4, middle, left + 4, middle], tip });
  }
  g.font = "11px system-ui, sans-serif";
  return events;
}

/** @param {Message} message */
function describeMessage({ ms, kind, sender, receiver, arrival, size, text, view, block }) {
  const route = `${nameOf(sender)} to ${nameOf(receiver)}`;
  const details = [view && `view ${view}`, block && `block ${block}`, text].filter(Boolean);
  const first =
    `${report.kinds[kind]}: ${route}, ${number(size)} bytes\n${details.join(", ")}`.trim();
  if (arrival === UNKNOWN) return `${first}\n${time(ms)}; only one end was recorded`;
  const end = arrival === LOST ? "lost" : `arrived ${time(arrival)} (${number(arrival - ms)} ms)`;
  return `${first}\nsent ${time(ms)}, ${end}`;
}

/**
 * Returns the target nearest to a point, within a few pixels. Events take precedence.
 *
 * @param {number} x
 * @param {number} y
 */
function targetAt(x, y) {
  let nearest;
  let least = 90;
  for (const target of targets) {
    const [x1, y1, x2, y2] = target.line;
    const [dx, dy] = [x2 - x1, y2 - y1];
    const projected = ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy || 1);
    const along = Math.max(0, Math.min(1, projected));
    const squared = (x1 + along * dx - x) ** 2 + (y1 + along * dy - y) ** 2 - (target.tip ? 20 : 0);
    if (squared < least) [nearest, least] = [target, squared];
  }
  return nearest;
}

/** @param {Target} [target] */
function showTooltip(target, x = 0, y = 0) {
  if (hoveredMessage !== target?.message) scheduleDraw();
  hoveredMessage = target?.message;
  const tip = $("tip");
  tip.style.display = target ? "block" : "none";
  if (!target) return;
  tip.textContent = target.message ? describeMessage(target.message) : target.tip;
  tip.style.left = `${Math.min(x + 14, $("lanes").clientWidth - tip.offsetWidth - 4)}px`;
  tip.style.top = `${Math.max(y - tip.offsetHeight - 8, 0)}px`;
}

// Headings and lists.

function kindsBySize() {
  const kinds = Object.keys(table.totals).map(Number);
  return kinds.sort((a, b) => table.totals[b].size - table.totals[a].size);
}

function showHeadings() {
  const { blocks, intervals, violation } = table;
  const counts = [
    plural(table.counts.final ?? 0, "finalized block"),
    plural(table.counts["view-change"] ?? 0, "view change"),
    plural(table.messageCount, "message"),
    plural(table.counts.roll ?? 0, "roll"),
  ];
  $("overview-heading").textContent =
    `The whole run: ${counts.join(", ")}. Drag to select the range shown below.`;
  let text = "fewer than two blocks were finalized";
  if (intervals) {
    const [[longest, longestFrom]] = intervals.bars;
    text = `median ${duration(intervals.p50)}, 99th percentile ${duration(intervals.p99)}, `;
    text += `longest ${duration(longest)} from ${time(longestFrom, 1)}`;
    const silence = (violation?.at_ms ?? table.end) - blocks[blocks.length - 1].ms;
    if (silence > longest) text += `; no block in the last ${duration(silence)}`;
  }
  $("intervals-heading").textContent = `Time between finalized blocks: ${text}`;
}

function showMessageTypes() {
  const rows = [row("th", ["type", "messages", "bytes", "lost"], [1, 2, 3])];
  const buttons = [];
  for (const kind of kindsBySize()) {
    const { count, size, lost } = table.totals[kind];
    const share = lost ? `${number(lost)} (${((100 * lost) / count).toFixed(1)}%)` : "0";
    rows.push(row("td", [report.kinds[kind], number(count), number(size), share], [1, 2, 3]));
    const onclick = () => {
      if (!hiddenKinds.delete(kind)) hiddenKinds.add(kind);
      showMessageTypes();
      scheduleDraw();
    };
    const properties = { className: hiddenKinds.has(kind) ? "off" : "", title: "show or hide" };
    const swatch = element("i", {});
    swatch.style.background = messageColor(kind);
    buttons.push(element("button", { ...properties, onclick }, swatch, report.kinds[kind]));
  }
  $("totals").replaceChildren(...rows);
  $("legend").replaceChildren(...buttons);
}

/**
 * Lists the messages, bets and rolls that the timeline shows.
 *
 * @param {Message[]} messages
 * @param {TableEvent[]} play
 */
function listTimeline(messages, play) {
  /**
   * @template {Message | TableEvent} Item
   * @param {string} id
   * @param {string[]} heading
   * @param {Item[]} items
   * @param {(item: Item) => string[]} cellsOf
   */
  const list = (id, heading, items, cellsOf) => {
    const rows = items.slice(0, LISTED_PER_KIND_MAX).map((item) => {
      const cells = [time(item.ms), String(item.block || ""), ...cellsOf(item), item.text];
      return row("td", cells, [0, 1], { className: "go", onclick: () => jumpTo(item.ms) });
    });
    const more = `${number(items.length - rows.length)} more; zoom in, or use the filter`;
    if (rows.length < items.length) rows.push(element("caption", {}, more));
    $(id).replaceChildren(row("th", ["time", "block", ...heading, ""], [0, 1]), ...rows);
  };
  list("messages", ["view", "link", "type"], messages, (message) => [
    String(message.view || ""),
    `${nameOf(message.sender)} to ${nameOf(message.receiver)}`,
    `${report.kinds[message.kind]}${message.arrival === LOST ? ", lost" : ""}`,
  ]);
  list("play", ["player", "event"], play, ({ node, kind }) => [node < 0 ? "" : nameOf(node), kind]);
}

function showEvents() {
  const periods = table.periods.map((period) => {
    const text = `${describePeriod(period)}, for ${duration(period.end_ms - period.start_ms)}`;
    const node = period.nodes.length === 1 ? period.nodes[0] : -1;
    return { ms: period.start_ms, node, kind: isRecording ? "incident" : "fault", text };
  });
  const events = [...table.events, ...periods]
    .filter(({ kind }) => filterTerms.length || !(kind === "final" || PLAY_KINDS.has(kind)))
    .filter(matchesEvent)
    .sort((a, b) => a.ms - b.ms);
  const rows = [row("th", ["time", "node", "event", ""], [0])];
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { ms, node, kind, text } of events) {
    const count = (counts.get(kind) ?? 0) + 1;
    counts.set(kind, count);
    if (count > LISTED_PER_KIND_MAX) continue;
    const className = kind === "violation" || kind === "conviction" ? "go hot" : "go";
    const cells = [time(ms), node < 0 ? "" : nameOf(node), kind, text];
    rows.push(row("td", cells, [0], { className, onclick: () => jumpTo(ms) }));
  }
  for (const [kind, count] of counts) {
    const text = `${number(count - LISTED_PER_KIND_MAX)} more; see the timeline, or use the filter`;
    if (count > LISTED_PER_KIND_MAX) rows.push(row("td", ["", "", kind, text], []));
  }
  $("events").replaceChildren(...rows);
}

// Navigation.

function draw() {
  drawLanes();
  drawOverview();
  drawIntervals();
  drawTraffic();
}

let frameRequest = 0;
function scheduleDraw() {
  cancelAnimationFrame(frameRequest);
  frameRequest = requestAnimationFrame(draw);
}

/** @param {number} start @param {number} end */
function showRange(start, end) {
  const span = Math.max(Math.min(end - start, table.end), 8);
  from = Math.max(0, Math.min(start, table.end - span));
  until = from + span;
  scheduleDraw();
}

/** Shows the hundred or so messages that lead up to a time. @param {number} ms */
function focusOn(ms) {
  const [first] = table.messages.filter((message) => message.ms <= ms).slice(-90);
  const span = first ? Math.max((ms - first.ms) * 1.5, 60) : 1000;
  showRange(ms - span * 0.62, ms + span * 0.38);
}

/** @param {number} ms */
function jumpTo(ms) {
  focusOn(ms);
  $("lanes").scrollIntoView({ block: "center" });
}

/** @param {number} ms */
const pan = (ms) => showRange(from + ms, until + ms);
/** @param {number} factor */
const zoom = (factor, center = (from + until) / 2) =>
  showRange(center - (center - from) * factor, center + (until - center) * factor);
const showStart = () =>
  table.violation ? focusOn(table.violation.at_ms) : showRange(0, table.end);

/** Returns the position of a pointer as a fraction of the time axis. @param {MouseEvent} event */
function fractionAt(event) {
  const canvas = /** @type {Element} */ (event.target);
  return (event.offsetX - LEFT) / (canvas.clientWidth - LEFT - RIGHT);
}

function listenToTimeline() {
  const lanes = $("lanes");
  /** @type {?number} */
  let grabbedMs = null;
  /** @param {MouseEvent} event */
  const timeAt = (event) => from + fractionAt(event) * (until - from);
  lanes.onwheel = (event) => {
    event.preventDefault();
    zoom(1.0018 ** event.deltaY, timeAt(event));
  };
  lanes.onpointerdown = (event) => {
    grabbedMs = timeAt(event);
    lanes.classList.add("held");
    lanes.setPointerCapture(event.pointerId);
  };
  lanes.onlostpointercapture = () => {
    grabbedMs = null;
    lanes.classList.remove("held");
  };
  lanes.onpointermove = (event) => {
    const { offsetX: x, offsetY: y } = event;
    showTooltip(grabbedMs === null ? targetAt(x, y) : undefined, x, y);
    if (grabbedMs !== null) pan(grabbedMs - timeAt(event));
  };
  lanes.onpointerleave = () => showTooltip();
}

/** A drag in the overview selects a range, and a click centers the current range there. */
function listenToOverview() {
  const overview = $("overview");
  /** @type {?number} */
  let anchor = null;
  overview.onpointerdown = (event) => {
    anchor = fractionAt(event);
    overview.setPointerCapture(event.pointerId);
    pan(anchor * table.end - (from + until) / 2);
  };
  overview.onpointermove = (event) => {
    if (anchor === null || Math.abs(fractionAt(event) - anchor) < 0.002) return;
    const times = [anchor * table.end, fractionAt(event) * table.end];
    showRange(Math.min(...times), Math.max(...times));
  };
  overview.onlostpointercapture = () => (anchor = null);
}

function listenToControls() {
  tableChoice.onchange = showTable;
  filterField.oninput = () => {
    filterTerms = filterField.value.toLowerCase().split(/\s+/).filter(Boolean);
    showEvents();
    scheduleDraw();
  };
  $("zoom-in").onclick = () => zoom(0.5);
  $("zoom-out").onclick = () => zoom(2);
  $("whole").onclick = () => showRange(0, table.end);
  $("jump").onclick = showStart;
  /** @type {Record<string, () => void>} */
  const keys = {
    ArrowLeft: () => pan((from - until) / 4),
    ArrowRight: () => pan((until - from) / 4),
    "+": () => zoom(0.5),
    "-": () => zoom(2),
    v: showStart,
  };
  window.onkeydown = (event) => {
    if (event.target !== filterField && event.target !== tableChoice) keys[event.key]?.();
  };
  window.onresize = scheduleDraw;
  matchMedia("(prefers-color-scheme: dark)").onchange = scheduleDraw;
}

function showTable() {
  table = /** @type {Table} */ (tables.get(+tableChoice.value));
  $("jump").hidden = !table.violation;
  showFindings();
  showHeadings();
  showMessageTypes();
  showEvents();
  showStart();
}

for (const key of tables.keys()) tableChoice.append(new Option(`table ${key}`, String(key)));
if (report.violations.length) tableChoice.value = String(report.violations[0].table);
tableChoice.hidden = tables.size === 1;
showHeader();
listenToTimeline();
listenToOverview();
listenToControls();
showTable();
cancelAnimationFrame(frameRequest);
draw();
document.documentElement.dataset.drawn = "";
