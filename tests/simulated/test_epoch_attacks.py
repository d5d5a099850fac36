"""Epoch changes under attacks, replayed messages and badly timed crashes (PROTOCOL 13)."""

from collections.abc import Callable
from random import Random

import pytest

from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType
from netsim.byzantine.strategies import adversary_factory
from netsim.checkers.invariants import InvariantViolationError
from netsim.model.host import Disk, SimulatedNode
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Leave, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.replica.effects import PeerId
from node.replica.membership import (
    EPOCH_MS_MIN,
    MEMBER_VOTE_REQUESTS,
    SetVote,
)
from tests.harness.craps_cluster import CRAPS, THINK_MS, CrapsCluster
from tests.harness.scripted_network import ScriptedNetwork


@pytest.mark.slow
def test_keys_carried_over_to_later_epoch_survive_restart() -> None:
    table = CrapsCluster(4, seed=1)
    table.play(1, limit_ms=300_000)
    # From epoch 1 on, only player 3 acts, so the others keep their epoch 1 keys.
    for vote in (0, 1, 0, 1):
        table.change_vote(3, vote)
    table.settle()
    for index in range(4):
        table.network.crash(index)
    for index in range(4):
        table.network.boot(index)
    assert [replica.is_validator for replica in table.replicas] == [True] * 4
    table.play(2, limit_ms=300_000)


