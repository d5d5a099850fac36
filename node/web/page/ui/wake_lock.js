/**
 * @file Keeps the screen on.
 *
 * Only a secure page has the Screen Wake Lock API. On any other, a phone plays a tiny video, because
 * browsers keep the screen on during a video call. No standard promises that. The video is a stream
 * from a canvas, so it needs no file and no `media-src` in the content security policy.
 */

const FRAME_MS = 1000;

const needsVideo = !navigator.wakeLock && matchMedia("(pointer: coarse)").matches;
// Safari ignores a video without sound. In other browsers, sound could stop the phone's music.
const needsSound = navigator.vendor.startsWith("Apple");

const state = {
  isWanted: false,
  /** @type {?{renew?: () => void, release: () => void}} */
  lock: null,
};

function requestLock() {
  const request = navigator.wakeLock?.request("screen").catch(() => {}); // Denied on a low battery.
  return { release: () => request?.then((sentinel) => sentinel?.release()) };
}

function playVideo() {
  const canvas = Object.assign(document.createElement("canvas"), { width: 16, height: 16 });
  const drawFrame = () => canvas.getContext("2d")?.fillRect(0, 0, canvas.width, canvas.height);
  drawFrame();
  const stream = canvas.captureStream?.();
  if (!stream) return null;
  const timer = setInterval(drawFrame, FRAME_MS);
  const silence = needsSound && window.AudioContext ? new AudioContext() : null;
  if (silence) stream.addTrack(silence.createMediaStreamDestination().stream.getTracks()[0]);
  const properties = { id: "wake-lock", srcObject: stream, muted: !silence, playsInline: true };
  const video = Object.assign(document.createElement("video"), properties);
  video.setAttribute("aria-hidden", "true");
  document.body.append(video);
  const renew = () => Promise.allSettled([silence?.resume(), video.play()]);
  const release = () => {
    clearInterval(timer);
    for (const track of stream.getTracks()) track.stop();
    silence?.close();
    video.remove();
  };
  renew();
  return { renew, release };
}

function updateLock() {
  state.lock?.release();
  state.lock = null;
  if (state.isWanted && !document.hidden) state.lock = needsVideo ? playVideo() : requestLock();
}

// A browser releases the lock of a hidden page, and may start a video only during a tap.
document.addEventListener("visibilitychange", updateLock);
addEventListener("click", () => state.lock?.renew?.(), { capture: true });

/**
 * Keep the screen on, or let it sleep again.
 *
 * @param {boolean} isWanted
 */
export function keepAwake(isWanted) {
  if (isWanted === state.isWanted) return;
  state.isWanted = isWanted;
  updateLock();
}
