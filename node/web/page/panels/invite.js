/** @file The sheets that bring a player to a running table: Invite, and Restore seat. */

import { op, submit } from "../game/operations.js";
import { addOn } from "../lib/add_on.js";
import { formatList, nodeText } from "../lib/format.js";
import { app, game } from "../lib/store.js";
import { guestInvite, isOutside, isOwner, isPublicAddress, isRemote } from "../lib/viewer.js";
import { request } from "../net/api.js";
import { tryPublicLink } from "../net/probes.js";
import { t } from "../texts/catalog.js";
import { primaryButton } from "../ui/controls.js";
import { copyText, openSheet, refreshSheet } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { ask, mayModerate, post, stopServing } from "./actions.js";
import { checkPublicAddress, publicAddressField, publicReach } from "./public_address.js";
import { qrFigure } from "./qr_code.js";

const state = {
  /**
   * The node's reply with its invite to the group.
   *
   * @type {Partial<Api<"InviteReply"> & Failure>}
   */
  reply: {},
  /** @type {"checking" | Awaited<ReturnType<typeof tryPublicLink>>} */
  publicLink: "checking",
};

/** A seat outlasts a reset of the link with which its phone came, so that link may be dead. */
async function checkPublicLink() {
  state.publicLink = "checking";
  state.publicLink = await tryPublicLink();
  refreshSheet();
}

export async function openInvite() {
  state.reply = {};
  if (isOutside) checkPublicLink();
  openSheet(inviteSheet);
  if (isOwner) state.reply = await request("GET", "invite");
  refreshSheet();
}

async function resetLink() {
  const isServer = game?.view.has_one_operator || app.lobby?.phone_start?.is_automatic;
  if (!(await ask(isServer ? "resetServer" : "reset"))) return;
  state.reply = (await post("invite/reset")) ?? state.reply;
  await checkPublicAddress();
}

const resetButton = () => h("button.secondary", { onclick: resetLink }, t("panels.invite.reset"));

/**
 * Explain how the guest with this name gets their seat on another phone.
 *
 * @param {string} name
 */
export function openRestore(name) {
  if (isOutside) checkPublicLink();
  openSheet(() => [
    t("panels.restoreSheet.title", { name }),
    h("p", t("panels.restoreSheet.text", { name })),
    phoneAccess(),
  ]);
}

/** @param {string} label @param {OnClick} onclick */
const goldButton = (label, onclick) => primaryButton([label], { onclick });

/** Return the way for a phone to reach the table, or what is missing for it. */
function phoneAccess() {
  if (addOn) return copyable(addOn.shareLink());
  if (isOutside) {
    if (state.publicLink === "valid") return copyable(`${origin}/#invite=${guestInvite}`);
    const texts = {
      checking: t("public.checking"),
      refused: t("panels.invite.askHost"),
      unanswered: t("panels.offline"),
    };
    return h("p", texts[state.publicLink]);
  }
  if (game.guest_address || game.site_link) return qrFigure();
  if (!navigator.onLine) return h("p", t("panels.invite.noNetwork"));
  return goldButton(t("panels.invite.allowPhones"), () => post("guests"));
}

/** @param {string} link @param {Child} [beside] */
function copyable(link, beside = undefined) {
  const copy = h(
    "button.secondary",
    { onclick: () => copyText("invite") },
    t("panels.invite.copy"),
  );
  return [h("code", { id: "invite" }, link), h("div.pair", copy, beside)];
}

/** @param {SubmitEvent & {target: {elements: {site: HTMLInputElement}}}} event */
async function saveSite(event) {
  event.preventDefault();
  const input = event.target.elements.site;
  await post("app/site", { site: input.value });
  state.reply = await request("GET", "invite");
  // The open form pushes the QR code out of a small window.
  if (state.reply?.invite?.startsWith(input.value))
    input.closest("details")?.removeAttribute("open");
  refreshSheet();
}

