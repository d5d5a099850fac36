/** @file Notices that appear on every screen: join requests, votes, and the node's warnings. */

import { op, submit } from "../game/operations.js";
import { capitalize, fill, formatList } from "../lib/format.js";
import { game, redraw } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { PROGRAM, TEXT } from "../texts/panels.js";
import { singleClick } from "../ui/controls.js";
import { cue } from "../ui/cues.js";
import { closeSheet, setDialogNotices } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { avatar, colorOf } from "../ui/player.js";
import * as actions from "./actions.js";
import { isStalled, openStalled, promptIfStalled } from "./next_game.js";
import { openHall, seatQuestions } from "./seats.js";

/**
 * @typedef {object} Notice
 * @property {string} key Changes when the notice has to be shown again.
 * @property {string} subject
 * @property {string} text Completes the sentence that `subject` begins.
 * @property {number} [seat] The subject's index for the avatar, or -1 for a newcomer.
 * @property {string} [count] The state of the vote, such as "1 of 2".
 * @property {boolean} [isUrgent] Somebody is waiting for the viewer's decision.
 * @property {boolean} [isQuestion] Its text takes several lines, so the buttons go below it.
 * @property {boolean} [needsConfirmation] It is left out of a confirmation, as if it opened one.
 * @property {[string, () => unknown] | false} [accept] The main button's label and action.
 * @property {[string, () => unknown] | false} [refuse] Replaces the button that dismisses it.
 */

const WORDS = TEXT.notices;
const PAGE_TITLE = document.title;

const state = {
  /** @type {Set<string>} */
  dismissed: new Set(),
  /** @type {Set<string>} */
  announced: new Set(),
  /** @type {Set<string>} Unlike other notices, these stay dismissed if they return. */
  dismissedWarnings: new Set(),
  wasRunning: false, // The game had not ended at the last redraw.
};

/** @param {Api<"JoinRequestView">} request @returns {Notice} */
function requestNotice(request) {
  const { id, key, name, note, stack, approved, replaces } = request;
  const device = request.guest ? "phone" : "computer";
  // If the computers expect different stacks, there is a request for each.
  const hasRival = game.view.join_requests.some((other) => other.key === key && other.id !== id);
  const remarks = [
    request.uninvited && WORDS.uninvited,
    (hasRival || stack !== game.view.buy_in) && fill(WORDS.stack, { n: stack }),
  ];
  const wish = [WORDS[device], ...remarks.filter(Boolean)].join(", ");
  const text = approved ? WORDS.approved : replaces.length ? WORDS.restore : wish;
  const asks = note && text === wish;
  const label = replaces.length ? WORDS.restoreSeat : WORDS.approve;
  return {
    key: `join ${id} ${approved}`,
    subject: asks ? fill(WORDS.isThis, { name, note }) : name,
    text: asks ? capitalize(text) : text,
    seat: -1,
    count: request.approvals ? fill(TEXT.count, request) : "",
    isUrgent: !approved,
    needsConfirmation: replaces.length > 0,
    accept: !approved && actions.mayModerate() && [label, () => actions.approve(request)],
    refuse: !approved && [WORDS.decline, () => actions.post(`requests/${id}/decline`)],
  };
}

/** @param {Api<"MotionView">} motion @returns {Notice} */
function motionNotice(motion) {
  const { kind, removes, guests, approvers, needed } = motion;
  const { players, me } = game.view;
  const isUrgent = !approvers.includes(me);
  const agree = {
    remove: () => actions.remove(players[removes]),
    remove_guests: () => actions.removeGuests(motion),
    end_game: actions.endGame,
    open_hall: openHall,
  };
  return {
    key: `motion ${kind} ${removes} ${guests} ${approvers}`,
    subject: formatList(approvers.map((index) => (index === me ? WORDS.you : players[index].name))),
    text: fill(WORDS[kind], players[removes] ?? motion),
    seat: approvers[0],
    count: fill(TEXT.count, { approvals: approvers.length, needed }),
    isUrgent,
    isQuestion: kind === "remove_guests",
    needsConfirmation: kind !== "open_hall",
    accept: isUrgent && [WORDS.agree, agree[kind]],
  };
}

