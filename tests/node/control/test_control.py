"""The control socket: requests and events, limits and reconnection."""

import contextlib
import json
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio
import trio.testing

from node.app.requests import ROUTES
from node.control import control_socket as control_module
from node.control.control import Control, NodeAccess
from node.control.control_socket import (
    CLIENTS_MAX,
    FIRST_ANSWER_SECONDS,
    LINE_BYTES_MAX,
    REQUESTS_MAX,
    SOCKET_FILE,
    ControlClient,
    NoAnswerError,
    open_control,
    query_node,
)
from node.control.local_socket import connect_local, serve_local
from node.control.requests import (
    OPERATIONS_MAX,
    CloseTable,
    GetStatus,
    GetView,
    RemovePlayer,
    ResetInvite,
)
from node.errors import (
    NodeEndedError,
    NoTableError,
    OperatorError,
    TableClosedError,
)
from node.game.operations import CreateSession, PlaceBet, Ready, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.receipts import Receipt
from node.lifecycle.node import Node
from node.replica.effects import BlockExecuted, SubmissionResult
from node.runtime.events import EVENTS_MAX, BlockFinalized, EventsDropped, Halted
from node.runtime.runtime import ProtocolRuntime
from node.storage.config import DataDir
from tests.node.nodes import running_node, solo_client, solo_node
from tests.node.tables import make_table

PENDING = CreateSession(1)
"""An operation that the node accepts, and that stays pending at a `stalled_node`."""
SUBMIT_LINE = b'{"do":"Submit","with":{"operations":[%s]}}\n' % msgspec.json.encode(PENDING)


@contextlib.asynccontextmanager
async def stalled_node(data_dir: Path) -> AsyncIterator[Node]:
    """Run a node whose table has no quorum, and so finalizes nothing. Fail after 10 seconds."""
    params = GameParams(max_sessions=100, sessions_per_player=100, kb_per_minute=KB_PER_MINUTE_MAX)
    table, keys, _ = make_table(2, params=encode_params(params))
    with trio.fail_after(10):
        async with running_node(DataDir(data_dir), table, keys[0]) as node:
            yield node


def runtime_of(node: Node) -> ProtocolRuntime:
    assert node.table is not None
    return node.table.runtime


def submitted_count(node: Node) -> int:
    return runtime_of(node).counters.counts.submitted


