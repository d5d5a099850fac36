/** @file The New table form. Its presets, paces and rules come from `GET /api/v1/app/rules`. */

import { primaryButton } from "../../lib/controls.js";
import { $, h, redraw } from "../../lib/dom.js";
import { chips, fill } from "../../lib/format.js";
import { icon } from "../../lib/icons.js";
import { bluetoothSwitch, errorLine, isBusy, send, showError } from "./actions.js";
import { NEW_TABLE as TEXTS } from "./texts.js";

/** @typedef {keyof typeof TEXTS.amounts} Amount */
/** @typedef {Omit<Api<"TableRequest">, Amount> & Record<Amount, string> } Typed */
/** @typedef {Typed & {minutes?: undefined}} Values `minutes` is one of the `rules`. */
/**
 * @template T
 * @typedef {[id: T, title: string, detail?: string]} Option
 */

const AMOUNTS = /** @type {[Amount, string][]} */ (Object.entries(TEXTS.amounts));

/** @type {Api<"TableForm">} The node's description of the form, once it has been opened. */
let form;
/** @type {Values} The form's values, with amounts as typed. Undefined while it is closed. */
let values;

/**
 * Show the form, filled in so that it can be sent as it is. With a `group`, it is for its next game.
 *
 * @param {string} nickname
 * @param {Api<"HomeGroup">} [group]
 */
export async function openForm(nickname, group) {
  const reply = await send(group ? "games" : "start", `rules?group=${group?.id ?? ""}`);
  if (!reply) return;
  form = reply;
  const host = [...nickname].slice(0, form.name_chars_max - form.name_suffix.length).join("");
  const name = group?.name ?? host + form.name_suffix;
  values = /** @type {never} */ ({ ...form.defaults, nickname, name, group: group?.id ?? "" });
  for (const [key] of AMOUNTS) values[key] = chips(form.defaults[key]);
  showError();
  $("new-table-title").focus();
}

/** Return to Home. Return false if the form was not open. */
export function closeForm() {
  if (!values) return false;
  values = /** @type {never} */ (undefined);
  showError();
  $("open-form")?.focus();
  return true;
}

/** @param {Partial<Values>} changes */
function update(changes) {
  values = { ...values, ...changes };
  redraw();
}

/**
 * Parse an amount with optional thousands separators. Returns null if it is not a whole number.
 *
 * @param {string} text
 */
function parseAmount(text) {
  const isValid = /^(\d{1,15}|\d{1,3}([,. ]\d{3}){1,4})$/.test(text.trim());
  return isValid ? Number(text.replace(/\D/g, "")) : null;
}

/** @param {Event} event */
async function create(event) {
  event.preventDefault();
  const entered = Object.entries(values.rules).map(([key, text]) => [key, text.replace(/ /g, "")]);
  // An empty limit follows the table's. For other rules, empty is a value, such as no buy numbers.
  /** @param {string[]} entry */
  const isSet = ([name, text]) => text || !gameRules().find((rule) => rule.name === name)?.is_limit;
  /** @type {Omit<Values, Amount> & Record<Amount, ?(string | number)>} */
  const body = { ...values, rules: Object.fromEntries(entered.filter(isSet)) };
  for (const [key, label] of AMOUNTS) {
    body[key] = parseAmount(values[key]);
    if (body[key] !== null) continue;
    $(`table-${key}`).focus();
    return showError("create", fill(TEXTS.notANumber, { label }));
  }
  // The app's next state draws the lobby. Whoever cancels that returns to Home, not to the form.
  if (await send("create", "tables", body)) values = /** @type {never} */ (undefined);
}

const chosenPreset = () =>
  /** @type {Api<"Preset">} */ (form.presets.find(({ id }) => id === values.preset));
const gameRules = () => form.rules[chosenPreset().game];
/** @param {Api<"Pace">} pace */
const timeOf = (pace) => ({ seconds: pace.betting_min_ms / 1000 });

/**
 * Return a rule's value as text, or undefined if the chosen game has no such rule.
 *
 * @param {string} name
 */
const ruleValue = (name) =>
  values.rules[name] ??
  chosenPreset().rules[name] ??
  gameRules().find((rule) => rule.name === name)?.default;

/**
 * Set the rule `minutes`, which Advanced rules also shows, for any other length.
 *
 * @param {string} minutes
 */
function chooseLength(minutes) {
  $("rule-minutes").value = minutes;
  update({ rules: { ...values.rules, minutes } });
}

/**
 * Return the form's screen, or null if it is closed.
 *
 * @param {App} app
 */
