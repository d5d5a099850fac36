/** @file Draws the list of players. */

import { $, h, patch } from "../../lib/dom.js";
import { initial } from "../../lib/player.js";
import { TEXT } from "./texts.js";

let firstPlayerName; // The most recent shooter, who is listed first until there is a new one.

export function drawPlayers(game) {
  firstPlayerName =
    game.players.find((player) => player.status === "shooter")?.name ?? firstPlayerName;
  const first = Math.max(
    0,
    game.players.findIndex((player) => player.name === firstPlayerName),
  );
  const seats = [...game.players.slice(first), ...game.players.slice(0, first)];
  $("players").className = seats.length > 4 ? "many" : "";
  const seatItem = ({ name, me, status }) =>
    h(
      "li",
      { class: status + (me ? " me" : "") },
      h("b", initial(name)),
      h(
        "span",
        me ? TEXT.you : name,
        h("small", (me && TEXT.myStatus[status]) || TEXT.playerStatus[status]),
      ),
    );
  patch($("players"), seats.map(seatItem));
}
