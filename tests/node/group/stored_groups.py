"""Nodes that start with a group's tables and results already in their data directories."""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from node.control.control import Control
from node.control.requests import NextGame
from node.game.params import GameParams, encode_params
from node.game.versions import NEWEST_RULES
from node.group.roster import Entry, Roster, save_roster
from node.lifecycle.node import Node, NodeOptions
from node.lifecycle.open_table import OpenTable
from node.replica.genesis import build_descriptor
from node.results.result_store import ResultStore, Source
from node.results.summary import PlayerResult, Result, Status, Summary
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_accept
from tests.harness.ports import address_at, free_ports
from tests.node.nodes import run_node

GROUP = b"friday's group 1"
NAMES = ("Carla", "Anna", "Ben", "Guest", "Troll", "Stranger")
# The smaller key dials at once, so the returning player has the smallest.
KEYS = dict(
    zip(
        NAMES,
        sorted((Keys(bytes([i]) * 32) for i in range(6)), key=lambda k: k.identity.public_key),
        strict=True,
    )
)
OTHER_CHAIN = bytes([7]) * 32
BUY_IN = GameParams().buy_in


def identity(name: str) -> bytes:
    return KEYS[name].identity.public_key


def group_table(
    ports: Mapping[str, int],
    *,
    validators: int | None = None,
    keeps_stacks: bool = True,
    params: GameParams | None = None,
) -> Table:
    """Return a new table of the group. The first `validators` of the players in `ports` vote."""
    descriptor = build_descriptor(
        "friday", os.urandom(16), [member_of(KEYS[name], name) for name in ports],
        encode_params(params or GameParams()), validators, group=GROUP, keeps_stacks=keeps_stacks,
    )  # fmt: skip
    names = [member.nickname for member in descriptor.members]
    accepts = tuple(sign_accept(KEYS[name], descriptor) for name in names)
    return Table(descriptor, accepts, tuple((str(address_at(ports[name])),) for name in names))


def earlier_results(directory: Path, owner: str, carla_stack: int = 8_400) -> ResultStore:
    """Store the result of an earlier game that had a guest, and from which Troll was removed."""
    players = tuple(
        PlayerResult(
            identity(name),
            name,
            int(name == "Guest"),
            int(name == "Troll"),
            carla_stack,
            carla_stack,
        )
        for name in NAMES[:-1]
    )
    summary = Summary(
        group=GROUP, chain_id=OTHER_CHAIN, name="friday", rules_version=NEWEST_RULES, height=9,
        time_ms=1, status=Status.ENDED, founders=(), validators=(), bank_opening=0, bank_closing=0,
        on_hold=0, players=players,
    )  # fmt: skip
    results = ResultStore(directory, identity(owner))
    assert results.add(Result(summary, b""), Source.OWN)
    return results


class Group:
    """Starts the nodes of one test, each in its own data directory."""

    def __init__(self, root: Path, nursery: trio.Nursery) -> None:
        self.root, self.nursery = root, nursery
        self.nodes: dict[str, Node] = {}
        self._exited: dict[str, trio.Event] = {}
        self.ports = dict(zip(NAMES, free_ports(len(NAMES)), strict=True))

    def table(self, *names: str, validators: int | None = None) -> Table:
        return group_table({name: self.ports[name] for name in names}, validators=validators)

    def data_dir(self, name: str, carla_stack: int = 8_400) -> DataDir:
        data_dir = DataDir(self.root / name)
        if not data_dir.root.exists():
            data_dir.root.mkdir()
            earlier_results(data_dir.results, name, carla_stack)
            friends = (Entry(identity(other), other) for other in NAMES[:3] if other != name)
            save_roster(data_dir.roster(GROUP), Roster(tuple(friends)))
        return data_dir

    async def start(self, name: str, table: Table, carla_stack: int = 8_400) -> OpenTable:
        data_dir = self.data_dir(name, carla_stack)
        exited = self._exited[name] = trio.Event()
        # A founder without a vote would otherwise ask for one as soon as its node runs.
        options = NodeOptions(
            votes=table.slot_of(identity(name)) in {None, *table.descriptor.validators}
        )

        async def run(task_status: trio.TaskStatus[Node]) -> None:
            await run_node(data_dir, table, KEYS[name], options=options, task_status=task_status)
            exited.set()

        self.nodes[name] = await self.nursery.start(run)
        return await self.nodes[name].at_table()

    async def stop(self, name: str) -> None:
        self.nodes[name].go_home()
        await self._exited[name].wait()

    async def next_table(self, name: str, closing: OpenTable) -> OpenTable:
        await closing.runtime.ended.wait()
        return await self.nodes[name].at_table()

    async def press_continue(self, name: str) -> None:
        await Control(self.nodes[name]).call(NextGame())


@asynccontextmanager
async def running_group(root: Path) -> AsyncIterator[Group]:
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            yield Group(root, nursery)
            nursery.cancel_scope.cancel()
