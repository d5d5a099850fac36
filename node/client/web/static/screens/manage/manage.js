/** @file The top bar, and the sheets that it opens. */

import { isOwner, request } from "../../lib/api.js";
import { copyText, openSheet, refreshSheet, toast } from "../../lib/dialog.js";
import { h } from "../../lib/dom.js";
import { fill, formatList } from "../../lib/format.js";
import * as guest from "../../lib/guest.js";
import { op, submit } from "../../lib/operations.js";
import { localStorage } from "../../lib/storage.js";
import { game } from "../../lib/store.js";
import { receipt } from "../table/betting.js";
import { fairnessSection } from "../table/history.js";
import { describeBet } from "../table/next_step.js";
import { failoverNotice, pageHost } from "../table/table.js";
import { TEXT } from "../table/texts.js";

/** Return the content of the top bar. */
export function render({ game }) {
  const [level, values] = trustLevel(game);
  const waiting = isOwner ? game.joinRequests.length : 0;
  const idleLabel = game.isLocked ? TEXT.locked : TEXT.invite;
  const invite = waiting ? fill(TEXT.waitingToJoin, { n: waiting }) : idleLabel;
  return [
    h(
      "button.table",
      { onclick: () => openSheet(inviteSheet), "aria-label": `${game.table}: ${invite}` },
      h("strong", game.table),
      h("span", { class: waiting ? "waiting" : null }, invite),
    ),
    // The online count is stale while the page is disconnected, so hide it.
    (!(game.connectionError || game.isInOtherTab) || game.verificationFailed) &&
      h(
        "button",
        { class: `trust ${level}`, onclick: () => openSheet(trustSheet) },
        h("i", {}),
        fill(TEXT.trustBadge[level], values),
      ),
  ];
}

/** Return what appears above every screen: the request banner and the stalled dialog. */
export const renderOverlay = (_state) => null;

/** Show the guest's rejoin code, and the address of each member that runs a guest server. */
export function rejoinSheet() {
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

let invite = ""; // A single-use invite, requested when the sheet first opens.

function inviteSheet() {
  if (!invite && isOwner && !game.isLocked && !game.hasEnded) {
    invite = "…";
    request("POST", "invite").then((reply) => {
      invite = reply.invite ?? reply.error;
      refreshSheet();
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
        { onclick: () => submit([op.admit(applicant)]) },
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

function trustSheet() {
  const [level, values] = trustLevel(game);
  const [title, text] = TEXT.trust[level].map((template) => fill(template, values));
  const guestSection = !isOwner && [
    h("p", fill(TEXT.trust.guest, { name: game.host, pageHost })),
    failoverNotice && h("p.warning", failoverNotice),
    h("button.secondary", { onclick: () => openSheet(rejoinSheet) }, TEXT.seat.rejoin[0]),
  ];
  return [
    title,
    h("p", text),
    guestSection,
    game.rolls ? fairnessSection(game, game.rolls, refreshSheet) : h("p", TEXT.fairness.noRolls),
    receipt && [
      h("h3", TEXT.trust.receiptTitle),
      h("p", fill(TEXT.trust.receipt, { ...receipt, bet: describeBet(game, receipt.name)[0] })),
      receipt.isVerified && h("p", TEXT.trust.receiptVerified),
    ],
  ];
}

/** Return the QR code of the guest server, captioned with its address. */
export function qrFigure({ guestAddress: address, guestInvite }) {
  const query = new URLSearchParams({ invite: guestInvite, address }); // Reloads if either changes.
  const image = h("img", { src: `guests.svg?${query}`, alt: address });
  return h("figure.qr", image, h("figcaption", TEXT.typeAddress, h("strong", address)));
}

/** Return [key, values] for the trust badge: the table's fault tolerance, or a current problem. */
export function trustLevel(game) {
  const count = game.validators.length;
  const online = count - game.offline.length;
  if (game.verificationFailed) return ["failed", {}];
  if (game.waitingFor.length)
    return ["paused", { name: formatList(game.waitingFor), online, count }];
  if (count === 1) return ["house", { name: game.validators[0] }];
  return [count < 4 ? "unanimous" : "quorum", { online, count }];
}
