"""Planted bugs in playing on without a computer, and in its return (PROTOCOL 15.5 and 15.6)."""

from types import SimpleNamespace
from typing import Any

from netsim.byzantine.faulty_founder import with_theft
from netsim.runner.patcher import Patcher
from node.game.params import decode_params
from node.game.session import GameSession
from node.game.state import GameState
from node.group import move
from node.group.branches import Meeting
from node.group.lobby import Lobby, Situation
from node.group.move import Move
from node.group.other_tables import OtherTables
from node.group.stall_watch import StallWatch
from node.group.table_place import TablePlace
from node.proofs import checkpoint
from node.proofs.checkpoint import own_checkpoint
from node.replica.carry import carry
from node.replica.genesis import Origin
from node.replica.replica import Replica
from node.results import branches
from node.results.branches import Game
from node.results.standings import Source, accepted
from tests.planted.declaration import bug
from tests.stress.lids import (
    LAST_SHARE,
    LAST_VOTE,
    LID,
    at_message,
    cheating,
    failed_move,
    lid,
    party,
)

_END = 'kind = "end-game", at = "42s"'
_NO_NEXT_GAME = "continue", "offer"
MOVE_SCENARIOS = {
    "one-of-two": party(2, 38, 'kind = "crash", nodes = [1], at = "19s", for = "1h"'),
    "shooter-sleeps": party(2, 38, lid(0)) + 'table.rules = ["hands=5"]',
    "two-of-three": party(3, 38, lid(2)),
    "last-vote-lost": party(2, 38, at_message(LID, LAST_VOTE)),
    "last-share-lost": party(2, 58, at_message(LID, LAST_SHARE)),
    "end-missed": party(3, 48, lid(2), _END, buttons=_NO_NEXT_GAME),
    "two-ends": party(
        3, 48, 'kind = "partition", nodes = [2], at = "19s", for = "1h"', _END,
        buttons=_NO_NEXT_GAME,
    ),
    "failed-move": party(3, 35, lid(2), *failed_move(3)),
    "two-drafts": cheating("two-drafts"),
    "forged-start": cheating("forged-start"),
    "forged-checkpoint": cheating("forged-checkpoint"),
}  # fmt: skip


@bug("move-unasked", rule="consent", scenario="two-of-three", seeds=1)
def _move_unasked(patcher: Patcher) -> None:
    """A majority continues without a click."""
    update = TablePlace._update

    def press(self: TablePlace, situation: Situation) -> None:
        if self._stall.has_waited_enough and self._lobby.click is None:
            self._press(self._screen(), self._same_terms, is_proposal=True)
        else:
            update(self, situation)

    patcher.patch(TablePlace, "_update", press)


@bug("asked-too-soon", rule="premature", scenario="one-of-two", seeds=1)
def _asked_too_soon(patcher: Patcher) -> None:
    """Continue is suggested as soon as a link closes."""
    patcher.patch(StallWatch, "has_waited_enough", vars(StallWatch)["lacks_quorum"])


@bug("leaving-not-stored", rule="rethrown", scenario="last-vote-lost", seeds=1)
def _leaving_not_stored(patcher: Patcher) -> None:
    """A founder forgets that it has left, and releases its old shares."""
    patcher.patch(TablePlace, "_leave", lambda _self: None)


@bug("signer-votes-again", rule="left", scenario="failed-move", seeds=1)
def _signer_votes_again(patcher: Patcher) -> None:
    """A founder that has signed goes back as soon as the move seems to have failed."""
    patcher.patch(Move, "may_go_back", lambda self, *_: self.has_left and not self.is_leaving)


@bug("click-signs-twice", rule="consent", scenario="two-drafts", seeds=1)
def _click_signs_twice(patcher: Patcher) -> None:
    """One click signs every successor that the host drafts."""
    differences = Lobby._differences

    def overlook(*args: Any) -> Any:
        return [text for text in differences(*args) if text.code != "note_move_interrupted"]

    patcher.patch(Lobby, "_differences", overlook)


