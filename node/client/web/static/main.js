/** @file Entry point of the web UI: input handling, the rail, dialogs and state updates. */

import { hasFailedOver, isOwner, msUntil, reconnect, request, subscribe } from "./api.js";
import {
  $,
  CHIPS,
  HISTORY_ROLLS,
  chipTray,
  drawFelt,
  drawStage,
  h,
  moreBetGroups,
  oddsButtons,
  patch,
  qrFigure,
  wideScreen,
} from "./draw.js";
import { areaOf, buildGame, detectShooterChange, withPendingBets } from "./game.js";
import * as guest from "./guest.js";
import {
  blockedReason,
  closedReason,
  describeBet,
  formatList,
  nextStep,
  repeatableBets,
  stakePerTap,
  trustLevel,
  updateTapGuard,
} from "./next_step.js";
import { fairnessSection, payoutSection } from "./roll_details.js";
import { localStorage } from "./storage.js";
import { TEXT, fill } from "./texts.js";
import { verifyAccepted, verifyRoll } from "./verify.js";

// Operation codes (docs/protocol.md 11.8).
const SIT = 2, BET = 4, REDUCE = 5, TAKE_DOWN = 6, READY = 8, ROLL = 9, REBUY = 16, ADMIT = 20; // prettier-ignore
const LONG_PRESS_MS = 480;
const SECOND_MS = 1000;

let game = null;
let countdownTimer; // Redraws once a second while one of the table's timers is running.
let chip = 5;
let tool = null; // The tool that the next tap on a bet applies: "press", "down" or "explain".
// Unconfirmed changes by bet name: {chips: new stake, inFlight: request count, height}.
let pending = {};
let receipt = null; // For the viewer's last bet.
let undoStack = []; // [bet name, change in stake] for each change since the last roll.
let hasBetSinceRoll = false; // A new bet clears the last roll's winnings from the felt.

function draw() {
  clearTimeout(verifiedRedrawTimer);
  clearTimeout(countdownTimer);
  const remaining = [game.rollAllowedMs, game.dueMs].map(msUntil).filter((ms) => ms > 0);
  if (remaining.length)
    countdownTimer = setTimeout(draw, Math.min(...remaining.map((ms) => ms % SECOND_MS)) + 1);
  game.displayedBets = withPendingBets(game, pending);
  game.isJoining = isJoining;
  game.isReturning = isReturning();
  drawBar();
  drawStage(game, openRollSheet);
  drawFelt(game, pending, () => openSheet("more"), () => requestSeat(namesake.name, true));
  drawRail();
  if ($("sheet").open) $("sheet").refresh();
}

function drawBar() {
  const [level, values] = trustLevel(game);
  const waiting = isOwner ? game.joinRequests.length : 0;
  const idleLabel = game.isLocked ? TEXT.locked : TEXT.invite;
  const invite = waiting ? fill(TEXT.waitingToJoin, { n: waiting }) : idleLabel;
  patch(
    $("bar"),
    h(
      "button.table",
      { onclick: () => openSheet("invite"), "aria-label": `${game.table}: ${invite}` },
      h("strong", game.table),
      h("span", { class: waiting ? "waiting" : null }, invite),
    ),
    // The online count is stale while the page is disconnected, so hide it.
    (!(game.connectionError || game.isInOtherTab) || game.verificationFailed) &&
      h(
        "button",
        { class: `trust ${level}`, onclick: () => openSheet("trust") },
        h("i", {}),
        fill(TEXT.trustBadge[level], values),
      ),
  );
}

/* ---- Rail: the viewer's stack, chips, tools and action buttons ---- */

let tapGuard = { actions: "", enabledAt: 0 }; // See `updateTapGuard`.
let tapGuardTimer;
let isHandlingTap = false; // True while a tap on the primary or secondary button is handled.

function onStepButton(step) {
  if (performance.now() < tapGuard.enabledAt) return;
  isHandlingTap = true;
  performStep(step);
  isHandlingTap = false;
}

// For these steps the primary button is only outlined, because it does not prompt for a tap.
const PASSIVE_STEPS = [
  "tapBet",
  "joining",
  "full",
  "locked",
  "waiting",
  "rolling",
  "rollSoon",
  "mayRollSoon",
  "tool",
  "reconnecting",
  "ended",
  "removed",
  "expired",
  "paused",
  "pausedByPlayer",
];

