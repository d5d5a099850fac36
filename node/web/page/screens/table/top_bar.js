/** @file The top bar, and the sheets that it opens. */

import { betTitle } from "../../game/bets.js";
import { betting } from "../../game/betting.js";
import { checks } from "../../game/checks.js";
import { handName } from "../../game/hands.js";
import { dealersText } from "../../game/stickman.js";
import { addOn } from "../../lib/add_on.js";
import { aboutMember, formatNames, nameInSentence, ownerName } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { bigScreenUrl, isOutside, isOwner } from "../../lib/viewer.js";
import { howToPlay } from "../../panels/help.js";
import { openInvite } from "../../panels/invite.js";
import { urgentNotices } from "../../panels/notices.js";
import { computersText, openPlayers, setTrustButton } from "../../panels/players.js";
import { fairnessSection, rollsButton } from "../../panels/roll_sheet/sheet.js";
import { t } from "../../texts/catalog.js";
import { muteButton } from "../../ui/cues.js";
import { openSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { clockLine } from "./big_screen.js";
import { failoverNotice } from "./connection.js";
import { wideScreen } from "./felt.js";
import { state } from "./state.js";

/**
 * Return the content of the top bar.
 *
 * @param {State} latest
 */
export function render({ app, game }) {
  const { match } = game.view;
  const [level] = trustLevel(game);
  const waiting = urgentNotices().length;
  const playersLabel = waiting ? t("bar.waiting", { count: waiting }) : t("bar.players");
  // Once a player of a match has bet, Invite and a calm badge are only in the players sheet.
  const isPlaying =
    match && (game.rank > 0 || Object.keys({ ...game.myBets, ...game.inheritedBets }).length > 0);
  const isCalm = ["house", "operator", "unanimous", "quorum"].includes(level);
  // The online count is stale while the page is disconnected, and means nothing among bots.
  const isStale = game.connectionError || game.isCutOff || game.isInOtherTab || app.practice;
  const hasTrust = game.verificationFailed || !(isStale || (isPlaying && isCalm));
  return [
    match && (isPlaying || app.practice) ? h("p.table title", handName(match)) : inviteButton(),
    hasTrust && trustButton(),
    wideScreen.matches && bigScreenButton(),
    match &&
      h("button.icon-button", { id: "help", onclick: openHelp, ...helpLabel() }, icon("info")),
    muteButton(),
    h(
      "button.icon-button",
      { id: "open-players", onclick: openPlayers, "aria-label": playersLabel },
      icon("people"),
      waiting > 0 && h("b.badge", waiting),
    ),
  ];
}

function inviteButton() {
  const invite = game.view.locked ? t("bar.locked") : t("bar.invite");
  return h(
    "button.table hbox",
    { onclick: openInvite },
    h("strong.title", game.view.table, clockLine(game)),
    h("span", invite),
  );
}

/** @param {string} key @param {string} level @param {object} values */
const trustText = (key, level, values) =>
  level === "house" ? aboutMember(key, game.validatorSet.names[0]) : t(key, values);

function trustButton(id = "trust") {
  const [level, values] = trustLevel(game);
  const countsComputers = ["paused", "unanimous", "quorum"].includes(level);
  const key = countsComputers && game.view.elsewhere.length ? "atTable" : `${level}.long`;
  return h(
    "button",
    { id, class: `trust hbox ${level}`, onclick: () => openSheet(trustSheet) },
    h("i.dot"),
    h("span.on-wide", trustText(`bar.trust.${key}`, level, values)),
    h("span.on-narrow", t(`bar.trust.${level}.short`, values)),
  );
}

setTrustButton(() => trustButton("table-trust"));

const helpLabel = () => ({ "aria-label": t("plain.help.title"), title: t("plain.help.title") });
const openHelp = () =>
  openSheet(() => [
    t("plain.help.title"),
    howToPlay(game.pointNumbers.includes(11), game.view.match?.hands),
  ]);

function trustSheet() {
  const { receipt } = betting;
  const { operationValidity } = checks;
  const [level, values] = trustLevel(game);
  const name = nameInSentence(game.host);
  const pageHost =
    game.host === state.connection.pageHost ? name : ownerName(state.connection.pageHost);
  const origin = { name, pageHost, site: location.host };
  const pageRisk = t(isOutside ? "table.trust.publicPage" : "table.trust.localPage", origin);
  const guestSection = !isOwner && [
    h("p", addOn?.trustText(origin) ?? `${t("table.trust.guest", origin)} ${pageRisk}`),
    failoverNotice() && h("p.warning", failoverNotice()),
  ];
  return [
    trustText(`table.trust.${level}.title`, level, values),
    level === "paused" && !game.view.offline.length
      ? h("p", t("table.status.elsewhere.hint"))
      : h("p", trustText(`table.trust.${level}.text`, level, values)),
    game.computers.length > 1 && level !== "unknown" && h("p", computersText()),
    game.startHeight > 0 && level !== "unknown" && h("p", dealersText(game)),
    guestSection,
    game.view.rolls ? fairnessSection(game, game.view.rolls) : h("p", t("table.fairness.noRolls")),
    rollsButton(),
    receipt && [
      h("h3", t("table.trust.receiptTitle")),
      h("p", t("table.trust.receipt", { ...receipt, bet: betTitle(game, receipt.name) })),
      operationValidity.get(receipt.operation) && h("p", t("table.trust.receiptVerified")),
      operationValidity.get(receipt.operation) === null &&
        h("p.warning", t("table.trust.receiptUnchecked", origin)),
    ],
  ];
}

/**
 * Return [key, values] for the trust badge: the table's fault tolerance, or a current problem.
 *
 * @param {Game} game
 * @returns {["failed" | "unknown" | "paused" | "house" | "operator" | "unanimous" | "quorum",
 *   object]}
 */
function trustLevel(game) {
  const { names } = game.validatorSet;
  const count = names.length;
  const online = Math.max(0, count - game.absent.length);
  if (game.verificationFailed) return ["failed", {}];
  if (game.hasUnknownDealers) return ["unknown", {}];
  if (game.waitingFor.length)
    return ["paused", { name: formatNames(game.waitingFor), online, count }];
  if (count === 1) return ["house", {}];
  if (game.view.has_one_operator) return ["operator", {}];
  return [count < 4 ? "unanimous" : "quorum", { online, count }];
}

/** Return the button that opens the big screen. The new tab inherits the token or the invite. */
function bigScreenButton() {
  const url = bigScreenUrl();
  const label = { "aria-label": t("table.bigScreen.open"), title: t("table.bigScreen.open") };
  return h("button.icon-button", { ...label, onclick: () => window.open(url) }, icon("tv"));
}
