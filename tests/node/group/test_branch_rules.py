"""Which table of a game is offered, and what it may take from the player (PROTOCOL 15.5)."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, digest, encode
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.group.next_table.branches import Branch, Meeting, may_go_back
from node.group.next_table.facts import OtherTable
from node.group.next_table.move import Move, OwnGameReader
from node.group.next_table.offers import _way_to_other_game
from node.group.presence import Chunk, Computer, Fetch, Presence
from node.proofs.checkpoint import CheckpointProof, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.genesis import MemberKeys, Origin, build_descriptor
from node.replica.loss_limit import LossLimit
from node.replica.membership import Member, Membership
from node.replica.state import ChainState
from node.results.evidence import ResultEvidence
from tests.node.results.stalled_tables import ResultTable

KEYS = {name: bytes(digest("test", name.encode())) for name in "ABCDXY"}
FORK = Origin(b"ABCD", 10, b"", tuple("ABCD"))


def branch(text: str) -> Branch:
    """Return the table "FOUNDERS STATE". The game's first table is that of ABCD."""
    names, state = text.split()
    members = [MemberKeys(KEYS[name], KEYS[name], KEYS[name], name) for name in names]
    descriptor = build_descriptor("game", bytes(16), members, b"")
    return Branch(
        chain_id=names.encode(), dealers=tuple(names),
        descriptor=replace(descriptor, origins=() if names == "ABCD" else (FORK,)),
        is_live=state == "live", is_finished=state == "finished",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("own", "height", "other", "is_offered"),
    [
        ("ABCD stalled", 10, "D stalled", True),
        ("ABCD stalled", 10, "D finished", True),
        ("ABCD stalled", 11, "D finished", False),
        ("ABCD live", 11, "D live", False),
        ("ABCD finished", 11, "BCD live", False),
        ("ABCD finished", 10, "BCD finished", False),
        ("A live", 20, "ABCD live", True),
        ("A live", 20, "ABCD stalled", False),
        ("A live", 20, "ABCD finished", True),
        ("A live", 20, "BC stalled", True),
        ("AB live", 20, "CD live", True),
        ("AB live", 20, "CD stalled", False),
        ("AB stalled", 20, "CD stalled", True),
        ("AB live", 20, "CD finished", True),
        ("AB finished", 20, "CD finished", False),
        ("AB stalled", 20, "D finished", False),
        ("AB live", 20, "DXY live", False),
    ],
)
def test_offer(own: str, height: int, other: str, is_offered: bool) -> None:
    computers = {KEYS[name]: name for name in "ABCD"}
    meeting = Meeting(own=branch(own), other=branch(other), height=height, computers=computers)
    assert meeting.is_offered == is_offered


@pytest.mark.parametrize(
    ("own", "history", "kind"),
    [
        ("AB live", {"is_later": True}, "next_game"),
        ("AB stalled", {"is_new": True}, "next_game"),
        ("AB live", {"is_new": True}, None),
        ("AB stalled", {}, None),
    ],
)
def test_end_of_another_game_is_offered_only_if_the_player_is_behind(own, history, kind):
    other = OtherTable(inviter=KEYS["C"], branch=branch("CD finished"), **history)
    assert _way_to_other_game(other, branch(own)) == kind


def test_nobody_goes_back_to_a_table_that_needed_their_vote() -> None:
    keys = list(KEYS.values())
    assert [may_go_back(keys[:n], keys[0]) for n in (1, 2, 3, 4)] == [False, False, False, True]
    assert may_go_back(keys[1:3], keys[0])


def robbed(state: ChainState, chips: int, actions: int = 0) -> ChainState:
    game = state.game.fork()
    game._writable_account(0).chips -= chips
    game._writable_account(0).seq += actions
    game._writable_account(1).chips += chips
    return replace(state, game=game)


def test_pending_bet_may_be_lost_only_if_it_cannot_be_replayed() -> None:
    table = ResultTable(2)
    table.submit_and_wait(0, Sit(0))
    final = table.replicas[0].final
    pending = [PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(9, CrapsBet.LAY, 7, 5)]
    limit = LossLimit.after(final, table.identity_of(0), pending)
    assert limit is not None
    cases = {(0, 0): True, (1, 0): False, (15, 1): True, (16, 9): False, (0, -1): False}
    assert {case: limit.allows(robbed(final, *case)) for case in cases} == cases


