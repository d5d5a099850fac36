"""Join a table without a vote, and print its bets and rolls: `python watch_table.py INVITE`."""

import secrets
import sys

import trio

from node.api import BetPlaced, DiceRolled, EventsDropped, OperatorError, join_table


async def main(invite: str) -> None:
    """Print the table's events until the game is over."""
    name = f"Watcher {secrets.token_hex(2)}"  # Each run has new keys, so it needs a new name.
    async with join_table(invite, name, votes=False) as watcher, watcher.events() as events:
        print(f"Watching {(await watcher.view()).table}.", flush=True)
        async for event in events:
            match event:
                case BetPlaced(player=player, bet=bet, chips=chips):
                    print(f"{player} bets {chips} on {bet}.", flush=True)
                case DiceRolled(number=number, dice=dice, payouts=payouts):
                    print(f"Roll {number}: {dice}", flush=True)
                    for payout in payouts:
                        print(f"  {payout.player}: {payout.chips:+} on {payout.bet}", flush=True)
                case EventsDropped():
                    print("Some events were missed.", flush=True)
                case _:
                    pass
    print("The game is over.")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python watch_table.py INVITE")
    try:
        trio.run(main, sys.argv[1])
    except OperatorError as error:
        sys.exit(f"Cannot watch the table: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
