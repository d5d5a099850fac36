/**
 * @file Animates a roll: the dice tumble from the throw until their result is known, and then the
 * chips move.
 *
 * The animations run in a layer that takes no taps. All of them end within 1.45 s of the result.
 * Each function measures before it draws, because a measurement after a change forces a layout.
 * No two animations share a property of an element, or else the main thread draws every frame.
 */

import { areaOf } from "../../game/model.js";
import { game, redraw } from "../../lib/store.js";
import { $, h, patch } from "../../ui/dom.js";
import { die } from "../../ui/icons.js";
import { colorOf, playerClass } from "../../ui/player.js";
import { shortAmount } from "./chips.js";
import { state } from "./state.js";

const FLIGHT_MS = 650; // From the shooter's hand to the back wall, and back to the middle.
const LANDING_MS = 350; // The least time in which a spinning die comes to rest.
const AFTER_LANDING_MS = 800; // The dice are shown and put away while the chips move.
const SPIN_MS = 1800;
const SPIN_DEGREES = [1440, 1080, 360]; // Around x, y and z. Whole turns, so that the spin repeats.
/**
 * The rotation around x and y that turns each face of a cube to the viewer.
 *
 * @type {Record<number, number[]>}
 */
const FACE_DEGREES = { 1: [0, 0], 2: [-90, 0], 3: [0, -90], 4: [0, 90], 5: [90, 0], 6: [0, 180] };
const FACES = [1, 2, 3, 4, 5, 6].map((n) => h("i", die(n)));
const MOVING_CHIPS_MAX = 32;

export const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

const { motion } = state;

/** Return the animation time in ms. It is constant within a redraw, so animations start together. */
const now = () => Number(document.timeline.currentTime);

/** Return true while dice with a known result are still moving. A redraw follows. */
export const isLanding = () => motion.landing !== null && motion.landing.playState !== "finished";

/** Return true while dice or chips are above the felt. */
export const isMoving = () => $("thrown").hasChildNodes() || $("paid").hasChildNodes();

/** Return the milliseconds until the dice of the latest result lie still. */
export const msUntilLanded = () => Math.max(0, motion.landsAt - now());

/**
 * Return the center and size of an element in the layer's pixels, which the big screen zooms.
 *
 * @param {Element} element
 */
function boxOf(element) {
  const [box, layer] = [element, $("motion")].map((each) => each.getBoundingClientRect());
  const scale = $("motion").offsetWidth / layer.width;
  const [width, height] = [box.width * scale, box.height * scale];
  const x = (box.left - layer.left) * scale + width / 2;
  const y = (box.top - layer.top) * scale + height / 2;
  return { x, y, width, height };
}

const dieSize = () => Number.parseFloat(getComputedStyle($("thrown")).fontSize);

/** @type {(point: {x: number, y: number}, scale?: number) => string} Places a moving element. */
const at = ({ x, y }, scale = 1) => `translate(${x}px, ${y}px) scale(${scale})`;

/** @type {(degrees: number[]) => string} Rotates a cube, with a tilt that makes a landed die look solid. */
const turned = ([x, y, z]) =>
  `rotateX(14deg) rotateY(-10deg) rotateZ(${z}deg) rotateX(${x}deg) rotateY(${y}deg)`;

/**
 * Draw the elements of a part of the layer, and return them without their earlier animations.
 *
 * @param {string} part
 * @param {Child[]} nodes
 */
function spawn(part, nodes) {
  const earlier = $(part).getAnimations({ subtree: true });
  for (const animation of earlier) if (animation !== motion.landing) animation.cancel();
  const boxes = nodes.map((node) => h("div", node));
  patch($(part), boxes);
  return /** @type {HTMLElement[]} */ ([...$(part).children]);
}

/**
 * Empty a part of the layer when an animation finishes, unless `spawn` has cancelled it since.
 *
 * @param {string} part
 * @param {Animation} animation
 */
function clearAfter(part, animation) {
  animation.onfinish = () => {
    if (animation.playState !== "finished") return;
    spawn(part, []);
    if (game.view.match?.is_over) redraw(); // See `hidesEnding`.
  };
}