function drawRail() {
  const rejoinStep = isOwner || guest.hasSeenRejoinCode() ? null : "rejoinCode";
  const ui = { chip, tool, hasBetSinceRoll, rejoinStep };
  const [step, values, secondaryStep] = nextStep(game, ui);
  tapGuard = updateTapGuard(tapGuard, [step, secondaryStep], isHandlingTap);
  const guardMs = tapGuard.enabledAt - performance.now();
  const ariaDisabled = guardMs > 0 ? "true" : null;
  clearTimeout(tapGuardTimer);
  if (ariaDisabled) tapGuardTimer = setTimeout(drawRail, guardMs + 1);
  const [label, caption] = TEXT.step[step].map((text) => fill(text, values));
  const isBlocked = Boolean(blockedReason(game));
  const selectChip = (n) => {
    chip = n;
    drawRail();
  };
  const toolButton = (name) =>
    h(
      "button",
      {
        id: `tool-${name}`,
        "aria-pressed": name in TEXT.toolPrompt ? String(tool === name) : null,
        onclick: () => onToolButton(name),
      },
      TEXT.tools[name],
    );
  const stack = h("p", h("strong", availableChips().toLocaleString("en")), h("span", TEXT.chips));
  patch(
    $("rail"),
    !game.scene && h("div.stack", stack, chipTray(chip, selectChip, isBlocked)),
    !game.scene && h("div.tools", { inert: isBlocked }, Object.keys(TEXT.tools).map(toolButton)),
    h(
      "div.actions",
      secondaryStep &&
        h(
          "button.secondary",
          {
            id: "secondary",
            "aria-disabled": ariaDisabled,
            onclick: () => onStepButton(secondaryStep),
          },
          TEXT.step[secondaryStep][0],
        ),
      h(
        "button",
        {
          class: PASSIVE_STEPS.includes(step) ? "primary passive" : "primary",
          id: "primary",
          "aria-disabled": ariaDisabled,
          onclick: () => onStepButton(step),
        },
        h("strong", label),
        caption && h("span", caption),
      ),
    ),
  );
}

function performStep(step) {
  switch (step) {
    case "playHere":
      return location.reload();
    case "join":
      return join();
    case "follow":
      return follow();
    case "start":
    case "sit":
      return submit([[SIT, Math.max(0, game.session)]]);
    case "restore":
      return restoreSeat();
    case "rejoinCode":
      return openSheet("rejoin");
    case "pass":
    case "come":
    case "odds":
      return placeBet(step, stakePerTap(game, step, chip));
    case "repeat":
      return repeatBets();
    case "rebuy":
      return submit([[REBUY]]);
    case "ready":
      return submit([[READY, game.session]]);
    case "roll":
    case "rollAnyway":
    case "rollSoon":
    case "mayRollSoon":
      return submit([[ROLL, game.session]]);
    case "tool":
      return selectTool(null);
    default:
      return undefined;
  }
}

let namesake; // The member whose name was entered in the join form, if any.
let refusedAt = ""; // The id of a table that has refused to readmit this guest.
let isJoining = false; // True from the tap until the table admits the guest.
// A guest who returns to the tab or reconnects is seated again, in case the seat has timed out.
let shouldSit = !isOwner;
document.addEventListener("visibilitychange", () => (shouldSit ||= !isOwner && !document.hidden));

/** Send a join request with the name in the form. The guest is seated once admitted. */
async function join() {
  const name = $("name").value.normalize("NFC").trim().replace(/\s+/g, " ");
  if (!name) {
    $("name").focus();
    return toast(TEXT.nameMissing);
  }
  game.namesake = namesake = memberNamed(name);
  return namesake ? draw() : requestSeat(name);
}

const memberNamed = (name) =>
  game.members.find((member) => member.name.toLowerCase() === name.toLowerCase());

/** Return true if the guest played in an earlier game of the group, and can join this one. */
const isReturning = () =>
  Boolean(game.returningName) && !game.isLocked && !game.hasEnded && refusedAt !== game.chain;

/** Join the group's next game under the same name. After a refusal, the join form is shown. */
const follow = () => requestSeat(game.returningName);

