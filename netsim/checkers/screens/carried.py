"""What the people of a continued game bring along from its other tables (PROTOCOL 16.3)."""

from collections.abc import Sequence
from typing import NamedTuple

from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.standings import expect
from node.results.summary import Status, Summary


class Carry(NamedTuple):
    """One person's totals at the other tables of a game."""

    name: str = ""
    net: int = 0
    bought_in: int = 0
    is_ranked: bool = False


def check_result(result: Summary, ledger: AccountingChecker) -> None:
    """Check a result against its table's ledger at its height. Raises `InvariantViolationError`."""
    where = f"in a stored result of block {result.height}"
    bought_in = [player.bought_in for player in result.players]
    expect(f"standings: the buy-ins {where}", bought_in, ledger.bought_in)
    nets = tuple(player.net for player in result.players)
    if nets not in (possible := ledger.possible_nets()):
        expect(f"standings: the winnings {where}", nets, possible[-1])


def add_up(tables: Sequence[Summary]) -> dict[bytes, Carry]:
    """Return the totals by identity key, given results in the order of play."""
    totals: dict[bytes, Carry] = {}
    stacks: dict[bytes, int] = {}
    bettors: set[bytes] = set()
    for table in tables:
        knows_bettors = table.status == Status.ENDED and any(each.net for each in table.players)
        for player in table.players:
            key = player.identity
            _, net, bought_in, _ = totals.get(key, Carry())
            if player.has_played:
                bought_in += max(0, player.bought_in - stacks.get(key, 0))
                stacks[key] = player.stack
                if player.net or knows_bettors:
                    bettors.add(key)
            is_ranked = key in bettors and not player.removed
            totals[key] = Carry(player.name, net + player.net, bought_in, is_ranked)
    if bettors and tables[-1].status == Status.ENDED:
        return {key: carry for key, carry in totals.items() if key in bettors}
    return totals
