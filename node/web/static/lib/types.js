/** @file Types of the state that screens receive. docs/openapi.json describes the node's fields. */

/**
 * @typedef {object} BettingArea One bet on the layout, with its limits for the viewer.
 * @property {string} name
 * @property {number} kind
 * @property {number} number
 * @property {string} group
 * @property {string} pays
 * @property {string} rule
 * @property {string} closed_reason Empty if the bet is open.
 * @property {number} min_bet The least that the viewer can add.
 * @property {number} max_bet The largest total.
 * @property {number} step
 * @property {number} win The profit on `step` chips, or 0 if it depends on the roll.
 * @property {number} prize The most that `step` chips can win.
 * @property {string} flat For odds, the name of the bet that they go behind.
 */

/**
 * @typedef {object} Combination Several bets that are made together, such as the horn.
 * @property {string} name
 * @property {string} title
 * @property {string} rule
 * @property {string} closed_reason Empty if the bet is open.
 * @property {number} min_units
 * @property {number} max_units
 * @property {{name: string, kind: number, number: number, chips: number}[]} parts One unit.
 */

/**
 * @typedef {object} BetControl What the viewer can do with one of their bets.
 * @property {string} name
 * @property {boolean} can_take_down
 * @property {boolean} can_call Whether it can be turned off and on.
 * @property {boolean} is_working
 */

/**
 * @typedef {object} Bets The part of the game model that describes the viewer's bets.
 * @property {Map<string, BettingArea>} areas
 * @property {Combination[]} combinations
 * @property {Map<string, BetControl>} betControls
 * @property {Record<string, number>} myBets The final stakes by bet name.
 * @property {Record<string, number>} displayedBets The same with the pending changes.
 */

/**
 * @typedef {Map<number, any>} RollValidity By roll number: true, false, null if there is no proof,
 *   or {house: name} for a valid roll that one validator made alone, and so could have chosen.
 */

/**
 * @typedef {object} PageFields What the page adds to the game model.
 * @property {boolean} [isInOtherTab]
 * @property {boolean} [hasBetSinceRoll]
 * @property {?{number: number, dice: number[], outcome: any}} [earlyRoll] Shown, but not settled.
 * @property {boolean} [verificationFailed]
 * @property {RollValidity} [rollValidity]
 * @property {?{reason: string, previous: any}} [shooterChange]
 * @property {number} [disconnectedAt] In `performance.now()` time.
 */

/** @typedef {ReturnType<typeof import("../screens/table/model.js").buildGame>} NodeFields */
/** @typedef {Omit<NodeFields, keyof Bets> & Bets & PageFields} Game The game model. */

/**
 * @typedef {object} App The reply to `GET /api/v1/app`.
 * @property {"home" | "joining" | "lobby" | "table"} stage
 * @property {boolean} has_home False for guests and for `--page`.
 * @property {string} nickname
 * @property {boolean} practice
 * @property {string} error
 * @property {string} progress
 * @property {string} internet_notice
 * @property {string[]} warnings
 * @property {any} lobby
 * @property {boolean} [isOffline] Added by the page while it cannot reach the lobby.
 * @property {boolean} bluetooth
 * @property {string} bluetooth_notice
 * @property {string} bluetooth_problem
 * @property {any[]} nearby
 * @property {any[]} groups
 */

export {};
