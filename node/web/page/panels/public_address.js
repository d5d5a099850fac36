/** @file The owner's field for the https address at which a proxy serves the table. */

import { nodeText } from "../lib/format.js";
import { redraw } from "../lib/store.js";
import { t } from "../texts/catalog.js";
import { copyText } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { post } from "./actions.js";

const state = {
  /** @type {?Api<"PublicReply">} */
  reply: null,
  /** Counts the checks, so that a slow one cannot replace the result of a later one. */
  checks: 0,
};

/** Ask the node whether the address works, and for the current local link. */
export async function checkPublicAddress() {
  const number = ++state.checks;
  state.reply = null;
  redraw();
  const reply = await post("guests/check");
  if (number === state.checks) state.reply = reply;
  redraw();
}

/** @param {SubmitEvent & {target: {elements: {url: HTMLInputElement}}}} event */
async function save(event) {
  event.preventDefault();
  await post("guests/public", { url: event.target.elements.url.value });
  await checkPublicAddress();
}

/** @param {{target: HTMLDetailsElement}} event */
function ontoggle({ target }) {
  if (!target.open) return;
  $("public-url").focus();
  target.scrollIntoView({ block: "center" });
  checkPublicAddress();
}

/** Return who can use the public link, as far as the latest check has shown. */
export const publicReach = () =>
  state.reply?.finding?.works === false ? t("public.failed") : t("public.reach");

function statusLine() {
  if (!state.reply) return t("public.checking");
  const { finding, port } = state.reply;
  if (finding)
    return h(finding.works ? "strong" : "strong.problem", nodeText(`${finding.message}.`));
  return port ? t("public.help", { port: `${port}` }) : "";
}

/** @param {string} link */
const localLink = (link) => [
  h("span.visually-hidden", { id: "local-link", "aria-hidden": "true" }, link),
  h("button.secondary", { onclick: () => copyText("local-link") }, t("public.copyLocal")),
];

/**
 * Return the field with the result of its check.
 *
 * @param {string} title
 * @param {string} url The public address, or "".
 * @param {Child} reset A button that resets the link, if the screen has no other.
 */
export function publicAddressField(title, url, reset) {
  const input = h("input", { id: "public-url", name: "url", inputmode: "url", value: url });
  const field = h("label.input", t("public.label"), input);
  return h(
    "details",
    { ontoggle },
    h("summary", title, icon("down")),
    h("p", { "aria-live": "polite" }, statusLine()),
    h("form", { onsubmit: save }, field, h("button.secondary", t("reach.save"))),
    url && state.reply && h("div.pair", localLink(state.reply.local_link), reset),
  );
}
