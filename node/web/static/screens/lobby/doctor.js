/** @file The sheet "Nobody can connect?": the node's findings, and the switch to internet play. */

import { capitalize } from "../../lib/format.js";
import { app } from "../../lib/store.js";
import { request } from "../../net/api.js";
import { post } from "../../panels/actions.js";
import { DOCTOR, TEXT } from "../../texts/lobby.js";
import { TEXT as MANAGE_TEXT } from "../../texts/panels.js";
import { primaryButton } from "../../ui/controls.js";
import { copyText, openSheet, refreshSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { state } from "./state.js";

const { doctor } = state;

export async function openDoctor() {
  doctor.reply = {};
  openSheet(doctorSheet, "doctor");
  doctor.reply = await request("POST", "app/doctor");
  refreshSheet();
}

async function switchToInternet() {
  await post("app/internet");
  await openDoctor();
}

/** @param {Api<"DiagnosticResult">} result */
const finding = ({ works, message, advice }) =>
  h(
    "li",
    h("b", { class: works ? "up" : works === false ? "down" : "" }, DOCTOR.marks[`${works}`]),
    h("p", `${capitalize(message)}.`, advice && h("strong", ` ${capitalize(advice)}.`)),
  );

function doctorSheet() {
  const { findings, error, can_switch: canSwitch, internet_notice: notice } = doctor.reply;
  const status = error === undefined ? DOCTOR.testing : capitalize(error || MANAGE_TEXT.offline);
  return [
    DOCTOR.title,
    app.lobby?.internet_notice && [
      h("p", { role: "status" }, DOCTOR.isOn),
      h("code.visually-hidden", { id: "new-link", "aria-hidden": "true" }, app.lobby.link),
      h("button.secondary", { onclick: () => copyText("new-link") }, TEXT.copyLink),
    ],
    findings ? h("ul.list", findings.map(finding)) : h("p", { role: "status" }, status),
    notice && h("small", notice),
    canSwitch && primaryButton(DOCTOR.switch, { onclick: switchToInternet }),
  ];
}