/**
 * Throw `count` dice, unless they are tumbling already. They spin until `land` or `stopTumbling`.
 *
 * @param {number} count
 * @param {number} aim The direction, from -1 (to the left) to 1 (to the right).
 */
export function tumble(count, aim) {
  if (motion.tumbling.length || reducedMotion.matches) return;
  motion.thrownAt = now();
  const [felt, size] = [boxOf($("felt")), dieSize()];
  const cubes = spawn("thrown", Array(count).fill(h("div.cube", FACES)));
  motion.tumbling = cubes.map((element, index) => {
    element.querySelectorAll("i").forEach((face, side) => {
      const [x, y] = FACE_DEGREES[side + 1];
      face.style.transform = `rotateX(${-x}deg) rotateY(${-y}deg) translateZ(0.49em)`;
    });
    const place = index - (count - 1) / 2;
    const scatter = Math.random() / 8;
    /** @param {number} across @param {number} down @param {number} spread */
    const point = (across, down, spread) => ({
      x: felt.x + across * aim * felt.width + place * spread * size,
      y: felt.y + (down - 0.5) * felt.height,
    });
    const end = point(0.08, 0.4 + scatter, 1.4);
    const path = [
      { ...point(-0.25, 1.1, 1.5), scale: 1.5, opacity: 0 },
      { ...point(-0.15, 0.85, 1.7), scale: 1.5, opacity: 1, offset: 0.08 },
      { ...point(0.08, 0.4 + scatter, 1.3), scale: 0.95, offset: 0.3 },
      { ...point(0.25, 0.08, 1.7), scale: 1.15, offset: 0.5, easing: "ease-out" },
      { ...point(0.15, 0.28 + scatter, 1.6), scale: 0.95, offset: 0.75, easing: "ease-out" },
      { ...end, scale: 1, opacity: 1 },
    ].map(({ x, y, ...keyframe }) => ({ ...keyframe, translate: `${x}px ${y}px` }));
    element.animate(path, { duration: FLIGHT_MS, fill: "forwards" });
    const spin = element.children[0].animate(
      { transform: [turned([0, 0, 0]), turned(SPIN_DEGREES)] },
      { duration: SPIN_MS, iterations: Infinity, iterationStart: Math.random() },
    );
    return { element, spin, end };
  });
}

/** Take away the dice that have no result. */
export function stopTumbling() {
  if (motion.tumbling.length) spawn("thrown", []);
  motion.tumbling = [];
}

/**
 * Let the dice come to rest on `faces`, and then move to their place above the felt.
 *
 * @param {number[]} faces
 */
export function land(faces) {
  const [homes, size] = [[...$("dice").children].map(boxOf), dieSize()];
  tumble(faces.length, 0.5); // The result can arrive without any news of the throw.
  const duration = Math.max(LANDING_MS, motion.thrownAt + FLIGHT_MS - now());
  motion.landsAt = now() + duration;
  if (reducedMotion.matches) return stopTumbling();
  motion.tumbling.splice(0).forEach(({ element, spin, end }, index) => {
    const progress = spin.effect?.getComputedTiming().progress ?? 0;
    const from = SPIN_DEGREES.map((degrees) => degrees * progress);
    const rest = [...FACE_DEGREES[faces[index]], index % 2 ? 11 : -8];
    const to = rest.map((degrees, axis) => degrees + 360 * Math.ceil(from[axis] / 360 + 0.5));
    spin.cancel();
    element.children[0].animate(
      { transform: [turned(from), turned(to)] },
      { duration, easing: "cubic-bezier(0.3, 0.5, 0.5, 1)", fill: "forwards" },
    );
    const home = homes[index];
    const timing = { delay: duration + AFTER_LANDING_MS - 250, duration: 250, easing: "ease-in" };
    const leaving = element.animate(
      { transform: at({ x: home.x - end.x, y: home.y - end.y }, home.width / size) },
      { ...timing, fill: "forwards" },
    );
    clearAfter("thrown", leaving);
    $("dice").children[index].animate({ opacity: [0, 0] }, duration + AFTER_LANDING_MS);
  });
  if (isLanding()) return; // A quick series of rolls must not put off the redraw.
  motion.landing = $("thrown").animate(null, duration);
  // In a task of its own, or else one task would both draw and paint the result (`bench.web`).
  motion.landing.onfinish = () => setTimeout(redraw);
}

