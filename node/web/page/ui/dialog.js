/** @file Modal sheets, confirmations and brief messages. */

import { t } from "../texts/catalog.js";
import { announcer } from "./announcer.js";
import { primaryButton } from "./controls.js";
import { $, h, patch } from "./dom.js";

const TOAST_MS = 3500;

/** @type {() => Child[]} */
let renderSheet;
let drawConfirm = () => {};
/** @type {(isInConfirmation?: boolean) => Child} */
let renderNotices = () => null;
/** @type {Timer} */
let toastTimer;

/**
 * Set what every dialog shows below its title, because it hides the rest of the page.
 *
 * @param {typeof renderNotices} render
 */
export function setDialogNotices(render) {
  renderNotices = render;
}

/**
 * Open the sheet, or replace its content. It is drawn again with each `redraw`.
 *
 * @param {() => Child[]} render Returns [title, ...body].
 * @param {string} [className] The dialog's class.
 */
export function openSheet(render, className = "") {
  renderSheet = render;
  $("sheet").className = className;
  $("sheet").onclick = (event) => void (event.target === $("sheet") && closeSheet());
  patch($("sheet")); // Emptying the dialog resets its scroll position.
  drawSheet();
  if (!$("sheet").open) $("sheet").showModal();
}

export const closeSheet = () => $("sheet").close();

/** Withdraw the open question, if there is one. Its answer is then no. */
export const closeConfirm = () => $("confirm").close();

/** Draw the sheet again if it is open. */
export function refreshSheet() {
  if ($("sheet").open) drawSheet();
  if ($("confirm").open) drawConfirm();
}

function drawSheet() {
  const [title, ...body] = renderSheet();
  const close = h("button.close", { "aria-label": t("controls.close"), onclick: closeSheet }, "×");
  patch(
    $("sheet"),
    h("header", h("h2", { id: "sheet-title" }, title), close),
    renderNotices(),
    h("div.body", body),
    h("p.toast", { role: "status" }),
    announcer(),
  );
}

/**
 * Ask a question, above the sheet if that is open. Resolves to true if the player agrees.
 *
 * @param {{title: string, text?: string, option?: Child, action: string, cancel?: string}} question
 *   `option` is a control below the text. `action` and `cancel` are the labels of the buttons.
 * @returns {Promise<boolean>}
 */
export function confirm({ title, text, option, action, cancel = t("controls.cancel") }) {
  const dialog = $("confirm");
  if (dialog.open) return Promise.resolve(false);
  return new Promise((resolve) => {
    /** @param {boolean} agrees */
    const answer = (agrees) => () => {
      resolve(agrees);
      dialog.close();
    };
    dialog.onclose = () => dialog.open || resolve(false);
    const buttons = [
      h("button.secondary", { onclick: answer(false), autofocus: true }, cancel),
      primaryButton([action], { onclick: answer(true) }),
    ];
    const header = h("header", h("h2", { id: "confirm-title" }, title));
    const body = h("div.body", text && h("p", text), option, h("div.pair", buttons));
    drawConfirm = () => patch(dialog, header, renderNotices(true), body, announcer());
    drawConfirm();
    dialog.showModal();
  });
}

/**
 * Show a brief message. Use `screenReaderOnly` if the change is already visible on the felt.
 *
 * @param {string} text
 */
export function toast(text, screenReaderOnly = false) {
  const selector = $("sheet").open ? "#sheet .toast" : "body > .toast";
  const element = /** @type {Element} */ (document.querySelector(selector));
  patch(element); // Screen readers must also announce a repeated message.
  patch(element, text);
  element.classList.toggle("show", !screenReaderOnly);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.classList.remove("show"), TOAST_MS);
}

/**
 * Copy an element's text. Uses `execCommand` because the Clipboard API requires HTTPS.
 *
 * @param {string} id
 */
export function copyText(id) {
  getSelection()?.selectAllChildren($(id));
  if (document.execCommand("copy")) toast(t("controls.copied"));
}
