"""What the lobby protocol does differently for a table that continues a game (PROTOCOL 15.6)."""

import pytest

from node.group.lobby import GRACE_MS, Lobby, Screen, Situation, continuing_terms
from node.group.presence import Computer, Presence
from node.group.roster import Roster
from node.proofs.checkpoint import Checkpoint
from node.replica.genesis import NONCE_BYTES, Descriptor
from node.storage.table_file import Table, member_of
from node.views.lobby import Agreement
from tests.node.moving_game import ANNA, FIELD, KEYS, NAMES, MovingGame

pytestmark = pytest.mark.simulation


class Founder:
    """A computer whose player has approved no other. It hears its `peers` at once."""

    def __init__(self, slot: int, checkpoint: Checkpoint) -> None:
        self.own = Computer(member_of(KEYS[slot], NAMES[slot]))
        self.checkpoint, self.report = checkpoint, checkpoint.id
        self.lobby = Lobby(KEYS[slot], checkpoint.proof.descriptor.group)
        self.peers: list[Founder] = []
        self.voiders: list[bytes] = []

    @property
    def presence(self) -> Presence:
        consent = (self.lobby.click.consent,) if self.lobby.click else ()
        return Presence(self.own, consent=consent, checkpoint=self.report)

    @property
    def situation(self) -> Situation:
        return Situation(
            own=self.own, roster=Roster(), checkpoint=self.report,
            peers={peer.own.identity: peer.presence for peer in self.peers},
            present=Screen(computers=(self.own, *(peer.own for peer in self.peers))),
            successor=lambda draft: self.checkpoint.successor(draft)[0],
            voiders=lambda _: self.voiders,
        )  # fmt: skip

    @property
    def drafts(self) -> tuple[Descriptor, ...]:
        return self.lobby.last_click.consent.draft

    @property
    def shown(self) -> Agreement:
        return self.lobby.view(self.situation, GRACE_MS)

    def press(self) -> None:
        terms = continuing_terms(self.checkpoint.proof.descriptor, self.checkpoint.chain_id)
        self.lobby.press(self.situation.present, terms, self.own.identity[:NONCE_BYTES])

    def step(self) -> Table | None:
        return self.lobby.step(self.situation, 0)


Checkpoints = tuple[Checkpoint, Checkpoint]


@pytest.fixture(scope="module")
def checkpoints() -> Checkpoints:
    """Two states of one table, the earlier one first."""
    game = MovingGame()
    earlier = game.checkpoint()
    game.act(ANNA, FIELD)
    return earlier, game.checkpoint()


@pytest.fixture
def founders(checkpoints: Checkpoints) -> list[Founder]:
    """The host and a friend, who are linked and have pressed Continue, and an absent computer."""
    computers = (Founder(slot, checkpoints[0]) for slot in range(len(NAMES)))
    host, friend, absent = sorted(computers, key=lambda each: each.own.identity)
    host.peers, friend.peers = [friend], [host]
    host.press()
    friend.press()
    return [host, friend, absent]


def test_only_the_signer_is_asked_again_for_another_draft(
    founders: list[Founder], checkpoints: Checkpoints
) -> None:
    host, friend, _ = founders
    assert (host.step(), friend.step(), bool(friend.lobby.signed_move)) == (None, None, True)
    for each in host, friend:
        each.checkpoint, each.report = checkpoints[1], checkpoints[1].id
    assert (host.step(), friend.step(), bool(friend.lobby.signed_move)) == (None, None, False)
    assert (host.shown.must_confirm, friend.shown.must_confirm) == (False, True)
    friend.press()
    friend.step()
    table = host.step()
    assert table is not None
    assert table.descriptor.origins[-1].height == checkpoints[1].state.height


def test_founder_with_another_checkpoint_is_named_and_nothing_is_drafted(
    founders: list[Founder], checkpoints: Checkpoints
) -> None:
    host, friend, _ = founders
    friend.report = checkpoints[1].id
    host.step()
    assert (host.drafts, host.shown.waiting_for) == ((), (friend.own.member.nickname,))


def test_draft_from_another_state_than_the_reported_one_is_not_signed(
    founders: list[Founder], checkpoints: Checkpoints
) -> None:
    host, friend, _ = founders
    host.checkpoint = checkpoints[1]
    host.step()
    friend.step()
    assert (len(host.drafts), bool(friend.lobby.signed_move)) == (1, False)


def test_founder_that_voids_the_draft_is_named_in_place_of_the_host(
    founders: list[Founder],
) -> None:
    host, friend, liar = founders
    for each in founders:
        each.peers = [other for other in founders if other is not each]
    for each in founders:
        each.press()
    friend.voiders = [liar.own.identity]
    for each in founders:
        each.step()
    assert friend.lobby.signed_move is None
    assert (host.step(), friend.shown.waiting_for) == (None, (liar.own.member.nickname,))


def test_computer_that_returns_after_the_draft_is_not_waited_for(founders: list[Founder]) -> None:
    host, friend, absent = founders
    host.step()
    friend.step()
    host.peers.append(absent)
    assert host.step() is not None


def test_computer_that_returns_before_the_draft_takes_another_click(
    founders: list[Founder],
) -> None:
    host, friend, absent = founders
    for each in founders:
        each.peers = [other for other in founders if other is not each]
    absent.press()
    host.step()
    friend.step()
    assert [len(draft.members) for draft in host.drafts] == [3]
    assert (bool(friend.lobby.signed_move), friend.shown.must_confirm) == (False, True)