async function requestSeat(name, restores = false) {
  if (isJoining) return undefined;
  isJoining = true;
  draw();
  const refusal = await guest.join(name, () => game.isMember || isInOtherTab, restores);
  if (!refusal) return undefined;
  if (name === game.returningName) refusedAt = game.chain;
  isJoining = false;
  draw();
  return toast(refusal);
}

/**
 * Ask for a rejoin code, and show that seat. A reload would lose it if site data is blocked. A
 * guest's name is accepted too, because a full or locked table has no join form.
 */
async function restoreSeat() {
  const code = prompt(TEXT.seat.enterCode);
  if (!code) return;
  const member = memberNamed(code.normalize("NFC").trim());
  if (member?.guest) return void requestSeat(member.name, true);
  const error = await guest.restoreSeat(code);
  if (error) toast(error);
  else reconnect();
}

/* ---- Operations: sent immediately, or batched while a request is in flight ---- */

let outbox = [];
let isSending = false;
let resultChecks = Promise.resolve();
let lastResultHeight = 0; // The newest block that accepted an operation from this page.

/** Submit operations. Resolves to their block's height, or shows the refusal and resolves to 0. */
function submit(operations) {
  // Ask now: operations built from a fallback's state may be signed after the host is back.
  if (!guest.askApproval(game)) {
    toast(TEXT.seat.notApproved);
    return Promise.resolve(0);
  }
  return new Promise((resolve) => {
    outbox.push({ operations, resolve });
    if (!isSending) flushOutbox();
  });
}

async function flushOutbox() {
  isSending = true;
  while (outbox.length) {
    const batch = outbox;
    outbox = [];
    const operations = batch.flatMap((entry) => entry.operations);
    const { chain } = game;
    const heightBefore = Math.max(game.height, lastResultHeight);
    const reply = isOwner
      ? await request("POST", "operations", operations)
      : await guest.submit(() => game, operations);
    let offset = 0;
    for (const { operations, resolve } of batch) {
      const results = Array.isArray(reply)
        ? reply.slice(offset, (offset += operations.length))
        : [{ refused: reply.error || TEXT.blocked.disconnected }];
      const refusal = results.map((result) => result.refused).find(Boolean);
      if (refusal) toast(refusal);
      const height = refusal ? 0 : Math.max(...results.map((result) => result.height));
      if (chain === game.chain) lastResultHeight = Math.max(lastResultHeight, height);
      resolve(height);
    }
    // One at a time, or slow proofs would use up the browser's connections and block the next bet.
    if (Array.isArray(reply))
      resultChecks = resultChecks.finally(() => verifyResults(chain, reply, heightBefore));
  }
  isSending = false;
}

/**
 * Submit an operation that changes a stake by `chips`, which may be negative. The change is drawn
 * immediately as pending, and is reverted if the table refuses it.
 */
async function changeStake(name, chips, operation) {
  const change = (pending[name] ??= { chips: game.myBets[name] ?? 0, inFlight: 0, height: 0 });
  change.chips += chips;
  change.inFlight += 1;
  const undoEntry = [name, chips];
  const roll = game.rolls + 1;
  undoStack.push(undoEntry);
  draw();
  const height = await submit([operation]);
  change.inFlight -= 1;
  change.height = Math.max(change.height, height);
  if (height && chips > 0) receipt = { n: chips, name, roll, height };
  if (!height) {
    change.chips -= chips;
    undoStack = undoStack.filter((entry) => entry !== undoEntry);
  }
  dropConfirmedChanges();
  draw();
}

/** Remove the pending changes that the current game model already includes. */
function dropConfirmedChanges() {
  for (const [name, change] of Object.entries(pending))
    if (!change.inFlight && change.height <= game.height) delete pending[name];
}

/** Add `amount` chips to a bet, up to its maximum. The default is one tap of the selected chip. */
function placeBet(name, amount) {
  const reason = closedReason(game, name);
  if (reason) return toast(reason);
  const area = game.areas.get(name);
  const stake = game.displayedBets[name] ?? 0;
  const n = Math.min(amount ?? stakePerTap(game, name, chip), area.max_bet - stake);
  if (n <= 0) return toast(fill(TEXT.maxBet, { n: area.max_bet }));
  if (n > availableChips()) return toast(TEXT.notEnoughChips);
  hasBetSinceRoll = true;
  const requested = amount ?? chip;
  const values = { n, chip: requested, max: area.max_bet };
  if (n === requested)
    toast(fill(TEXT.placed, { n: stake + n, bet: describeBet(game, name)[0] }), true);
  else toast(fill(stake + n === area.max_bet ? TEXT.capped : TEXT.rounded, values));
  return changeStake(name, n, [BET, game.session, area.kind, area.number, n]);
}

