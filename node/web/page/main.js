/** @file Entry point of the web UI. Chooses the screen from the state of the app and the game. */

import { failedCheckText } from "./game/failure.js";
import { addOn } from "./lib/add_on.js";
import { formatList } from "./lib/format.js";
import { app, game, onRedraw, setApp } from "./lib/store.js";
import { becomeTableScreen, hasControls, isBigScreen, isOwner } from "./lib/viewer.js";
import { followApp } from "./net/live.js";
import { loadLanguage } from "./panels/language.js";
import { renderOverlay, warningList } from "./panels/notices.js";
import { endedScreen } from "./panels/program.js";
import * as home from "./screens/home/home.js";
import { closeForm } from "./screens/home/new_table.js";
import { continueJoining } from "./screens/lobby/joining.js";
import * as lobby from "./screens/lobby/lobby.js";
import { greeting, guestScreen } from "./screens/lobby/parts.js";
import { state as lobbyState } from "./screens/lobby/state.js";
import { announceResult } from "./screens/results/announcement.js";
import * as results from "./screens/results/results.js";
import { arrangeBigScreen } from "./screens/table/big_screen.js";
import { connect } from "./screens/table/connection.js";
import { drawTable, updateModel } from "./screens/table/table.js";
import { t } from "./texts/catalog.js";
import { refreshSheet, toast } from "./ui/dialog.js";
import { $, keepUntranslated, patch } from "./ui/dom.js";
import { keepAwake } from "./ui/wake_lock.js";

/** @type {Parameters<typeof greeting>[0] | undefined} What the page shows until it has an app. */
let greetingKey;

function draw() {
  if (!app) {
    if (greetingKey) showGreeting(greetingKey);
    return;
  }
  $("advice")?.remove();
  if (game) updateModel();
  game?.names.forEach(keepUntranslated);
  const state = { app, game };
  const isHome = app.stage === "home" && app.has_home;
  const ended = endedScreen();
  const screen = ended || results.render() || (isHome ? home : lobby).render(state);
  patch($("screen"), screen);
  if ($("table").hidden !== Boolean(screen)) scrollTo(0, 0);
  $("table").hidden = Boolean(screen);
  if (game && !screen) drawTable();
  if (hasControls) {
    patch($("warnings"), !ended && warningList(state));
    patch($("overlay"), !ended && renderOverlay());
  }
  refreshSheet();
  if (game?.view.ended) announceResult();
  keepAwake(!ended && app.stage !== "home" && !game?.view.ended);
}

/**
 * Return true if this page can show a node with this build id. Otherwise reload the page, or if
 * that has not helped, say who has to update. An add-on serves all nodes of its rules version.
 *
 * @param {string} [build]
 */
function checkBuild(build) {
  const own = document.body.dataset.build;
  if (!own || !build) return true;
  const [ownRules, rules] = [own, build].map((id) => Number.parseInt(id, 10));
  if (addOn ? rules === ownRules : build === own) return true;
  const [load] = performance.getEntriesByType("navigation");
  if (app || /** @type {PerformanceNavigationTiming} */ (load)?.type !== "reload")
    location.reload();
  else showGreeting(rules < ownRules ? "olderHost" : "olderPage");
  return false;
}

/** @param {App} next */
function onApp(next) {
  if (!checkBuild(next.build)) return;
  const wasAtTable = app?.stage === "table";
  // A guest keeps the result until the host opens another table.
  if (game?.view.ended && !isOwner && ["home", "joining"].includes(next.stage)) return;
  // A reload drops everything that belongs to the table.
  if (wasAtTable && next.stage !== "table") return location.reload();
  setApp(next);
  if (!wasAtTable && next.stage === "table") {
    if (next.is_table) becomeTableScreen();
    if (isBigScreen) arrangeBigScreen();
    connect({ comesFromLobby: lobbyState.hasShownLobby, onGuestUpdate: continueJoining });
  }
  draw();
}

/** Of the features that the page needs, these came last to Chrome, Firefox and Safari. */
const isBrowserSupported = () =>
  CSS.supports("height: 1dvh") &&
  CSS.supports("selector(:has(a))") &&
  "inert" in HTMLElement.prototype;

/** Follow the app, or say why the page cannot. With an add-on, say which relays it contacts. */
async function start() {
  const listener = {
    onApp,
    onBlocked: () => showGreeting("noSocket"),
    onShutOut: () => (app ? location.reload() : showGreeting("noLink")),
  };
  const key = isBrowserSupported() ? await addOn?.check() : "unsupported";
  if (key) showGreeting(key);
  if (!key || key === "searching") followApp(listener);
}

/** @param {Parameters<typeof greeting>[0]} key */
function showGreeting(key) {
  greetingKey = key;
  const relays = formatList(addOn?.relayHosts ?? []);
  patch($("screen"), guestScreen("", greeting(key, { relays })));
  $("advice")?.remove();
  $("table").hidden = true;
}

/** Add the history entry that Back removes. Browsers skip one that was added before any click. */
function catchBack() {
  if (!history.state) history.pushState("open", "");
}

/** Close the dialog or form that is on top. If there is none, the next Back leaves the page. */
function onBack() {
  if (history.state) return; // The player has pressed Forward.
  const dialog = [$("confirm"), $("sheet")].find((each) => each.open);
  dialog?.close();
  if (dialog || closeForm()) catchBack();
  else toast(t("panels.back"));
}

/** @param {unknown} error Null for what is no exception of ours, such as a browser's notice. */
function showBug(error) {
  if (!error) return;
  // A dishonest node can send a state that cannot be drawn, which must not hide the warning.
  toast(game?.verificationFailed ? failedCheckText() : t("panels.bug", { error: String(error) }));
}

addEventListener("error", (event) => showBug(event.error));
addEventListener("unhandledrejection", (event) => showBug(event.reason));
addEventListener("click", catchBack, true);
addEventListener("popstate", onBack);
onRedraw(draw);
loadLanguage().then(start);
