/* The connection to the node (docs/api.md): the table comes down as events, what I do goes up. */

const API = "/api/v1/";
const SILENCE_MS = 10_000; // the node says something every 5 s
const FIRST_MS = 5_000; // until a node has shown the table
const RETRY_MS = 1_000;

/** The secret of this start; it stands behind the `#` and is kept for a reload of this tab. */
function takeSecret() {
  const given = location.hash.startsWith("#seat=") ? "" : location.hash.slice(1);
  if (given) sessionStorage.setItem("secret", given);
  return given || sessionStorage.getItem("secret") || "";
}

const secret = takeSecret();
/** Whether this is the page of the node's own player; everybody else is a guest. */
export const isOwner = Boolean(secret);
addEventListener("hashchange", () => location.reload()); // another address, though it looks like this one

/* ---- doors: where a guest goes on when the node that served this page is gone ---- */

let base = ""; // the door that is asked now, "" for the one that this page came from
let doors = []; // those of other members, as the node names them
let frame = null; // what may ask there: see node/client/web/guests.py

/** Say whether this page is shown the table by another node than the one that it came from. */
export const isMoved = () => base !== "";

function learnDoors({ view, entrance }) {
  const others = view.doors.map(([, at]) => at).filter((at) => at !== entrance);
  if (isOwner || isMoved() || String(others) === String(doors)) return;
  doors = others;
  const next = document.createElement("iframe");
  next.hidden = true;
  next.src = `${API}neighbours`;
  next.onload = () => {
    frame?.remove();
    frame = next;
  };
  document.body.append(next);
}

/** Go to the next door; return whether that is the first one again. */
function moveOn() {
  const all = ["", ...doors.map((at) => `http://${at}`)];
  base = all[(all.indexOf(base) + 1) % all.length];
  return base === "";
}

const send = (path, options) =>
  (isMoved() ? frame.contentWindow : window).fetch(base + API + path, options);

/** Nothing is said to other nodes that a browser would have to ask for first. */
const headers = () => (isOwner ? { Authorization: `Bearer ${secret}` } : {});

let given = {}; // what the node has shown without being asked, by its path: the newest roll and its block

function keep(proof) {
  given = { [`blocks/${proof.height}`]: proof };
  for (const roll of proof.rolls ?? []) given[`rolls/${roll.number}?game=${roll.session}`] = roll;
}

/** Ask the node; return its answer, or {error} with the sentence why there is none. */
export async function ask(method, path, body) {
  if (path in given) return given[path];
  try {
    const sent = { method, headers: headers(), body: body && JSON.stringify(body) };
    return await (await send(path, sent)).json();
  } catch {
    return { error: "" };
  }
}

/** Hand in what was signed here until there is an answer, for it counts once however often it comes.

    Resolves to [answer, whether it is the first that was given]. */
export async function handIn(path, body) {
  for (let isFirst = true; ; isFirst = false) {
    try {
      const answer = await send(path, { method: "POST", body });
      if (answer.status !== 503) return [await answer.json(), isFirst];
    } catch {
      // The connection is gone; the table is not.
    }
    await new Promise((done) => setTimeout(done, RETRY_MS));
  }
}

let ahead = 0; // the table's clock, less the time for which this page has been open

/** Return how many milliseconds are left until a moment of the table's clock. */
export const left = (at) => at - ahead - performance.now();

/** Follow the table for ever, as the member with this key sees it, else as the node's player does.

    `show` gets each new state, `lose` is told when there is none. */
export async function follow(identity, show, lose) {
  let wake = () => {};
  let table = ""; // the one that is followed: another door may be that of another table by now
  // A phone that was in a pocket has a connection that only looks alive.
  document.addEventListener("visibilitychange", () => document.hidden || wake());
  addEventListener("pageshow", () => wake());
  addEventListener("online", () => wake());
  for (;;) {
    const stop = new AbortController();
    let silence;
    let isShown = false;
    const listen = (ms) => {
      clearTimeout(silence);
      silence = setTimeout(() => stop.abort(), ms);
    };
    wake = () => listen(RETRY_MS);
    try {
      listen(FIRST_MS);
      const sent = { headers: { ...headers(), Accept: "text/event-stream" }, signal: stop.signal };
      const answer = await send(`table?as=${identity}`, sent);
      if (!answer.ok) throw new Error((await answer.json()).error);
      const heard = () => listen(isShown ? SILENCE_MS : FIRST_MS);
      await readEvents(answer.body, heard, (state) => {
        if (isMoved() && state.chain !== table) throw new Error("");
        if (state.lost && doors.length) throw new Error(state.lost);
        table = state.chain;
        isShown = true;
        learnDoors(state);
        if (state.proof) keep(state.proof);
        show(state);
      });
      lose("");
    } catch (error) {
      lose(error.name === "Error" ? error.message : "");
    }
    clearTimeout(silence);
    stop.abort();
    if (!isShown && !moveOn()) continue;
    await new Promise((done) => {
      wake = done;
      setTimeout(done, RETRY_MS);
    });
  }
}

async function readEvents(body, heard, show) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  let state = {}; // the first event has all of it, each later one what is new
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    heard();
    const events = (text + value).split("\n\n");
    text = events.pop();
    const news = events.filter((event) => event.startsWith("data: "));
    for (const event of news) {
      const { view, ...rest } = JSON.parse(event.slice(6));
      if (view?.clock_ms) ahead = view.clock_ms - performance.now();
      state = { ...state, ...rest, view: { ...state.view, ...view } };
    }
    if (news.length) show(state);
  }
}
