/** @file Shows a guest's seat as one player, after it was restored to a new member (PROTOCOL 13.3). */

/**
 * Return `view` with the payouts and bets of replaced members counted for those who have their seats.
 *
 * A payout keeps the slot that the table paid as `member`. A player's `inherited` bets are contract
 * bets that rules version 19 leaves with a replaced member. Nobody can change or add odds to them.
 *
 * @param {TableView} view
 */
export function withRestoredSeats(view) {
  /** @type {Map<number, number>} By replaced member, the slot that has the seat now. */
  const holders = new Map();
  // The page of a replaced member goes on checking its own results.
  for (const slot of Object.keys(view.players).map(Number).reverse())
    for (const old of view.players[slot].replaces)
      if (old !== view.me) holders.set(old, holders.get(slot) ?? slot);
  const players = view.players.map((player) => ({ ...player, inherited: player.bets.slice(0, 0) }));
  for (const [old, holder] of holders)
    players[holder].inherited.push(...(players[old]?.bets ?? []));
  /** @type {(payout: Api<"PayoutView">) => Api<"PayoutView"> & {member?: number}} */
  const follow = (payout) => ({
    ...payout,
    player: holders.get(payout.player) ?? payout.player,
    member: payout.player,
  });
  const rolls = view.recent_rolls.map((roll) => ({ ...roll, payouts: roll.payouts.map(follow) }));
  return { ...view, players, recent_rolls: rolls };
}

/** Return the total of each bet name. @param {[name: string, chips: number][]} entries */
export function addStakes(entries) {
  /** @type {Map<string, number>} */
  const stakes = new Map();
  for (const [name, chips] of entries) stakes.set(name, (stakes.get(name) ?? 0) + chips);
  return Object.fromEntries(stakes);
}

/** Return the viewer's displayed stakes together with the inherited ones. @param {Game} game */
export const stakesInPlay = ({ displayedBets, inheritedBets }) =>
  addStakes([...Object.entries(displayedBets), ...Object.entries(inheritedBets)]);
