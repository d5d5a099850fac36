/** @file Notices that appear on every screen: join requests, votes, and the node's warnings. */

import { formatAllNames, formatList, formatNames, memberName, nodeText } from "../lib/format.js";
import { game, redraw } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { t } from "../texts/catalog.js";
import { singleClick } from "../ui/controls.js";
import { cue } from "../ui/cues.js";
import { closeConfirm, closeSheet, setDialogNotices } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { avatar, colorOf } from "../ui/player.js";
import * as actions from "./actions.js";
import { isStalled, lobbyNotice, offeredLobby, openStalled, promptIfStalled } from "./next_game.js";
import { openHall, seatQuestions } from "./seats.js";

/**
 * @typedef {object} Notice
 * @property {string} key Changes when the notice has to be shown again.
 * @property {string} text
 * @property {string} [subject] Who or what it is about. It is bold if `text` begins with it.
 * @property {number} [seat] The subject's index for the avatar, or -1 for a newcomer.
 * @property {string} [count] The state of the vote, such as "1 of 2".
 * @property {boolean} [isUrgent] Somebody is waiting for the viewer's decision.
 * @property {boolean} [isQuestion] Its text takes several lines, so the buttons go below it.
 * @property {boolean} [needsConfirmation] It is left out of a confirmation, as if it opened one.
 * @property {[string, () => unknown] | false} [accept] The main button's label and action.
 * @property {[string, () => unknown] | false} [refuse] Replaces the button that dismisses it.
 */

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
  const namesStack = hasRival || stack !== game.view.buy_in;
  const link = request.uninvited ? "uninvited" : "invited";
  const wish = `${device}.${link}${namesStack ? "WithStack" : ""}`;
  const situation = approved ? "approved" : replaces.length ? "restore" : wish;
  const doubt =
    note && situation === wish && t("panels.notices.isThis", { name, note: nodeText(note) });
  const text = t(`panels.notices.request.${situation}`, { name, count: stack });
  const label = replaces.length ? t("panels.notices.restoreSeat") : t("panels.notices.approve");
  return {
    key: `join ${id} ${approved}`,
    subject: doubt || name,
    text: doubt ? `${doubt} ${text}` : text,
    seat: -1,
    count: request.approvals ? t("panels.count", request) : "",
    isUrgent: !approved,
    needsConfirmation: replaces.length > 0,
    accept: !approved && actions.mayModerate() && [label, () => actions.approve(request)],
    refuse: !approved && [
      t("panels.notices.decline"),
      () => actions.post(`requests/${id}/decline`),
    ],
  };
}

/**
 * Return the question that stays until the player has approved every computer, or has left.
 *
 * @param {Api<"UnapprovedComputer">[]} computers
 * @returns {Notice}
 */