class RawConnection:
    """A control socket connection that sends arbitrary bytes and reads one JSON line at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.stream = stream
        self._lines = control_module.LineReader(stream, 1 << 22)

    async def __call__(self, line: bytes) -> Any:
        await self.stream.send_all(line + b"\n")
        return await self.reply()

    async def reply(self) -> Any:
        line = await self._lines.next()
        return None if line is None else json.loads(line)


@contextlib.asynccontextmanager
async def raw_connection(data_dir: Path) -> AsyncIterator[RawConnection]:
    stream = await connect_local(data_dir / SOCKET_FILE)
    async with stream:
        yield RawConnection(stream)


# Requests and events


async def test_client_can_view_submit_and_wait_at_a_real_node(tmp_path: Path) -> None:
    async with solo_client(DataDir(tmp_path)) as client:
        assert (await client.view()).session == -1
        (result,) = await client.submit([CreateSession(1)])
        assert result == SubmissionResult(0, 1, Receipt(0, (0,)))
        await client.submit([Sit(0)])
        assert (await client.wait_for_view(lambda view: view.height > 1)).height == 2
        results = await client.submit([PlaceBet(0, 1, 0, 10), PlaceBet(0, 1, 0, 10**9)])
        assert [(result.ticket, result.height) for result in results] == [(0, 3), (1, 0)]
        assert results[1].receipt.code > 0
        view = await client.view()
        assert view.height >= 3  # The first bet triggers dealing, which takes additional blocks.
        assert (view.own.stack, view.chips) == (9_990, view.minted)
        assert [(bet.kind, bet.stake) for bet in view.own.bets] == [(1, 10)]
        status = await client.call(GetStatus())
        # The count includes the node's own operation that registers its next keys.
        assert (status["operations"], status["refused_locally"]) == (4, 1)
        assert status["latency_p50_us"] > 0
        assert (status["halted"], status["peers"][0]["name"]) == ("", "player 0")
        assert status["state_root"] == (await client.view()).state_root
        assert status["view"] > status["height"] >= 3


async def test_pending_submit_does_not_block_later_requests_of_the_same_client(
    tmp_path: Path,
) -> None:
    async with (
        stalled_node(tmp_path) as node,
        await open_control(tmp_path) as client,
    ):
        results: list[SubmissionResult] = []

        async def submit() -> None:
            results.extend(await client.submit([PENDING]))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(submit)
            while not (await client.call(GetStatus()))["operations_pending"]:
                await trio.testing.wait_all_tasks_blocked(0.01)
            assert results == []
            runtime_of(node).submissions.answer([SubmissionResult(1, 7, Receipt(0))])
        assert results == [SubmissionResult(0, 7, Receipt(0))]


@pytest.mark.parametrize("access", ["in-process", "socket"])
async def test_subscribers_receive_only_the_event_types_they_requested(
    tmp_path: Path, access: str
) -> None:
    async with (
        solo_node(DataDir(tmp_path)) as own,
        await open_control(tmp_path) as client,
    ):
        node: NodeAccess = Control(own) if access == "in-process" else client
        async with (
            node.watch() as events,
            node.watch(BlockExecuted) as blocks,
            node.watch(Halted) as halts,
        ):
            await node.submit([CreateSession(1)])
            finalized, executed = await events.receive(), await events.receive()
            assert isinstance(finalized, BlockFinalized)
            assert (finalized.height, finalized.actions) == (1, 1)
            assert isinstance(executed, BlockExecuted)
            assert await blocks.receive() == executed
            assert executed.result.actions
            own.go_home()
            with pytest.raises(NodeEndedError):
                await halts.receive()


async def test_invalid_submissions_get_the_same_errors_in_process_and_over_the_socket(
    tmp_path: Path,
) -> None:
    async with (
        stalled_node(tmp_path) as node,
        await open_control(tmp_path) as client,
    ):
        errors = set()
        for access in (Control(node), client):
            for operations in ([PlaceBet(0, 1, 0, -5)], [Ready(0)] * (OPERATIONS_MAX + 1)):
                with pytest.raises(OperatorError) as refused:
                    await access.submit(operations)
                errors.add(str(refused.value))
        assert len(errors) == 2
        assert submitted_count(node) == 0


@pytest.mark.slow
async def test_subscriber_that_does_not_read_loses_events_and_receives_the_count(
    tmp_path: Path,
) -> None:
    async with (
        stalled_node(tmp_path) as node,
        raw_connection(tmp_path) as connection,
    ):
        await connection.stream.send_all(b'{"do":"Watch","id":7}\n')
        while not len(node.events):
            await trio.testing.wait_all_tasks_blocked(0.01)
        count = 0
        # Large events fill the socket buffers quickly, even the megabytes of loopback TCP.
        while not node.events.lost:
            count += EVENTS_MAX
            for _ in range(EVENTS_MAX):
                node.events.publish(Halted("x" * 4_000))
            await trio.testing.wait_all_tasks_blocked()
        received = lost = 0
        while received + lost < count:
            reply = await connection.reply()
            assert reply["id"] == 7
            if reply["event"] == "EventsDropped":
                lost += reply["data"]["count"]
            else:
                received += 1
        assert lost == node.events.lost > 0
        assert received > EVENTS_MAX


async def test_closing_the_table_ends_the_node_and_fails_all_pending_requests(
    tmp_path: Path,
) -> None:
    async def submit(client: ControlClient) -> None:
        with pytest.raises(NoTableError, match=str(TableClosedError())):
            await client.submit([PENDING])

    async with (
        stalled_node(tmp_path) as node,
        await open_control(tmp_path) as first,
        await open_control(tmp_path) as second,
    ):
        async with trio.open_nursery() as waiting:
            waiting.start_soon(submit, first)
            waiting.start_soon(submit, first)
            while submitted_count(node) < 2:
                await trio.testing.wait_all_tasks_blocked(0.01)
            await second.call(CloseTable())
        with pytest.raises(NodeEndedError):
            await first.view()
    assert not (tmp_path / SOCKET_FILE).exists()
    with pytest.raises(OperatorError, match="no node is running in"):
        await open_control(tmp_path)


# Invalid requests and limits


async def test_missing_data_directory_raises_operator_error(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match="no node is running in"):
        await open_control(tmp_path / "gone")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "expected_error"),
    [
        (b"", "invalid request"),
        (b"\xff\xfe", "invalid request"),
        (b"[1,2]", "invalid request: Expected `object`, got `array`"),
        (b'{"do":"dance","id":1}', "there is no request 'dance'"),
        (b'{"id":1}', "there is no request ''"),
        (b'{"do":"GetView","id":-1}', "Expected `int` >= 0"),
        (b'{"do":"GetView","extra":1}', "unknown field `extra`"),
        (b'{"do":"GetView","with":{"extra":1}}', "unknown field `extra`"),
        (b'{"do":"Watch","with":{"only":["Dance"]}}', "unknown event 'Dance'"),
        (b'{"do":"GetView","with":{"a":' + b"[" * 100_000 + b"}}", "the limit of 32 levels"),
        (b'{"do":"GetView","with":{"since":' + b"9" * 5_000 + b"}}", "the limit of 32 digits"),
        (b'{"do":"GetView","id":1e999}', "the limit of 32 digits"),
        (b'{"do":"Submit","id":1}', "missing required field `operations`"),
        (b'{"do":"Submit","with":{"operations":[[99,0]]}}', "Invalid value 99"),
        (b'{"do":"Submit","with":{"operations":[[4,0,1,0,-5]]}}', "Expected `int` >= 0"),
        (b'{"do":"Submit","with":{"operations":[[4,0,1,0,5.5]]}}', "Expected `int`, got `float`"),
        (
            b'{"do":"Submit","with":{"operations":[' + b"[8,0]," * 4096 + b"[8,0]]}}",
            "length <= 4096",
        ),
    ],
    ids=lambda value: ascii(value[:40]),
)
async def test_invalid_request_gets_an_error_reply_and_the_connection_stays_usable(
    tmp_path: Path, line: bytes, expected_error: str
) -> None:
    async with stalled_node(tmp_path) as node, raw_connection(tmp_path) as connection:
        reply = await connection(line)
        assert reply.keys() == {"id", "error", "code"}
        assert expected_error in reply["error"]
        assert (await connection(b'{"do":"GetStatus","id":5}'))["reply"]["height"] == 0
        assert submitted_count(node) == 0


async def test_invalid_request_fails_its_own_call_and_no_other(tmp_path: Path) -> None:
    async with (
        stalled_node(tmp_path),
        await open_control(tmp_path) as client,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(client.submit, [PENDING])  # Waits, and reads replies for all calls.
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(OperatorError, match="length <= 96"):
            await client.call(RemovePlayer("x" * 97))
        with pytest.raises(OperatorError, match="the limit of 32 digits"):
            await client.call(GetView(since=10**40))
        nursery.cancel_scope.cancel()


async def test_request_line_over_the_size_limit_is_refused_and_disconnected(tmp_path: Path) -> None:
    async with (
        stalled_node(tmp_path),
        raw_connection(tmp_path) as connection,
    ):
        with contextlib.suppress(trio.BrokenResourceError):
            while True:
                await connection.stream.send_all(b"x" * LINE_BYTES_MAX)
        assert (await connection.reply())[
            "error"
        ] == f"the request is longer than {LINE_BYTES_MAX} bytes"
        async with await open_control(tmp_path) as client:
            assert (await client.call(GetStatus()))["height"] == 0


@pytest.mark.slow
async def test_client_over_the_limit_is_refused_until_other_clients_disconnect(
    tmp_path: Path,
) -> None:
    async with stalled_node(tmp_path):
        async with contextlib.AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(await open_control(tmp_path))
                for _ in range(CLIENTS_MAX)
            ]
            await clients[-1].call(GetStatus())
            async with await open_control(tmp_path) as late:
                with pytest.raises(
                    OperatorError, match="too many clients: this node serves at most 64"
                ):
                    await late.call(GetStatus())
        await trio.testing.wait_all_tasks_blocked(0.02)
        async with await open_control(tmp_path) as client:
            await client.call(GetStatus())


async def test_reading_from_a_client_pauses_while_it_has_too_many_pending_requests(
    tmp_path: Path,
) -> None:
    async with (
        stalled_node(tmp_path) as node,
        raw_connection(tmp_path) as connection,
    ):
        for _ in range(REQUESTS_MAX + 1):
            await connection.stream.send_all(SUBMIT_LINE)
        await trio.testing.wait_all_tasks_blocked(0.02)
        assert submitted_count(node) == REQUESTS_MAX
        runtime_of(node).submissions.answer([SubmissionResult(1, 0, Receipt(1))])
        assert (await connection.reply())["reply"] == [[0, [1, []]]]
        await trio.testing.wait_all_tasks_blocked(0.02)
        assert submitted_count(node) == REQUESTS_MAX + 1


@pytest.mark.slow
async def test_client_that_does_not_read_replies_is_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_module, "WRITE_TIMEOUT_SECONDS", 0.2)
    async with (
        stalled_node(tmp_path),
        raw_connection(tmp_path) as connection,
    ):
        with contextlib.suppress(trio.BrokenResourceError):
            while True:
                await connection.stream.send_all(b'{"do":"GetStatus"}\n' * 10)
        async with await open_control(tmp_path) as client:
            await client.call(GetStatus())


async def test_client_disconnect_releases_its_subscription_and_pending_operations(
    tmp_path: Path,
) -> None:
    async with stalled_node(tmp_path) as node:
        async with raw_connection(tmp_path) as connection:
            await connection.stream.send_all(SUBMIT_LINE + b'{"do":"Watch"}\n{"do"')
            while not (len(node.events) and len(runtime_of(node).submissions)):
                await trio.testing.wait_all_tasks_blocked(0.01)
        while len(node.events) or len(runtime_of(node).submissions):
            await trio.testing.wait_all_tasks_blocked(0.01)


async def test_call_cancelled_before_its_request_is_written_leaves_the_connection_open(
    tmp_path: Path,
) -> None:
    async with (
        stalled_node(tmp_path),
        await open_control(tmp_path) as client,
        trio.open_nursery() as nursery,
    ):
        connection = client._connection

        async def cancel_when_writing(scope: trio.CancelScope) -> None:
            while not connection._write_lock.locked():
                await trio.lowlevel.checkpoint()
            scope.cancel()

        # Cancel between acquiring the write lock and writing. Scheduling is random, so repeat.
        for _ in range(20):
            with trio.CancelScope() as scope:
                nursery.start_soon(cancel_when_writing, scope)
                await client.submit([PENDING])
            assert scope.cancelled_caught
        assert (await client.call(GetStatus()))["height"] == 0
        assert client._connection is connection
        assert connection._replies == {}


async def test_cancelled_call_does_not_consume_the_replies_to_other_calls(tmp_path: Path) -> None:
    async with (
        stalled_node(tmp_path),
        await open_control(tmp_path) as client,
    ):
        with trio.move_on_after(0.05):
            await client.submit([PENDING])
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(client.call, GetStatus())
        assert client._connection._replies == {}


# Reconnection


async def test_client_reconnects_after_a_broken_connection_without_resubmitting(
    tmp_path: Path,
) -> None:
    async with stalled_node(tmp_path) as node, await open_control(tmp_path) as client:

        async def submit() -> None:
            with pytest.raises(
                OperatorError, match="check the table to see whether your request went"
            ):
                await client.submit([PENDING])

        async with client.watch() as events, trio.open_nursery() as nursery:
            nursery.start_soon(submit)
            while not submitted_count(node):
                await trio.testing.wait_all_tasks_blocked(0.01)
            assert isinstance(events, control_module._RemoteEvents)
            for connection in (client._connection, events._connection):
                assert connection is not None
                connection._stream.socket.shutdown(trio.socket.SHUT_RDWR)
            assert await events.receive() == EventsDropped(0)
        assert (await client.call(GetStatus()))["height"] == 0
        assert submitted_count(node) == 1


async def test_client_repeats_only_a_request_that_reads(tmp_path: Path) -> None:
    async with stalled_node(tmp_path), await open_control(tmp_path) as client:
        await client._connection.aclose()
        assert (await client.call(GetStatus()))["height"] == 0
        await client._connection.aclose()
        with pytest.raises(OperatorError, match="whether your request went through"):
            await client.call(ResetInvite())


def test_name_of_a_request_says_whether_it_only_reads() -> None:
    for route in ROUTES:
        if route.method:
            assert route.request.__name__.startswith("Get") == (route.method == "GET"), route


async def test_client_gives_up_on_a_node_that_never_answers(tmp_path: Path) -> None:
    async def stay_silent(_stream: trio.SocketStream) -> None:
        await trio.sleep_forever()

    async def subscribe() -> None:
        async with await open_control(tmp_path) as client, client.watch():
            pass

    async with trio.open_nursery() as nursery:
        await nursery.start(serve_local, tmp_path / SOCKET_FILE, stay_silent)
        for ask in partial(query_node, tmp_path, GetStatus()), subscribe:
            with (
                trio.fail_after(FIRST_ANSWER_SECONDS + 1),
                pytest.raises(NoAnswerError, match="may be suspended or hung"),
            ):
                await ask()
        nursery.cancel_scope.cancel()


async def test_client_waits_for_a_suspended_node_that_has_answered_before(tmp_path: Path) -> None:
    async def answer_ever_later(stream: trio.SocketStream) -> None:
        lines = control_module.LineReader(stream, LINE_BYTES_MAX)
        for seconds in 0, 2 * FIRST_ANSWER_SECONDS:
            request = json.loads(await lines.next() or b"")
            await trio.sleep(seconds)
            await stream.send_all(b'{"id":%d,"reply":{}}\n' % request["id"])

    async with trio.open_nursery() as nursery:
        await nursery.start(serve_local, tmp_path / SOCKET_FILE, answer_ever_later)
        async with await open_control(tmp_path) as client:
            assert [await client.call(GetStatus()) for _ in range(2)] == [{}, {}]
        nursery.cancel_scope.cancel()
