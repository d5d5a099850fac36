/** @file The top bar, and the sheets that it opens. */

import { betTitle } from "../../game/bets.js";
import { betting } from "../../game/betting.js";
import { checks } from "../../game/checks.js";
import { clockText } from "../../game/stickman.js";
import { fill, formatList } from "../../lib/format.js";
import { isOnSite } from "../../lib/site.js";
import { game } from "../../lib/store.js";
import { BIG_SCREEN_QUERY, isOutside, isOwner } from "../../lib/viewer.js";
import { openInvite } from "../../panels/invite.js";
import { urgentNotices } from "../../panels/notices.js";
import { openPlayers } from "../../panels/players.js";
import { BAR } from "../../texts/panels.js";
import { TEXT } from "../../texts/table.js";
import { muteButton } from "../../ui/cues.js";
import { openSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { clockLine } from "./big_screen.js";
import { wideScreen } from "./felt.js";
import { fairnessSection } from "./history.js";
import { state } from "./state.js";

/**
 * Return the content of the top bar.
 *
 * @param {State} latest
 */
export function render({ app, game }) {
  const [level, values] = trustLevel(game);
  const [long, short] = BAR.trust[level].map((text) => fill(text, values));
  const invite = game.view.locked ? BAR.locked : BAR.invite;
  const waiting = urgentNotices().length;
  const tableLabel = `${`${game.view.table} ${clockText(game)}`.trim()}: ${invite}`;
  const playersLabel = waiting ? fill(BAR.waiting, { n: waiting }) : BAR.players;
  return [
    h(
      "button.table hbox",
      { onclick: openInvite, "aria-label": tableLabel },
      h("strong.title", game.view.table, clockLine(game)),
      h("span", invite),
    ),
    // The online count is stale while the page is disconnected, and means nothing among bots.
    (!(game.connectionError || game.isInOtherTab || app.practice) || game.verificationFailed) &&
      h(
        "button",
        { id: "trust", class: `trust hbox ${level}`, onclick: () => openSheet(trustSheet) },
        h("i.dot"),
        h("span.on-wide", long),
        h("span.on-narrow", short),
      ),
    wideScreen.matches && bigScreenButton(),
    muteButton(),
    h(
      "button.icon-button",
      { id: "open-players", onclick: openPlayers, "aria-label": playersLabel },
      icon("people"),
      waiting > 0 && h("b.badge", waiting),
    ),
  ];
}

function trustSheet() {
  const { pageHost, failoverNotice } = state.connection;
  const { receipt } = betting;
  const { operationValidity } = checks;
  const [level, values] = trustLevel(game);
  const [title, text] = TEXT.trust[level].map((template) => fill(template, values));
  const origin = { name: game.host, pageHost, site: location.host };
  const pageRisk = isOutside ? TEXT.trust.publicPage : TEXT.trust.localPage;
  const guestSection = !isOwner && [
    h("p", fill(isOnSite ? TEXT.siteTrust : `${TEXT.trust.guest} ${pageRisk}`, origin)),
    failoverNotice && h("p.warning", failoverNotice),
  ];
  return [
    title,
    h("p", text),
    guestSection,
    game.view.rolls ? fairnessSection(game, game.view.rolls) : h("p", TEXT.fairness.noRolls),
    receipt && [
      h("h3", TEXT.trust.receiptTitle),
      h("p", fill(TEXT.trust.receipt, { ...receipt, bet: betTitle(game, receipt.name) })),
      operationValidity.get(receipt.operation) && h("p", TEXT.trust.receiptVerified),
      operationValidity.get(receipt.operation) === null &&
        h("p.warning", fill(TEXT.trust.receiptUnchecked, origin)),
    ],
  ];
}

/**
 * Return [key, values] for the trust badge: the table's fault tolerance, or a current problem.
 *
 * @param {Game} game
 * @returns {[keyof typeof BAR.trust, object]}
 */
function trustLevel(game) {
  const { names } = game.validatorSet;
  const count = names.length;
  const online = Math.max(0, count - game.view.offline.length);
  if (game.verificationFailed) return ["failed", {}];
  if (game.waitingFor.length)
    return ["paused", { name: formatList(game.waitingFor), online, count }];
  if (count === 1) return ["house", { name: names[0] }];
  return [count < 4 ? "unanimous" : "quorum", { online, count }];
}

/** Return the button that opens the big screen. The new tab inherits the token or the invite. */
function bigScreenButton() {
  const url = location.pathname + BIG_SCREEN_QUERY + (isOnSite ? location.hash : "");
  const label = { "aria-label": TEXT.bigScreen.open, title: TEXT.bigScreen.open };
  return h("button.icon-button", { ...label, onclick: () => window.open(url) }, icon("tv"));
}