/** Return the viewer's stack after the pending changes. */
function availableChips() {
  const deltas = Object.entries(pending).map(
    ([name, change]) => change.chips - (game.myBets[name] ?? 0),
  );
  return game.stack - deltas.reduce((a, b) => a + b, 0);
}

/** Take `amount` chips off a bet. The default is the whole bet. */
function takeDown(name, amount = Infinity) {
  const stake = game.displayedBets[name];
  if (!stake) return toast(TEXT.noBetHere);
  const key = game.betKeys.get(name);
  toast(TEXT.takenDown, true);
  return amount < stake
    ? changeStake(name, -amount, [REDUCE, game.session, ...key, amount])
    : changeStake(name, -stake, [TAKE_DOWN, game.session, ...key]);
}

function repeatBets() {
  const bets = repeatableBets(game);
  if (!bets.length) toast(TEXT.nothingToRepeat);
  for (const [name, n] of bets) placeBet(name, n);
}

function onBetTap(name) {
  const selected = tool;
  if (selected) selectTool(null);
  if (selected) return applyTool(selected, name);
  return placeBet(name);
}

/** Apply a tool to a betting area. If it holds only bets that moved there, list them instead. */
function applyTool(toolName, name) {
  const stakes = game.displayedBets;
  if (toolName === "explain") return openSheet("bet", name);
  if (stakes[name]) return toolName === "press" ? placeBet(name, stakes[name]) : takeDown(name);
  return Object.keys(stakes).some((bet) => areaOf(bet) === name)
    ? openSheet("bet", name)
    : toast(TEXT.noBetHere);
}

function selectTool(name) {
  tool = name;
  document.body.dataset.tool = name ?? "";
  drawRail();
}

function onToolButton(name) {
  if (name in TEXT.toolPrompt) {
    selectTool(tool === name ? null : name);
    return tool && toast(TEXT.toolPrompt[name], true);
  }
  if (name === "repeat") return repeatBets();
  const last = undoStack.pop();
  if (!last) return toast(TEXT.nothingToUndo);
  const depth = undoStack.length;
  const [bet, chips] = last;
  if (chips > 0) takeDown(bet, chips);
  else placeBet(bet, -chips);
  undoStack.length = depth; // Drop the entry that the undo itself has just pushed.
  return undefined;
}

/* ---- Dialog sheets: each function returns [title, ...body] ---- */

const SHEETS = {
  more: moreBetsSheet,
  trust: trustSheet,
  bet: betSheet,
  invite: inviteSheet,
  rejoin: rejoinSheet,
  roll: rollSheet,
};

function openSheet(kind, name) {
  const sheet = $("sheet");
  sheet.className = `s-${kind}`;
  sheet.refresh = () => {
    const [title, ...body] = SHEETS[kind](name);
    const close = { "aria-label": TEXT.close, onclick: () => sheet.close() };
    patch(
      sheet,
      h("header", h("h2", title), h("button.close", close, "×")),
      h("div.body", body),
      h("p.toast", { role: "status" }),
    );
  };
  patch(sheet); // Emptying the dialog resets its scroll position.
  sheet.refresh();
  if (!sheet.open) sheet.showModal();
}

function moreBetsSheet() {
  const selectChip = (n) => {
    chip = n;
    draw();
  };
  return [
    TEXT.moreBets[0],
    h("div.chip-picker", h("span", TEXT.chipValue), chipTray(chip, selectChip, false, "chip2")),
    moreBetGroups(game, pending),
  ];
}

const houseEdges = new Map(); // Percent by bet name; null until the node has supplied it.

/** Return the text for a bet's house edge. The first call for a bet requests it from the node. */
function houseEdgeText(name) {
  const lineOdds = { odds: "odds", lay: "layodds" }[name];
  const bet = lineOdds ? `${lineOdds} ${game.point || 4}` : name.replace("putodds", "odds");
  if (!houseEdges.has(bet)) {
    houseEdges.set(bet, null);
    request("GET", `odds?bet=${encodeURIComponent(bet)}`).then((reply) => {
      houseEdges.set(bet, reply.edge_percent ?? null);
      if ($("sheet").open) $("sheet").refresh();
    });
  }
  const edge = houseEdges.get(bet);
  if (edge === null) return TEXT.edgeLoading;
  if (!Number(edge)) return TEXT.edgeNone;
  return [
    h("strong", fill(TEXT.edge, { edge })),
    " ",
    fill(TEXT.edgeExplained, { n: Math.round(100 / edge) }),
  ];
}

