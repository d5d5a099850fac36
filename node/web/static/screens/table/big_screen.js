/**
 * @file The big screen: the table without controls, for a TV or a computer that everyone can see.
 *
 * It only watches. It loads no key, sends no operation, and leaves the seat to the player's tab.
 * The table screen looks the same, but it replaces the owner's tab, and so has their controls.
 */

import { BIG_SCREEN_QUERY, isTableScreen, subscribe } from "../../lib/api.js";
import { $, h, patch, redraw } from "../../lib/dom.js";
import { fill, signed } from "../../lib/format.js";
import { icon } from "../../lib/icons.js";
import { avatar, colorOf } from "../../lib/player.js";
import { isOnSite } from "../../lib/site.js";
import { game, setGame } from "../../lib/store.js";
import { networkSwitch } from "../manage/invite.js";
import { screenControls } from "../manage/players.js";
import {
  checkedGame,
  resetRollValidity,
  rollValidity,
  trackEarlyRoll,
  verifyRecentRolls,
} from "./checks.js";
import { netsOf } from "./history.js";
import { detectShooterChange, qrSource } from "./model.js";
import { LAST_SECONDS } from "./stage.js";
import { clockText, countdownOf } from "./stickman.js";
import { TEXT } from "./texts.js";

// The size for which big_screen.css is written.
const WIDTH_PX = 1280;
const HEIGHT_PX = 800;

/** Return the button that opens the big screen. The new tab inherits the token or the invite. */
export const bigScreenButton = () =>
  h(
    "button.icon-button",
    {
      "aria-label": TEXT.bigScreen.open,
      title: TEXT.bigScreen.open,
      onclick: () =>
        window.open(location.pathname + BIG_SCREEN_QUERY + (isOnSite ? location.hash : "")),
    },
    icon("tv"),
  );

/**
 * Return the line below the table's name that shows the time left, if the game has a length.
 *
 * @param {Game} game
 */
export const clockLine = (game) =>
  clockText(game) && h("small", { id: "clock", class: !game.minutesLeft && "up" }, clockText(game));

/** Move the table's parts to their places on the big screen, and remove the controls. */
export function arrangeBigScreen() {
  /** @param {string} tag @param {string} id */
  const create = (tag, id) => Object.assign(document.createElement(tag), { id });
  const aside = create("aside", "standings");
  aside.append(create("header", "table-name"), $("players"), create("div", "join-code"));
  if (isTableScreen) aside.append(create("nav", "screen-controls"));
  $("status").append(create("ul", "winners"));
  $("stage").append(Object.assign(create("div", "countdown"), { role: "timer" }));
  const footer = create("footer", "rolls");
  footer.append($("history"));
  $("table").append(footer, aside);
  $("table").classList.add("big-screen");
  for (const id of ["bar", "recent", "seats", "side", "rail"]) $(id).hidden = true;
  document.querySelector("meta[name=viewport]")?.setAttribute("content", `width=${WIDTH_PX}`);
  const fit = () =>
    $("table").style.setProperty(
      "zoom",
      String(Math.min(innerWidth / WIDTH_PX, innerHeight / HEIGHT_PX)),
    );
  addEventListener("resize", fit);
  fit();
}

/**
 * Follow the table's state as a spectator. `onDisconnect` is called after each failure.
 *
 * @param {() => void} onDisconnect
 */
export function connectBigScreen(onDisconnect) {
  [$("headline").textContent, $("hint").textContent] = TEXT.status.loading;
  subscribe(
    "",
    (state) => {
      const before = state.chain === game?.chain ? game : null;
      const view = { ...state.view, me: -1, join_requests: [] };
      if (before?.session !== view.session || before.rolls > view.rolls) resetRollValidity();
      setGame({
        ...checkedGame({ ...state, view }),
        scene: "",
        cashedOut: [],
        rollValidity,
      });
      game.shooterChange = detectShooterChange(game, before);
      trackEarlyRoll();
      redraw();
      verifyRecentRolls();
    },
    (message) => {
      onDisconnect();
      if (!game) return;
      game.connectionError = message || TEXT.blocked.disconnected;
      game.disconnectedAt ??= performance.now();
      redraw();
    },
    () => {},
  );
}

/** Draw the parts that only the big screen has: the countdown, the winners and the QR code. */
export function drawBigScreen() {
  drawCountdown(countdownOf(game));
  const lastRoll = game.recentRolls.at(-1);
  const showsRoll = lastRoll && !game.rolling && $("status").className === "call";
  /** @param {number[]} entry */
  const winner = ([index, net]) => h("li", avatar(game.names[index], colorOf(index)), signed(net));
  patch(
    $("winners"),
    showsRoll &&
      netsOf(lastRoll)
        .filter(([, net]) => net > 0)
        .map(winner),
  );
  const shooter = game.shooter && !game.isShooterTentative && game.shooter.name;
  patch(
    $("table-name"),
    h("h2", game.table, clockLine(game)),
    game.verificationFailed
      ? h("p.down", { role: "alert" }, TEXT.trust.failed.join(" "))
      : h(
          "p.lead",
          fill(TEXT.bigScreen[shooter ? "shooter" : "rolls"], { name: shooter, n: game.rolls + 1 }),
        ),
  );
  if (isTableScreen) patch($("screen-controls"), screenControls());
  const src = qrSource(game);
  const networks =
    isTableScreen && !game.siteLink && networkSwitch(game.guestNetworks, game.guestAddress);
  patch(
    $("join-code"),
    src &&
      !game.isLocked &&
      h(
        "figure",
        h("img", { src, alt: "" }),
        h("figcaption", h("b", TEXT.bigScreen.scan), game.guestAddress, networks),
      ),
  );
}

let ring = { deadline: 0, fullSeconds: 0 };

/**
 * Draw the seconds that are left, in a ring that was full when their deadline first appeared.
 *
 * @param {?Countdown} countdown
 */
function drawCountdown(countdown) {
  const element = $("countdown");
  element.hidden = !countdown;
  if (!countdown) return;
  const { kind, seconds, deadline } = countdown;
  if (deadline !== ring.deadline) ring = { deadline, fullSeconds: seconds };
  const [caption, label] = TEXT.countdown[kind];
  const circle = { cx: 20, cy: 20, r: 18 };
  element.className = seconds <= LAST_SECONDS ? "last-seconds" : "";
  element.setAttribute("aria-label", fill(label, { s: seconds }));
  patch(
    element,
    h(
      "svg",
      { viewBox: "0 0 40 40", "aria-hidden": "true" },
      h("circle", circle),
      h("circle", {
        ...circle,
        pathLength: ring.fullSeconds,
        "stroke-dasharray": `${seconds} 9999`,
      }),
    ),
    h("b", seconds),
    h("span", caption),
  );
}
