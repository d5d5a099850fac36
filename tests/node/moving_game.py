"""A simulated craps game that moves from table to table. Each host has the slot of its number."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import cache
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import key_id, parse_envelope, verify
from consensus.encoding import digest
from consensus.protocol.messages import FrameType, VoteKind, parse_vote
from netsim.cluster.genesis import build_signed_table, member_keys
from netsim.model.host import Disk
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import encode_params
from node.group.stored_tables import store_new_table
from node.proofs.checkpoint import Checkpoint, own_checkpoint
from node.recording.recorder import EntryValues, RecordedReplica, RecordingTape
from node.replica.effects import StateSyncCompleted, Submission
from node.replica.genesis import build_descriptor
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.replica.mempool import AnyOperation
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.runtime.runtime import replica_setup
from node.storage.config import DataDir
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.table_file import Table, member_of, sign_accept
from tests.harness.craps_cluster import CRAPS, LAN, SCRIPTED_PARAMS
from tests.harness.scripted_network import ScriptedNetwork
from tests.node.signed_table import write_data_dir

NAMES = ("anna", "ben", "carla")
ANNA, BEN, CARLA = range(3)
KEYS = member_keys(digest("moving", name.encode()) for name in NAMES)
PARAMS = replace(SCRIPTED_PARAMS, betting_min_ms=0)
FIELD = PlaceBet(0, CrapsBet.FIELD, 0, 5)
PLAY_ATTEMPTS_MAX = 200
_verify = cache(verify)


class MovingGame:
    """One table of the game. At the first, all three sit, and Ben has the dice and a line bet."""

    def __init__(self, table: Table | None = None, earlier: MovingGame | None = None) -> None:
        self.table = table or build_signed_table(KEYS, encode_params(PARAMS), nicknames=NAMES)
        self.earlier = earlier
        self.replicas: dict[int, Replica] = {}
        self.recordings = defaultdict[int, list[EntryValues]](list)
        self.synced: list[int] = []
        self.network = ScriptedNetwork(1, len(KEYS), self._boot, links=LAN, observe=self._observe)
        self.network.run(earlier.network.now_ms if earlier else 0)
        for member in self.table.descriptor.members:
            self.network.boot(NAMES.index(member.nickname))
        if earlier is None:
            self.act(BEN, CreateSession(CRAPS), Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10))
            self.act(ANNA, Sit(0))
            self.act(CARLA, Sit(0))

    def _boot(self, host: int, disk: Disk) -> Replica:
        setup = replace(
            replica_setup(self.table, KEYS[host]), verify=_verify, stopwatch=Stopwatch()
        )
        tape = RecordingTape(self.recordings[host].append)
        replica = RecordedReplica(tape, setup, disk.load(), disk.block, disk.signing_floor)
        self.replicas[host] = replica
        return replica

    def _observe(self, host: int, effect: object) -> None:
        if isinstance(effect, StateSyncCompleted):
            self.synced.append(host)
            self.network.at(self.network.now_ms + 1, lambda: self.restart(host))

    def restart(self, host: int) -> None:
        self.network.perform(host, self.replicas[host].flush())
        self.network.crash(host)
        self.network.boot(host)

    def wait(self, ms: int = 1_000) -> None:
        self.network.run(self.network.now_ms + ms)

    def act(self, host: int, *operations: AnyOperation) -> None:
        batch = [Submission(ticket, operation) for ticket, operation in enumerate(operations)]
        self.network.perform(host, self.replicas[host].submit(batch, self.network.clock(host)))
        self.wait()

    def roll(self) -> None:
        self.wait()
        for host in self.replicas:
            self.act(host, Ready(0))
        self.act(BEN, Roll(0))

    def lose_votes(self, kind: VoteKind, when: Callable[[ChainState], object]) -> None:
        """Silence Anna from her first vote of `kind` at which `when` holds for her newest state."""
        is_silent = False

        def is_lost(sender: int, _receiver: int, data: bytes) -> bool:
            nonlocal is_silent
            if sender == ANNA and data[0] == FrameType.VOTE and when(self.replicas[ANNA].notarized):
                is_silent |= parse_vote(parse_envelope(data[1:]).payload).kind == kind
            return sender == ANNA and is_silent

        self.network.should_drop = is_lost

    def checkpoint(self) -> Checkpoint:
        checkpoint = own_checkpoint(self.table, self.replicas[BEN])
        assert checkpoint is not None
        return checkpoint

    def move(
        self, *founders: int, barred: Sequence[int] = (), checkpoint: Checkpoint | None = None
    ) -> MovingGame:
        """Return the next table, which has no block yet. It starts from Ben's checkpoint."""
        checkpoint = checkpoint or self.checkpoint()
        members = [member_of(KEYS[host], NAMES[host]) for host in founders]
        ids = tuple(key_id(KEYS[host].identity.public_key) for host in barred)
        draft = build_descriptor(
            "friday", bytes(16), members, encode_params(replace(PARAMS, barred=ids)),
            stacks={member.identity: 0 for member in members},
        )  # fmt: skip
        descriptor, _ = checkpoint.successor(draft)
        accepts = tuple(sign_accept(KEYS[host], descriptor) for host in founders)
        table = checkpoint.complete(Table(descriptor, accepts, ((),) * len(founders)))
        return MovingGame(table, self)

    def write(self, root: Path, host: int = BEN) -> Path:
        """Write a host's data directory with the tables that it has run, and return it."""
        if self.earlier is not None:
            self.earlier.write(root, host)
        if host in self.replicas:
            write_data_dir(root, self.table, self.network.hosts[host].disk.records)
        return root

    def write_for_node(self, root: Path, host: int = BEN) -> Path:
        """Like `write`, but a node with the host's keys can run the tables."""
        if self.earlier is not None:
            self.earlier.write_for_node(root, host)
        store_new_table(data_dir := DataDir(root), self.table)
        owner, directory = key_id(KEYS[host].identity.public_key), data_dir.require_current().root
        with closing(NodeJournal(directory, self.table.chain_id, owner)) as store:
            EncryptedJournal(store, KEYS[host]).append(self.network.hosts[host].disk.records)
        return root

    def play(self, rolls: int, *hosts: int) -> None:
        """Play rolls with a field bet of each of `hosts`, who must include Ben."""
        for before in range(self.rolls, self.rolls + rolls):
            for host in hosts:
                self.act(host, FIELD, PlaceBet(0, CrapsBet.PASS, 0, 5), Ready(0))
            for _ in range(PLAY_ATTEMPTS_MAX):
                for host in hosts:  # Only the shooter's call counts.
                    if self.rolls == before:
                        self.act(host, Roll(0))
            assert self.rolls == before + 1

    @property
    def rolls(self) -> int:
        session = self.replicas[BEN].final.game.sessions[0]
        return session.rolls if session else 0


def game_with_download(patch: pytest.MonkeyPatch) -> MovingGame:
    """Return a game of 12 rolls. Carla's node sees the first two, and downloads a later state.

    It then stores more snapshots than a store keeps. Her vote ends after the first roll.
    """
    patch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 5)
    patch.setattr("node.replica.state_sync.SYNC_LAG_BLOCKS", 10)
    game = MovingGame()
    game.play(1, ANNA, BEN, CARLA)
    game.act(CARLA, SetVote(0))
    game.wait(2 * EPOCH_MS_MIN)
    game.play(1, ANNA, BEN, CARLA)
    game.network.crash(CARLA)
    game.play(5, ANNA, BEN)
    game.network.boot(CARLA)
    game.wait(10_000)
    assert game.synced == [CARLA]
    game.play(5, ANNA, BEN, CARLA)
    return game
