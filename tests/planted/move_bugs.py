"""Planted bugs in playing on without a computer, and in its return (PROTOCOL 15.5 and 15.6)."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from netsim.byzantine.faulty_founder import with_theft
from netsim.runner.patcher import Patcher
from node.game.params import decode_params
from node.game.session import GameSession
from node.game.state import GameState
from node.group import presence_sender
from node.group.autopilot.autopilot import Autopilot
from node.group.next_table import move, offers, signatures, situation
from node.group.next_table.branches import Meeting
from node.group.next_table.commands import Agree, Command
from node.group.next_table.facts import Quorum, Stall
from node.group.next_table.lobby import Lobby
from node.group.next_table.move import Move
from node.group.next_table.offers import find_offers
from node.group.next_table.outgoing import presence_for
from node.group.next_table.signatures import Signatures
from node.group.next_table.situation import Situation
from node.group.next_table.states import Stopped
from node.group.roles.own_history import OwnHistory
from node.group.roles.stall_watch import StallWatch
from node.group.roles.table_member import TableMember
from node.group.signature_store import SignatureStore
from node.proofs import checkpoint
from node.proofs.checkpoint import own_checkpoint
from node.replica.carry import carry
from node.replica.genesis import Origin
from node.replica.loss_limit import LossLimit
from node.replica.replica import Replica
from node.results import branches
from node.results.branches import Game, Tally
from node.results.result_store import ResultStore
from node.results.standings import Source, accepted
from node.results.summary import Match
from node.web.state import service
from tests.planted.declaration import bug
from tests.stress.lids import (
    LAST_SHARE,
    LAST_VOTE,
    LID,
    at_message,
    cheating,
    distracted,
    failed_move,
    forged_move,
    founder,
    late_move,
    late_move_unseen,
    lid,
    party,
)

_END = 'kind = "end-game", at = "42s"'
_NO_NEXT_GAME = "continue", "offer"
_WITHOUT_PEERS = 'kind = "partition", groups = [[0], [1, 2, 3]], at = "5s", for = "1h"'
_ONE_PHONE = 'table.guests = [0]\nworkload.think = "4s"\nliveness.rolls = 0'
_SHORT_MATCH = """
table.rules = ["hands=1", "betting_min_ms=1000"]
workload.think = "1s"
liveness.rolls = 0
"""


def _cut_off(node: int, at: str, duration: str = "1h") -> str:
    return f'kind = "partition", nodes = [{node}], at = "{at}", for = "{duration}"'


def _match(seconds: int, *faults: str, buttons: Sequence[str]) -> str:
    """Return a match of one hand at two computers, whose players roll as soon as they can."""
    return party(2, seconds, *faults, buttons=buttons, roll_ms=0) + _SHORT_MATCH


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
    "failed-move-of-four": party(6, 50, lid(4, 5), *(founder("late-move", n) for n in range(4))),
    "late-move": late_move(3),
    "late-move-unseen": late_move_unseen(),
    "two-drafts": cheating("two-drafts"),
    "forged-start": cheating("forged-start"),
    "forged-checkpoint": cheating("forged-checkpoint"),
    "forged-move": forged_move(),
    # The limit ends before a player gives up waiting, and unites the halves with another Continue.
    "equal-halves": party(2, 38, _cut_off(1, "19s")).replace('"80s"', '"25s"')
    + "liveness.rolls = 0",
    "one-half-finishes": _match(
        50, _cut_off(1, "2s", "40s"), distracted(1, "18s"), buttons=_NO_NEXT_GAME,
    ),
    "both-halves-finish": _match(60, _cut_off(1, "6s"), buttons=["continue"]),
    "end-confirmed": _match(
        50, distracted(0, "0s", "3s"), distracted(1, "0s"),
        'kind = "crash", nodes = [1], at = "2s", for = "1h"', buttons=["continue"],
    ),
    "match-ended-early": _match(8, 'kind = "end-game", at = "6s"', buttons=[]),
    "one-of-four-alone": party(4, 40, _WITHOUT_PEERS, buttons=[]) + _ONE_PHONE,
}  # fmt: skip


@bug("move-unasked", rule="consent", scenario="two-of-three", seeds=1)
def _move_unasked(patcher: Patcher) -> None:
    """A majority continues without a click."""
    step = Autopilot.step

    def agree(self: Autopilot, now: Situation, facts: Any) -> Command | None:
        if isinstance(now.state, Stopped) and facts.table.stall.is_worth_asking:
            return Agree(now.screen, facts.table.terms, is_proposal=True)
        return step(self, now, facts)

    patcher.patch(Autopilot, "step", agree)


@bug("asked-too-soon", rule="premature", scenario="one-of-two", seeds=1)
def _asked_too_soon(patcher: Patcher) -> None:
    """Continue is suggested as soon as a link closes."""
    read = StallWatch.read

    def ask_at_once(self: StallWatch, quorum: Quorum, *, can_vote: bool) -> Stall:
        stall = read(self, quorum, can_vote=can_vote)
        return replace(stall, is_worth_asking=quorum.is_lacking or not can_vote)

    patcher.patch(StallWatch, "read", ask_at_once)


@bug("leaving-not-stored", rule="rethrown", scenario="last-vote-lost", seeds=1)
def _leaving_not_stored(patcher: Patcher) -> None:
    """A founder forgets that it has left, and releases its old shares."""
    patcher.patch(SignatureStore, "set", lambda _self, _signatures: None)


@bug("signer-votes-again", rule="left", scenario="failed-move", seeds=1)
def _signer_votes_again(patcher: Patcher) -> None:
    """A founder that has signed goes back as soon as the move seems to have failed."""

    def forget(self: Situation) -> Signatures:
        stored = self.signatures
        return stored if self.is_leaving else Signatures(identity=stored.identity)

    patcher.patch(Situation, "signatures_after_release", forget)


@bug("signature-kept-valid", rule="left", scenario="late-move", seeds=1)
def _signature_kept_valid(patcher: Patcher) -> None:
    """A founder signs a second move without voiding its signature of the first."""
    patcher.patch(Signatures, "void_own", lambda self, **_: self)


@bug("void-table-offered", rule="left", scenario="late-move", seeds=1)
def _void_table_offered(patcher: Patcher) -> None:
    """A founder is offered the table whose signature it has voided."""
    patcher.patch(offers, "is_void", lambda _other, _signatures: False)


@bug("void-unheard", rule="left", scenario="late-move-unseen", seeds=1)
def _void_unheard(patcher: Patcher) -> None:
    """A computer joins a table although a founder has told it that its signature is void."""
    patcher.patch(Signatures, "hear", lambda self, _presences: self)


@bug("needless-signature-voided", rule="left", scenario="failed-move-of-four", seeds=1)
def _needless_signature_voided(patcher: Patcher) -> None:
    """A founder voids its signature of a table that can play without its vote."""
    patcher.patch(signatures, "faults_tolerated", lambda _count: 0)


@bug("click-signs-twice", rule="consent", scenario="two-drafts", seeds=1)
def _click_signs_twice(patcher: Patcher) -> None:
    """One click signs every successor that the host drafts."""
    differences = Lobby.differences

    def overlook(*args: Any) -> Any:
        return [text for text in differences(*args) if text.code != "note_move_interrupted"]

    patcher.patch(Lobby, "differences", overlook)


@bug("notarized-block-dropped", rule="lost-bet", scenario="last-vote-lost", seeds=1)
def _notarized_block_dropped(patcher: Patcher) -> None:
    """A game continues from the founders' last final block."""

    def from_final(table: Any, replica: Replica) -> Any:
        final, bytes_of = replica.coordinator.final, replica.coordinator.bytes_of
        certificate = (bytes_of(final.hash) or (b"",))[-1]
        behind: Any = SimpleNamespace(
            coordinator=SimpleNamespace(tip=final, bytes_of=bytes_of, tip_certificate=certificate),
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
        Lobby, "expected_stack", lambda _s, terms, _n: 2 * decode_params(terms.params).buy_in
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


@bug("offer-hidden", rule="offered", scenario="one-of-two", seeds=1)
def _offer_hidden(patcher: Patcher) -> None:
    """A node never offers to rejoin the others."""
    patcher.patch(situation, "find_offers", lambda *a, **k: replace(find_offers(*a, **k), open=()))


@bug("end-not-offered", rule="offered", scenario="end-missed", seeds=1)
def _end_not_offered(patcher: Patcher) -> None:
    """A computer that returns after the end stays at the old table."""
    is_offered = vars(Meeting)["is_offered"].fget
    unless_ended = property(lambda self: is_offered(self) and not self.other.is_finished)
    patcher.patch(Meeting, "is_offered", unless_ended)


@bug("abandoned-branch-asks", rule="standings", scenario="uneven-reunion", seeds=5)
def _abandoned_branch_asks(patcher: Patcher) -> None:
    """A branch keeps its claim although all its players have come over."""
    patcher.patch(branches, "_has_come_over", lambda _held, _rival: False)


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


@bug("loss-unlimited", rule="absent", scenario="forged-move", seeds=1)
def _loss_unlimited(patcher: Patcher) -> None:
    """A computer returns to any certified start, whatever its player has lost there."""
    patcher.patch(LossLimit, "allows", lambda _self, _state: True)


@bug("halves-stay-apart", rule="split", scenario="equal-halves", seeds=1)
def _halves_stay_apart(patcher: Patcher) -> None:
    """Neither of two branches that can both play is offered to the other's player."""
    _offer_hidden(patcher)


@bug("halves-swap", rule="L", scenario="equal-halves", seeds=1)
def _halves_swap(patcher: Patcher) -> None:
    """A computer does not tell the others that it is moving to their table."""
    patcher.patch(presence_sender, "presence_for", lambda *a: replace(presence_for(*a), joins=b""))
    patcher.patch(Situation, "is_welcome", True)


@bug("podium-left", rule="reopened", scenario="one-half-finishes", seeds=8)
def _podium_left(patcher: Patcher) -> None:
    """A computer that has finished a match is offered a branch that still plays it."""
    patcher.patch(Meeting, "is_offered", property(lambda self: self.is_rival and self.lead >= 0))
    patcher.patch(OwnHistory, "may_enter", lambda _self, _branch: True)


@bug("counted-end-ignored", rule="reopened", scenario="end-confirmed", seeds=3)
def _counted_end_ignored(patcher: Patcher) -> None:
    """A player who counts the others' end of a match can still continue it."""
    patcher.patch(ResultStore, "counts_finished_match", lambda _self, _chain_id: False)


@bug("unfinished-match-won", rule="standings", scenario="match-ended-early", seeds=3)
def _unfinished_match_won(patcher: Patcher) -> None:
    """The leader of a match that was ended early gets a win."""
    _give_wins(patcher, Match.UNFINISHED)


@bug("both-halves-win", rule="standings", scenario="both-halves-finish", seeds=3)
def _both_halves_win(patcher: Patcher) -> None:
    """Equal halves that have both finished a match each have a winner."""
    _give_wins(patcher, Match.FINISHED)


def _give_wins(patcher: Patcher, match: Match) -> None:
    judge = Tally.__init__

    def judge_leniently(self: Tally, *args: Any) -> None:
        judge(self, *args)
        self.void -= {held.summary.game for held in self.counted if held.result.match == match}

    patcher.patch(Tally, "__init__", judge_leniently)


@bug("stranded-phone-kept", rule="phone", scenario="one-of-four-alone", seeds=1)
def _stranded_phone_kept(patcher: Patcher) -> None:
    """A computer that has lost the others answers a phone's probe as if it were playing."""
    patcher.patch(service, "service_status", lambda _table: "playing")


@bug("keep-stacks-ignored", rule="consent", scenario="last-share-lost", seeds=1)
def _keep_stacks_ignored(patcher: Patcher) -> None:
    """A new game starts with the buy-in, although the player has chosen to keep the stacks."""
    new_game = TableMember.new_game
    patcher.patch(TableMember, "new_game", lambda *args, **_: new_game(*args, keeps_stacks=False))
