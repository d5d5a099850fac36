"""What passes from one table to the next: the choice of that table, and the player's seat."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

import trio

from node.game.cash_out import bet_value
from node.game.registry import validate_offered_params
from node.game.session import Phase
from node.game.state import GameState
from node.runtime.events import EventDispatcher, NextGameChanged
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import Table

log = logging.getLogger(__name__)


class Succession:
    """The choice of a table's successor, which the node may found with others or join.

    Attributes:
        table: The successor, once it is chosen. No other table may then become current.
        progress: A sentence while the rules of a candidate are being checked, otherwise "".
    """

    def __init__(self, events: EventDispatcher) -> None:
        """Start without a successor. Changes of `progress` are published to `events`."""
        self._events = events
        self.table: Table | None = None
        self.progress = ""

    def choose(self, table: Table) -> None:
        """Make the node go on at `table` once the current table closes.

        `store_new_table` must have stored it, so that a restart also leads there.
        """
        assert self.table is None, "a table has one successor"
        log.info("moving to another table id=%s", table.chain_id.hex())
        self.table = table

    def validate_params(self, params: bytes) -> str | None:
        """Run `validate_offered_params`, and show its progress. Call it in a thread."""

        def show_progress(text: str) -> None:
            self.progress = text
            self._events.publish(NextGameChanged())

        return validate_offered_params(
            params, lambda text: trio.from_thread.run_sync(show_progress, text)
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Handover:
    """What a node remembers of the table from which it has moved.

    Attributes:
        cashed_out: For each identity key, a sentence on each bet that was still up.
        was_locked: The table admitted no new players.
        was_seated: The node's player had a seat, and so gets one again.
        guest_seats: The number of guests that the node admitted, or 0.
    """

    cashed_out: Mapping[bytes, tuple[str, ...]]
    was_locked: bool
    was_seated: bool
    guest_seats: int

    @classmethod
    def of(cls, runtime: ProtocolRuntime) -> Self:
        """Return the handover from a table that has closed."""
        final, slot = runtime.replica.final, runtime.replica.player
        members = final.membership.members
        return cls(
            cashed_out={
                members[player].identity: texts for player, texts in _cash_outs(final.game).items()
            },
            was_locked=final.membership.is_locked,
            was_seated=slot is not None and final.game.seated_in(slot) is not None,
            guest_seats=runtime.guest_admission.seats,
        )


def _cash_outs(game: GameState) -> dict[int, tuple[str, ...]]:
    """Return a sentence for each open bet, by player."""
    texts: dict[int, tuple[str, ...]] = {}
    for session in filter(None, game.sessions):
        rules = session.rules
        for seat in filter(None, session.seats):
            for key, bet in sorted(seat.bets.items()):
                if session.phase == Phase.CLOSED:
                    fate = "is on hold until the last roll can be settled"
                else:
                    chips = bet_value(rules, game.params.rake_bp, session.board, key, bet)
                    fate = f"was cashed out for {chips:,}"
                text = f"Your {rules.bet_name(key)} bet of {bet.stake:,} {fate}."
                texts[seat.player] = (*texts.get(seat.player, ()), text)
    return texts