/**
 * Keep an element that tells the result invisible until the dice have landed.
 *
 * @param {Element} element
 */
export function revealOnLanding(element) {
  if (reducedMotion.matches) return;
  /** @type {EffectTiming} */
  const timing = { delay: msUntilLanded(), duration: 200, fill: "backwards" };
  motion.reveal?.cancel();
  motion.reveal = element.animate({ opacity: [0, 1] }, timing);
}

/** @param {...(?HTMLElement)} elements */
const firstShown = (...elements) => elements.find((element) => element?.offsetParent);

/**
 * Return a player's chip on a bet, or else the nearest thing to it that the screen shows.
 *
 * @param {string} name
 * @param {string} color
 */
function chipOn(name, color) {
  const isInLane = areaOf(name, game) !== name;
  const own = $(isInLane ? `lane-${name.split(" ")[1]}` : `bet-${name.replaceAll(" ", "-")}`);
  const line = $({ odds: "bet-pass", lay: "bet-dont" }[name] ?? "");
  const area = firstShown(own, line, $("more")) ?? $("felt");
  return firstShown(area.querySelector(`.chips .${color.split(" ")[0]}`)) ?? area;
}

/**
 * Return the place of a player's stack, or else the felt.
 *
 * @param {number} player
 * @param {number} myIndex
 */
function stackOf(player, myIndex) {
  /** @type {Found} */
  const stack = player === myIndex ? document.querySelector("#rail .stack strong, .score b") : null;
  /** @type {Found} */
  const seat = document.querySelector(`:is(#race, #players) [data-seat="${player}"]`);
  return firstShown(stack, seat) ?? $("felt");
}

/**
 * Rake in the losing chips of a roll, and slide each win to its bet and on to its owner.
 *
 * Call this while the felt still shows the bets from before the roll.
 *
 * @param {RollView} roll
 * @param {number} myIndex
 */
export function moveChips({ payouts }, myIndex) {
  if (reducedMotion.matches) return;
  const felt = boxOf($("felt"));
  const bank = { x: felt.x, y: felt.y - felt.height / 2 };
  const moves = payouts
    .filter(({ chips }) => chips)
    .sort((a, b) => Number(b.player === myIndex) - Number(a.player === myIndex))
    .slice(0, MOVING_CHIPS_MAX)
    .map(({ name, player, chips }) => {
      const color = playerClass(colorOf(player));
      const target = chips > 0 ? boxOf(stackOf(player, myIndex)) : bank;
      return { chips, color, bet: boxOf(chipOn(name, color)), target };
    });
  /** @param {{chips: number, color: string}} move */
  const chip = ({ chips, color }) =>
    h(`b.my-chip ${color}`, `${chips > 0 ? "+" : ""}${shortAmount(Math.abs(chips))}`);
  spawn("paid", moves.map(chip)).forEach((element, index) => {
    const { chips, bet, target } = moves[index];
    const raked = [
      { transform: at(bet), opacity: 1, easing: "ease-in" },
      { transform: at(bank), opacity: 1, offset: 0.5 },
      { transform: at(bank, 0.5), opacity: 0, offset: 0.6 },
    ];
    const paid = [
      { transform: at(bank, 0.6), opacity: 0, easing: "ease-out" },
      { transform: at(bet, 1.3), opacity: 1, offset: 0.35 },
      { transform: at(bet, 1.3), offset: 0.5, easing: "ease-in-out" },
      { transform: at(target, 1.1), opacity: 1, offset: 0.92 },
    ];
    const end = { transform: at(target, 0.5), opacity: 0 };
    /** @type {EffectTiming} */
    const timing = { duration: AFTER_LANDING_MS, fill: "both" };
    clearAfter("paid", element.animate([...(chips > 0 ? paid : raked), end], timing));
  });
}
