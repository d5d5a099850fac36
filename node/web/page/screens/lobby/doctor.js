/** @file The sheet "Nobody can connect?": the node's findings, and the switch to internet play. */

import { nodeText } from "../../lib/format.js";
import { app } from "../../lib/store.js";
import { request } from "../../net/api.js";
import { post } from "../../panels/actions.js";
import { t } from "../../texts/catalog.js";
import { captioned, primaryButton } from "../../ui/controls.js";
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
    h(
      "b",
      { class: works ? "up" : works === false ? "down" : "" },
      t(`doctor.marks.${works ? "works" : works === false ? "fails" : "untested"}`),
    ),
    h("p", nodeText(`${message}.`), advice && h("strong", " ", nodeText(`${advice}.`))),
  );

function doctorSheet() {
  const { findings, error, can_switch: canSwitch, internet_notice: notice } = doctor.reply;
  const status = error === undefined ? t("doctor.testing") : error || t("panels.offline");
  return [
    t("doctor.title"),
    app.lobby?.internet_notice && [
      h("p", { role: "status" }, t("doctor.isOn")),
      h("code.visually-hidden", { id: "new-link", "aria-hidden": "true" }, app.lobby.link),
      h("button.secondary", { onclick: () => copyText("new-link") }, t("lobby.copyLink")),
    ],
    findings ? h("ul.list", findings.map(finding)) : h("p", { role: "status" }, status),
    notice && h("small", nodeText(notice)),
    canSwitch && primaryButton(captioned("doctor.switch"), { onclick: switchToInternet }),
  ];
}
