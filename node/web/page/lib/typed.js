/** @file Reads typed names and numbers, as `node/replica/names.py` and `parse_amount` do. */

import { t } from "../texts/catalog.js";
import { LIMITS, LOOK_ALIKES, PATTERNS } from "./typed_codes.js";

/** Return a typed or pasted name as the table stores it. @param {string} text */
export const cleanName = (text) =>
  text.replace(PATTERNS.keptOrStray, "$1").replace(PATTERNS.spaces, " ").trim().normalize("NFC");

/** @param {string} text */
const visiblePart = (text) => cleanName(text).replace(PATTERNS.invisible, "");

/**
 * Return why a typed name would be refused, or "". The caller decides about an empty one.
 *
 * @param {"own" | "table"} whose
 * @param {string} text
 */
export function nameProblem(whose, text) {
  const { length } = [...cleanName(text)];
  const visible = visiblePart(text);
  if (length > LIMITS.chars)
    return t(`names.${whose}.tooLong`, { count: length, limit: LIMITS.chars });
  if (cleanName(text).replace(PATTERNS.sequence, "").match(PATTERNS.invisible))
    return t(`names.${whose}.unprintable`);
  if (/^[\p{Mn}\p{Me}]/u.test(visible)) return t(`names.${whose}.looseAccent`);
  if (visible.match(/[\p{Mn}\p{Me}]+/gu)?.some((marks) => [...marks].length > LIMITS.marks))
    return t(`names.${whose}.manyAccents`, { count: LIMITS.marks });
  return "";
}

/** Return why a player's own name would be refused, or "". @param {string} text */
export function ownNameProblem(text) {
  const folded = [...visiblePart(text).normalize("NFKD").toLowerCase()];
  const key = folded.map((char) => LOOK_ALIKES[char] ?? char).join("");
  if (!key.endsWith("(table)")) return nameProblem("own", text);
  return t("names.own.tableMark");
}

/**
 * Return the value of a decimal digit. Unicode has each script's digits in a row, from 0 to 9.
 *
 * @param {string} digit
 * @returns {number}
 */
function digitValue(digit) {
  const previous = String.fromCodePoint(Number(digit.codePointAt(0)) - 1);
  return /\p{Nd}/u.test(previous) ? (digitValue(previous) + 1) % 10 : 0;
}

/** Return the whole number in a typed text, or null. @param {string} text */
export function parseAmount(text) {
  const plain = text.trim().replace(/\p{Nd}/gu, (digit) => String(digitValue(digit)));
  const digits = plain.replace(/\D/g, "");
  return plain.match(PATTERNS.amount) && digits.length <= LIMITS.digits ? Number(digits) : null;
}
