"""Worker process that runs one PySyncObj node and its clients for `bench.commit`.

Without a journal, a node counts operations of 100 bytes in memory. With one, it applies our game
rules to the same bets as BitCraps, but computes no state root and takes no snapshots.
"""

import itertools
import logging
import queue
import sys
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, override

from msgspec.structs import astuple
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated
from pysyncobj.journal import FileJournal
from pysyncobj.transport import TCPTransport

from bench.clients import Clients, Done
from bench.commit_node import SESSIONS
from bench.commit_workloads import WORKLOADS
from bench.processes import read_line, send_reply
from bench.table import PARAMS
from node.game.operations import CreateSession, PlaceBet, Reduce, Sit, TakeDown
from node.game.registry import CRAPS
from node.game.state import GameState
from node.system import sync_data

OPERATION_BYTES = 100
TICK_SECONDS = 0.001
BATCH_SECONDS = 0.002
"""PySyncObj's default of 100 ms would make it many times slower."""
HEARTBEAT_SECONDS = 0.1
"""PySyncObj's default. Without batches, no entry waits for it."""
BLOCK_OPERATIONS = 1_000
"""The rules limit the operations in a block, so the game starts a new one after this many."""
JOURNAL_PAGES, PAGE_BYTES = 4_096, 4_096
"""Room for the bets of several seconds. The journal grows if it needs more."""
OPERATION_TYPES = (PlaceBet, Reduce, TakeDown)
Bet = tuple[int, int, tuple[int, ...]]
"""A player, an index into `OPERATION_TYPES`, and the fields. Plain tuples pickle fastest."""


class CountingMachine(SyncObj):  # type: ignore[misc]  # the library has no types
    """Minimal replicated state machine that counts operations."""

    def __init__(self, me: str, others: list[str], conf: SyncObjConf) -> None:
        super().__init__(me, others, conf)
        self.applied = 0

    def make_sources(self, config: dict[str, Any]) -> list[Iterator[object]]:
        """Return the operations of each of this node's clients."""
        return [itertools.repeat(bytes(OPERATION_BYTES)) for _ in range(config["clients"])]

    @replicated  # type: ignore[untyped-decorator]
    def apply_operation(self, _operation: bytes) -> bool:
        """Count one operation and accept it."""
        self.applied += 1
        return True


class SyncingTransport(TCPTransport):  # type: ignore[misc]
    """Syncs the journal before a node sends or confirms new entries. PySyncObj itself does not."""

    def __init__(self, machine: SyncObj, me: object, others: object) -> None:
        super().__init__(machine, me, others)
        self._journal = machine._SyncObj__raftLog  # noqa: SLF001  (it has no public name)
        self._synced_entry: object = None

    @override
    def send(self, node: object, message: dict[str, Any]) -> object:
        is_about_entries = message["type"] in {"append_entries", "next_node_idx"}
        # An entry that was written again is another object, although it has the same index.
        if is_about_entries and (entry := self._journal[-1]) is not self._synced_entry:
            self._journal.flush()
            self._synced_entry = entry
        return super().send(node, message)


class GameMachine(SyncObj):  # type: ignore[misc]
    """Our game as a durable state machine, with all players seated in all sessions."""

    def __init__(self, me: str, others: list[str], conf: SyncObjConf) -> None:
        super().__init__(me, others, conf, transportClass=SyncingTransport)
        self._applied = 0
        players = len(others) + 1
        self._game = GameState.genesis(PARAMS, players)
        self._game.begin_block(1, 1, can_close=False)
        for session in range(SESSIONS):
            self._game.apply(0, CreateSession(CRAPS), 0)
            for player in range(players):
                self._game.apply(player, Sit(session), 0)

    def make_sources(self, config: dict[str, Any]) -> list[Iterator[object]]:
        """Return the bets of each of this node's clients."""
        me, rules = config["me"], self._game.session_in(0).rules
        return [
            ((me, OPERATION_TYPES.index(type(each)), astuple(each)) for each in source)
            for source in WORKLOADS[config["workload"]](config["clients"], rules, me)
        ]

    @replicated  # type: ignore[untyped-decorator]
    def apply_operation(self, bet: Bet) -> bool:
        """Apply one bet, and return True if the rules accept it."""
        game, index = self._game, self._applied % BLOCK_OPERATIONS
        self._applied += 1
        if index == 0:
            game.begin_block(game.height + 1, game.time_ms + 1, can_close=False)
        player, kind, fields = bet
        return not game.apply(player, OPERATION_TYPES[kind](*fields), index).code


def preallocate_journal(path: Path) -> None:
    """Create a journal whose disk blocks exist, like ours. A growing file is slower to sync."""
    FileJournal(str(path))._destroy()  # noqa: SLF001  (it only closes the file)
    with path.open("ab", buffering=0) as file:
        for _ in range(JOURNAL_PAGES):
            file.write(bytes(PAGE_BYTES))
        sync_data(file.fileno())


def make_machine(config: dict[str, Any]) -> CountingMachine | GameMachine:
    """Start this node. Node 0 leads, because the others wait far longer to call an election."""
    others = list(config["addresses"])
    me = others.pop(config["me"])
    election_s = 60 if config["me"] else 0.4
    conf = SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=config["is_batched"],
        appendEntriesPeriod=BATCH_SECONDS if config["is_batched"] else HEARTBEAT_SECONDS,
        raftMinTimeout=election_s,
        raftMaxTimeout=1.1 * election_s,
        connectionTimeout=180,
        connectionRetryTime=0.05,
    )
    if config["journal"] is None:
        return CountingMachine(me, others, conf)
    preallocate_journal(Path(config["journal"]))
    conf.journalFile = config["journal"]
    # Compaction would delete entries from the journal, which is the only durable copy.
    conf.logCompactionMinEntries = conf.logCompactionMinTime = sys.maxsize
    return GameMachine(me, others, conf)


def main() -> None:
    """Execute phases until input ends. The node also ticks between phases, to serve its peers."""
    # PySyncObj logs an alarm whenever its leader resends entries, although they are unchanged.
    # Keep that logging out of the measurement.
    logging.disable()
    config: dict[str, Any] = read_line()
    machine = make_machine(config)
    tick = partial(machine.doTick, TICK_SECONDS)

    def submit(operation: object, done: Done) -> None:
        def on_result(is_accepted: bool, error: int) -> None:
            done(error == FAIL_REASON.SUCCESS and is_accepted)

        machine.apply_operation(operation, callback=on_result)

    clients = Clients(submit, machine.make_sources(config))
    phases: queue.SimpleQueue[Any] = queue.SimpleQueue()
    threading.Thread(target=read_phases, args=(phases,), daemon=True).start()
    while True:
        tick()
        if phases.empty():
            continue
        phase = phases.get()
        if phase is None:
            break
        if phase["phase"] == "ready":
            while not machine.isReady():
                tick()
            send_reply("ready")
        else:
            cpu_s = clients.run_blocking(tick, time.process_time, phase["warm_s"], phase["seconds"])
            send_reply({**clients.results(), "cpu_s": cpu_s})
    machine.destroy()


def read_phases(phases: queue.SimpleQueue[Any]) -> None:
    """Put each phase from the parent process on the queue, then None at end of input."""
    while phase := read_line():
        phases.put(phase)
    phases.put(None)


if __name__ == "__main__":
    main()
