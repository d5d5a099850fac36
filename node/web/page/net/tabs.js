/**
 * @file Decides which of a browser's tabs follow the node.
 *
 * Only the newest tab at a table plays, because two that sign with one key would reuse sequence
 * numbers.
 */

import { storageScope } from "../lib/storage.js";
import { isBigScreen, isOwner } from "../lib/viewer.js";

let hasClaim = false;
let isReplaced = false;

/**
 * Tell the other tabs that this one takes over, and call `onReplaced` when one of them does.
 *
 * @param {() => void} onReplaced
 */
export function claimSeat(onReplaced) {
  if (isBigScreen) return; // It only watches, so it runs beside the tab that plays.
  try {
    const tabs = new BroadcastChannel(`seat ${storageScope}`);
    tabs.postMessage("taken");
    tabs.onmessage = () => {
      isReplaced = true;
      onReplaced();
    };
    hasClaim = true;
  } catch {
    // Some browsers block the channel along with site data. Hidden tabs still disconnect.
  }
}

/** Return true if this tab needs updates. The owner's shows join requests in its title if hidden. */
export const isTabActive = () => !isReplaced && (!document.hidden || (isOwner && hasClaim));