@bug("notarized-block-dropped", rule="lost-bet", scenario="last-vote-lost", seeds=1)
def _notarized_block_dropped(patcher: Patcher) -> None:
    """A game continues from the founders' last final block."""

    def from_final(table: Any, replica: Replica) -> Any:
        final, bytes_of = replica.engine.final, replica.engine.bytes_of
        certificate = (bytes_of(final.hash) or (b"",))[-1]
        behind: Any = SimpleNamespace(
            engine=SimpleNamespace(tip=final, bytes_of=bytes_of, tip_certificate=certificate),
            notarized=replica.final,
            epoch_changes=replica.epoch_changes,
            known_shares=replica.known_shares,
        )
        return own_checkpoint(table, behind)

    patcher.patch(move, "own_checkpoint", from_final)


@bug("start-unchecked", rule="carried", scenario="forged-start", seeds=1)
def _start_unchecked(patcher: Patcher) -> None:
    """A founder signs any start that the host has computed."""
    successor = Move.successor
    patcher.patch(Move, "successor", lambda self, d: d if d.start else successor(self, d))


@bug("checkpoint-unchecked", rule="carried", scenario="forged-checkpoint", seeds=1)
def _checkpoint_unchecked(patcher: Patcher) -> None:
    """A founder adopts a block that is not notarized."""
    patcher.patch(checkpoint, "check_certificate", lambda *_: None)


@bug("known-roll-rethrown", rule="rethrown", scenario="last-share-lost", seeds=1)
def _known_roll_rethrown(patcher: Patcher) -> None:
    """A roll is thrown again although the absent computer knows it."""
    patcher.patch(Move, "is_roll_held", False)


@bug("stacks-not-carried", rule="standings", scenario="last-share-lost", seeds=1)
def _stacks_not_carried(patcher: Patcher) -> None:
    """The game after a held roll starts with twice the buy-in instead of the stacks."""
    patcher.patch(
        Situation, "expected_stack", lambda _s, terms, _n: 2 * decode_params(terms.params).buy_in
    )


@bug("absent-player-robbed", rule="absent", scenario="two-of-three", seeds=1)
def _absent_player_robbed(patcher: Patcher) -> None:
    """Two of three forge the start, and take 500 chips from the third."""
    patcher.patch(checkpoint, "carry", lambda state, draft: carry(with_theft(state, 0), draft))


@bug("absent-player-awaited", rule="absent", scenario="one-of-two", seeds=1)
def _absent_player_awaited(patcher: Patcher) -> None:
    """The new table keeps waiting for the absent player."""
    patcher.patch(GameState, "sit_out", lambda _self, _player: None)


@bug("absent-shooter-awaited", rule="absent", scenario="shooter-sleeps", seeds=3)
def _absent_shooter_awaited(patcher: Patcher) -> None:
    """The absent player keeps the dice of a match."""
    patcher.patch(GameSession, "skip_idle_shooter", lambda _self: None)


@bug("offer-hidden", rule="split", scenario="one-of-two", seeds=1)
def _offer_hidden(patcher: Patcher) -> None:
    """A node never offers to rejoin the others."""
    patcher.patch(OtherTables, "offers", lambda _self: [])


@bug("end-not-offered", rule="split", scenario="end-missed", seeds=1)
def _end_not_offered(patcher: Patcher) -> None:
    """A computer that returns after the end stays at the old table."""
    is_offered = vars(Meeting)["is_offered"].fget
    unless_ended = property(lambda self: is_offered(self) and not self.other.is_finished)
    patcher.patch(Meeting, "is_offered", unless_ended)


@bug("lone-branch-counts", rule="decision", scenario="two-ends", seeds=1)
def _lone_branch_counts(patcher: Patcher) -> None:
    """A lone computer's branch replaces the majority's result."""
    choose = Game._choose

    def prefer_lone(self: Game, held: Any, *rest: Any) -> Any:
        received = (each for each in held if each.source != Source.OWN)
        lone = (each for each in received if len(each.summary.founders) == 1)
        return next(lone, None) or choose(self, held, *rest)

    def accept_all(results: Any, me: bytes) -> Any:
        best = {each.summary.chain_id: each for each in (*results, *accepted(results, me))}
        return [*best.values()]

    patcher.patch(branches, "accepted", accept_all)
    patcher.patch(Game, "_choose", prefer_lone)


@bug("origin-misnamed", rule="carried", scenario="one-of-two", seeds=1)
def _origin_misnamed(patcher: Patcher) -> None:
    """A descriptor does not name the block from which its game continues."""

    def misname(table: bytes, height: int, _block: bytes, names: tuple[str, ...]) -> Origin:
        return Origin(table, height, bytes(32), names)

    patcher.patch(checkpoint, "Origin", misname)
