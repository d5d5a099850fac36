/** @file The lobby on a computer, and the choice of screen for a guest who has no seat yet. */

import { TAP_GUARD_MS } from "../../game/next_step.js";
import { nodeText } from "../../lib/format.js";
import { app } from "../../lib/store.js";
import { isOwner } from "../../lib/viewer.js";
import { post } from "../../panels/actions.js";
import { agreementControls } from "../../panels/agreement.js";
import { elsewhereOffer } from "../../panels/elsewhere.js";
import { linkReach } from "../../panels/invite.js";
import { languageButton } from "../../panels/language.js";
import { noticeRow } from "../../panels/notices.js";
import { countdown, phoneStartSwitch } from "../../panels/phone_start.js";
import { removedList } from "../../panels/players.js";
import { openProblems, programLinks, quit } from "../../panels/program.js";
import { addressToType, lobbyCode, networkSwitch } from "../../panels/qr_code.js";
import { optionsButton } from "../../panels/screen_options.js";
import { addressList, seatQuestions } from "../../panels/seats.js";
import { t } from "../../texts/catalog.js";
import { rowText, singleClick, switchButton } from "../../ui/controls.js";
import { cue } from "../../ui/cues.js";
import { confirm, copyText } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { icon, TOSSED_DICE } from "../../ui/icons.js";
import { avatar } from "../../ui/player.js";
import { openDoctor } from "./doctor.js";
import { renderJoining } from "./joining.js";
import { arrivals, guestScreen, lobbyHelp, statusText, termsLine, welcome } from "./parts.js";
import { state } from "./state.js";

/**
 * Return the screen, or null to show the table. Also called while the stage is "table".
 *
 * @param {State} latest
 */
export function render({ app }) {
  if (!isOwner) return renderJoining();
  if (app.stage === "table") return null;
  return app.lobby ? renderLobby(app.lobby, app) : renderProgress(app);
}

/**
 * Return the screen of a computer that is opening a lobby, or waiting to be let into one.
 *
 * @param {App} app
 */
function renderProgress({ progress, internet_notice: notice }) {
  const texts = [
    h("h1", nodeText(progress) || t("lobby.joining")),
    isHostAway(progress) && h("p.lead", t("lobby.hostAway", progress.values)),
    notice && h("p.lead", nodeText(notice)),
  ];
  const cancel = h("button.secondary", { onclick: () => post("app/home") }, t("lobby.cancel"));
  const middle = [TOSSED_DICE, h("div", { role: "status" }, texts)];
  return guestScreen("", middle, h("footer.wood", otherPlace(), phonesOption(), cancel));
}

/**
 * @param {App["progress"]} progress
 * @returns {progress is Api<"Text">}
 */
const isHostAway = (progress) =>
  typeof progress === "object" && progress.code === "progress_host_away";

/** @param {string} [note] */
const otherPlace = (note) =>
  elsewhereOffer(app.group_places[0], (id) => post("app/join-group", { id }), note);

/** Return a joining computer's choice to serve phones. A latecomer sees it while it waits. */
function phonesOption() {
  const checked = app.backs_up_phones;
  const onchange = () => post("app/phones", { allows: !checked });
  const text = h("span", t("lobby.servePhones"), h("small", t("lobby.servePhonesHint")));
  const box = h("input", { type: "checkbox", checked, onchange });
  return checked !== null && h("label.option hbox", box, text);
}

