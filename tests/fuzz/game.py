"""One short simulated game, from which the seeds of frames, proofs and recordings come."""

from collections.abc import Callable
from functools import cache
from typing import Any

from consensus.crypto.signing import Signer
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.receipts import DONE
from node.game.registry import CRAPS
from node.recording.recorder import EntryValues, RecordedReplica
from node.replica.replica import Replica
from tests.node.signed_table import SignedTable

REPLICA_INPUTS = ("start", "peer_up", "peer_down", "receive", "entropy", "handle_deadline")


class _InputLog:
    """Passes calls on to a replica, and keeps the method name and arguments of each input."""

    def __init__(self, replica: Replica, inputs: list[tuple[str, tuple[Any, ...]]]) -> None:
        self._replica, self._inputs = replica, inputs

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._replica, name)

        def log_and_call(*arguments: object, **options: object) -> object:
            self._inputs.append((name, arguments))
            return attribute(*arguments, **options)

        return log_and_call if name in REPLICA_INPUTS else attribute


class Game(SignedTable):
    """Four validators play one roll, after which one of them gives up its vote.

    Attributes:
        inputs: All inputs of node 0, which only watches.
        recording: The flight recorder's entries for node 1, up to the end of the roll.
        report: The recorder's summary of those entries.
    """

    def __init__(self) -> None:
        self.inputs: list[tuple[str, tuple[Any, ...]]] = []
        self.recording: list[EntryValues] = []
        log_inputs: Callable[[Any], Any] = lambda context: _InputLog(context.node, self.inputs)  # noqa: E731
        super().__init__(adversaries={0: log_inputs}, begin=False)
        self.on_record = lambda host, entry: self.recording.append(entry) if host == 1 else None
        self.begin()
        self.submit(1, CreateSession(CRAPS), Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10))
        assert self.submit_and_wait(1, PlaceBet(0, CrapsBet.FIELD, 0, 5)) == DONE
        self.network.run(self.network.now_ms + self.params.betting_min_ms)
        self.submit(1, Ready(0), Roll(0))
        self.run_until(lambda: bool(self.rolls))
        self.recording, self.on_record = self.recording.copy(), lambda *_: None
        recorded = self.replicas[1]
        assert isinstance(recorded, RecordedReplica)
        self.report = recorded.tape.encode_reports()
        self.change_vote(3, 0)
        self.settle()

    def keys_of(self, slot: int) -> tuple[Signer, Signer]:
        """Return a member's consensus key and identity key."""
        return self._keys[slot]


played_game = cache(Game)
