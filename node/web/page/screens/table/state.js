/** @file All that the table screen keeps between two redraws. */

import { isOwner } from "../../lib/viewer.js";

/** @import { Shown } from "./stage.js" */

export const state = {
  /** @type {Map<string, ?string>} Percent by bet name; null until the node has supplied it. */
  houseEdges: new Map(),
  /** The index of the player whose bets are highlighted on the felt, or -1. */
  highlightedIndex: -1,
  /** @type {Timer} Redraws once a second while one of the table's timers is running. */
  countdownTimer: undefined,
  /** @type {?{element: HTMLElement, card: number}} What last had the focus. `card` may be -1. */
  focus: null,

  connection: {
    shouldSit: !isOwner, // The viewer takes a seat as soon as that is possible.
    pageHost: "", // The player whose computer served this page.
    /** @type {?string} The previous host, while the page uses another member's guest server. */
    failedHost: null,
  },

  input: {
    isGesture: false, // The current or last touch is a long press or a swipe, and so no tap.
    /** @type {?PointerEvent} */
    swipeStart: null,
  },

  match: {
    /**
     * What the race last showed. `leader` is a slot, or -1 if no one player leads.
     *
     * @type {{gameId: ?string, rolls: number, hand: number, leader: number, isNewLeader: boolean}}
     */
    shown: { gameId: null, rolls: 0, hand: 0, leader: -1, isNewLeader: false },
    /** @type {number[]} The slots of the race, from top to bottom. */
    order: [],
  },

  motion: {
    /**
     * The dice that wait for their result. `end` is where a die's flight ends.
     *
     * @type {{element: HTMLElement, spin: Animation, end: {x: number, y: number}}[]}
     */
    tumbling: [],
    thrownAt: 0,
    landsAt: 0,
    /** @type {?Animation} Runs from a result until its dice lie still. */
    landing: null,
    /** @type {?Animation} Fades the latest result in. */
    reveal: null,
  },

  rail: {
    tapGuard: { actions: "", enabledAt: 0 }, // See `updateTapGuard`.
    /** @type {Timer} */
    tapGuardTimer: undefined,
    isHandlingTap: false, // True while a tap on the primary or secondary button is handled.
    myChips: { available: 0, inPlay: 0 }, // As shown.
  },

  cards: {
    /** @type {Stakes} The amounts that the cards were last drawn with. */
    prices: {},
    /** @type {Timer} Runs while the cards ignore taps. */
    guardTimer: undefined,
  },

  betToWin: {
    shown: "", // The offer that was last drawn, as JSON.
    /** @type {Timer} Runs while the offer ignores taps. */
    guardTimer: undefined,
  },

  stage: {
    /** @type {Shown} What the previous call of `drawStage` showed. Cues announce the changes. */
    shown: { gameId: null, rolls: 0, landed: 0, isOut: false, turn: "" },
    /** The viewer's last throw. `height` is that of its block, and 0 if the table has refused it. */
    myThrow: { chain: "", rolls: 0, aim: 0, height: 0 },
    hand: 0, // The length of the hand, as shown.
    hasUnshownPayouts: false,
    fullDial: { deadline: 0, seconds: 0 },
  },
};
