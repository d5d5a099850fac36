/** @file Finds players by name in a list that is too long to show, one page at a time. */

import { redraw } from "../lib/store.js";
import { t } from "../texts/catalog.js";
import { h } from "../ui/dom.js";

/** As many as one reply to `GET players` has. */
export const PAGE_ROWS = 20;

/**
 * Return the search field and the buttons that turn the pages. They change `query` and redraw.
 *
 * @param {{search: string, offset: number}} query
 * @param {number} total How many players match.
 * @param {string} [notice] Replaces the number of matches.
 */
export function searchControls(query, total, notice) {
  /** @param {Partial<typeof query>} change */
  const update = (change) => {
    Object.assign(query, change);
    redraw();
  };
  /** @param {string} symbol @param {string} label @param {number} offset */
  const turn = (symbol, label, offset) => {
    const disabled = offset < 0 || (offset > query.offset && offset >= total);
    const onclick = () => update({ offset });
    return h("button.compact", { "aria-label": label, disabled, onclick }, symbol);
  };
  const field = h("input", {
    type: "search",
    value: query.search,
    maxlength: 24,
    placeholder: t("search.label"),
    "aria-label": t("search.label"),
    oninput: ({ target }) => update({ search: target.value.trim(), offset: 0 }),
  });
  const [first, last] = [query.offset + 1, query.offset + PAGE_ROWS];
  const range = t("search.range", { first, last: Math.min(last, total), total });
  return h(
    "div.input search",
    field,
    turn("‹", t("search.previous"), query.offset - PAGE_ROWS),
    turn("›", t("search.next"), last),
    h("small", { role: "status" }, notice || (first > total ? t("search.none") : range)),
  );
}
