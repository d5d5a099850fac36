/** @file The owner's decisions on many phones at once: a hall, and the phones of one address. */

import { formatNames } from "../lib/format.js";
import { t } from "../texts/catalog.js";
import { rowText, singleClick } from "../ui/controls.js";
import { h } from "../ui/dom.js";
import { ask, post } from "./actions.js";

/** @import { Notice } from "./notices.js" */
/** @typedef {Api<"AddressView">} Address */

const RELAY = "relay";

export const openHall = () => post("hall/approve");

/** @param {Address} address @param {Address["state"]} state */
const decide = ({ address }, state) => post("addresses", { address, state });

/** @param {Address} address */
const nameOf = ({ address }) => (address === RELAY ? t("seats.relay") : address);

/** @param {string} prefix The key above its texts. @param {object} [values] */
function question(prefix, values) {
  const subject = t(`${prefix}.title`, values);
  const text = `${subject} ${t(`${prefix}.question`)}`;
  return { subject, text, isUrgent: true, isQuestion: true };
}

/**
 * Return the questions that waiting phones have raised.
 *
 * @param {{addresses: Address[], asks_for_hall: boolean}} view A lobby, or a table's view.
 * @returns {Generator<Notice>}
 */
export function* seatQuestions({ addresses, asks_for_hall: asksForHall }) {
  if (asksForHall) {
    yield {
      key: "hall",
      ...question("seats.hall"),
      accept: [t("seats.openHall"), openHall],
      refuse: [t("seats.decline"), () => post("hall/decline")],
    };
  }
  for (const each of addresses.filter(({ is_asking: isAsking }) => isAsking)) {
    const prefix = each.address === RELAY ? "seats.askRelay" : "seats.askAddress";
    yield {
      key: `address ${each.address}`,
      ...question(prefix, { address: each.address, count: each.keys }),
      accept: [t("seats.allow"), () => decide(each, "allowed")],
      refuse: [t("seats.decline"), () => decide(each, "declined")],
    };
  }
}

/**
 * Return the remark for a player whose phone shares its address, or "".
 *
 * @param {Address[]} addresses
 * @param {string} name
 */
export function sharedAddress(addresses, name) {
  const found = addresses.find(({ names }) => names.length > 1 && names.includes(name));
  if (!found) return "";
  return found.address === RELAY ? t("seats.sharesRelay") : t("seats.shares", found);
}

/**
 * Return the list of the addresses that phones share or that are kept out, or false if it is empty.
 *
 * @param {Address[]} addresses
 * @param {string} [votes] What the confirmation says about the other computers' votes.
 */
export function addressList(addresses, votes = "") {
  /** @param {Address} each */
  const row = (each) => {
    const [name, { names, state }] = [nameOf(each), each];
    /** @param {string} label @param {() => unknown} action */
    const button = (label, action, style = "") => {
      const attributes = { "aria-label": `${label}: ${name}`, onclick: singleClick(action) };
      return h(`button.compact ${style}`.trim(), attributes, label);
    };
    const remove = async () => {
      const values = { name, names: formatNames(names), votes };
      if (await ask("removeAddress", values)) decide(each, "blocked");
    };
    const who = names.length > 0 && formatNames(names);
    return h(
      "li",
      rowText(
        name,
        [state !== "limited" && t(`seats.states.${state}`), who].filter(Boolean).join(" · "),
      ),
      state === "declined" && button(t("seats.allow"), () => decide(each, "allowed")),
      state === "blocked" && button(t("seats.letBack"), () => decide(each, "limited")),
      names.length > 0 && button(t("seats.removeAll"), remove, "danger"),
    );
  };
  const heading = [h("h3", t("seats.title")), h("small", t("seats.hint"))];
  return addresses.length > 0 && h("div.addresses", heading, h("ul.list", addresses.map(row)));
}
