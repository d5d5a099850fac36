/**
 * @file Tells a deliberate tap from the second tap of a double tap, and from a long press.
 *
 * iOS reports a click count of 1 for every tap, so only time and place can show a double tap.
 */

const DOUBLE_TAP_MS = 400; // From the first tap's end to the second's start.
const LONG_PRESS_MS = 480;
/** How far a double tap's second press can be from its first. @param {PointerEvent} event */
const slipPx = ({ pointerType }) => (pointerType === "mouse" ? 4 : 30);

/**
 * @typedef {object} Tap
 * @property {PointerEvent} press
 * @property {string} dialogs The dialogs that were open at its start.
 * @property {?Tap} first The tap before it, if the two are a double tap.
 * @property {boolean} [isLong]
 * @property {boolean} [isSingle] A second tap must do nothing.
 * @property {number} [endedAt]
 */

const taps = {
  /** @type {?Tap} The pointer is down, or its click has not arrived yet. */
  pressed: null,
  /** @type {?Tap} The last click. It is null if that came from a keyboard or a screen reader. */
  clicked: null,
  /** @type {Timer} */
  longPressTimer: undefined,
  /** @type {(press: PointerEvent) => void} */
  onLongPress: () => {},
};

const openDialogs = () => [...document.querySelectorAll("dialog[open]")].map(({ id }) => id).join();

/** @param {PointerEvent} event @param {Tap} tap */
const isNear = (event, { press }) =>
  Math.hypot(event.clientX - press.clientX, event.clientY - press.clientY) <= slipPx(event);

/** Return true while the click of a double tap's second tap is handled. */
export const isSecondTap = () => Boolean(taps.clicked?.first);

/** Return true while the click that ends a long press is handled. */
export const isLongPress = () => Boolean(taps.clicked?.isLong);

/** Ignore a second tap after the current one, because that would do something else. */
export function ignoreSecondTap() {
  if (taps.clicked) taps.clicked.isSingle = true;
}

/** Set what happens once a pointer has been down for long. @param {typeof taps.onLongPress} action */
export function onLongPress(action) {
  taps.onLongPress = action;
}

export const cancelLongPress = () => clearTimeout(taps.longPressTimer);

/** @param {PointerEvent} press */
function onPress(press) {
  const last = taps.clicked;
  const isSoon = press.timeStamp - (last?.endedAt ?? -Infinity) < DOUBLE_TAP_MS;
  /** @type {Tap} */
  const tap = {
    press,
    dialogs: openDialogs(),
    first: last && isSoon && isNear(press, last) ? last : null,
  };
  if (last) last.first = null; // A long series of taps must not keep them all.
  taps.pressed = tap;
  cancelLongPress();
  taps.longPressTimer = setTimeout(() => {
    tap.isLong = true;
    taps.onLongPress(press);
  }, LONG_PRESS_MS);
}

/** If the first tap has opened or closed a dialog, the second would hit another button. @param {MouseEvent} event */
function onClick(event) {
  const tap = taps.pressed;
  [taps.clicked, taps.pressed] = [tap, null];
  if (!tap) return;
  tap.endedAt = event.timeStamp;
  if (!tap.first || !(tap.first.isSingle || tap.first.dialogs !== openDialogs())) return;
  tap.isSingle = true; // A third tap is no more deliberate.
  event.stopImmediatePropagation();
  event.preventDefault();
}

/** A mouse that has left the place of its last click has been aimed again. @param {PointerEvent} event */
function onMove(event) {
  const last = taps.clicked;
  if (last && event.pointerType === "mouse" && !isNear(event, last)) taps.clicked = null;
}

addEventListener("pointerdown", onPress, true);
addEventListener("pointermove", onMove, true);
addEventListener("click", onClick, true);
addEventListener("keydown", () => (taps.clicked = taps.pressed = null), true);
for (const type of ["pointerup", "pointercancel", "scroll"])
  addEventListener(type, cancelLongPress, true);
