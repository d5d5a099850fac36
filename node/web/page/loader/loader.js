/**
 * @file Downloads the page's files, all at once, and starts the page when it has every one.
 *
 * This script is part of the HTML (node/web/static_files.py), so it runs if nothing else arrives.
 * It fetches the files itself, because a tag's download can be neither watched nor canceled. The
 * Content Security Policy allows the script and the style sheet by their hashes.
 */

import { preferredLanguage, storeLanguage } from "./language.js";

/** A page that has not started after this long says that it is still trying. */
const PATIENCE_MS = 5000;
/** A download ends after this long without a byte. A slow one can take any time. */
const SILENCE_MS = 15_000;
/** The same for a repeated download, since each attempt joins the end of a busy node's queue. */
const REPEATED_SILENCE_MS = 60_000;
const [RETRY_MS_MIN, RETRY_MS_MAX] = [1000, 16_000];

/** @type {PageContents} */
const { files, connecting } = JSON.parse(document.body.dataset.contents ?? "");
const languages = Object.keys(connecting);
const firstLanguage = preferredLanguage(languages);
const notice = /** @type {HTMLElement} */ (document.getElementById("connecting"));
/** @type {Map<string, string>} The text of each file that has arrived, by its name. */
const arrived = new Map();

/** The server has answered with something else than the file, and not because of its load. */
class WrongAnswer extends Error {}

/** Resolve to the body of a successful response. @param {string} url @param {RequestCache} cache */
async function fetchBody(url, cache) {
  const request = new AbortController();
  const silenceMs = cache === "reload" ? REPEATED_SILENCE_MS : SILENCE_MS;
  const abortLater = () => setTimeout(() => request.abort(), silenceMs);
  let timer = abortLater();
  // A relative URL would inherit a password from the page's link, and `fetch` refuses those.
  const target = new URL(url, location.origin + location.pathname);
  const { ok, status, body } = await fetch(target, { cache, signal: request.signal });
  if (status === 429 || status >= 500) throw new Error(`${url}: status ${status}`);
  if (!ok || !body) throw new WrongAnswer(`${url}: status ${status}`);
  const reader = body.getReader();
  const parts = [];
  for (;;) {
    const { done, value } = await reader.read();
    clearTimeout(timer);
    if (done) return new Blob(parts);
    parts.push(value);
    timer = abortLater();
  }
}

/** @type {Set<string>} A cache may hold a damaged copy of a file that was requested in vain. */
const requested = new Set();

/** @type {PageLoader["download"]} */
async function download(name) {
  if (arrived.has(name)) return;
  const { url, bytes } = files[name];
  const cache = requested.has(name) ? "reload" : "default";
  requested.add(name);
  const body = await fetchBody(url, cache);
  if (body.size !== bytes) throw new WrongAnswer(`${url}: ${body.size} of ${bytes} bytes`);
  arrived.set(name, await body.text());
}

/** @type {PageLoader["read"]} */
const read = (name) => arrived.get(name) ?? "";

/** Reload only if the server has another page: a reload that fails would end all retrying. */
async function reloadIfUpdated() {
  const html = await (await fetchBody(location.pathname, "no-cache")).text();
  const build = /data-build="([\w-]+)"/.exec(html)?.[1];
  if (build && build !== document.body.dataset.build) location.reload();
}

function showNotice() {
  notice.lang = firstLanguage;
  notice.textContent ||= connecting[firstLanguage];
}

/** Download a file, however many attempts it takes. @param {string} name */
async function keepDownloading(name) {
  for (let limit = RETRY_MS_MIN; ; limit = Math.min(2 * limit, RETRY_MS_MAX)) {
    try {
      return await download(name);
    } catch (error) {
      showNotice();
      // Phones that were turned away together must not come back together.
      await new Promise((resolve) => setTimeout(resolve, (limit * (1 + Math.random())) / 2));
      if (error instanceof WrongAnswer) await reloadIfUpdated().catch(() => {});
    }
  }
}

async function start() {
  const timer = setTimeout(showNotice, PATIENCE_MS);
  const names = ["main.js", "style.css", "worker.js", `texts/${firstLanguage}.json`];
  await Promise.all(names.map(keepDownloading));
  clearTimeout(timer);
  notice.remove();
  window.loader = { languages, firstLanguage, storeLanguage, download, read };
  const style = document.createElement("style");
  style.textContent = read("style.css");
  document.getElementById("loading")?.replaceWith(style);
  const script = document.createElement("script");
  script.type = "module";
  script.textContent = read("main.js");
  document.head.append(script);
}

start();
