/** @file The sheet with a guest's rejoin code. */

import { copyText } from "../../lib/dialog.js";
import { h } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import * as guest from "../../lib/guest.js";
import { isOnSite } from "../../lib/site.js";
import { localStorage } from "../../lib/storage.js";
import { game } from "../../lib/store.js";
import { TEXT } from "../table/texts.js";

/** Show the guest's rejoin code, and the address of each member that runs a guest server. */
export function rejoinSheet() {
  guest.markRejoinCodeSeen();
  const [title, text, warning, usage, label] = TEXT.seat.rejoin;
  const addresses = game.guestServers.map(([name, address]) =>
    h("p", fill(label, { name }), h("strong", address)),
  );
  // With three validators or fewer, losing one stalls the table, so failover would not help.
  const canFailOver = (isOnSite || addresses.length > 1) && game.validators.length > 3;
  const intro = fill(canFailOver ? text : TEXT.seat.withoutFailover, { host: game.host });
  return [
    title,
    localStorage.isTemporary ? h("p.warning", TEXT.seat.notSaved) : h("p", intro),
    h("p.line", h("code", { id: "rejoin-code" }, guest.rejoinCode())),
    h("button.secondary", { onclick: () => copyText("rejoin-code") }, TEXT.copy[0]),
    h("p", warning),
    isOnSite ? h("p", TEXT.site.rejoin) : [h("p", usage), addresses],
  ];
}
