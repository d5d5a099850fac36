/** @file Sends the requests that leave the home screen, one at a time, and keeps their error. */

import { errorText } from "../../lib/format.js";
import { sessionStorage } from "../../lib/storage.js";
import { redraw } from "../../lib/store.js";
import { request } from "../../net/api.js";
import { t } from "../../texts/catalog.js";
import { switchButton } from "../../ui/controls.js";
import { h } from "../../ui/dom.js";
import { state } from "./state.js";

const LEAVING_PATHS = ["join", "practice", "resume", "tables"];

/**
 * Show an error beside the controls that caused it. Without arguments, remove it.
 *
 * @param {string} [place] The argument of the `errorLine` that shows it.
 * @param {string} [text]
 */
export function showError(place = "", text = "") {
  state.error = { place, text };
  redraw();
}

/**
 * Return the error with which the node has come back to Home, if the player had left from `place`.
 * Only an error that has no sentence of its own points to the log file.
 *
 * @param {App} app
 * @param {"start" | "join" | "games"} place
 */
export function returnError(app, place) {
  const { error } = app;
  if (!error || state.error.text || place !== (sessionStorage.getItem("leftFrom") ?? "start"))
    return null;
  const isExplained = typeof error === "object" && error.code !== "unexpected_error";
  return [
    h("p.error", { role: "alert" }, errorText(error)),
    !isExplained && h("p.note path", t("program.log", app)),
  ];
}

/**
 * Return the element for the errors of one part of the screen.
 *
 * @param {string} place
 * @param {string} [fallback] Shown if no part has an error.
 */
export function errorLine(place, fallback = "") {
  const text = state.error.text ? (state.error.place === place ? state.error.text : "") : fallback;
  return h("p.error", { role: "alert" }, text);
}

/**
 * Send a request to the app. Resolves to its reply, or to null after showing its error at `place`.
 *
 * @template {string} Path
 * @param {string} place
 * @param {Path} path The route below `app/`.
 * @param {object} [body] Makes it a POST request.
 * @returns {Promise<?Reply<Method, `app/${Path}`>>}
 */
export async function send(place, path, body) {
  if (state.isBusy) return null;
  state.isBusy = true;
  showError();
  const reply = /** @type {Failure} */ (await request(body ? "POST" : "GET", `app/${path}`, body));
  state.isBusy = false;
  // A successful reply may be the app's state, whose `error` is empty like that of a network error.
  const hasFailed = "error" in reply && !("stage" in reply);
  if (!hasFailed && LEAVING_PATHS.includes(path))
    sessionStorage.setItem("leftFrom", place === "create" ? "start" : place);
  showError(place, hasFailed ? reply.error || t("home.offline") : "");
  return hasFailed ? null : /** @type {Reply<Method, `app/${Path}`>} */ (reply);
}

/**
 * Return the Bluetooth switch.
 *
 * @param {App} app
 */
export function bluetoothSwitch({ bluetooth: on, bluetooth_problem: problem }) {
  const onclick = () => send("bluetooth", "bluetooth", { on: !on });
  const button = switchButton([t("home.bluetooth"), t("home.bluetoothHint")], on, onclick);
  return h("div.bluetooth", button, errorLine("bluetooth", errorText(problem)));
}