/** @returns {Generator<Notice>} */
function* allNotices() {
  if (!isOwner || !game?.isMember || game.connectionError || game.isInOtherTab) return;
  const { view } = game;
  if (isStalled() && !game.waitingFor.length) {
    const [subject, text] = WORDS.stuck;
    yield { key: "stuck", subject, text, accept: [WORDS.options, openStalled] };
  }
  if (view.ended || game.waitingFor.length || game.isRemoved) return; // No vote could take effect.
  // What the node approves by itself needs no notice.
  /** @param {Api<"JoinRequestView">} request */
  const isShown = ({ id, approved }) => !approved || actions.approvedByClick.has(id);
  yield* view.join_requests.filter(isShown).map(requestNotice);
  yield* seatQuestions(view);
  if (!actions.mayModerate()) return;
  yield* view.motions.map(motionNotice);
  if (game.view.paused_by) {
    const subject = game.view.paused_by === game.myName ? WORDS.you : game.view.paused_by;
    const resume = () => submit([op.setPaused(false)]);
    yield { key: "paused", subject, text: WORDS.paused, accept: [TEXT.players.resume, resume] };
  }
  if (view.next_game.was_locked) {
    const [subject, text] = WORDS.unlocked;
    const lock = () => submit([op.setLocked(true)]);
    yield { key: "unlocked", subject, text, accept: [TEXT.players.lock, lock] };
  }
}

/** @param {Notice} notice */
const rankOf = ({ isUrgent = false }) => (isUrgent ? 0 : 1);

/** Return the notices that are not dismissed, starting with those that need a decision. */
const openNotices = () =>
  [...allNotices()]
    .filter(({ key }) => !state.dismissed.has(key))
    .sort((a, b) => rankOf(a) - rankOf(b));

export const urgentNotices = () => openNotices().filter((notice) => notice.isUrgent);

/** Show waiting decisions in the tab's title, and play a sound for each new one. */
export function announceNotices() {
  const keys = [...allNotices()].map(({ key }) => key);
  state.dismissed = new Set(keys.filter((key) => state.dismissed.has(key)));
  const urgent = urgentNotices();
  if (urgent.some(({ key }) => !state.announced.has(key))) cue("request");
  state.announced = new Set(urgent.map(({ key }) => key));
  const [text] = urgent.map((notice) => `${notice.subject} ${notice.text}`);
  const title = (text ? fill(WORDS.title, { n: urgent.length, text }) : "") + PAGE_TITLE;
  if (document.title !== title) document.title = title;
}

/** @param {string} key */
function dismiss(key, keys = state.dismissed) {
  keys.add(key);
  redraw();
}

/** @param {Notice} notice */
export function noticeRow({ key, subject, text, seat, count, isQuestion, accept, refuse }) {
  /** @param {string} style @param {[string, () => unknown]} choice */
  const button = (style, [label, action]) =>
    h(`button.compact ${style}`, { onclick: singleClick(action) }, label);
  return h(
    isQuestion ? "div.request question hbox" : "div.request hbox",
    { role: "group", "aria-label": `${subject} ${text}`.trim() },
    seat !== undefined && avatar(game.view.players[seat]?.name ?? subject, colorOf(seat)),
    h("p", h("b", subject), ` ${text} `, count && h("span.tag", count)),
    button("plain", refuse || [WORDS.dismiss, () => dismiss(key)]),
    accept && button("yes", accept),
  );
}

/**
 * Return the notices as a live region. The style sheet decides how many are visible.
 *
 * @param {boolean} [isInConfirmation] Leave out those that would need a second confirmation.
 */
export function noticeList(isInConfirmation = false) {
  const shown = openNotices().filter((notice) => !(isInConfirmation && notice.needsConfirmation));
  return h("div.notices", { "aria-live": "polite" }, shown.map(noticeRow));
}

async function replacePlayer() {
  if (await actions.ask("newPlayer", {})) actions.post("app/new-player");
}

/**
 * Return the node's warnings that the owner has not dismissed, as a live region.
 *
 * @param {State} latest
 */
export function warningList({ app, game }) {
  // The page may stop following the app's state while it is at a table.
  const warnings = (isOwner && (game ?? app).warnings) || [];
  const copyWarning = app.has_home && (game ? game.copy_warning : app.copy_warning);
  const rows = (isOwner && app.isOffline ? [fill(PROGRAM.offline, app)] : warnings)
    .filter((text) => !state.dismissedWarnings.has(text))
    .sort((a, b) => Number(b === copyWarning) - Number(a === copyWarning)) // Only one is visible.
    .map((text) =>
      noticeRow({
        key: text,
        subject: "",
        text,
        refuse: [WORDS.dismiss, () => dismiss(text, state.dismissedWarnings)],
        accept: text === copyWarning && [WORDS.newPlayer, replacePlayer],
      }),
    );
  return h("div.notices", { "aria-live": "polite" }, rows);
}

/** Return the notices that appear above every screen. Also sets the title and opens prompts. */
export function renderOverlay() {
  // A sheet that was open during the game would cover its result.
  if (state.wasRunning && game?.view.ended) closeSheet();
  state.wasRunning = Boolean(game) && !game.view.ended;
  setDialogNotices(noticeList);
  announceNotices();
  promptIfStalled();
  return noticeList();
}