function approvalNotice(computers) {
  const keys = computers.map(({ key }) => key);
  const names = formatAllNames(computers.map(({ name }) => name));
  const count = keys.length;
  return {
    key: `approve ${keys}`,
    text: `${t("node.note_unapproved", { names, count })} ${t("node.unapproved_bets")}`,
    isUrgent: true,
    isQuestion: true,
    needsConfirmation: true,
    accept: [t("panels.notices.approve"), () => actions.approveComputers(keys)],
    refuse: [t("panels.players.leave"), actions.leave],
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
  const others = approvers
    .filter((index) => index !== me)
    .map((index) => memberName(players[index].name));
  const voters = formatList(isUrgent ? others : [t("panels.notices.you"), ...others]);
  const values = {
    voters,
    count: approvers.length,
    name: memberName(players[removes]?.name ?? ""),
    names: formatNames(motion.names, motion.count),
  };
  return {
    key: `motion ${kind} ${removes} ${guests} ${approvers}`,
    subject: voters,
    text: isUrgent
      ? t(`panels.notices.othersVoted.${kind}`, values)
      : t(`panels.notices.youVoted.${kind}`, values),
    seat: isUrgent ? approvers[0] : me,
    count: t("panels.count", { approvals: approvers.length, needed }),
    isUrgent,
    isQuestion: kind === "remove_guests",
    needsConfirmation: kind !== "open_hall",
    accept: isUrgent && [t("panels.notices.agree"), agree[kind]],
  };
}

/** @returns {Generator<Notice>} */
function* allNotices() {
  if (!isOwner || !game?.isMember || game.connectionError || game.isInOtherTab) return;
  const { view } = game;
  const lobby = offeredLobby();
  if (lobby) yield lobbyNotice(lobby);
  else if (isStalled() && !game.waitingFor.length) {
    const text = t(view.offer ? "panels.stalled.movedTitle" : "panels.notices.stuck");
    yield { key: "stuck", text, accept: [t("panels.notices.options"), openStalled] };
  }
  if (isStalled() && view.next_game.is_minority && view.next_game.text && !game.isLeftBehind) {
    const text = t("panels.notices.minority");
    yield { key: "minority", text, accept: [t("panels.notices.options"), openStalled] };
  }
  if (view.ended || game.waitingFor.length || game.isRemoved) return; // No vote could take effect.
  if (view.unapproved.length) yield approvalNotice(view.unapproved);
  // What the node approves by itself needs no notice.
  /** @param {Api<"JoinRequestView">} request */
  const isShown = ({ id, approved }) => !approved || actions.approvedByClick.has(id);
  yield* view.join_requests.filter(isShown).map(requestNotice);
  yield* seatQuestions(view);
  if (!actions.mayModerate()) return;
  yield* view.motions.map(motionNotice);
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
function announceNotices() {
  const keys = [...allNotices()].map(({ key }) => key);
  state.dismissed = new Set(keys.filter((key) => state.dismissed.has(key)));
  const urgent = urgentNotices();
  if (urgent.some(({ key }) => !state.announced.has(key))) cue("request");
  state.announced = new Set(urgent.map(({ key }) => key));
  const title = urgent.length ? `(${urgent.length}) ${urgent[0].text} · ${PAGE_TITLE}` : PAGE_TITLE;
  if (document.title !== title) document.title = title;
}

/** @param {string} key */
function dismiss(key, keys = state.dismissed) {
  keys.add(key);
  redraw();
}

/** @param {Notice} notice */
export function noticeRow({ key, subject = "", text, seat, count, isQuestion, accept, refuse }) {
  const bold = text.startsWith(subject) ? subject : "";
  /** @param {string} style @param {[string, () => unknown]} choice */
  const button = (style, [label, action]) =>
    h(`button.compact ${style}`, { onclick: singleClick(action) }, label);
  return h(
    isQuestion ? "div.request question hbox" : "div.request hbox",
    { role: "group", "aria-label": text },
    seat !== undefined && avatar(game.view.players[seat]?.name ?? subject, colorOf(seat)),
    h("p", h("b", bold), `${text.slice(bold.length)} `, count && h("span.tag", count)),
    button("plain", refuse || [t("panels.notices.dismiss"), () => dismiss(key)]),
    accept && button("yes", accept),
  );
}

/**
 * Return the notices as a live region. The style sheet decides how many are visible.
 *
 * @param {boolean} [isInConfirmation] Leave out those that would need a second confirmation.
 */
function noticeList(isInConfirmation = false) {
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
  const copyWarning = app.has_home && nodeText((game ?? app).copy_warning);
  const notices =
    isOwner && app.isOffline
      ? [{ key: "offline", text: t("program.offline", app) }]
      : warnings.map((warning) => ({ key: JSON.stringify(warning), text: nodeText(warning) }));
  const rows = notices
    .filter(({ key }) => !state.dismissedWarnings.has(key))
    // Only the first is visible.
    .sort((a, b) => Number(b.text === copyWarning) - Number(a.text === copyWarning))
    .map(({ key, text }) =>
      noticeRow({
        key,
        text,
        refuse: [t("panels.notices.dismiss"), () => dismiss(key, state.dismissedWarnings)],
        accept: text === copyWarning && [t("panels.notices.newPlayer"), replacePlayer],
      }),
    );
  return h("div.notices", { "aria-live": "polite" }, rows);
}

/** Return the notices that appear above every screen. Also sets the title and opens prompts. */
export function renderOverlay() {
  // A dialog that was open during the game would cover its result.
  if (state.wasRunning && game?.view.ended) {
    closeSheet();
    closeConfirm();
  }
  state.wasRunning = Boolean(game) && !game.view.ended;
  setDialogNotices(noticeList);
  announceNotices();
  promptIfStalled();
  return noticeList();
}