/** @param {LobbyState} lobby @param {App} app */
function renderLobby(lobby, { progress, bluetooth_notice: bluetoothNotice }) {
  state.hasShownLobby = true;
  const { has_agreed: hasAgreed, must_confirm: mustConfirm } = lobby.agreement;
  const status = mustConfirm ? "changed" : hasAgreed ? "joined" : "invited";
  const starter = lobby.phone_start?.starter;
  const onTable = isOnTable(lobby);
  const leaveText = lobby.is_host ? t("lobby.close") : t("lobby.leave");
  return h(
    onTable ? "main.split on-table" : "main.split",
    { id: "lobby" },
    h(
      "section.cloth",
      h(
        "header",
        h("strong.title", lobby.table),
        h("span.rules", termsLine(lobby)),
        onTable
          ? [optionsButton(screenOptions), languageButton()]
          : [h("button.link", { onclick: () => leave(lobby) }, leaveText), programLinks()],
      ),
      h("div.middle", lobby.is_host ? invitation(lobby) : welcome(lobby, status)),
    ),
    h(
      "section.wood",
      h(
        "div.scroll",
        { tabindex: 0 },
        h(
          "div.notices",
          { "aria-live": "polite" },
          otherPlace(t("lobby.closesYours")),
          [...seatQuestions(lobby)].map(noticeRow),
        ),
        arrivals(lobby, (player) => lobby.is_host && declineButton(lobby, player)),
        removedList(lobby.removed_names),
        requestList(lobby.requests),
        !lobby.is_table && addressList(lobby.addresses),
        lobby.is_host && lobbyHelp(lobby.game, lobby.hands),
      ),
      h(
        "footer",
        lobby.notice && h("p.warning", { role: "alert" }, h("strong", nodeText(lobby.notice))),
        lobby.internet_notice && h("p.note", icon("info"), nodeText(lobby.internet_notice)),
        lobby.bluetooth && h("p.note", icon("info"), nodeText(bluetoothNotice)),
        h("p.note", icon("info"), toleranceText(lobby)),
        onTable
          ? h("p.note", icon("phone"), t("lobby.tableScreenHints.on", lobby))
          : switches(lobby),
        starter && h("p.awaiting", { role: "status" }, t("lobby.starter", { name: starter })),
        countdown(lobby.phone_start),
        progress && h("p.awaiting", { role: "status" }, nodeText(progress)),
        !progress && h("div.choices wrapping", { "data-key": "start" }, startControls(lobby)),
      ),
    ),
  );
}

/** Return true if this computer is the table, which the whole room reads. @param {LobbyState} lobby */
const isOnTable = (lobby) => lobby.is_host && lobby.is_table;

/** @param {LobbyState} lobby */
async function leave(lobby) {
  const affectsOthers = lobby.is_host && lobby.players.length > 1;
  const question = {
    title: t("lobby.confirmClose.title"),
    text: t("lobby.confirmClose.text"),
    action: t("lobby.close"),
  };
  if (!affectsOthers || (await confirm(question))) await post("app/home");
}

/** Return the switches and links of the table's screen, as long as that shows its lobby. */
function screenOptions() {
  const { lobby } = app;
  if (app.stage === "table" || !lobby || !isOnTable(lobby)) return null;
  /** @param {string} label @param {OnClick} onclick */
  const button = (label, onclick) => h("button.secondary", { onclick }, label);
  return [
    switches(lobby),
    lobby.has_network && [
      networkSwitch(lobby.networks, lobby.address),
      copyButton(),
      linkOptions(lobby),
    ],
    h("div.pair", button(t("program.problems"), openProblems), button(t("program.quit"), quit)),
    button(t("lobby.close"), () => leave(lobby)),
  ];
}

/** @param {LobbyState} lobby */
const switches = (lobby) => [
  lobby.is_host && (lobby.qr.length > 0 || lobby.is_table) && tableScreenOption(lobby),
  lobby.phone_start && phoneStartSwitch(lobby.phone_start),
  phonesOption(),
];

/** @param {LobbyState} lobby */
const tableScreenOption = ({ is_table: isOn, you }) =>
  switchButton(
    [t("lobby.tableScreen"), t(`lobby.tableScreenHints.${isOn ? "on" : "off"}`, { you })],
    isOn,
    () => post("app/use-as-table", { on: !isOn }),
  );

/** @param {LobbyState} lobby */
const startControls = ({ agreement, is_host: isHost, host, players }) =>
  agreementControls(agreement, {
    choices: [{ prefix: isHost ? "lobby.start" : "lobby.ready" }],
    send: (click) =>
      isHost ? post("app/start", click) : post("app/ready", { shown: click.shown }),
    cancel: () => post("app/cancel"),
    awaiting: isHost ? "" : t("lobby.waitingForStart", { host }),
    listed: players.filter((player) => !player.is_latecomer).map(({ name }) => name),
  });

