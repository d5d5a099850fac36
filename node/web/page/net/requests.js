/** @file The requests on the live socket, and which of them are repeated after a failure. */

import { t } from "../texts/catalog.js";
import { readySocket, shownChain, stayConnected } from "./live.js";
import { GUEST_TIMEOUT_MS, retryDelay } from "./retry.js";
import { inviteFor, isAbandoned } from "./servers.js";
import { NO_ANSWER } from "./socket.js";

/** @import { LiveSocket } from "./socket.js" */

const TEMPORARY_ERRORS = ["rate_limited", "unavailable", "node_ended"];
const outcomeUnknown = () => ({ error: t("table.outcomeUnknown") });

/** @typedef {OrFailure<Api<"OperationResult">[]>} Results */

/**
 * Send a request once. Resolves to its result or to {error}; a lost connection gives "".
 *
 * @template {keyof SocketResults} Type
 * @param {Type} type
 * @param {SocketRequest<Type>} fields
 */
export const askOnce = (type, fields) =>
  stayConnected(async () => {
    const result = await (await readySocket())?.request(type, fields, GUEST_TIMEOUT_MS);
    return /** @type {OrFailure<SocketResults[Type]>} */ (result ?? NO_ANSWER);
  });

/**
 * Submit the owner's operations once, because the node would apply them again. There is no timeout,
 * since a table without a quorum can take any time.
 *
 * @param {Operation[]} operations
 * @returns {Promise<Results>}
 */
export const sendOperations = (operations) =>
  stayConnected(async () => {
    const socket = await readySocket();
    if (!socket) return NO_ANSWER;
    const results = await socket.request("operations", { operations });
    return results === NO_ANSWER ? outcomeUnknown() : results;
  });

/**
 * @typedef {object} Action
 * @property {string} envelope
 * @property {string} chain
 * @property {Server} source
 * @property {number} attempts
 * @property {boolean} isSent It waits for an answer on the open socket.
 * @property {(outcome: {results: Results, answeredBy: Server}) => void} resolve
 */
/** @type {Set<Action>} The guest's actions without an outcome, oldest first. */
const actions = new Set();

/**
 * Send a guest's action until a server answers it, or the page shows another table. The table
 * applies an envelope at most once.
 *
 * @param {string} envelope In base64.
 * @param {string} chain The id of the table for which it is signed.
 * @param {Server} source The `server` of the state from which the envelope was built. If that is
 *   a fallback, no other server gets the envelope: a forged state can make it one that never
 *   executes, which would block all later ones.
 * @returns {Promise<{results: Results, answeredBy: Server}>}
 */
export const sendAction = (envelope, chain, source) =>
  stayConnected(
    () =>
      new Promise((resolve) => {
        actions.add({ envelope, chain, source, attempts: 0, isSent: false, resolve });
        flushActions();
      }),
  );

/** Send all actions that need it, oldest first. A node does not wait long for one after a gap. */
async function flushActions() {
  for (let socket = null; actions.size && !socket;) {
    socket = await readySocket();
    for (const action of actions)
      if (isAbandoned(action.source) || action.chain !== shownChain())
        finish(action, outcomeUnknown(), action.source);
      else if (socket && !action.isSent) attempt(action, socket);
  }
}

/** @param {Action} action @param {LiveSocket} socket */
async function attempt(action, socket) {
  const failures = action.attempts++;
  action.isSent = true;
  const { envelope, chain } = action;
  const results = await socket.request("action", { envelope, chain }, GUEST_TIMEOUT_MS);
  action.isSent = false;
  if (results === NO_ANSWER) return flushActions();
  if (TEMPORARY_ERRORS.includes(results.code ?? "")) return retryDelay(failures).then(flushActions);
  // A repeated action may have executed at a table that the node has left since.
  const isKnown = !failures || Array.isArray(results);
  finish(action, isKnown ? results : outcomeUnknown(), socket.server);
}

/** @param {Action} action @param {Results} results @param {Server} answeredBy */
function finish(action, results, answeredBy) {
  actions.delete(action);
  action.resolve({ results, answeredBy });
}

/**
 * Keep a join request open until `signal` aborts. Each socket gets it once, unless its node cannot
 * take the request at that moment.
 *
 * @param {SocketRequest<"join">} request
 * @param {(reply: Api<"JoinReply">) => void} onReply Called with each status except "moved".
 * @param {AbortSignal} signal
 */
export const sendJoin = (request, onReply, signal) =>
  stayConnected(async () => {
    for (let failures = 0; ;) {
      const socket = await readySocket();
      if (signal.aborted) return;
      if (!socket) continue;
      await new Promise((onEnd) => {
        signal.onabort = onEnd;
        socket.join({ ...request, invite: inviteFor(socket.server.url) }, (reply) => {
          if (signal.aborted || !reply.status || reply.status === "moved") onEnd(null);
          else onReply(reply);
        });
      });
      if (signal.aborted) return;
      if (!socket.signal.aborted) await retryDelay(failures++);
    }
  });
