"""Planted bugs in rebuys, removals, the end of a table and its results. See `bugs`."""

from typing import Any

from msgspec.structs import replace

from consensus.encoding import digest
from netsim.runner.patcher import Patcher
from node.game import cash_out, shared_state
from node.game.craps.match import MatchRules, rules_in_hand
from node.game.craps.rules import CrapsRules
from node.game.game_clock import GameClock
from node.game.operations import Rebuy
from node.game.state import GameState
from node.replica import membership
from node.replica.membership import Member, Membership
from node.results import evidence, standings
from tests.planted.declaration import bug


@bug("roll-refunded", rule="stopping", scenario="withhold-share", seeds=12)
def _roll_refunded(patcher: Patcher) -> None:
    """A pending roll's bets are refunded.

    A roll is pending if betting has closed but no block has settled it. With this bug, the closing
    stacks of a game that stops at that point ignore the roll's outcome.
    """

    def value_before(rules: Any, rake_bp: int, board: Any, bets: Any, _outcome: int) -> int:
        return cash_out._value(rules, rake_bp, board, bets)

    patcher.patch(cash_out, "value_after", value_before)


@bug("roll-repeated", rule="stopping", scenario="withhold-share", seeds=24)
def _roll_repeated(patcher: Patcher) -> None:
    """A pending roll is rolled again.

    A roll is pending if betting has closed but no block has settled it. If a game stops then and
    the roll's dice cannot be recovered, the game's result must leave the roll unsettled. With this
    bug, the result settles it with new dice.
    """
    settle_offline = evidence.settle_offline

    def roll_again(proved: evidence.ProvedState) -> Any:
        state, rolls = settle_offline(proved)
        game = state.game.fork()
        for sessions in state.closed.values():
            for session in sessions:
                game.settle(session, digest("simulated", state.root))
        return replace(state, game=game, closed={}), rolls

    patcher.patch(evidence, "settle_offline", roll_again)


@bug("contract-refunded", rule="stopping", scenario="freeze", seeds=4)
def _contract_refunded(patcher: Patcher) -> None:
    """A stopped game refunds contract bets instead of paying their expected value."""
    patcher.patch(cash_out, "bet_value", lambda *arguments: arguments[-1].stake + arguments[-1].vig)


@bug("earlier-block-counts", rule="stopping", scenario="continue-earlier", seeds=12)
def _earlier_block_counts(patcher: Patcher) -> None:
    """A table's earliest result counts, not its latest.

    A result lists each player's chips at one block. Of two results for the same table, this bug
    keeps the one with the lower block height.
    """
    merge_result = evidence.merge_result

    def keep_earlier(proved: evidence.ProvedState, stored: Any, *rest: Any) -> Any:
        if stored is not None and stored.summary.height < proved.state.height:
            return stored
        return merge_result(proved, None, *rest)

    patcher.patch(evidence, "merge_result", keep_earlier)
    patcher.patch(standings, "progress", lambda summary: (-summary.height, True, 0))


@bug("rebuy-miscounted", rule="conservation", scenario="short-lifecycle", seeds=3)
def _rebuy_miscounted(patcher: Patcher) -> None:
    """Every rebuy is added to player 0's buy-ins instead of the buyer's."""
    rebuy = GameState._rebuy

    def charge_player_0(self: GameState, player: int, operation: Any, index: int) -> Any:
        receipt = rebuy(self, player, operation, index)
        if not receipt.code:
            # The ledger stays balanced, but player 0 is charged for everyone's rebuys.
            self._writable_account(player).bought_in -= receipt.values[0]
            self._writable_account(0).bought_in += receipt.values[0]
        return receipt

    patcher.patch(GameState, "_HANDLERS", {**GameState._HANDLERS, Rebuy: charge_player_0})


@bug("lone-motion", rule="lifecycle", scenario="short-lifecycle", seeds=3)
def _lone_motion(patcher: Patcher) -> None:
    """One validator can remove a player."""
    needed = Membership.approvals_needed
    patcher.patch(
        Membership,
        "approvals_needed",
        lambda self, subject: needed(self, subject) if isinstance(subject, Member) else 1,
    )


@bug("sole-validator", rule="lifecycle", scenario="one-of-two-leaves", seeds=3)
def _sole_validator(patcher: Patcher) -> None:
    """A table that is down to one validator stays open instead of ending."""
    patcher.patch(membership, "VALIDATORS_MIN", 1)


@bug("flat-stakes", rule="validity", scenario="short-match", seeds=12)
def _flat_stakes(patcher: Patcher) -> None:
    """A match keeps the limits of its first hand."""
    patcher.patch(shared_state, "rules_in_hand", lambda rules, _hand: rules_in_hand(rules, 1))


@bug("lasting-buy", rule="conservation", scenario="short-match", seeds=10)
def _lasting_buy(patcher: Patcher) -> None:
    """A match's bet on the target stays up after it has won."""
    patcher.patch(MatchRules, "_settle_win", CrapsRules._settle_win)


@bug("endless-match", rule="lifecycle", scenario="short-match", seeds=3)
def _endless_match(patcher: Patcher) -> None:
    """A match goes on after its last hand."""
    patcher.patch(GameClock, "is_over", lambda _clock, _params: False)


LIFECYCLE_SCENARIOS = {
    "short-match": 'duration = "40s"\nnodes.count = 2\nexpect.counters = ["endings"]\n'
    'table.rules = ["hands=2", "line=5-500", "betting_min_ms=200"]',
    "short-lifecycle": 'duration = "15s"\n[nodes]\ncount = 4\n'
    "[workload]\nmanage_per_min = 40.0\npause_per_min = 5.0\n"
    '[[fault]]\nkind = "remove"\nat = "6s"\nnodes = [3]\n[[fault]]\nkind = "end-game"\nat = "12s"\n'
    '[expect]\ncounters = ["rebuys", "table_pauses", "locks", "removals", "endings"]\n',
    "one-of-two-leaves": 'duration = "25s"\n[nodes]\ncount = 2\n'
    '[[fault]]\nkind = "leave"\nat = "5s"\nfor = "10s"\nreturns = true\n'
    '[expect]\ncounters = ["departures", "endings"]\n',
}
"""The TOML text of short scenarios that expose this module's planted bugs, by scenario name."""
