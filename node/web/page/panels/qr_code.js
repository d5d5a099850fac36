/** @file The QR code with which a phone joins, and the choice of the network that it names. */

import { game } from "../lib/store.js";
import { isPublicAddress, isRemote, isTableScreen } from "../lib/viewer.js";
import { t } from "../texts/catalog.js";
import { h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { post } from "./actions.js";

const QR_MARGIN = 4; // In modules, as ISO/IEC 18004 requires.

/**
 * Return the image of a QR code, given as rows of "0" and "1".
 *
 * @param {string[]} rows
 */
export function lobbyCode(rows) {
  const runs = rows.flatMap((row, y) =>
    [...row.matchAll(/1+/g)].map((run) => `M${run.index} ${y}h${run[0].length}v1H${run.index}z`),
  );
  const size = rows.length + 2 * QR_MARGIN;
  const viewBox = `${-QR_MARGIN} ${-QR_MARGIN} ${size} ${size}`;
  return h(
    "svg.qr",
    { viewBox, role: "img", "aria-label": t("table.qrCode") },
    h("path", { d: runs.join("") }),
  );
}

/**
 * Return the URL of the QR code for phones, which changes with its link; or "" if there is none.
 *
 * @param {Game} game
 */
function qrSource({ guest_address: address, guest_invite: invite, site_link: link }) {
  if (isRemote || !(address || link)) return "";
  return `guests.svg?${new URLSearchParams(link ? { link } : { invite, address })}`;
}

/**
 * Return the choice of the network whose address is in the QR code, if there are several.
 *
 * @param {Record<string, string>} networks The computer's IP address on each interface.
 * @param {string} address The `host:port` in the code.
 */
export function networkSwitch(networks, address) {
  const options = Object.entries(networks).map(([value, host]) => {
    const name = /^wl/.test(value)
      ? t("panels.invite.wifi")
      : /^(eth|en[opsx])/.test(value)
        ? t("panels.invite.ethernet")
        : value;
    return h("option", { value, selected: address.startsWith(`${host}:`) }, `${name} · ${host}`);
  });
  /** @param {FieldEvent} event */
  const onchange = ({ target }) => post("guests/network", { interface: target.value });
  const select = h("select", { onchange }, options);
  return options.length > 1 && h("label.input", t("panels.invite.network"), select, icon("down"));
}

/**
 * Return an address if a guest can join by typing it, or else "". A public one needs the code.
 *
 * @param {string} address
 */
export const addressToType = (address) => (isPublicAddress(address) ? "" : address);

/** Return the QR code of the guest server, captioned with its address. */
export function qrFigure() {
  const address = addressToType(game.guest_address);
  const caption = address && h("figcaption", t("table.typeAddress"), h("strong", address));
  const image = h("img", { src: qrSource(game), alt: address || t("table.qrCode") });
  const networks = !game.site_link && networkSwitch(game.guest_networks, address);
  return h("figure.qr", image, networks, caption);
}

/** Return the choice of the network, if this is the table's screen and its code names one. */
export const screenNetworkSwitch = () =>
  isTableScreen && !game.site_link && networkSwitch(game.guest_networks, game.guest_address);

/**
 * Return the QR code for phones, unless none can join.
 *
 * @param {string} title
 * @param {Child} [networks] The control below the address.
 */
export function joinCode(title, networks = screenNetworkSwitch()) {
  const src = qrSource(game);
  if (!src || game.view.locked) return null;
  const caption = h("figcaption", h("b", title), addressToType(game.guest_address), networks);
  return h("figure.join-code hbox", h("img", { src, alt: "" }), caption);
}