function betSheet(name) {
  const area = game.areas.get(name);
  const [title, rule] = describeBet(game, name);
  const reason = closedReason(game, name);
  const stake = game.displayedBets[name];
  const others = game.otherBets[name] ?? [];
  const n = reason ? area.min_bet : stakePerTap(game, name, chip);
  const [win, per] = area.pays.split(":").map(Number);
  const closeThen = (action) => () => {
    $("sheet").close();
    action();
  };
  return [
    title,
    area.pays &&
      h(
        "p.big",
        fill(TEXT.pays, { payout: area.pays }),
        per && h("small", fill(TEXT.payoutExample, { n, won: Math.floor((n * win) / per) })),
      ),
    h("p", rule),
    h("p.edge", houseEdgeText(name)),
    stake && h("p", fill(TEXT.yourBet, { n: stake })),
    others.length > 0 &&
      h(
        "p",
        `${TEXT.otherBets}: ${others.map(([player, chips]) => `${player} ${chips}`).join(", ")}`,
      ),
    reason && h("p.warning", reason),
    movedBetsSection(name),
    h(
      "div.row",
      stake && h("button.secondary", { onclick: closeThen(() => takeDown(name)) }, TEXT.takeDown),
      !reason &&
        h(
          "button.primary",
          { onclick: closeThen(() => placeBet(name, stake)) },
          h("strong", stake ? TEXT.pressBet : fill(TEXT.placeBet, { n })),
        ),
    ),
  ];
}

/** Copy an element's text. Uses `execCommand` because the Clipboard API requires HTTPS. */
function copyText(id) {
  getSelection().selectAllChildren($(id));
  if (document.execCommand("copy")) toast(TEXT.copy[1]);
}

/** Show the guest's rejoin code, and the address of each member that runs a guest server. */
function rejoinSheet() {
  guest.markRejoinCodeSeen();
  const [title, text, warning, usage, label] = TEXT.seat.rejoin;
  const addresses = game.guestServers.map(([name, address]) =>
    h("p", fill(label, { name }), h("strong", address)),
  );
  // With three validators or fewer, losing one stalls the table, so failover would not help.
  const canFailOver = addresses.length > 1 && game.validators.length > 3;
  const intro = fill(canFailOver ? text : TEXT.seat.withoutFailover, { host: game.host });
  return [
    title,
    localStorage.isTemporary ? h("p.warning", TEXT.seat.notSaved) : h("p", intro),
    h("p.line", h("code", { id: "rejoin-code" }, guest.rejoinCode())),
    h("button.secondary", { onclick: () => copyText("rejoin-code") }, TEXT.copy[0]),
    h("p", warning),
    h("p", usage),
    addresses,
  ];
}

/** List the viewer's bets that have moved to a box number, with buttons to add odds to them. */
function movedBetsSection(name) {
  const moved = Object.keys(game.myBets).filter((bet) => bet !== name && areaOf(bet) === name);
  const row = (bet) =>
    h(
      "p.row",
      h("span", `${describeBet(game, bet)[0]}. ${fill(TEXT.yourBet, { n: game.myBets[bet] })}`),
      h("button.secondary", { onclick: () => takeDown(bet) }, TEXT.takeDown),
    );
  return (
    moved.length > 0 && [h("h3", TEXT.movedBets), moved.map(row), oddsButtons(game, pending, name)]
  );
}

let invite = ""; // A single-use invite, requested when the sheet first opens.

