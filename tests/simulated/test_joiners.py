"""Joining a table with bad keys or during a network partition (PROTOCOL 13.3, 13.4)."""

import msgspec
import pytest

from consensus.crypto.signing import key_id, parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.messages import FrameType, frame
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.receipts import DONE, ReceiptCode
from node.replica.effects import PeerId
from node.replica.key_binding import BoundKeys, bind_keys
from node.replica.membership import EPOCH_MS_MIN, NextKeys, SetVote
from node.replica.mempool import ActionBody, AnyOperation, sign_action
from tests.harness.craps_cluster import CRAPS, CrapsCluster

JOINER = 4
SMALL_ORDER_POINT = bytes(32)


def play_more_rolls(table: CrapsCluster, rolls: int = 1) -> None:
    table.play(len(table.rolls) + rolls, limit_ms=300_000)


def inject_action(table: CrapsCluster, signer: int, player: int, operation: AnyOperation) -> None:
    """Send hosts 0 to 2 an action for `player`, signed with the key of `signer`."""
    key, network = table._keys[signer][1], table.network
    seq = table.replicas[1].final.game.accounts[player].seq + 1
    action = sign_action(key, table.chain_id, player, seq, [operation])
    for index in range(3):
        batch = [(PeerId(signer), frame(FrameType.ACTION, action.envelope))]
        network.perform(index, table.replicas[index].receive(batch, network.clock(index)))


@pytest.mark.slow
def test_second_joiner_with_same_consensus_key_is_refused_as_duplicate() -> None:
    table = CrapsCluster(4, seed=2, newcomers=2)
    first, second = table.newcomers
    public = first.consensus_key, second.dealing_key
    keys = BoundKeys(*public, bind_keys(table.key_of(JOINER + 1), *public))
    table.newcomers[1] = msgspec.structs.replace(second, keys=keys, next_keys=keys)
    table._keys[JOINER + 1] = table._keys[JOINER][0], table.key_of(JOINER + 1)
    assert table.submit_and_wait(0, table.approval_of(JOINER + 1)) == DONE
    table.join(JOINER)
    assert (
        table.submit_and_wait(1, table.approval_of(JOINER + 1)).code == ReceiptCode.DUPLICATE_MEMBER
    )
    play_more_rolls(table)
    table.settle()


@pytest.mark.slow
def test_validator_with_unusable_share_encryption_key_blocks_no_roll_and_convicts_nobody() -> None:
    """Shares cannot be encrypted to a small-order point, so dealers publish them instead."""
    table = CrapsCluster(4, seed=3, newcomers=1, damaged=[JOINER])
    play_more_rolls(table)
    public = table.newcomers[0].consensus_key, SMALL_ORDER_POINT
    keys = BoundKeys(*public, bind_keys(table.key_of(JOINER), *public))
    table.newcomers[0] = msgspec.structs.replace(table.newcomers[0], keys=keys, next_keys=keys)
    table.join(JOINER)
    # Drop the joiner's own actions, which would register valid keys for the next epoch.
    table.network.should_drop = lambda sender, _to, data: (
        sender == JOINER and data[0] == FrameType.ACTION
    )
    inject_action(table, JOINER, JOINER, SetVote(1))
    table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
    assert JOINER in table.validator_slots
    assert table.replicas[0].final.membership.members[JOINER].dealing_key == SMALL_ORDER_POINT
    play_more_rolls(table, rolls=3)
    assert not any(member.offence for member in table.replicas[0].final.membership.members)