export function renderForm(app) {
  if (!values) return null;
  const back = h("button.back", { onclick: closeForm }, icon("back"), TEXTS.back);
  /** @type {Option<string>[]} */
  const presets = form.presets.map(({ id, label, summary }) => [id, label, summary]);
  /** @type {Option<string>[]} */
  const paces = form.paces.map((pace) => [pace.id, pace.label, fill(TEXTS.paceTime, timeOf(pace))]);
  const title = values.group ? TEXTS.nextTitle : TEXTS.title;
  const amounts = AMOUNTS.map(([key, label]) => textField(key, label, { inputmode: "numeric" }));
  return h(
    "main.split",
    { id: "new-table" },
    h("section.cloth", h("header", back), h("div.middle", sign(), h("p.lead", TEXTS.signNote))),
    h(
      "form.wood",
      { onsubmit: create },
      h(
        "div.scroll",
        h("h1", { id: "new-table-title", tabindex: "-1" }, title),
        textField("name", TEXTS.name, { maxlength: form.name_chars_max }),
        radioGroup("preset", TEXTS.game, presets, (preset) =>
          update({ preset, rules: { minutes: ruleValue("minutes") } }),
        ),
        h("div.amounts", amounts),
        values.group &&
          radioGroup("keep_stacks", TEXTS.stacks, TEXTS.stackChoices, (keeps) =>
            update({ keep_stacks: keeps }),
          ),
        radioGroup("pace", TEXTS.pace, paces, (pace) => update({ pace })),
        radioGroup("minutes", TEXTS.length, TEXTS.lengths, chooseLength),
        h(
          "div.reach",
          radioGroup("internet", TEXTS.reach, TEXTS.reaches, (internet) => update({ internet })),
          values.internet && h("p.note", icon("info"), form.internet_notice),
          bluetoothSwitch(app),
        ),
        h(
          "details",
          h("summary", h("b", TEXTS.advanced), h("small", TEXTS.advancedHint), icon("down")),
          // A new id replaces the fields, so that they show the values of another preset.
          h("ul.list", { id: `rules-${values.preset}` }, gameRules().map(ruleField)),
        ),
      ),
      h(
        "footer",
        errorLine("create"),
        app.progress && h("p.note", { role: "status" }, icon("info"), app.progress),
        primaryButton([isBusy ? TEXTS.creating : TEXTS.create]),
      ),
    ),
  );
}

/** Return the table's sign, which repeats the form's main values. */
function sign() {
  /** @param {Amount} key */
  const amount = (key) => {
    const value = parseAmount(values[key]);
    return value === null ? "?" : chips(value);
  };
  /** @param {string} label @param {Amount} key */
  const limit = (label, key) => h("div", h("dt", label), h("dd", amount(key)));
  const game = ruleValue("crapless") === "1" ? "crapless" : chosenPreset().game;
  const [odds, minutes] = [ruleValue("odds"), Number(ruleValue("minutes"))];
  const pace = /** @type {Api<"Pace">} */ (form.paces.find(({ id }) => id === values.pace));
  return h(
    "div.sign",
    h("p.name", values.name),
    h("p.game", TEXTS.games[game]),
    h(
      "dl",
      { class: amount("max_bet").length > 4 && "long" },
      limit(TEXTS.minimum, "min_bet"),
      limit(TEXTS.maximum, "max_bet"),
    ),
    odds && h("p.game", fill(TEXTS.odds, { odds })),
    h("p", fill(TEXTS.terms, { buyIn: amount("buy_in"), ...timeOf(pace) })),
    minutes > 0 && h("p", fill(TEXTS.minutes, { n: minutes })),
  );
}

/** @param {Amount | "name"} key @param {string} label @param {Properties} attributes */
function textField(key, label, attributes) {
  /** @param {FieldEvent} event */
  const oninput = (event) => update({ [key]: event.target.value });
  const field = { id: `table-${key}`, value: values[key], autocomplete: "off", oninput };
  return h("label.input", label, h("input", { ...field, ...attributes }));
}

/**
 * @template {string | boolean} T
 * @param {"preset" | "keep_stacks" | "pace" | "minutes" | "internet"} key
 * @param {string} legend
 * @param {Option<T>[]} options
 * @param {(id: T) => void} choose
 */
function radioGroup(key, legend, options, choose) {
  /** @param {Option<T>} option */
  const option = ([id, title, detail]) => {
    const onchange = () => choose(id);
    const checked = id === (values[key] ?? ruleValue(key));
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
function ruleField({ name, label, meaning, choices, is_limit: isLimit }) {
  const id = `rule-${name}`;
  const value = ruleValue(name);
  /** @param {FieldEvent} event */
  const oninput = (event) => update({ rules: { ...values.rules, [name]: event.target.value } });
  const field = { id, "aria-describedby": `${id}-meaning`, oninput };
  const options = Object.entries(choices).map(([key, text]) =>
    h("option", { value: key, selected: key === value }, text),
  );
  const placeholder = isLimit && TEXTS.followsLimits;
  const control = options.length
    ? [h("select", field, options), icon("down")]
    : h("input", { ...field, value, placeholder, autocomplete: "off" });
  const texts = [h("label", { for: id }, label), h("small", { id: `${id}-meaning` }, meaning)];
  return h("li", h("p.who", texts), h("div.input", control));
}