function inviteSheet() {
  if (!invite && isOwner && !game.isLocked && !game.hasEnded) {
    invite = "…";
    request("POST", "invite").then((reply) => {
      invite = reply.invite ?? reply.error;
      if ($("sheet").open) $("sheet").refresh();
    });
  }
  const [phoneHeading, scanText, enableLabel] = TEXT.byPhone;
  const qrCode = game.guestAddress && [h("p", scanText), qrFigure(game)];
  const closedStatus = game.hasEnded ? TEXT.status.ended : game.isLocked && TEXT.status.locked;
  const closedNotice = closedStatus && h("p.warning", closedStatus.join(" "));
  if (!isOwner) return [phoneHeading, closedNotice || qrCode];
  const startGuestServer = async () => {
    const reply = await request("POST", "guests");
    if (reply.error !== undefined) toast(reply.error || TEXT.blocked.disconnected);
  };
  const [title, text, requestsHeading, approveLabel, uninvitedLabel, restoreLabel] =
    TEXT.inviteSheet;
  const labelOf = ({ replaces, uninvited }) =>
    replaces.length ? restoreLabel : uninvited ? uninvitedLabel : approveLabel;
  const otherHosts = game.guestServers
    .filter(([, address]) => address !== game.guestAddress)
    .map(([name]) => name);
  const failoverText = fill(TEXT.failover[otherHosts.length ? 0 : 1], {
    name: formatList(otherHosts),
  });
  const requests = [
    game.joinRequests.length > 0 && h("h3", requestsHeading),
    game.joinRequests.map((applicant) =>
      h(
        "button.secondary",
        { onclick: () => submit([[ADMIT, applicant.join, applicant.stack, applicant.replaces]]) },
        fill(labelOf(applicant), { name: applicant.name }),
      ),
    ),
  ];
  if (closedNotice) return [title, requests, closedNotice];
  return [
    title,
    requests,
    h("h3", phoneHeading),
    qrCode || h("button.primary", { onclick: startGuestServer }, h("strong", enableLabel)),
    !qrCode &&
      otherHosts.length > 0 &&
      h("p", fill(TEXT.addFailover, { name: formatList(otherHosts) })),
    qrCode && h("p", TEXT.sameNetwork),
    qrCode && game.validators.length > 3 && h("p", failoverText),
    h("h3", TEXT.byComputer),
    h("p", text),
    h("p.line", h("code", { id: "invite" }, invite)),
    h("button.primary", { onclick: () => copyText("invite") }, h("strong", TEXT.copy[0])),
  ];
}

/* ---- Verification of the node's data against the table's signatures ---- */

let rollValidity = new Map(); // By roll number: true, false, or null if the proof is unavailable.
let isVerifying = false;
let verifiedRedrawTimer; // Draws a new check mark if no state update does so first.
const VERIFIED_REDRAW_MS = 150;

/** Verify the unverified rolls in the history, newest first. */
async function verifyRecentRolls() {
  if (isVerifying) return;
  isVerifying = true;
  const nextUnverified = () =>
    game.recentRolls.slice(-HISTORY_ROLLS).findLast((roll) => !rollValidity.has(roll.number));
  for (let roll = nextUnverified(); roll; roll = nextUnverified()) {
    const results = rollValidity; // The map may be replaced during the await.
    const { chain } = game;
    const { isValid } = await verifyRoll(chain, roll, game.height);
    if (chain !== game.chain) continue; // The proof may be from the next game.
    results.set(roll.number, isValid);
    if (isValid === false) reportVerificationFailure();
    clearTimeout(verifiedRedrawTimer);
    verifiedRedrawTimer = setTimeout(draw, VERIFIED_REDRAW_MS);
  }
  isVerifying = false;
}

function reportVerificationFailure() {
  game.verificationFailed = true;
  draw();
  toast(TEXT.trust.failed.join(" "));
}

/**
 * Verify that the blocks named in the node's results really accepted the viewer's operations.
 *
 * Blocks up to `heightBefore` were final before the operations were sent, so they prove nothing.
 */
async function verifyResults(chain, results, heightBefore) {
  const countByHeight = new Map();
  for (const { height, refused } of results)
    if (!refused) countByHeight.set(height, (countByHeight.get(height) ?? 0) + 1);
  for (const [height, count] of countByHeight) {
    const isAccepted =
      height > heightBefore && (await verifyAccepted(chain, height, game.myIndex, count));
    if (chain !== game.chain) return;
    if (isAccepted === false) reportVerificationFailure();
    if (receipt?.height === height) receipt.isVerified = isAccepted;
  }
  refreshSheet();
}

/** Redraw the dialog sheet if it is open. */
const refreshSheet = () => $("sheet").open && $("sheet").refresh();

