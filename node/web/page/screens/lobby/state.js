/** @file All that the lobby keeps between two redraws. */

import { localStorage } from "../../lib/storage.js";

export const state = {
  /** True if the owner has waited in a lobby on this page, and so wants a seat at the start. */
  hasShownLobby: false,
  /**
   * For each row, the request's id and when it appeared there.
   *
   * @type {{id: string, enabledAt: number}[]}
   */
  shownRequests: [],
  query: { search: "", offset: 0 }, // The search in a long list of arrivals.
  typedName: localStorage.getItem("name") ?? "",
  isEdited: false, // The name has been changed since it was sent.

  doctor: {
    /** @type {Partial<Api<"DoctorReply"> & Failure>} Empty while the node is testing. */
    reply: {},
  },

  joining: {
    chain: "", // The id of the lobby or table to which the next six fields belong.
    status: "", // That of the latest `JoinReply`.
    /** @type {Api<"JoinReply">["held"]} Why the guest has to wait for a seat. */
    held: "",
    /** @type {(() => string) | null} Returns why the last request was refused, or not sent. */
    problem: null,
    problemCode: "", // That of the node's text for `problem`.
    /** @type {Api<"NameTaken"> | undefined} Who has the name that was entered, if anybody. */
    namesake: undefined,
    isRestoring: false, // The guest wants the form although the table takes nobody new.
  },
};
