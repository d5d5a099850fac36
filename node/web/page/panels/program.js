/** @file The owner's controls for the program itself: Quit, and reporting a problem. */

import { app, game, redraw } from "../lib/store.js";
import { download } from "../net/api.js";
import { t } from "../texts/catalog.js";
import { closeSheet, openSheet, toast } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { ask, guestsWarning, post } from "./actions.js";
import { languageButton } from "./language.js";

const state = {
  /** A tab may not be following the app's state, so it remembers its own Quit. */
  hasQuit: false,
  isSaving: false,
};

/** End the program. Ask first if that can stop other people's game. */
export async function quit() {
  const guests = game ? guestsWarning() : "";
  const hasOthers = game && !game.view.ended && (app.practice ? guests : game.members.length > 1);
  const hostsOthers = app.lobby?.is_host && app.lobby.players.length > 1;
  const question = hostsOthers ? "quitLobby" : app.practice ? "quitPractice" : "quit";
  if ((hasOthers || hostsOthers) && !(await ask(question, { guests }))) return;
  state.hasQuit = Boolean(await post("app/quit"));
  redraw();
}

/** Return the screen that replaces all others after Quit, or null before that. */
export function endedScreen() {
  if (!(state.hasQuit || app.has_quit)) return null;
  closeSheet();
  return h(
    "main.ended",
    { role: "status" },
    h("h1", t("program.ended")),
    h("p", t("program.endedHint")),
  );
}

/**
 * @param {string} path
 * @param {string} name
 */
async function save(path, name) {
  const failure = await download(path, name);
  if (failure) toast(failure.error || t("program.offline", app));
}

async function saveReport() {
  if (state.isSaving) return;
  state.isSaving = true;
  redraw();
  await save("app/problem-report", "bitcraps-report.zip");
  state.isSaving = false;
  redraw();
}

const saveLog = () => save("app/log-file", "bitcraps-log.txt");

export const openProblems = () =>
  openSheet(() => [
    t("program.problems"),
    h("p.path", t("program.log", app)),
    h("p", t("program.report")),
    h(
      "button.secondary",
      { onclick: saveReport },
      state.isSaving ? t("program.saving") : t("program.save"),
    ),
    h("button.secondary", { onclick: saveLog }, t("program.saveLog")),
  ]);

/** Return both controls as links, and the language switch, for the header of Home or of a lobby. */
export const programLinks = () => [
  h("button.link", { onclick: openProblems }, t("program.problems")),
  h("button.link", { onclick: quit }, t("program.quit")),
  languageButton(),
];
