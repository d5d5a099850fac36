/** @file The New table form. Its presets, paces and rules come from `GET /api/v1/app/rules`. */

import { chips, errorText, nodeText } from "../../lib/format.js";
import { redraw } from "../../lib/store.js";
import { nameProblem, parseAmount } from "../../lib/typed.js";
import { request } from "../../net/api.js";
import { elsewhereOffer } from "../../panels/elsewhere.js";
import { ENGLISH, splitByLanguage, t } from "../../texts/catalog.js";
import { captioned, checkedField, primaryButton, refusal } from "../../ui/controls.js";
import { $, h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { bluetoothSwitch, errorLine, send, showError } from "./actions.js";
import { state } from "./state.js";

/** @typedef {typeof AMOUNTS[number]} Amount */
/** @typedef {Omit<Api<"TableRequest">, Amount> & Record<Amount, string> } Values */
/**
 * @template T
 * @typedef {[id: T, title: string, detail?: string]} Option
 */

const AMOUNTS = /** @type {const} */ (["buy_in", "min_bet", "max_bet"]);
/** The rules that keep their values when the host chooses another format. */
const KEPT_RULES = ["join_rule", "rebuys_max", "minutes"];
const MAIN_PRESETS = ["match", "casino"]; // The others are under More.

const { newTable } = state;

/**
 * Show the form, filled in so that it can be sent as it is. With a `group`, it is for its next game.
 *
 * @param {string} nickname
 * @param {Api<"HomeGroup">} [group]
 */
export async function openForm(nickname, group) {
  const reply = await send(group ? "games" : "start", `rules?group=${group?.id ?? ""}`);
  if (!reply) return;
  newTable.form = reply;
  newTable.problem = "";
  const host = [...nickname];
  const defaultName = () =>
    splitByLanguage(t("newTable.defaultName", { name: host.join("") })).join("");
  while (host.length && nameProblem("table", defaultName())) host.pop();
  const name = group?.name ?? defaultName();
  newTable.values = /** @type {never} */ ({
    ...reply.defaults,
    nickname,
    name,
    group: group?.id ?? "",
  });
  for (const key of AMOUNTS) newTable.values[key] = chips(reply.defaults[key]);
  showError();
  if (!MAIN_PRESETS.includes(reply.defaults.preset)) $("more-settings").setAttribute("open", "");
  revealRules(isUnusual);
  $("new-table-title").focus();
}

/** Open the collapsed sections around an element. @param {?Element} element */
function reveal(element) {
  const section = element?.closest("details");
  section?.setAttribute("open", "");
  if (section) reveal(section.parentElement);
}

/** Open the advanced rules if `test` holds for one. @param {(rule: Api<"RuleField">) => unknown} test */
function revealRules(test) {
  if (gameRules().some((rule) => rule.is_advanced && test(rule))) reveal($("advanced-rules"));
}

/** Return to Home. Return false if the form was not open. */
export function closeForm() {
  if (!newTable.values) return false;
  newTable.values = /** @type {never} */ (undefined);
  showError();
  $("open-form")?.focus();
  return true;
}

/** @param {Partial<Values>} changes */
function update(changes) {
  newTable.values = { ...newTable.values, ...changes };
  redraw();
  check();
}

/** Return the form's values as the node takes them. An unreadable amount is left out. */
function requestBody() {
  const { values } = newTable;
  const entered = Object.entries(values.rules).map(([key, text]) => [key, text.trim()]);
  // An empty limit follows the table's. For other rules, empty is a value, such as no buy numbers.
  /** @param {string[]} entry */
  const isSet = ([name, text]) => text || !gameRules().find((rule) => rule.name === name)?.is_limit;
  /** @type {Omit<Values, Amount> & Partial<Record<Amount, string | number>>} */
  const body = { ...values, rules: Object.fromEntries(entered.filter(isSet)) };
  for (const key of AMOUNTS)
    body[key] = isMatch() ? undefined : (parseAmount(values[key]) ?? undefined);
  body.keep_stacks &&= !isMatch();
  return body;
}

/** Have the node check the values, and show its problem. Return false if they changed meanwhile. */
async function check() {
  const checked = newTable.values;
  const reply = await request("POST", "app/check-table", requestBody());
  if (checked !== newTable.values) return false;
  newTable.problem = reply.problem ?? "";
  redraw();
  revealRules(ruleError);
  return true;
}

/** Return the node's problem if it is about this amount. @param {string} key */
function amountError(key) {
  const { problem } = newTable;
  return typeof problem === "object" && problem.code === `invalid_${key}` ? errorText(problem) : "";
}

/** Return the node's problem if it is about this rule. @param {Api<"RuleField">} rule */
function ruleError({ name, english_label: label }) {
  const { problem } = newTable;
  if (typeof problem !== "string") return problem.values?.rule === name ? errorText(problem) : "";
  const [subject] = problem.replace(/^the /, "").split(/:| = | is | has /);
  return subject.toLowerCase() === label.toLowerCase() ? errorText(problem) : "";
}

/** @param {Event} event */
async function create(event) {
  event.preventDefault();
  if (!(await check())) return;
  const refused = $("new-table").querySelector('[aria-invalid="true"]');
  reveal(refused);
  refused?.scrollIntoView({ block: "center" });
  if (refused) return $(refused.id).focus();
  // The app's next state draws the lobby. Whoever cancels that returns to Home, not to the form.
  if (await send("create", "tables", requestBody()))
    newTable.values = /** @type {never} */ (undefined);
  else if (newTable.values) revealRules(isUnusual); // They may have given a bet an unsound edge.
}

const chosenPreset = () =>
  /** @type {Api<"Preset">} */ (
    newTable.form.presets.find(({ id }) => id === newTable.values.preset)
  );
const gameRules = () => newTable.form.rules[newTable.values.preset];
const isMatch = () => "hands" in chosenPreset().rules;

/** Return how long a pace gives to bet in the chosen format. @param {Api<"Pace">} pace */
function paceText({ betting_min_ms: usualMs, quick_ms: quickMs }) {
  const values = { n: usualMs / 1000, quick: quickMs / 1000 };
  return t(isMatch() && quickMs < usualMs ? "newTable.paceTimes" : "newTable.paceTime", values);
}

/**
 * Return a rule's value as text, or undefined if the chosen game has no such rule.
 *
 * @param {string} name
 */
const ruleValue = (name) =>
  newTable.values.rules[name] ??
  chosenPreset().rules[name] ??
  gameRules().find((rule) => rule.name === name)?.default;

/** Return true if a rule's value is not that of the chosen format. @param {Api<"RuleField">} rule */
const isUnusual = (rule) =>
  ruleValue(rule.name) !== (chosenPreset().rules[rule.name] ?? rule.default);

/** @param {string} preset */
function choosePreset(preset) {
  const { values, form } = newTable;
  const kept = Object.entries(values.rules).filter(
    ([name]) => KEPT_RULES.includes(name) && form.rules[preset].some((rule) => rule.name === name),
  );
  const hadOwnLimits = chosenPreset().limits.length > 0;
  update({ preset, rules: Object.fromEntries(kept) });
  // A game from a package has its own limits, which the other games do not inherit.
  const { limits } = chosenPreset();
  const [min = form.defaults.min_bet, max = form.defaults.max_bet] = limits;
  if (limits.length || hadOwnLimits) update({ min_bet: String(min), max_bet: String(max) });
  revealRules(isUnusual);
}

/** Join the group where it has been found since the form was opened. @param {string} nearby */
async function joinPlace(nearby) {
  if (await send("create", "join", { nickname: newTable.values.nickname, nearby })) closeForm();
}

/**
 * Return the form's screen, or null if it is closed.
 *
 * @param {App} app
 */
export function renderForm(app) {
  const { values, form } = newTable;
  const { isBusy } = state;
  if (!values) return null;
  const back = h("button.back hbox", { onclick: closeForm }, icon("back"), t("newTable.back"));
  /** @type {Option<boolean>[]} */
  const reaches = [
    [false, ...captioned("newTable.reaches.local")],
    [true, ...captioned("newTable.reaches.internet")],
  ];
  const title = values.group ? t("newTable.nextTitle") : t("newTable.title");
  const place = app.group_places.find(({ group }) => group === values.group);
  return h(
    "main.split",
    { id: "new-table" },
    h(
      "section.cloth",
      h("header", back),
      h("div.middle", sign(), h("p.lead", t("newTable.signNote"))),
    ),
    h(
      "form.wood",
      { onsubmit: create },
      h(
        "div.scroll",
        h("h1", { id: "new-table-title", tabindex: "-1" }, title),
        elsewhereOffer(place, joinPlace),
        textField("name", t("newTable.name"), nameProblem("table", values.name)),
        presetGroup(t("newTable.format"), true),
        h(
          "div.reach",
          radioGroup("internet", t("newTable.reach"), reaches, (internet) => update({ internet })),
          values.internet && h("p.note", icon("info"), nodeText(form.internet_notice)),
        ),
        form.game_problems.map((problem) => h("p.note", icon("info"), nodeText(`${problem}.`))),
        h(
          "details",
          { id: "more-settings" },
          summary(t("newTable.more"), t("newTable.moreHint")),
          presetGroup(t("newTable.otherFormats"), false),
          moreFields(app),
        ),
      ),
      h(
        "footer",
        errorLine("create"),
        app.progress && h("p.note", { role: "status" }, icon("info"), nodeText(app.progress)),
        primaryButton([isBusy ? t("newTable.creating") : t("newTable.create")]),
      ),
    ),
  );
}

/** @param {string} title @param {string} hint */
const summary = (title, hint) => h("summary", h("b", title), h("small", hint), icon("down"));

/** Describe a format, unless the host has changed a rule that defines it. @param {string} id */
function presetSummary(id) {
  /** @param {Api<"RuleField">} rule */
  const isChanged = (rule) =>
    isUnusual(rule) &&
    (id === "casino" ? !KEPT_RULES.includes(rule.name) : rule.name in chosenPreset().rules);
  if (id !== newTable.values.preset || !gameRules().some(isChanged))
    return t(`newTable.presets.${id}.summary`);
  const count = isMatch() && parseAmount(ruleValue("hands") ?? "");
  return count ? t("newTable.ownHands", { count }) : t("newTable.ownRules");
}

/** Return the main formats, or the others. @param {string} legend @param {boolean} isMain */
function presetGroup(legend, isMain) {
  const presets = newTable.form.presets.filter(({ id }) => MAIN_PRESETS.includes(id) === isMain);
  /** @type {Option<string>[]} */
  const options = presets.map(({ id, title }) =>
    title ? [id, nodeText(title), ""] : [id, t(`newTable.presets.${id}.label`), presetSummary(id)],
  );
  return radioGroup("preset", legend, options, choosePreset);
}

/** @param {App} app */
function moreFields(app) {
  const { form, values } = newTable;
  /** @type {Option<string>[]} */
  const paces = form.paces.map((pace) => [pace.id, t(`newTable.paces.${pace.id}`), paceText(pace)]);
  /** @type {Option<boolean>[]} */
  const stackChoices = [
    [false, ...captioned("newTable.stackChoices.fresh")],
    [true, ...captioned("newTable.stackChoices.kept")],
  ];
  const amounts = AMOUNTS.map((key) => {
    const label = t(`newTable.amounts.${key}`);
    const unreadable = parseAmount(values[key]) === null ? t("newTable.notANumber", { label }) : "";
    return textField(key, label, unreadable, "numeric");
  });
  const joining = gameRules().filter(({ name }) => name === "join_rule");
  const others = gameRules().filter((rule) => !(joining.includes(rule) || rule.is_advanced));
  const advanced = gameRules().filter((rule) => rule.is_advanced);
  return h(
    "div.fields",
    { id: `rules-${values.preset}` }, // A new id replaces the fields, and so their values.
    h("div", h("ul.list", joining.map(ruleField)), bluetoothSwitch(app)),
    !isMatch() && h("div.amounts", amounts), // A match has stakes and a score instead.
    !isMatch() &&
      values.group &&
      radioGroup("keep_stacks", t("newTable.stacks"), stackChoices, (keeps) =>
        update({ keep_stacks: keeps }),
      ),
    radioGroup("pace", t("newTable.pace"), paces, (pace) => update({ pace })),
    h("ul.list", others.map(ruleField)),
    advanced.length > 0 &&
      h(
        "details",
        { id: "advanced-rules" },
        summary(t("newTable.advanced"), t("newTable.advancedHint")),
        h("ul.list", advanced.map(ruleField)),
      ),
  );
}

/** Return the table's sign, which repeats the form's main values. */
function sign() {
  const { values, form } = newTable;
  /** @param {Amount} key */
  const amount = (key) => {
    const value = parseAmount(values[key]);
    return value === null ? "?" : chips(value);
  };
  const figures = isMatch()
    ? [[t("newTable.hands"), ruleValue("hands")]]
    : [
        [t("newTable.minimum"), amount("min_bet")],
        [t("newTable.maximum"), amount("max_bet")],
      ];
  const { title, game: chosen } = chosenPreset();
  const game = ruleValue("crapless") === "1" ? "crapless" : chosen;
  const [odds, minutes] = [
    !title && ruleValue("odds"),
    parseAmount(ruleValue("minutes") ?? "") ?? 0,
  ];
  const pace = /** @type {Api<"Pace">} */ (form.paces.find(({ id }) => id === values.pace));
  return h(
    "div.sign",
    h("p.name", values.name),
    h("p.game", title ? nodeText(title) : t(`newTable.games.${game}`)),
    h(
      "dl",
      { class: figures.some(([, value]) => value.length > 5) && "long" },
      figures.map(([label, value]) => h("div", h("dt", label), h("dd", value))),
    ),
    odds && !isMatch() && h("p.game", t("newTable.odds", { odds })),
    isMatch() && ruleValue("hands") !== "1" && h("p.game", t("newTable.risingStakes")),
    !isMatch() && h("p", t("newTable.buyIn", { buyIn: amount("buy_in") })),
    h("p", paceText(pace)),
    minutes > 0 && h("p", t("newTable.minutes", { count: minutes })),
  );
}

/** @param {Amount | "name"} key @param {string} label @param {string} ownProblem */
function textField(key, label, ownProblem, inputmode = "text") {
  /** @param {FieldEvent} event */
  const oninput = (event) => update({ [key]: event.target.value });
  const field = { id: `table-${key}`, value: newTable.values[key], autocomplete: "off", oninput };
  return h("div", checkedField(label, { ...field, inputmode }, ownProblem || amountError(key)));
}

/**
 * @template {string | boolean} T
 * @param {"preset" | "keep_stacks" | "pace" | "internet"} key
 * @param {string} legend
 * @param {Option<T>[]} options
 * @param {(id: T) => void} choose
 */
function radioGroup(key, legend, options, choose) {
  /** @param {Option<T>} option */
  const option = ([id, title, detail]) => {
    const onchange = () => choose(id);
    const checked = id === newTable.values[key];
    return h(
      "label",
      h("input", { type: "radio", name: key, checked, onchange }),
      h("span", h("b", title), h("small", detail)),
    );
  };
  const choices = h(`div.choice ${key}`, options.map(option));
  return h("fieldset", h("legend", legend), choices);
}

/** @param {Api<"RuleField">} rule */
function ruleField(rule) {
  const { name, label, meaning, choices, is_limit: isLimit } = rule;
  const id = `rule-${name}`;
  const value = ruleValue(name);
  /** @param {FieldEvent} event */
  const oninput = (event) =>
    update({ rules: { ...newTable.values.rules, [name]: event.target.value } });
  const [notes, isRefused] = [`${id}-meaning ${id}-problem`, Boolean(ruleError(rule))];
  const field = { id, "aria-describedby": notes, "aria-invalid": String(isRefused), oninput };
  const options = Object.entries(choices).map(([key, text]) =>
    typeof text === "string"
      ? h("option", { value: key, selected: key === value, lang: ENGLISH }, text)
      : h("option", { value: key, selected: key === value }, nodeText(text)),
  );
  const placeholder = isLimit && t("newTable.followsLimits");
  const control = options.length
    ? [h("select", field, options), icon("down")]
    : h("input", { ...field, value, placeholder, autocomplete: "off" });
  const texts = [
    h("label", { for: id }, nodeText(label)),
    h("small", { id: `${id}-meaning` }, nodeText(meaning)),
  ];
  return h(
    "li",
    h("p.who", texts),
    h("div.value", h("div.input", control), refusal(id, ruleError(rule))),
  );
}