function trustSheet() {
  const [level, values] = trustLevel(game);
  const [title, text] = TEXT.trust[level].map((template) => fill(template, values));
  const guestSection = !isOwner && [
    h("p", fill(TEXT.trust.guest, { name: game.host, pageHost })),
    failoverNotice && h("p.warning", failoverNotice),
    h("button.secondary", { onclick: () => openSheet("rejoin") }, TEXT.seat.rejoin[0]),
  ];
  return [
    title,
    h("p", text),
    guestSection,
    game.rolls
      ? fairnessSection(game, game.rolls, refreshSheet)
      : h("p", TEXT.fairness.noRolls),
    receipt && [
      h("h3", TEXT.trust.receiptTitle),
      h("p", fill(TEXT.trust.receipt, { ...receipt, bet: describeBet(game, receipt.name)[0] })),
      receipt.isVerified && h("p", TEXT.trust.receiptVerified),
    ],
  ];
}

let selectedRoll = 0; // The number of the roll that the roll sheet shows.

function openRollSheet(number) {
  selectedRoll = number;
  openSheet("roll");
}

function rollSheet() {
  const navButton = (id, delta) => {
    const target = selectedRoll + delta;
    const select = () => {
      selectedRoll = target;
      refreshSheet();
    };
    return h(
      "button.secondary",
      { id, onclick: select, disabled: target < 1 || target > game.rolls },
      TEXT.rollSheet[id],
    );
  };
  const [title, ...payouts] = payoutSection(game, selectedRoll);
  return [
    title,
    payouts,
    fairnessSection(game, selectedRoll, refreshSheet),
    h("div.row", navButton("earlier", -1), navButton("later", 1)),
  ];
}

/** Show a brief message. Use `screenReaderOnly` if the change is already visible on the felt. */
function toast(text, screenReaderOnly = false) {
  const element = document.querySelector($("sheet").open ? "#sheet .toast" : "body > .toast");
  element.textContent = text[0].toUpperCase() + text.slice(1);
  element.classList.toggle("show", !screenReaderOnly);
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => element.classList.remove("show"), 3500);
}

/* ---- Pointer and keyboard input ---- */

const targetBet = (event) => event.target.closest?.("[data-bet]")?.dataset.bet;
let isLongPress = false;
let longPressTimer;

addEventListener("pointerdown", (event) => {
  const name = targetBet(event);
  isLongPress = false;
  clearTimeout(longPressTimer);
  if (name) {
    longPressTimer = setTimeout(() => {
      isLongPress = true;
      openSheet("bet", name);
    }, LONG_PRESS_MS);
  }
});
for (const type of ["pointerup", "pointercancel", "scroll"]) {
  addEventListener(type, () => {
    clearTimeout(longPressTimer);
    setTimeout(() => (isLongPress = false), 400);
  }, true); // prettier-ignore
}
addEventListener("contextmenu", (event) => targetBet(event) && event.preventDefault());
// Ignore the click that ends a long press. It would hit the sheet that has just opened.
addEventListener("click", (event) => isLongPress && event.stopPropagation(), true);
document.addEventListener("click", (event) => {
  const name = targetBet(event);
  if (name) onBetTap(name);
  else if (event.target === $("sheet")) $("sheet").close();
});

const TOOL_KEYS = { i: "explain", p: "press", Delete: "down" };
const ARROW_KEYS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && tool) selectTool(null);
  const name = targetBet(event);
  if (!name || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key in ARROW_KEYS) {
    nearestBet(event.target, ARROW_KEYS[event.key])?.focus();
    event.preventDefault();
  } else if (event.key >= "1" && event.key <= "5") {
    chip = CHIPS[event.key - 1];
    draw();
  } else if (event.key === "u") onToolButton("undo");
  else if (event.key in TOOL_KEYS) applyTool(TOOL_KEYS[event.key], name);
});

