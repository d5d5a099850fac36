/** @file Entry point of the web UI. Chooses the screen from the state of the app and the game. */

import { isBigScreen, isOwner, watchApp } from "./lib/api.js";
import { keepAwake } from "./lib/cues.js";
import { refreshSheet } from "./lib/dialog.js";
import { $, onRedraw, patch } from "./lib/dom.js";
import { formatList } from "./lib/format.js";
import { isLinkSupported } from "./lib/link.js";
import { isOnSite, linkedTable } from "./lib/site.js";
import { app, game, setApp } from "./lib/store.js";
import * as home from "./screens/home/home.js";
import * as lobby from "./screens/lobby/lobby.js";
import { greeting, guestScreen } from "./screens/lobby/parts.js";
import * as manage from "./screens/manage/manage.js";
import { warningList } from "./screens/manage/notices.js";
import * as results from "./screens/results/results.js";
import { connectBigScreen } from "./screens/table/big_screen.js";
import { connect, drawTable, updateModel } from "./screens/table/table.js";

function draw() {
  if (!app) return;
  if (game) updateModel();
  const state = { app, game };
  const isHome = app.stage === "home" && app.has_home;
  const screen = results.render(state) || (isHome ? home : lobby).render(state);
  patch($("screen"), screen);
  $("table").hidden = Boolean(screen);
  if (game && !screen) {
    if (!isBigScreen) patch($("bar"), manage.render(state));
    drawTable();
  }
  if (!isBigScreen) {
    patch($("warnings"), warningList(state));
    patch($("overlay"), manage.renderOverlay(state));
  }
  refreshSheet();
  keepAwake(app.stage !== "home" && !game?.hasEnded);
}

function onApp(next) {
  const wasAtTable = app?.stage === "table";
  // A guest keeps the result until the host opens another table.
  if (game?.hasEnded && !isOwner && ["home", "joining"].includes(next.stage)) return;
  // A reload drops everything that belongs to the table.
  if (wasAtTable && next.stage !== "table") return location.reload();
  setApp(next);
  if (!wasAtTable && next.stage === "table") (isBigScreen ? connectBigScreen : connect)(followApp);
  draw();
}

let isFollowing = false;

/** Follow the app's state. A lost connection to the table may mean that the stage has changed. */
async function followApp() {
  if (isFollowing) return;
  isFollowing = true;
  await watchApp(onApp);
  isFollowing = false;
}

/** On a static site, say which relays the page contacts, or why it cannot reach a table. */
async function openLink() {
  const key = !linkedTable ? "noLink" : (await isLinkSupported()) ? "searching" : "unsupported";
  const relays = formatList(linkedTable?.relayHosts ?? []);
  patch($("screen"), guestScreen("", greeting(key, { relays })));
  $("table").hidden = true;
  if (key === "searching") followApp();
}

onRedraw(draw);
if (isOnSite) openLink();
else followApp();
