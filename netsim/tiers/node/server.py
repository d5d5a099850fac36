"""Unattended servers in the node tier: their command lines, their operator and their visitors.

Each node runs `bitcraps host --unattended` or `bitcraps join --unattended`, from the parsing of its
options on. The operator does only what docs/how-to/run-a-server.md tells an operator to do.
"""

import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, NoReturn, override
from unittest.mock import patch

import click
import trio

from netsim.checkers.consent import Founding
from netsim.checkers.invariants import InvariantViolationError, quorum_of
from netsim.cluster.players import Behavior
from netsim.model.virtual_sockets import address_of
from netsim.tiers.node import buttons
from netsim.tiers.node.balancer import HEALTH_PORT, PUBLIC_NAME
from netsim.tiers.node.computer import App, Computer
from netsim.tiers.node.guests import PhoneGuest
from netsim.tiers.node.party import Party, Press
from netsim.tiers.node.phone import Phone
from netsim.tiers.node.players import LOOK_SECONDS, Player
from netsim.tiers.node.screens import node_serving
from node import system
from node.app.servers import Servers
from node.cli import lobby, run_options
from node.control import local_socket, requests as control
from node.errors import OperatorError
from node.game.params import GameParams
from node.game.registry import valid_rules
from node.group.cluster import CLUSTER_SECRET_FILE, SECRET_CHARS_MIN
from node.lifecycle.node import Node
from node.lifecycle.open_table import MakeRuntime
from node.results.report import StandingsReport
from node.runtime.runtime import ProtocolRuntime
from node.settings.table_rules import inherited_rules
from node.storage.files import write_file
from node.storage.internet import InternetOptions
from node.watched import Watched
from node.web.guests import public_check
from transport.broker.session import BrokerError

LINK_PORT = 8777
GAMES_KEPT = 2
"""The value of `--keep-games`. It is low, so that a short run deletes a game."""
ATTENDANCE_LOOKS = 8
"""A node must know of a phone once that has been connected for this many looks in a row.

That is longer than a dead link or socket goes unnoticed.
"""
_CODE = re.compile("#invite=([0-9a-f]+)")
_INVITE = re.compile(r"with this invite: (\S+)")


@dataclass(slots=True)
class _Command:
    """One start of a server's command.

    Attributes:
        on_output: Gets what the command prints.
        main: Its asynchronous part, once the options have been parsed.
        app: Its node and its page, once they exist.
    """

    make_runtime: MakeRuntime
    on_output: Callable[[str], None]
    main: Callable[[], Awaitable[None]] | None = None
    app: Watched[App | None] = field(default_factory=lambda: Watched(None))


_COMMAND: ContextVar[_Command] = ContextVar("command")


@contextmanager
def simulated_commands() -> Iterator[None]:
    """Let `Operator.program` run commands as tasks, within this context.

    A command then has no signals and no standard streams. Its control socket is a loopback port, as
    on Windows. The check of its public address fails, because the balancer has no TLS.
    """
    echo, create_node, create_servers = click.echo, Node.__init__, Servers.__init__

    def keep_main(main: Callable[[], Awaitable[None]], **_options: object) -> None:
        _COMMAND.get().main = main

    def keep_output(message: str = "", **options: Any) -> None:  # noqa: ANN401
        if (command := _COMMAND.get(None)) is None:
            echo(message, **options)
        else:
            command.on_output(message)

    def observe_node(node: Node, *arguments: Any) -> None:  # noqa: ANN401
        create_node(node, *arguments, make_runtime=_COMMAND.get().make_runtime)

    def keep_app(servers: Servers, node: Node, nursery: trio.Nursery) -> None:
        create_servers(servers, node, nursery)
        _COMMAND.get().app.set(App(node, servers.page))

    def refuse_tls(_url: object) -> NoReturn:
        raise BrokerError("the simulated balancer has no TLS")

    with (
        patch.object(lobby, "run_until_ended", keep_main),
        patch.object(run_options, "start_stderr_log", lambda _level, **_options: None),
        patch.object(click, "echo", keep_output),
        patch.object(Node, "__init__", observe_node),
        patch.object(Servers, "__init__", keep_app),
        patch.object(system, "spare_parents", list),
        patch.object(local_socket, "AF_UNIX", None),
        patch.object(public_check, "dial_broker", refuse_tls),
    ):
        yield