/** Return the bet button nearest to `current` in the direction [x, y], or null if there is none. */
function nearestBet(current, [x, y]) {
  const from = current.getBoundingClientRect();
  const scope = $("sheet").open ? $("sheet") : document;
  const distance = (button) => {
    const to = button.getBoundingClientRect();
    const forward = x
      ? x > 0
        ? to.left - from.right
        : from.left - to.right
      : y > 0
        ? to.top - from.bottom
        : from.top - to.bottom;
    const sideways = x
      ? Math.max(0, to.top - from.bottom, from.top - to.bottom)
      : Math.max(0, to.left - from.right, from.left - to.right);
    return forward < -3 ? Infinity : forward + 3 * sideways + Math.abs(to.left - from.left) / 1000;
  };
  const nearest = [...scope.querySelectorAll(".bet")]
    .filter((button) => button !== current && button.offsetParent)
    .map((button) => [distance(button), button])
    .sort(([a], [b]) => a - b)[0];
  return nearest && nearest[0] < Infinity ? nearest[1] : null;
}

/* ---- Startup and state updates ---- */

wideScreen.addEventListener("change", () => game && draw());
[$("headline").textContent, $("hint").textContent] = TEXT.status.loading;
$("felt").setAttribute("aria-label", TEXT.felt);

let pageHost = ""; // The player whose computer served this page.
let failoverNotice = ""; // Shown while the page uses another member's guest server.
// After a failover the original server is down, so a reload would fail. Ask for confirmation.
addEventListener("beforeunload", (event) => hasFailedOver() && event.preventDefault());

let isInOtherTab = false;

/** Drop everything that belongs to the previous table. A page on a fallback cannot reload. */
function forgetTable() {
  for (const { resolve } of outbox.splice(0)) resolve(0);
  pending = {};
  undoStack = [];
  receipt = null;
  namesake = undefined;
  hasBetSinceRoll = false;
  lastResultHeight = 0;
  rollValidity = new Map();
  houseEdges.clear();
  shouldSit = true;
  $("sheet").close();
}

if (!isOwner) await guest.loadSeat((message) => message && ($("hint").textContent = message));

subscribe(
  () => guest.identity,
  (state) => {
    const hasMoved = game && state.chain !== game.chain;
    // Another group at this address needs another key.
    if (isOwner ? hasMoved : state.group !== guest.group) return location.reload();
    if (hasMoved) forgetTable();
    const before = game;
    game = {
      ...buildGame(state),
      isInOtherTab,
      verificationFailed: before?.verificationFailed,
      namesake,
    };
    if (!isOwner) guest.useTable(game);
    if (game.returningName) game.changedTerms = guest.changedTerms(game);
    pageHost ||= game.host;
    game.shooterChange = hasMoved ? null : detectShooterChange(game, before);
    if (before?.server.url && before.server !== game.server) {
      // The heights that a fallback reported may be forged.
      lastResultHeight = 0;
      for (const change of Object.values(pending)) change.height = 0;
    }
    dropConfirmedChanges();
    if (before && before.host !== game.host) {
      failoverNotice = hasFailedOver()
        ? fill(TEXT.seat.failedOver, { previous: before.host, name: game.host })
        : "";
      if (failoverNotice) toast(failoverNotice);
    }
    if (before?.session !== game.session || before.rolls > game.rolls) rollValidity = new Map();
    game.rollValidity = rollValidity;
    if (before && before.rolls !== game.rolls) {
      hasBetSinceRoll = false;
      undoStack = [];
    }
    if (hasBetSinceRoll) game.winnings = {};
    if (shouldSit && game.isMember && !game.connectionError) {
      shouldSit = isJoining = false;
      // A fallback must not be able to open the approval dialog without a tap.
      const maySit = !(game.isSeated || game.hasEnded || game.isRemoved);
      if (maySit && guest.isApproved(game)) performStep("sit");
    }
    // A guest who reloaded the page while waiting must keep repeating the join request.
    if (!before && game.scene === "join" && game.joinRequests.length)
      requestSeat(game.joinRequests[0].name, game.joinRequests[0].replaces.length > 0);
    if (isReturning() && game.changedTerms?.length === 0 && !isInOtherTab) follow();
    draw();
    verifyRecentRolls();
  },
  (message) => {
    shouldSit = !isOwner;
    // Proofs that were unavailable may be available after reconnecting, so retry those rolls.
    rollValidity = new Map([...rollValidity].filter(([, isValid]) => isValid !== null));
    if (game) {
      game.connectionError = message || TEXT.blocked.disconnected;
      game.disconnectedAt ??= performance.now();
      draw();
    } else if (message) $("hint").textContent = message;
  },
  () => {
    isInOtherTab = true;
    if (game) {
      game.isInOtherTab = true;
      draw();
    }
  },
);
