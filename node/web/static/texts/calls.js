/** @file The words of the stickman's calls. */

export const CALLS = {
  newShooter: "New shooter!",
  comingOut: "Coming out!",
  placeBets: "Place your bets!",
  rolling: "Dice are out!",
  made: "Winner, front line!",
  sevenOut: "Seven out!",
};

/** @type {Record<number, string>} */
export const COME_OUT_CALLS = {
  2: "Aces, craps!",
  3: "Three, craps!",
  7: "Seven, winner!",
  11: "Yo, winner!",
  12: "Twelve, craps!",
};

/** @type {Record<number, string>} The totals that are neither hard nor easy. */
export const NUMBER_CALLS = {
  2: "Aces!",
  3: "Ace-deuce!",
  5: "No-field five!",
  7: "Seven!",
  9: "Center field nine!",
  11: "Yo eleven!",
  12: "Boxcars!",
};

export const NUMBER_WORDS =
  `zero one two three four five six seven eight nine ten eleven twelve thirteen
  fourteen fifteen sixteen seventeen eighteen`.split(/\s+/);