@pytest.mark.slow
def test_attacker_cannot_register_another_members_next_keys_first() -> None:
    table = CrapsCluster(5, seed=5, damaged=[3])
    network, intercepted = table.network, list[NextKeys]()

    def intercept_keys(sender: int, _to: int, data: bytes) -> bool:
        if sender != 0 or data[0] != FrameType.ACTION:
            # Drop the victim's proposals too, so that the attacker is first in any block order.
            return sender == 0 and bool(intercepted)
        body = decode_as(parse_envelope(data[1:]).payload, ActionBody)
        intercepted.extend(
            operation for operation in body.operations if isinstance(operation, NextKeys)
        )
        return bool(intercepted)

    network.should_drop = intercept_keys
    assert table.submit_and_wait(0, CreateSession(CRAPS)).code == ReceiptCode.DONE
    table.submit(0, Sit(0))  # this action also registers player 0's next keys
    inject_action(table, 3, 3, intercepted[0])
    network.run(network.now_ms + 2_000)
    assert table.replicas[1].final.game.seqs()[3] == 1
    attacker = table.replicas[1].final.membership.members[3]
    assert attacker.next_keys == attacker.keys
    network.should_drop = None
    network.crash(3)  # Its unmodified node has not signed the injected action.
    play_more_rolls(table)
    table.change_vote(2, 0)
    table.run_until(lambda: table.replicas[0].final.membership.epoch == 1)
    assert table.replicas[0].final.membership.members[0].keys == intercepted[0].keys
    assert table.replicas[0].is_validator


@pytest.mark.slow
def test_approval_submitted_during_partition_counts_after_partition_heals() -> None:
    """The member that received the join request is partitioned before its approval is sent."""
    table = CrapsCluster(4, seed=6, newcomers=1)
    play_more_rolls(table)
    network = table.network
    network.partition([0, JOINER], [1, 2, 3])
    table.submit(0, table.admission_of(JOINER))
    for validator in (1, 2):
        assert table.submit_and_wait(validator, table.admission_of(JOINER)) == DONE
    play_more_rolls(table)
    kid = key_id(table.identity_of(JOINER))
    behind, ahead = (table.replicas[i].final for i in (0, 1))
    assert behind.height < ahead.height
    assert ahead.membership.slot_of(kid) is None
    network.heal()
    network.run(network.now_ms + 5_000)
    assert table.replicas[0].final.membership.slot_of(kid) == JOINER
    network.boot(JOINER)
    play_more_rolls(table)
    table.change_vote(JOINER, 1)
    play_more_rolls(table)
    table.settle()


@pytest.mark.slow
def test_joiner_survives_partitions_during_catch_up_and_while_becoming_validator() -> None:
    table = CrapsCluster(4, seed=7, newcomers=1)
    play_more_rolls(table)
    network = table.network
    table.submit_and_wait(0, table.admission_of(JOINER))
    for validator in (1, 2):
        assert table.submit_and_wait(validator, table.approval_of(JOINER)) == DONE
    network.partition([0, JOINER], [1, 2, 3])
    network.boot(JOINER)
    play_more_rolls(table)
    assert table.replicas[JOINER].final.height <= table.replicas[0].final.height
    assert table.replicas[0].final.height < table.replicas[1].final.height
    network.heal()
    network.run(network.now_ms + 5_000)
    assert table.replicas[JOINER].player == JOINER
    # Only the joiner's vote request gets through, so it becomes a validator without seeing it.
    network.partition([JOINER], [0, 1, 2, 3])
    inject_action(table, JOINER, JOINER, SetVote(1))
    network.run(network.now_ms + 2_000)
    assert JOINER in table.validator_slots
    assert not table.replicas[JOINER].is_validator
    play_more_rolls(table)
    # With two of five validators partitioned, nothing is finalized, but nothing is lost.
    network.partition([0, JOINER], [1, 2, 3])
    network.run(network.now_ms + 1_000)
    height = table.replicas[1].final.height
    table.submit(1, PlaceBet(0, CrapsBet.FIELD, 0, 5))
    network.run(network.now_ms + 30_000)
    assert table.replicas[1].final.height == height
    network.heal()
    play_more_rolls(table, rolls=2)
    assert table.replicas[JOINER].is_validator
    table.settle()