/** @param {LobbyState} lobby @param {Pick<Api<"LobbyPlayer">, "name" | "request">} player */
function declineButton(lobby, { name, request }) {
  if (!request) return h("i.icon-button");
  const onclick = singleClick(async () => {
    // On the table's screen each arrival moves the rows, so a click can hit another player.
    const question = {
      title: t("lobby.confirmDecline", { name }),
      action: t("lobby.decide.decline.label"),
    };
    if (!lobby.is_table || (await confirm(question))) post(`requests/${request}/decline`);
  });
  return h(
    "button.icon-button",
    { "aria-label": t("lobby.decide.decline.named", { name }), onclick },
    "×",
  );
}

/** @param {LobbyState} lobby */
const invitation = (lobby) =>
  lobby.has_network
    ? linkAndCode(lobby)
    : [TOSSED_DICE, statusText(lobby.bluetooth ? "hostOverBluetooth" : "hostWithoutNetwork")];

/** @param {LobbyState} lobby */
function linkAndCode(lobby) {
  const { address, networks, qr } = lobby;
  const caption = addressToType(address) ? t("lobby.typeAddress") : t("lobby.leadsTo");
  const hasControls = !isOnTable(lobby);
  return [
    statusText(qr.length ? "host" : "hostWithoutPhones"),
    qr.length > 0 && lobbyCode(qr),
    h(
      "div.address hbox wrapping",
      hasControls && networkSwitch(networks, address),
      address && h("p", h("small", caption), h("b", address)),
      hasControls && copyButton(),
    ),
    hasControls && linkOptions(lobby),
  ];
}

const copyButton = () =>
  h(
    "button.secondary copy-link",
    { onclick: () => copyText("lobby-link") },
    icon("link"),
    t("lobby.copyLink"),
  );

/** @param {LobbyState} lobby */
const linkOptions = ({ address, link, qr, internet_notice: notice }) => [
  qr.length > 0 && linkReach(link, Boolean(notice), address),
  h("button.trouble", { onclick: openDoctor }, t("doctor.title")),
  h("span.visually-hidden", { id: "lobby-link", "aria-hidden": "true" }, link),
];

/** @param {LobbyState} lobby */
function toleranceText({ computers: count, tolerated }) {
  const key = count === 1 ? "alone" : tolerated > 1 ? "some" : tolerated ? "single" : "none";
  return t(`lobby.tolerance.${key}`, { count, tolerated });
}

/**
 * Return the join requests. A row ignores Approve just after another request has moved into it.
 *
 * @param {Api<"JoinRequestView">[]} requests
 */
function requestList(requests) {
  if (requests.some(({ id }) => !state.shownRequests.some((shown) => shown.id === id)))
    cue("request");
  state.shownRequests = requests.map(({ id }, row) => {
    const previous = state.shownRequests[row];
    if (previous?.id === id) return previous;
    return { id, enabledAt: previous ? performance.now() + TAP_GUARD_MS : 0 };
  });
  const rows = requests.map(({ id, name, guest, note }, row) => {
    const { enabledAt } = state.shownRequests[row];
    /**
     * @param {"approve" | "decline"} decision
     * @param {string} className
     * @param {() => boolean} isEnabled
     */
    const button = (decision, className, isEnabled) => {
      const onclick = () => isEnabled() && post(`requests/${id}/${decision}`);
      const properties = { "aria-label": t(`lobby.decide.${decision}.named`, { name }), onclick };
      return h(`button.compact ${className}`, properties, t(`lobby.decide.${decision}.label`));
    };
    return h(
      "li.request hbox",
      avatar(name, -1),
      rowText(name, t(`lobby.wantsToJoin.${guest ? "phone" : "computer"}`), nodeText(note)),
      button("decline", "plain", () => true),
      button("approve", "yes", () => performance.now() >= enabledAt),
    );
  });
  return h("ul.requests", { "aria-label": t("lobby.requests"), "aria-live": "polite" }, rows);
}
