/** @file The texts of the lobby and of a guest who has no seat yet. */

export const AGREEMENT = {
  computers: "Computers",
  phones: "Phones",
  without: "{label} without {name}",
  start: "Start",
  /** @type {[string, string]} */
  confirm: ["Confirm", "The table has changed"],
  waiting: "Waiting for {name} to agree.",
  choose: "Choose a player to leave out.",
  starting: "Starting the game…",
  cancel: "Cancel",
};

export const DOCTOR = {
  title: "Nobody can connect?",
  testing: "Testing…",
  marks: { true: "OK", false: "Problem", null: "Not tested" },
  /** @type {[string, string]} */
  switch: ["Switch to internet play", "Everyone who is here stays"],
  isOn: "Internet play is on. Send this link to those who could not connect, because an older link may not name the relays.",
};

export const TEXT = {
  // [headline, hint] for each situation of a player who is not at the table yet.
  status: {
    host: ["Scan to grab a seat.", "No app, no account."],
    hostWithoutPhones: ["Invite your friends.", "They paste your link into Join."],
    hostOverBluetooth: [
      "Invite friends nearby.",
      "They turn on Bluetooth in BitCraps, and pick this table under Found nearby. Phones need Wi-Fi.",
    ],
    hostWithoutNetwork: [
      "Nobody can join yet.",
      "Phones need Wi-Fi, and computers need Wi-Fi or Bluetooth. Close this table, connect, and open it again.",
    ],
    joined: ["You’re in, {name}.", "The table opens here when {host} starts the game."],
    invited: ["Welcome, {name}.", "Check the rules and the players, and press Ready."],
    changed: ["Still in, {name}?", "Check what has changed, and press Confirm."],
    connecting: ["Looking for the table…", ""],
    form: ["Join {host}’s table.", "Play money only. No app, no account."],
    sending: ["Taking your seat…", ""],
    waiting: ["Waiting for {host} to let you in.", "Keep this page open."],
    held: ["Waiting for a seat.", "{held} Keep this page open."],
    voting: ["Waiting for approval.", "{approvals} of {needed} approvals so far."],
    restoring: ["Waiting for the table to restore your seat.", "Tell the players it’s you."],
    declined: ["{host} declined your request.", "If that was a mistake, tell {host} and reload."],
    full: ["The table is full.", "Ask {host} for another table."],
    locked: ["This table is locked.", "Ask {host} to unlock it."],
    ended: ["Waiting for the next game.", "Keep this page open to join when it starts."],
    newRules: ["The next game has different rules.", "Changed: {terms}."],
    otherTab: ["You’re joining in another tab.", "Continue there, or reload this one."],
    reconnecting: ["Reconnecting…", "No need to reload."],
    lost: [
      "Can’t find the table.",
      "Check your connection. If this lasts, ask a player with a computer for their QR code.",
    ],
    searching: [
      "Looking for the table…",
      "Connecting through {relays}. If this takes long, check your internet connection, and ask your host whether the table is open.",
    ],
    noSocket: [
      "Can’t connect to the table.",
      "A proxy or filter on the way blocks WebSockets, so tell your host or try another network.",
    ],
    noLink: [
      "Open your host’s link.",
      "Ask for the whole, current link, or scan the table’s QR code.",
    ],
    olderHost: ["The host needs to update BitCraps.", "Then open their link again."],
    olderPage: ["This page is out of date.", "Ask the host to update the site that it comes from."],
    unsupported: ["This browser is too old.", "Update it, or open the link in another browser."],
  },
  siteNote:
    "This page comes from {site}. It connects through {relays}, which can see your IP address but not your game.",
  typeAddress: "On this Wi-Fi, you can also type",
  leadsTo: "The code leads to",
  copyLink: "Copy link",
  servePhones: "Also serve phones",
  servePhonesHint: "Phones on this Wi-Fi use this computer if the host’s goes offline.",
  here: ["1 player is here", "{n} players are here"],
  you: "{name} (you)",
  hostTag: "Host",
  kind: { computer: "Computer", phone: "Phone" },
  requests: "Join requests",
  wantsToJoin: "wants to join from a {kind}",
  approve: "Approve",
  decline: "Decline",
  confirmDecline: "Send {name} away?",
  tolerance: {
    alone: "1 computer: it is the house and could choose the dice. “No house” takes two computers.",
    none: "{n} computers: play pauses if one drops. With 4, it keeps going.",
    some: "{n} computers: play keeps going if {tolerated} of them drop out.",
    one: "{n} computers: play keeps going if one drops out.",
  },
  tableScreen: "Use this screen as the table",
  tableScreenHints: [
    "Everyone watches here, and you play by phone.",
    "To play, scan the code and enter {you}.",
  ],
  /** @type {[string, string]} */
  start: ["Start now", "Friends can still join later"],
  /** @type {[string, string]} */
  ready: ["Ready", "Play with these people and rules"],
  waitingForStart: "Waiting for {host} to start…",
  close: "Close table",
  confirmClose: { title: "Close this table?", text: "Everyone who is waiting has to join again." },
  leave: "Leave",
  cancel: "Cancel",
  joining: "Joining the table…",
  name: "Your name",
  takeSeat: ["Take a seat", "You start with free chips"],
  follow: ["Join the next game", "Play on as {name}"],
  nameMissing: "Enter your name first. The other players will see it.",
  joinAs: "Join as {name}",
  orRename: "Or type another name",
  isThisYou: "Is this you, {name}? Ask the table to restore your seat. If not, pick another name.",
  askRestore: "It’s me: ask the table",
  notSaved:
    "This browser blocks site data, so it forgets your seat when you reload. Allow site data for this page.",
  damagedLink: "This link is damaged: scan the QR code, or ask for a seat and wait for approval.",
  restore: "Restore my seat",
};
