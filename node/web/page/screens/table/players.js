/** @file Draws each player's color, status, stack and net result. */

import { topWins } from "../../game/rolls.js";
import { chips, ordinal, signed } from "../../lib/format.js";
import { redraw } from "../../lib/store.js";
import { isBigScreen } from "../../lib/viewer.js";
import { openPlayers } from "../../panels/players.js";
import { t } from "../../texts/catalog.js";
import { netClass } from "../../ui/controls.js";
import { $, h, patch } from "../../ui/dom.js";
import { die } from "../../ui/icons.js";
import { avatar, playerClass } from "../../ui/player.js";
import { state } from "./state.js";

const PLAYERS_WITHOUT_SCROLLING = 8;

/** @param {number} index */
function toggleHighlight(index) {
  state.highlightedIndex = index === state.highlightedIndex ? -1 : index;
  redraw();
}

/**
 * Draw the players in seat order. The big screen lists them by net result. Of a crowd, draw the
 * viewer and the leaders.
 *
 * @param {Game} game
 */
export function drawPlayers(game) {
  const players = [...game.players];
  const isLong = players.length > PLAYERS_WITHOUT_SCROLLING;
  if (isBigScreen || game.isCrowd) players.sort((a, b) => b.net - a.net);
  if (isLong && !isBigScreen) players.sort((a, b) => Number(b.me) - Number(a.me));
  if (game.isCrowd) players.splice(PLAYERS_WITHOUT_SCROLLING);
  if (!players.some((player) => player.index === state.highlightedIndex))
    state.highlightedIndex = -1;
  $("players").className = game.isCrowd ? "leaders" : isLong ? "long" : "";
  patch($("players"), players.map(playerItem));
  patch($("crowd"), game.isCrowd && crowdSummary(game));
}

/** @param {Game} game */
function crowdSummary({ totals, rank, recentRolls }) {
  const size = rank && !isBigScreen ? "table.crowd.rank" : "table.crowd.players";
  const counts = [
    h("b", t(size, { rank: ordinal(rank), n: totals.ranked, count: totals.players })),
    h("span", t("table.crowd.ready", { count: totals.ready })),
  ];
  if (isBigScreen) return h("p", counts);
  const wins = topWins(recentRolls.at(-1)).join(" · ");
  return h(
    "button",
    { onclick: openPlayers },
    counts,
    h("small", t(wins ? "table.crowd.wins" : "table.crowd.noWins", { wins })),
  );
}

/** @param {Player} player */
function playerItem({ name, index, color, me, status, bought_in: boughtIn, net }) {
  const shownName = me ? t("table.you") : name;
  const statusText = t(
    `table.playerStatus.${me && status === "sitting-out" ? "meSittingOut" : status}`,
  );
  const content = [
    avatar(name, color),
    h(
      "span.player-name hbox",
      h("b", shownName),
      status === "shooter" && die(5),
      h("small", statusText),
    ),
    h("span.player-stack", chips(boughtIn + net)),
    h(`span.player-net ${netClass(net)}`, signed(net)),
  ];
  const button = {
    title: t("table.highlightBets", { name }),
    "aria-pressed": String(index === state.highlightedIndex),
    onclick: () => toggleHighlight(index),
  };
  // The stripes of a repeated color would be behind the text, so only the avatar has them.
  const [plainColor] = playerClass(color).split(" ");
  return h(
    `li.${plainColor} ${status}${me ? " me" : ""}`,
    { "data-seat": index },
    isBigScreen ? h("div", content) : h("button", button, content),
  );
}