@pytest.mark.slow
def test_member_toggling_its_validator_status_repeatedly_cannot_prevent_rolls() -> None:
    table = CrapsCluster(5, seed=2)
    table.play(1, limit_ms=300_000)
    network, toggler = table.network, 4
    # As the shooter, it could leave every roll to the timer, which is not what this test is about.
    table.submit_and_wait(toggler, Leave(0))

    def toggle_vote() -> None:
        replica = table.replicas[toggler]
        if not replica.pending:
            wants_vote = replica.final.membership.members[toggler].wants_vote
            table.submit(toggler, SetVote(1 - wants_vote))
        network.at(network.now_ms + 50, toggle_vote)

    network.at(network.now_ms, toggle_vote)
    # Without the minimum epoch duration, no roll would ever complete.
    for _ in range(60_000 // THINK_MS):
        if len(table.rolls) < 4:
            table.play_turn(THINK_MS, players=range(toggler))
    assert len(table.rolls) >= 4
    # An epoch without bets may end immediately, which delays no player.
    assert 1 <= table.replicas[0].final.membership.epoch <= 4


@pytest.mark.slow
def test_pending_validator_change_takes_effect_while_all_players_are_idle() -> None:
    table = CrapsCluster(5, seed=5)
    table.play(1, limit_ms=300_000)
    table.change_vote(4, 0)
    table.play(2, limit_ms=300_000)
    assert table.submit_and_wait(4, SetVote(1)) == DONE
    assert 4 not in table.validator_slots
    table.network.run(table.network.now_ms + EPOCH_MS_MIN)
    assert 4 in table.validator_slots


@pytest.mark.slow
def test_replayed_messages_from_earlier_epochs_are_harmless(seed: int) -> None:
    """Old votes, certificates, proposals and shares are continually resent to all nodes."""
    sent_frames: dict[bytes, tuple[int, int | None]] = {}  # The sender and the recipient.

    def make_network(
        hosts: int,
        boot: Callable[[int, Disk], SimulatedNode],
        observe: Callable[[int, object], None],
    ) -> ScriptedNetwork:
        def record_frame(host: int, effect: object) -> None:
            if isinstance(effect, Send):
                sent_frames.setdefault(effect.frame, (host, effect.to))
            observe(host, effect)

        return ScriptedNetwork(seed, hosts, boot, observe=record_frame)

    table = CrapsCluster(4, seed, make_network=make_network)
    network = table.network
    table.play(2, limit_ms=300_000)

    def replay() -> None:
        # Resend each frame from its original sender, and also from member 3. A dealing or a
        # draft is never forwarded, so that would rightly count as a fault of this honest member.
        # So would a dealing that is encrypted for one member and reaches another.
        sample = network.rng.sample(list(sent_frames.items()), min(len(sent_frames), 40))
        for frame, (host, to) in sample:
            is_direct = frame[0] in {FrameType.DEAL, FrameType.DRAFT}
            for sender in dict.fromkeys((host, host if is_direct else 3)):
                for index, replica in enumerate(table.replicas):
                    if index != sender and (frame[0] != FrameType.DEAL or index == to):
                        batch = [(PeerId(sender), frame)]
                        network.perform(index, replica.receive(batch, network.clock(index)))
        network.at(network.now_ms + 200, replay)

    network.at(network.now_ms, replay)
    for rolls, vote in enumerate((0, 1), 3):
        table.change_vote(2, vote)
        table.play(rolls, limit_ms=300_000)
    assert [replica.final.membership.epoch for replica in table.replicas] == [2] * 4
    assert not any(member.offence for member in table.replicas[0].final.membership.members)


@pytest.mark.slow
def test_last_block_of_epoch_is_finalized_even_if_its_leader_crashes() -> None:
    for seed in range(4):
        table = CrapsCluster(4, seed)
        table.play(1, limit_ms=300_000)
        replicas, network = table.replicas, table.network
        table.submit(0, SetVote(0))
        while not any(
            replica.coordinator.tip.height > replica.final.height for replica in replicas
        ):
            network.run(network.now_ms + 1)
        coordinator = replicas[0].coordinator
        leader = replicas[0].validators.leader(max(r.coordinator.tip.view for r in replicas))
        assert not coordinator.halted
        crashed = replicas[0].final.membership.validator_slots[leader]
        network.crash(crashed)
        others = [replica for index, replica in enumerate(replicas) if index != crashed]
        limit_ms = network.now_ms + 20_000
        while any(replica.final.membership.epoch == 0 for replica in others):
            assert network.now_ms < limit_ms, f"seed {seed}: the seal was not finalized"
            network.run(network.now_ms + 50)
        network.boot(crashed)
        table.play(2, limit_ms=300_000)


@pytest.mark.slow
def test_validator_set_does_not_change_while_roll_waits_for_shares() -> None:
    """Attack A10: a validator that knows the dice could end the epoch to cancel the roll."""
    withholders = {i: adversary_factory("share-withholder", Random(i), ()) for i in range(4)}
    table = CrapsCluster(4, seed=5, adversaries=withholders)
    with pytest.raises(InvariantViolationError, match="0 of 1 rolls"):
        table.play(1, limit_ms=30_000)
    assert table.replicas[0].final.closed
    table.submit(1, SetVote(0))
    table.network.run(table.network.now_ms + 3 * EPOCH_MS_MIN)
    for host in (0, 1):
        final = table.replicas[host].final
        assert not final.membership.members[1].wants_vote
        assert (final.membership.epoch, bool(final.closed)) == (0, True)


@pytest.mark.slow
def test_no_session_closes_betting_while_validator_change_is_due() -> None:
    """Otherwise a table with many sessions would always have a pending roll and never seal."""
    params = GameParams(betting_max_ms=20_000, max_sessions=100)
    table = CrapsCluster(4, seed=5, params=params)
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.REVEAL
    with pytest.raises(InvariantViolationError, match="0 of 1 rolls"):
        table.play(1, limit_ms=30_000)
    [pending_roll] = table.replicas[0].final.closed
    assert table.submit_and_wait(1, SetVote(0)) == DONE
    table.network.run(table.network.now_ms + EPOCH_MS_MIN)
    bet = PlaceBet(1, CrapsBet.PASS, 0, 10)
    for operation in (CreateSession(CRAPS), Sit(1), bet, Ready(1)):
        assert table.submit_and_wait(0, operation).code == ReceiptCode.DONE
    assert table.submit_and_wait(0, Roll(1)) == Receipt(ReceiptCode.VALIDATORS_CHANGING)
    table.network.run(table.network.now_ms + params.betting_max_ms)
    final = table.replicas[0].final
    assert list(final.closed) == [pending_roll], (
        "the betting timer must not close the window either"
    )


@pytest.mark.slow
def test_member_at_its_vote_limit_causes_no_more_epochs_and_still_returns_after_an_absence() -> (
    None
):
    table = CrapsCluster(5, seed=3)
    network, (burst, interval_ms) = table.network, MEMBER_VOTE_REQUESTS
    for vote in (0, 1) * burst:
        table.change_vote(4, vote)
    network.crash(4)
    table.run_until(lambda: 4 not in table.validator_slots)
    network.boot(4)
    network.run(network.now_ms + 10_000)
    assert table.submit_and_wait(4, SetVote(1)).code == ReceiptCode.VOTE_REQUESTED_TOO_OFTEN
    height = table.replicas[4].final.height  # Others may finalize that block a moment later.
    network.run(interval_ms - 1_000)
    assert (table.replicas[0].final.height, table.validator_slots) == (height, [0, 1, 2, 3])
    network.run(interval_ms + 10_000)
    assert table.replicas[4].is_validator
