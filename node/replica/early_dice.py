"""The dice of rolls that this node has reconstructed but no block has settled (PROTOCOL 11.6).

Players see these dice three message delays before the payouts. They are local to the node and are
not stored: a restarted node reconstructs the same dice again.

They equal the settled dice. The final closing block fixes the secrets, each commitment has only one
result, and no epoch ends while a roll is pending. If the table stops first, the offline settlement
verifies the same secrets (PROTOCOL 16.5).
"""

from consensus.beacon.participant import Beacon
from node.replica.effects import DiceRevealed
from node.replica.state import ChainState


class EarlyDice:
    """Computes a roll's dice as soon as its random seed is known, before a block settles it.

    The dice are reported once for each game session whose betting has closed.
    """

    def __init__(self) -> None:
        self.by_session: dict[int, DiceRevealed] = {}
        """The dice of each roll that is already known but not yet settled, by game session slot."""

    def reveal(self, final: ChainState, beacon: Beacon) -> list[DiceRevealed]:
        """Return the dice that `beacon` has newly determined for rolls not yet settled.

        `final` is the latest finalized state, which lists those rolls.
        """
        revealed = []
        for roll in final.beacon.pending:
            slots = [slot for slot in final.closed[roll.roll] if slot not in self.by_session]
            if not slots or (seed := beacon.seed(roll.roll)) is None:
                continue
            for slot in slots:
                session = final.game.sessions[slot]
                assert session is not None, "a closed session cannot be finished"
                number, dice = session.rolls + 1, final.game.dice_for(slot, seed)
                self.by_session[slot] = DiceRevealed(
                    roll.height, slot, session.serial, number, dice
                )
                revealed.append(self.by_session[slot])
        return revealed

    def discard(self, slot: int) -> None:
        """Drop the dice stored for session `slot`. Call this once a final block settles them."""
        self.by_session.pop(slot, None)
