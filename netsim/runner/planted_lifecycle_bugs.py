"""Planted bugs in rebuys, removals, the end of a table and its results. See `planted_bugs`."""

# ruff: noqa: ANN401, SLF001
# Planting a bug means patching private attributes with loosely typed functions.

from typing import Any

from msgspec.structs import replace

from consensus.encoding import digest
from netsim.runner.patcher import Bug, Patcher
from node.game import cash_out
from node.game.operations import Rebuy
from node.game.state import GameState
from node.group import evidence, standings
from node.replica import membership
from node.replica.membership import Membership


def _roll_refunded(patcher: Patcher) -> None:
    def value_before(rules: Any, rake_bp: int, board: Any, bets: Any, _outcome: int) -> int:
        return cash_out._value(rules, rake_bp, board, bets)

    patcher.patch(cash_out, "_value_after", value_before)


def _roll_repeated(patcher: Patcher) -> None:
    settle_offline = evidence.settle_offline

    def roll_again(proved: evidence.ProvedState) -> Any:
        state, rolls = settle_offline(proved)
        game = state.game.fork()
        for sessions in state.closed.values():
            for session in sessions:
                game.settle(session, digest("simulated", state.root))
        return replace(state, game=game, closed={}), rolls

    patcher.patch(evidence, "settle_offline", roll_again)


def _contract_refunded(patcher: Patcher) -> None:
    patcher.patch(cash_out, "bet_value", lambda *arguments: arguments[-1].stake + arguments[-1].vig)


def _earlier_block_counts(patcher: Patcher) -> None:
    merge_result = evidence.merge_result

    def keep_earlier(proved: evidence.ProvedState, stored: Any, *rest: Any) -> Any:
        if stored is not None and stored.summary.height < proved.state.height:
            return stored
        return merge_result(proved, None, *rest)

    patcher.patch(evidence, "merge_result", keep_earlier)
    patcher.patch(standings, "progress", lambda summary: (-summary.height, True, 0))


def _rebuy_miscounted(patcher: Patcher) -> None:
    rebuy = GameState._rebuy

    def charge_player_0(self: GameState, player: int, operation: Any, index: int) -> Any:
        receipt = rebuy(self, player, operation, index)
        if not receipt.code:
            # The ledger stays balanced, but player 0 is charged for everyone's rebuys.
            self._writable_account(player).bought_in -= receipt.values[0]
            self._writable_account(0).bought_in += receipt.values[0]
        return receipt

    patcher.patch(GameState, "_HANDLERS", {**GameState._HANDLERS, Rebuy: charge_player_0})


def _lone_motion(patcher: Patcher) -> None:
    patcher.patch(Membership, "approvals_needed", lambda *_args: 1)


def _sole_validator(patcher: Patcher) -> None:
    patcher.patch(membership, "VALIDATORS_MIN", 1)


LIFECYCLE_BUGS = (
    Bug(
        "roll-refunded", "a pending roll's bets are refunded", _roll_refunded, "withhold-share", 12
    ),
    Bug("roll-repeated", "a pending roll is rolled again", _roll_repeated, "withhold-share", 24),
    Bug(
        "contract-refunded", "a stopped game refunds contract bets", _contract_refunded, "freeze", 4
    ),
    Bug(
        "earlier-block-counts",
        "the earliest result of a table counts",
        _earlier_block_counts,
        "continue-earlier",
        12,
    ),
    Bug(
        "rebuy-miscounted",
        "a rebuy counts as another player's buy-in",
        _rebuy_miscounted,
        "short-lifecycle",
        3,
    ),
    Bug("lone-motion", "one validator can remove a player", _lone_motion, "short-lifecycle", 3),
    Bug(
        "sole-validator",
        "a table stays open with one validator",
        _sole_validator,
        "one-of-two-leaves",
        3,
    ),
)
LIFECYCLE_SCENARIOS = {
    "short-lifecycle": 'duration = "15s"\n[nodes]\ncount = 4\n'
    "[workload]\nmanage_per_min = 40.0\npause_per_min = 5.0\n"
    '[[fault]]\nkind = "remove"\nat = "6s"\nnodes = [3]\n[[fault]]\nkind = "end-game"\nat = "12s"\n'
    '[expect]\ncounters = ["rebuys", "table_pauses", "locks", "removals", "endings"]\n',
    "one-of-two-leaves": 'duration = "25s"\n[nodes]\ncount = 2\n'
    '[[fault]]\nkind = "leave"\nat = "5s"\nfor = "10s"\nreturns = true\n'
    '[expect]\ncounters = ["departures", "endings"]\n',
}
"""The TOML of the short scenarios in which these bugs show."""