/**
 * Return who can use the host's link, with the fields for a public address and for a site.
 *
 * @param {string} link
 * @param {boolean} hasInternet
 * @param {string} address The address in the QR code.
 */
export function linkReach(link, hasInternet, address) {
  if (isPublicAddress(address)) {
    const field = publicAddressField(t("public.change"), address, app.lobby && resetButton());
    return h("div.reach", h("small", publicReach()), field);
  }
  const site = link.match(/^(https:[^#]*\/)v\d+\/#/)?.[1] ?? "";
  const reach = t(site ? "reach.anywhere" : hasInternet ? "reach.computers" : "reach.local", {
    site,
  });
  const field = h(
    "label.input",
    t("reach.site"),
    h("input", { id: "site", type: "url", value: site }),
  );
  const form = h("form", { onsubmit: saveSite }, field, h("button.secondary", t("reach.save")));
  const summary = h("summary", site ? t("reach.changeSite") : t("reach.addSite"), icon("down"));
  const ontoggle = () => $("site").focus(); // This also scrolls to it.
  const details =
    hasInternet && h("details", { ontoggle }, summary, form, h("small", t("reach.help")));
  const publicField = publicAddressField(site ? t("public.addOwn") : t("public.add"), "", null);
  return h("div.reach", h("small", `${reach} ${t("reach.paste")}`), publicField, details);
}

function linkSection() {
  const { reply } = state;
  if (reply.error !== undefined) return h("p.warning", reply.error || t("panels.offline"));
  if (!reply.invite) return null;
  const { guest_address: address, guest_invite: secret, site_link: siteLink } = game;
  const link = isPublicAddress(address)
    ? `${address}/#invite=${secret}`
    : `http://${address}/#invite=${secret}&table=${reply.invite}`;
  const reset = resetButton();
  return [
    h("p", address || siteLink ? t("panels.invite.link") : t("panels.invite.code")),
    copyable(address && !siteLink ? link : reply.invite, reset), // With a site, that is a link.
    (address || siteLink) && linkReach(siteLink, Boolean(game.internet_notice), address),
  ];
}

/** Return advice on what happens to phones if this computer goes offline. */
function failoverAdvice() {
  const others = game.view.guest_servers.filter(([, address]) => address !== game.guest_address);
  const name = formatList(others.map(([host]) => host));
  return name ? t("panels.invite.failover", { name }) : t("panels.invite.noFailover");
}

function inviteSheet() {
  if (game.view.ended) return [t("panels.invite.title"), h("p", t("panels.invite.ended"))];
  if (game.view.locked) {
    const unlock = goldButton(t("panels.players.unlock"), () => submit([op.setLocked(false)]));
    return [t("panels.invite.title"), h("p", t("panels.invite.locked")), mayModerate() && unlock];
  }
  if (isOutside && state.publicLink !== "valid") return [t("panels.invite.title"), phoneAccess()];
  if (!isOwner)
    return [
      t("panels.invite.title"),
      h("p", isRemote ? t("panels.invite.share") : t("panels.invite.scanOnPhone")),
      phoneAccess(),
    ];
  const worksAnywhere = game.site_link || isPublicAddress(game.guest_address);
  const localAdvice =
    game.guest_address && !worksAnywhere ? [t("panels.invite.sameNetwork"), failoverAdvice()] : [];
  return [
    t("panels.invite.title"),
    game.full && h("p.warning", t("panels.invite.full")),
    worksAnywhere
      ? h("p", t("panels.invite.scanAnywhere"))
      : game.guest_address && h("p", t("panels.invite.scan")),
    phoneAccess(),
    app.bluetooth && !app.practice && h("p", t("panels.invite.bluetooth")),
    linkSection(),
    [...localAdvice, nodeText(game.internet_notice)].map((text) => text && h("small", text)),
    game.guest_address &&
      h("button.compact plain", { onclick: stopServing }, t("panels.invite.stopServing")),
  ];
}
