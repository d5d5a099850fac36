"""The state that a node carries from a closed table to the next table of its group.

It says whether the player was seated, whether the table was locked, and which open bets were
converted to chips.
"""

from collections.abc import Mapping
from typing import Self

import msgspec

from node.game.cash_out import bet_value
from node.game.session import Phase
from node.game.state import GameState
from node.runtime.runtime import ProtocolRuntime
from node.texts import Text, TextValue


class Handover(msgspec.Struct, frozen=True, kw_only=True):
    """What a node remembers of its previous table after it has moved to the next one.

    Attributes:
        cashed_out: For each identity key, a sentence about each bet that was still on the layout
            when the previous table closed, and was therefore converted to chips.
        was_locked: The previous table admitted no new players.
        was_seated: The node's player had a seat there, and so gets one at the next table.
    """

    cashed_out: Mapping[bytes, tuple[Text, ...]]
    was_locked: bool
    was_seated: bool

    @classmethod
    def of(cls, runtime: ProtocolRuntime) -> Self:
        """Collect the state that the next table takes over from the closed table of `runtime`."""
        final, slot = runtime.replica.final, runtime.replica.player
        members = final.membership.members
        return cls(
            cashed_out={
                members[player].identity: texts for player, texts in _cash_outs(final.game).items()
            },
            was_locked=final.membership.is_locked,
            was_seated=slot is not None and final.game.seated_in(slot) is not None,
        )


def _cash_outs(game: GameState) -> dict[int, tuple[Text, ...]]:
    """Return one message for each open bet, grouped by the slot of its player.

    The message gives the chips for which the bet was cashed out, or says that the bet is on hold
    until the last roll can be settled.
    """
    texts: dict[int, tuple[Text, ...]] = {}
    for session in filter(None, game.sessions):
        rules = session.rules
        for seat in filter(None, session.seats):
            for key, bet in sorted(seat.bets.items()):
                values: dict[str, TextValue] = {"bet": rules.bet_name(key), "stake": bet.stake}
                if session.phase == Phase.CLOSED:
                    text = Text("bet_on_hold", values)
                else:
                    chips = bet_value(rules, game.params.rake_bp, session.board, key, bet)
                    text = Text("bet_cashed_out", {**values, "chips": chips})
                texts[seat.player] = (*texts.get(seat.player, ()), text)
    return texts