def _table_options(params: GameParams) -> list[str]:
    rules = valid_rules(params)
    changed = (f"--rule={text}" for text in inherited_rules(params, rules, rules.name, ()))
    return [f"--game={rules.name}", f"--buy-in={params.buy_in}", f"--bank={params.bank}", *changed]


class Operator(Player):
    """The operator of one unattended server. Node 0 is the host, and the others join it."""

    def __init__(self, party: Party, computer: Computer, behavior: Behavior) -> None:
        """Create the operator, who never bets."""
        super().__init__(party, computer, behavior)
        self.has_looked = True
        self.qr_code = party.public_link

    @override
    async def set_up(self) -> None:
        """In a cluster, copy the secret to the computer. Then wait for the host's invite."""
        if len(self._party.computers) > 1:
            path = self.computer.data_dir.root / CLUSTER_SECRET_FILE
            write_file(path, b"s" * SECRET_CHARS_MIN, replace=False)
        if self.computer.index:
            await self._party.cluster_invite.wait_for(bool)

    @asynccontextmanager
    @override
    async def program(
        self, internet: InternetOptions, make_runtime: MakeRuntime
    ) -> AsyncIterator[App]:
        """Run the server's command, which is the same at every start.

        Raises:
            InvariantViolationError: The command has ended by itself.
        """
        _COMMAND.set(command := _Command(make_runtime, self._read_output))
        role = lobby.join if self.computer.index else lobby.host
        with role.make_context(role.name, self._arguments()) as context:
            role.invoke(context)

        async def serve() -> None:
            assert command.main is not None, "the command has raised no error"
            await command.main()
            await trio.lowlevel.checkpoint_if_cancelled()
            raise InvariantViolationError(f"exited: the server of node {self.computer.index}")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            app = await command.app.wait_for(bool)
            assert app is not None, "it was awaited"
            yield app
            nursery.cancel_scope.cancel()

    def _arguments(self) -> list[str]:
        party, index = self._party, self.computer.index
        first = [party.cluster_invite.value] if index else _table_options(party.scenario.params)
        return [
            *first, "--unattended", "--exit-on-eof", f"--data={self.computer.data_dir.root}",
            f"--public-url=https://{PUBLIC_NAME}", f"--trusted-proxy={address_of(0)}/16",
            f"--listen={address_of(index)}:{LINK_PORT}", f"--keep-games={GAMES_KEPT}",
            f"--metrics={address_of(index)}:{HEALTH_PORT}",
        ]  # fmt: skip

    def _read_output(self, text: str) -> None:
        """Take the invite and the phones' link from the output. Nobody resets that link."""
        party = self._party
        if not self.computer.is_running:
            return
        if (invite := _INVITE.search(text)) and not party.cluster_invite.value:
            party.cluster_invite.set(invite[1])
        if code := _CODE.search(text):
            if party.public_link.value not in {None, (PUBLIC_NAME, code[1])}:
                raise InvariantViolationError(
                    f"server: node {self.computer.index} prints another link than before"
                )
            party.public_link.set((PUBLIC_NAME, code[1]))

    @override
    async def run(self) -> None:
        """Carry out `end-game` faults, and continue by hand if the quorum is permanently lost."""
        while True:
            await trio.sleep(LOOK_SECONDS)
            with suppress(OperatorError):
                if (press := await self._choose()) is not None:
                    await self._press(press)

    @override
    async def standings(self) -> StandingsReport:
        """Return the standings. A server has no result to confirm."""
        return await self.computer.call(control.GetStandings())

    @override
    async def reject_a_result(self) -> None:
        """Do nothing."""

    @override
    async def _choose(self) -> Press | None:
        if (runtime := self.computer.runtime) is None:
            return None
        party, table = self._party, self._party.tables.of(runtime)
        if party.is_healed and self._has_lost_quorum(runtime):
            return await self._choose_continue() if self._has_waited_too_long(table) else None
        # The operator ends a game at one node, and the others must follow.
        is_validator = runtime.replica.player in runtime.replica.final.membership.validator_slots
        is_open = table.ended_by is None or party.computers[table.ended_by].is_lost
        if table in party.ending and is_open and is_validator:
            table.ended_by = self.computer.index
        if table.ended_by != self.computer.index:
            return None
        view = await self.computer.call(control.GetView())
        approvers = next((m.approvers for m in view.motions if m.kind == "end_game"), ())
        return None if view.ended or view.me in approvers else buttons.END_GAME

    def _has_lost_quorum(self, runtime: ProtocolRuntime) -> bool:
        """Return True if the table cannot play, or start its next game, without lost computers."""
        membership, hosts = runtime.replica.final.membership, self._party.tables.of(runtime).hosts
        slots = membership.computer_slots if membership.has_ended else membership.validator_slots
        remaining = sum(not self._party.computers[hosts[slot]].is_lost for slot in slots)
        return remaining < quorum_of(len(slots))

    async def _choose_continue(self) -> Press | None:
        """Return the request of the command `continue`, or of `new game` if a roll is held."""
        view = await self.computer.call(control.GetView())
        game = view.next_game
        if view.offer or not game.is_possible or (game.has_agreed and not game.must_confirm):
            return None
        request = control.NextGame(
            "new" if game.is_roll_held else "continue", game.shown, game.without
        )
        warns = buttons.warns_of_lost_bets(view, game.without)
        click = Founding(game.computers, game.without, not game.is_roll_held, warns=warns)
        button = "give-up-roll" if game.is_roll_held else "continue"
        return Press(button, request.action.capitalize(), request, founds=click)


