/**
 * @file Decides which of a browser's tabs follow the node.
 *
 * Only one tab at a table plays, because two that sign with one key would reuse sequence numbers.
 * It is the tab that was last opened or shown. When that one is hidden or closed, a visible tab
 * takes over.
 */

import { storageScope } from "../lib/storage.js";
import { isBigScreen, isOwner } from "../lib/viewer.js";

/** A tab's message when it is hidden or closed. Any other message is a claim. */
const FREE = "free";

/** @type {BroadcastChannel | undefined} */
let tabs;
/** This tab's latest claim: the time in ms, with a random fraction that breaks a tie. */
let claim = 0;
let onChange = () => {};
/** True while another tab has the seat. */
export let isReplaced = false;

/** @param {boolean} value */
function setReplaced(value) {
  if (value === isReplaced) return;
  isReplaced = value;
  onChange();
}

/** Take the seat over from the other tabs. */
export function playHere() {
  claim = Math.max(Date.now(), Math.floor(claim)) + 1 + Math.random();
  tabs?.postMessage(claim);
  setReplaced(false);
}

const offerSeat = () => isReplaced || tabs?.postMessage(FREE);

/** @param {number | string} data */
function onMessage(data) {
  if (typeof data !== "number") {
    if (!document.hidden) playHere();
  } else if (data > claim) {
    claim = data; // The next claim of this tab must be later, even if the clock is set back.
    setReplaced(true);
  } else if (!isReplaced) tabs?.postMessage(claim); // Two claims have crossed, and the later wins.
}

/**
 * Take the seat, and share it with the other tabs from now on.
 *
 * @param {() => void} listener Called when `isReplaced` has changed.
 */
export function claimSeat(listener) {
  if (isBigScreen) return; // It only watches, so it runs beside the tab that plays.
  try {
    tabs = new BroadcastChannel(`seat ${storageScope}`);
  } catch {
    return; // Some browsers block the channel along with site data. Hidden tabs still disconnect.
  }
  onChange = listener;
  tabs.onmessage = ({ data }) => onMessage(data);
  document.addEventListener("visibilitychange", () => (document.hidden ? offerSeat() : playHere()));
  addEventListener("pagehide", offerSeat);
  playHere();
  if (document.hidden) offerSeat();
}

/** Return true if this tab needs updates. The owner's shows join requests in its title if hidden. */
export const isTabActive = () => !isReplaced && (!document.hidden || (isOwner && Boolean(tabs)));