def with_members(state: ChainState, *members: Member) -> ChainState:
    return replace(state, membership=Membership.genesis(members, state.membership.validator_slots))


def test_limit_covers_her_stack_and_who_she_is() -> None:
    final = ResultTable(2).replicas[0].final
    her, other = final.membership.members
    limit = LossLimit.after(final, her.identity)
    assert limit is not None
    same_net = robbed(final, 100)
    same_net.game._writable_account(0).bought_in -= 100
    states = {
        "honest": with_members(final, her, other),
        "same net": same_net,
        "a seat that can be given away": with_members(final, replace(her, guest=1), other),
        "renamed": with_members(final, replace(her, nickname="Nobody"), other),
        "their key": with_members(final, replace(her, keys=other.keys), other),
    }
    assert [name for name, state in states.items() if limit.allows(state)] == ["honest"]


def certified(table: ResultTable, state: ChainState, view: int = 9) -> bytes:
    """Return a checkpoint of any `state`, as block 99."""
    forged = decode_as(table.forge(state, 99, view=view).evidence, ResultEvidence)
    (block,) = forged.block
    proof = CheckpointProof(
        forged.descriptor, forged.accepts, (), block.header, block.certificate, forged.snapshot
    )
    return encode(proof)


def test_losses_cannot_hide_in_a_second_account_with_her_key() -> None:
    table = ResultTable(2)
    state = robbed(table.replicas[0].final, 100)
    her, other = state.membership.members
    state = with_members(state, her, replace(other, identity=her.identity))
    with pytest.raises(RefutedError, match="same identity"):
        verify_checkpoint(certified(table, state), verify)


def test_forged_block_cannot_pass_for_the_start_of_her_table() -> None:
    """A checkpoint of view 0 counts as her own history, which needs no limit."""
    table = ResultTable(2)
    with pytest.raises(RefutedError, match="view 0"):
        verify_checkpoint(certified(table, robbed(table.replicas[0].final, 100), view=0), verify)


@pytest.mark.parametrize("missed", [(), (Origin(b"A alone at first", 20, b"", tuple("AB")),)])
def test_offer_warns_of_a_house_at_a_table_in_between(missed: tuple[Origin, ...]) -> None:
    other = branch("AB live")
    other = replace(other, descriptor=replace(other.descriptor, origins=(FORK, *missed)))
    sentences = Meeting(own=branch("ABCD stalled"), other=other, height=10).sentences()
    assert any("may have been the house" in str(text) for text in sentences) == bool(missed)


@pytest.mark.parametrize("stolen", [0, 1])
def test_founder_adopts_no_checkpoint_that_takes_its_chips(stolen: int) -> None:
    table = ResultTable(2)
    signed, replica = table.signed_table, table.replicas[0]
    move = Move()
    move.observe(OwnGameReader(signed).read(replica, None))
    chunk = Chunk(Fetch(b"id", 0), certified(table, robbed(replica.final, stolen)))
    move.hear([Presence(Computer(signed.descriptor.members[1]), checkpoint=b"id", chunk=(chunk,))])
    assert move.checkpoint is not None
    assert (move.checkpoint.state.height == 99) == (not stolen)
    assert not move.forger


def test_founder_names_the_sender_of_a_false_checkpoint_and_keeps_its_own() -> None:
    table = ResultTable(2)
    signed, replica = table.signed_table, table.replicas[0]
    move = Move()
    move.observe(OwnGameReader(signed).read(replica, None))
    her, other = replica.final.membership.members
    planted = replace(her, first_keys=(replace(her.keys, dealing_key=KEYS["X"]),))
    chunk = Chunk(Fetch(b"id", 0), certified(table, with_members(replica.final, planted, other)))
    sender = signed.descriptor.members[1]
    move.hear([Presence(Computer(sender), checkpoint=b"id", chunk=(chunk,))])
    assert move.checkpoint is not None
    assert (move.checkpoint.state.height, move.forger) == (0, sender.nickname)
