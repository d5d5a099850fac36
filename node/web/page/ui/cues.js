/**
 * @file Sound and vibration. Every cue also has a visual counterpart.
 *
 * Sounds are synthesized, so the page has no audio files. The mute switch silences only the sound:
 * a muted phone still vibrates.
 */

import { localStorage } from "../lib/storage.js";
import { redraw } from "../lib/store.js";
import { t } from "../texts/catalog.js";
import { h } from "./dom.js";
import { icon } from "./icons.js";

const STORAGE_KEY = "sound";
const SILENT_GAIN = 0.001; // An exponential ramp cannot reach 0.

/**
 * One decaying sound: a sine tone, or noise around a frequency. Times are in seconds.
 *
 * @typedef {{at: number, seconds: number, hertz: number, gain: number, isNoise?: boolean}} Note
 */

/** @type {(at: number, hertz: number, seconds: number, gain: number) => Note} */
const tone = (at, hertz, seconds, gain) => ({ at, hertz, seconds, gain });
/** @type {typeof tone} */
const noise = (at, hertz, seconds, gain) => ({ at, hertz, seconds, gain, isNoise: true });
/** @type {(at: number, hertz: number) => Note[]} */
const chipClick = (at, hertz) => [noise(at, 3800, 0.04, 0.6), tone(at, hertz, 0.05, 0.15)];
/** @type {(pitches: number[], beat: number) => Note[]} A melody that follows a roll's own sounds. */
const announcement = (pitches, beat) =>
  pitches.map((hertz, i) => tone(0.25 + i * beat, hertz, 0.3, 0.22));
/** @type {(at: number, gain: number) => Note[]} */
const dieBounce = (at, gain) => [noise(at, 1300, 0.06, gain), tone(at, 190, 0.09, gain / 2.5)];

/**
 * The notes and the vibration of each cue. A vibration alternates on and off, in milliseconds.
 *
 * @type {Record<string, {notes: Note[], vibration?: number[]}>}
 */
export const CUES = {
  bet: { notes: chipClick(0, 2300), vibration: [10] },
  tick: { notes: [tone(0, 1000, 0.06, 0.2)] },
  turn: { notes: [tone(0, 784, 0.5, 0.25), tone(0.14, 1175, 0.8, 0.25)], vibration: [80, 80, 80] },
  newHand: { notes: announcement([523, 659, 784], 0.14) },
  lastHand: { notes: announcement([392, 392, 392, 523, 784], 0.11) },
  newLeader: { notes: announcement([784, 988, 1175, 1568], 0.08) },
  finale: { notes: announcement([131, 110, 131, 110], 0.14) },
  throw: { notes: [0, 0.04, 0.09, 0.12, 0.17].map((at) => noise(at, 2600, 0.04, 0.5)) },
  roll: {
    notes: [...dieBounce(0.2, 0.8), ...dieBounce(0.33, 0.5), ...dieBounce(0.42, 0.3)],
    vibration: [30],
  },
  win: {
    notes: [0, 1, 2, 3, 4].flatMap((i) => chipClick(i * 0.075, 1900 + i * 220)),
    vibration: [20, 50, 20, 50, 20],
  },
  sevenOut: {
    notes: [
      ...[0, 1, 2, 3, 4, 5].map((i) => noise(i * 0.06, 3000 - i * 420, 0.25, 0.4)),
      tone(0.1, 147, 0.6, 0.2),
    ],
    vibration: [200],
  },
  fanfare: {
    notes: [
      ...[392, 523, 659].map((hertz, i) => tone(i * 0.11, hertz, 0.25, 0.22)),
      ...[523, 659, 784, 1047].map((hertz) => tone(0.33, hertz, 0.66, 0.16)),
    ],
    vibration: [60, 50, 60, 50, 250],
  },
  request: { notes: [tone(0, 880, 0.6, 0.15)], vibration: [40] },
};

const isPhone = matchMedia("(pointer: coarse)").matches;
let isSoundOn = (localStorage.getItem(STORAGE_KEY) ?? (isPhone ? "off" : "on")) === "on";
/** @type {AudioContext | undefined} */
let audio;

/** Start the audio output. Browsers allow this only during a tap or a key press. */
function startAudio() {
  if (!isSoundOn || !window.AudioContext) return;
  audio ??= new AudioContext();
  if (audio.state !== "running") audio.resume().catch(() => {});
}

for (const type of ["click", "keydown"]) addEventListener(type, startAudio, { capture: true });

/** @param {BaseAudioContext} context */
function noiseSource(context) {
  const buffer = context.createBuffer(1, context.sampleRate / 4, context.sampleRate);
  const samples = buffer.getChannelData(0);
  for (let i = 0; i < samples.length; i++) samples[i] = Math.random() * 2 - 1;
  return new AudioBufferSourceNode(context, { buffer });
}

/**
 * Schedule notes on an audio context, starting now.
 *
 * @param {BaseAudioContext} context
 * @param {Note[]} notes
 */
export function playNotes(context, notes) {
  for (const { at, seconds, hertz: frequency, gain, isNoise } of notes) {
    const start = context.currentTime + at;
    const envelope = new GainNode(context, { gain });
    envelope.gain.setValueAtTime(gain, start);
    envelope.gain.exponentialRampToValueAtTime(SILENT_GAIN, start + seconds);
    const source = isNoise ? noiseSource(context) : new OscillatorNode(context, { frequency });
    const output = isNoise
      ? source.connect(new BiquadFilterNode(context, { type: "bandpass", frequency }))
      : source;
    output.connect(envelope).connect(context.destination);
    source.start(start);
    source.stop(start + seconds);
  }
}

/**
 * Play a cue. It is dropped, not delayed, until the player has first touched the page.
 *
 * @param {string} name A key of `CUES`.
 */
export function cue(name) {
  const { notes, vibration } = CUES[name];
  if (isSoundOn && audio?.state === "running") playNotes(audio, notes);
  if (vibration && navigator.userActivation?.hasBeenActive) navigator.vibrate?.(vibration);
}

function toggleSound() {
  isSoundOn = !isSoundOn;
  localStorage.setItem(STORAGE_KEY, isSoundOn ? "on" : "off");
  startAudio();
  if (isSoundOn && audio) playNotes(audio, CUES.bet.notes);
  redraw();
}

/** Return the button that turns the sound on and off. The browser remembers the choice. */
export const muteButton = () =>
  h(
    "button.icon-button",
    {
      id: "sound",
      "aria-label": t("controls.sound"),
      "aria-pressed": String(isSoundOn),
      onclick: toggleSound,
    },
    icon(isSoundOn ? "sound" : "mute"),
  );