class Visitor(PhoneGuest):
    """The person at a phone that has the link of an unattended server."""

    @override
    async def _start_games(self, phone: Phone) -> None:
        """Tap Start or Again at intervals. After healing, tap only if no countdown is owed.

        A server owes one to a phone in its lobby, and to the players of a finished match.
        """
        party, rng = self._party, self._behavior.rng
        while True:
            await trio.sleep(LOOK_SECONDS)
            view = phone.view if phone.document else {}
            start = (view["next_game"] if view else phone.lobby).get("phone_start")
            if not start:
                continue
            has_finished = view and view["me"] >= 0 and view.get("match", {}).get("is_over")
            must_ask = view and not has_finished and start.get("seconds") is None
            if must_ask or (not party.is_healed and rng.random() < buttons.SOMETIMES):
                await self._tap(phone, "again" if view else "start-by-phone", start["id"])

    @override
    async def _watch_service(self, phone: Phone) -> None:
        """Note for each node when it must have known that this player was connected."""
        tables, looks = self._party.tables, Counter[tuple[int, ProtocolRuntime]]()
        while True:
            await trio.sleep(LOOK_SECONDS)
            looks = Counter({each: looks[each] + 1 for each in self._nodes_in_touch(phone)})
            for (host, runtime), count in looks.items():
                if count > ATTENDANCE_LOOKS:
                    since_ms = tables.now_ms() - round(1_000 * LOOK_SECONDS * ATTENDANCE_LOOKS)
                    tables.of(runtime).abandonment.see_player(host, since_ms)

    def _nodes_in_touch(self, phone: Phone) -> Iterator[tuple[int, ProtocolRuntime]]:
        """Yield the node at which the phone has a seat, and those that are linked to that one."""
        if not phone.document or phone.view["me"] < 0:
            return
        party, own = self._party, node_serving(phone)
        at_table = {
            host: runtime
            for host, runtime in party.tables.hosts.runtimes().items()
            if runtime.table.chain_id.hex() == phone.document["chain"]
            if not party.computers[host].process.blocked_until_us
        }
        cuts = [{*pair} for pair in party.cuts()]
        if own not in at_table or {self.host, own} in cuts:
            return
        for host, runtime in at_table.items():
            is_linked = runtime.mesh.is_up(party.tables.of(runtime).hosts.index(own))
            if host == own or (is_linked and {host, own} not in cuts):
                yield host, runtime
