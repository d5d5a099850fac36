"""The `ProtocolRuntime` event loop: input batching, effect order, submissions and shutdown."""

import contextlib
import math
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Sequence
from typing import Any

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from consensus.protocol.effects import Halt, PeerFault, Persist, RequestEntropy, Send, VoteLogged
from node.errors import OperatorError, TableClosedError
from node.game.operations import Ready
from node.game.receipts import Receipt
from node.network import mesh as mesh_module
from node.replica.effects import PeerId, SubmissionResult
from node.runtime import peer_limits, submissions
from node.runtime.events import (
    EVENTS_MAX,
    SUBSCRIBERS_MAX,
    Event,
    EventDispatcher,
    EventsDropped,
    LinkChanged,
    Subscription,
)
from node.runtime.peer_limits import FAULTS_PER_MINUTE_MAX
from node.runtime.reporting import collect_statistics, node_status
from node.runtime.runtime import BATCH_FRAMES_MAX, ProtocolRuntime
from node.runtime.statistics import RuntimeCounters
from node.storage.keystore import credentials_of
from tests.harness.ports import on_host_of
from tests.node.fake_replicas import AnyReplica, FailingJournal, ListJournal, ScriptedReplica
from tests.node.runtime.fake_tables import (
    make_runtime,
    wait_until_idle,
)
from tests.node.tables import make_table
from transport.base import Address, Counters
from transport.endpoint import dial
from transport.link import Link

PEER_ONE = PeerId(1)


def vote_record(view: int) -> VoteLogged:
    return VoteLogged(kind=1, epoch=0, view=view, digest=bytes(32), envelope=b"")


@contextlib.asynccontextmanager
async def running(machine: AnyReplica, **kwargs: Any) -> AsyncIterator[ProtocolRuntime]:
    """Run one runtime with `machine` as its replica. Fail after 10 seconds."""
    runtime, address = make_runtime(machine, **kwargs)
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            with on_host_of(address.port):
                await nursery.start(runtime.run, address)
            yield runtime
            nursery.cancel_scope.cancel()


class Submitter:
    """Submits operations without waiting, and collects their results."""

    def __init__(self, runtime: ProtocolRuntime) -> None:
        self.runtime = runtime
        self.results: list[SubmissionResult | None] = []

    def submit(self, count: int) -> list[int]:
        return [self.runtime.submit_nowait(Ready(i), self.results.append) for i in range(count)]


# Inputs


async def test_operations_submitted_together_reach_the_replica_in_one_ordered_batch() -> None:
    machine = ScriptedReplica()
    async with running(machine) as runtime:
        tickets = Submitter(runtime).submit(500)
        await wait_until_idle()
        ((batch,),) = machine.calls_of("submit")
        assert [submission.ticket for submission in batch] == tickets
        assert [submission.operation.session for submission in batch] == list(range(500))


async def test_frames_reach_the_replica_in_batches_of_at_most_100() -> None:
    machine = ScriptedReplica()
    async with running(machine, size=2) as runtime:
        link = await connect_as_peer(runtime)
        frames = [b"%d" % i for i in range(1000)]
        await link.send(frames)
        while sum(len(batch) for (batch,) in machine.calls_of("receive")) < 1000:
            await wait_until_idle()
        sizes = [len(batch) for (batch,) in machine.calls_of("receive")]
        assert max(sizes) == BATCH_FRAMES_MAX
        assert [frame for (batch,) in machine.calls_of("receive") for _, frame in batch] == frames
        assert machine.inputs.index(("peer_up", 1)) < [name for name, *_ in machine.inputs].index(
            "receive"
        )
        await link.aclose()


async def connect_as_peer(runtime: ProtocolRuntime) -> Link:
    """Open a raw link to the runtime of a two-member table, as the other member."""
    peer_keys = make_table(2, ports=[1, 2])[1][1]
    return await dial(
        runtime.bound_addresses[0],
        credentials_of(peer_keys, runtime.table.chain_id),
        runtime.table.descriptor.group,
        lambda _: True,
        Counters(),
    )


async def test_identical_frames_from_one_peer_are_all_delivered() -> None:
    machine = ScriptedReplica()
    async with running(machine, size=2) as runtime:
        link = await connect_as_peer(runtime)
        await link.send([b"same", b"same"])
        await link.send([b"same"])
        while sum(len(batch) for (batch,) in machine.calls_of("receive")) < 3:
            await wait_until_idle()
        assert {frame for (batch,) in machine.calls_of("receive") for _, frame in batch} == {
            b"same"
        }
        await link.aclose()


async def test_deadline_is_handled_once_and_on_time(autojump_clock: MockClock) -> None:
    machine = ScriptedReplica(start=[[]])
    runtime, address = make_runtime(machine)
    machine.deadline_ms = round(trio.current_time() * 1000) + 1001
    due_ms = machine.deadline_ms
    async with trio.open_nursery() as nursery:
        await nursery.start(runtime.run, address)
        await trio.sleep(10)
        ((now,),) = machine.calls_of("handle_deadline")
        assert (now.mono_ms, now.wall_ms) == (due_ms, 7)
        assert collect_statistics(runtime).steps == 1
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("offset_ms", [1, 3, 1001, 86_400_001])
async def test_event_loop_does_not_busy_wait_just_before_a_deadline(
    autojump_clock: MockClock, offset_ms: int
) -> None:
    machine = ScriptedReplica()
    runtime, address = make_runtime(machine)
    machine.deadline_ms = round(trio.current_time() * 1000) + offset_ms
    async with trio.open_nursery() as nursery:
        await nursery.start(runtime.run, address)
        await trio.sleep(offset_ms / 1000 + 1)
        assert len(machine.calls_of("handle_deadline")) == collect_statistics(runtime).steps == 1
        nursery.cancel_scope.cancel()


async def test_submitted_operation_wakes_an_event_loop_that_is_waiting_for_a_deadline() -> None:
    machine = ScriptedReplica()
    machine.deadline_ms = round(trio.current_time() * 1000) + 3_600_000
    async with running(machine) as runtime:
        await wait_until_idle()
        Submitter(runtime).submit(1)
        await wait_until_idle()
        assert len(machine.calls_of("submit")) == 1
        assert machine.calls_of("handle_deadline") == []


# Effects


async def test_records_of_one_step_are_stored_in_one_commit_before_later_frames_are_sent() -> None:
    machine = ScriptedReplica(
        receive=[
            [
                Send(PEER_ONE, b"before"),
                Persist((vote_record(1), vote_record(2))),
                Send(PEER_ONE, b"x"),
                Persist((vote_record(3),)),
            ]
        ]
    )
    journal = ListJournal()
    async with running(machine, size=2, journal=journal) as runtime:
        link = await connect_as_peer(runtime)
        await link.send([b"go"])
        frames = await link.receive()
        if len(frames) < 2:  # The two writes may arrive separately.
            frames += await link.receive()
        assert frames == [b"before", b"x"]
        assert collect_statistics(runtime).writes == 2, (
            "the first frame is sent without waiting for the commit"
        )
        assert journal.commits == [(vote_record(1), vote_record(2), vote_record(3))]
        assert collect_statistics(runtime).commits == 1
        await link.aclose()


async def test_disk_error_stops_the_node_before_dependent_frames_are_sent() -> None:
    machine = ScriptedReplica(receive=[[Persist((vote_record(1),)), Send(PEER_ONE, b"x")]])
    runtime, address = make_runtime(
        machine, size=2, journal=FailingJournal(OperatorError("disk is full"))
    )
    with pytest.RaisesGroup(
        pytest.RaisesExc(OperatorError, match="disk is full"), flatten_subgroups=True
    ):
        async with trio.open_nursery() as nursery:
            await nursery.start(runtime.run, address)
            link = await connect_as_peer(runtime)
            await link.send([b"go"])
            with contextlib.suppress(Exception):
                assert await link.receive() == []
            await link.aclose()


async def test_entropy_request_is_served_and_the_resulting_effects_are_performed() -> None:
    machine = ScriptedReplica(start=[[RequestEntropy(32)]], entropy=[[Persist((vote_record(1),))]])
    journal = ListJournal()
    async with running(machine, journal=journal):
        await wait_until_idle()
        ((data,),) = machine.calls_of("entropy")
        assert len(data) == 32
        assert journal.records == [vote_record(1)]


async def test_peer_faults_are_counted_by_name_and_too_many_cause_a_ban(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mesh_module, "BAN_SECONDS", 60)
    faults = [PeerFault(PEER_ONE, "bad frame")] * (FAULTS_PER_MINUTE_MAX - 1)
    machine = ScriptedReplica(receive=[faults, [PeerFault(PEER_ONE, "bad vote")]])
    async with running(machine, size=2) as runtime:
        link = await connect_as_peer(runtime)
        await link.send([b"x"])
        while not machine.calls_of("receive"):
            await wait_until_idle()
        assert runtime.mesh.statistics()[1].up
        await link.send([b"y"])
        while runtime.mesh.statistics()[1].up:
            await wait_until_idle()
        snapshot = collect_statistics(runtime)
        assert snapshot.peer_faults == {"bad frame": FAULTS_PER_MINUTE_MAX - 1, "bad vote": 1}
        assert runtime.mesh.statistics()[1].counters.bans == 1
        await link.aclose()


async def test_peer_faults_spread_over_several_minutes_do_not_cause_a_ban(
    autojump_clock: MockClock,
) -> None:
    meter = peer_limits.FaultMeter()
    for minute in range(5):
        for _ in range(FAULTS_PER_MINUTE_MAX - 1):
            assert not meter.record_fault(minute * 60_000)
    assert meter.record_fault(4 * 60_000 + 59_999)
    assert not meter.record_fault(4 * 60_000 + 59_999)


# Submitting


FIRST, SECOND, THIRD = Receipt(0, (1,)), Receipt(0, (2,)), Receipt(0, (3,))


async def test_submit_returns_results_in_submission_order() -> None:
    results = [
        SubmissionResult(2, 5, SECOND),
        SubmissionResult(1, 0, FIRST),
        SubmissionResult(3, 6, THIRD),
    ]
    machine = ScriptedReplica(submit=[results[:2], [results[2]]])
    async with running(machine) as runtime:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                expect_receipts, runtime.submit([Ready(1), Ready(2)]), [FIRST, SECOND]
            )
        assert [result.receipt for result in await runtime.submit([Ready(3)])] == [THIRD]
        snapshot = collect_statistics(runtime)
        assert (snapshot.submitted, snapshot.operations_pending, snapshot.refused_locally) == (
            3,
            0,
            1,
        )


async def expect_receipts(
    submitting: Awaitable[Sequence[SubmissionResult]], receipts: list[Receipt]
) -> None:
    assert [result.receipt for result in await submitting] == receipts


async def test_submitting_no_operations_returns_no_results() -> None:
    async with running(ScriptedReplica()) as runtime:
        assert await runtime.submit([]) == []


async def test_cancelled_submit_leaves_no_pending_operations() -> None:
    machine = ScriptedReplica()
    async with running(machine) as runtime:
        with trio.move_on_after(0.05):
            await runtime.submit([Ready(1)] * 10)
        assert collect_statistics(runtime).operations_pending == 0
        machine.outputs["submit"] = deque([[SubmissionResult(1, 5, THIRD)]])
        Submitter(runtime).submit(1)
        await wait_until_idle()


async def test_operations_submitted_from_result_callbacks_share_the_next_batch() -> None:
    machine = ScriptedReplica(
        submit=[[SubmissionResult(1, 1, FIRST), SubmissionResult(2, 1, FIRST)]]
    )
    async with running(machine) as runtime:

        def submit_again(_result: SubmissionResult | None) -> None:
            runtime.submit_nowait(Ready(9), lambda _: None)

        runtime.submit_nowait(Ready(1), submit_again)
        runtime.submit_nowait(Ready(2), submit_again)
        await wait_until_idle()
        assert [len(batch) for (batch,) in machine.calls_of("submit")] == [2, 2]


async def test_operation_over_the_pending_limit_is_refused_with_the_limit_in_the_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(submissions, "PENDING_MAX", 10)
    async with running(ScriptedReplica()) as runtime:
        Submitter(runtime).submit(10)
        with pytest.raises(
            OperatorError, match="10 operations are already pending; the limit is 10"
        ):
            Submitter(runtime).submit(1)


# Halting and failures


async def test_halted_node_reports_the_reason_refuses_input_and_still_serves_status() -> None:
    machine = ScriptedReplica(submit=[[Halt("state root differs at height 9")]])
    async with running(machine, size=2) as runtime:
        link = await connect_as_peer(runtime)
        with pytest.raises(OperatorError, match="disagrees with the others"):
            await runtime.submit([Ready(1)])
        with pytest.raises(OperatorError, match="disagrees with the others"):
            await runtime.submit([Ready(1)])
        with contextlib.suppress(Exception):
            await link.send([b"x"])
        await wait_until_idle()
        assert machine.calls_of("receive") == []
        assert runtime.halted == "state root differs at height 9"
        assert node_status(runtime)["halted"] == runtime.halted
        assert collect_statistics(runtime).steps > 0
        await link.aclose()


async def test_exception_in_the_event_loop_stops_the_node_and_fails_pending_submissions() -> None:
    machine = ScriptedReplica(submit=[AssertionError("chips do not add up")])
    runtime, address = make_runtime(machine)
    errors: list[str] = []

    async def submit_and_record_error() -> None:
        try:
            await runtime.submit([Ready(1)])
        except OperatorError as error:
            errors.append(str(error))

    async def run(task_status: trio.TaskStatus[list[Address]]) -> None:
        with pytest.RaisesGroup(pytest.RaisesExc(AssertionError, match="chips")):
            await runtime.run(address, task_status)

    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            await nursery.start(run)
            nursery.start_soon(submit_and_record_error)
    assert errors == [str(TableClosedError())]
    assert "`node.log`" in errors[0]


# Events


def link_up_event(peer: int) -> LinkChanged:
    return LinkChanged(PeerId(peer), up=True)


async def test_slow_subscriber_loses_the_oldest_events_and_receives_the_count() -> None:
    dispatcher = EventDispatcher()
    with dispatcher.subscribe() as slow, dispatcher.subscribe() as quick:
        for i in range(EVENTS_MAX + 44):
            dispatcher.publish(link_up_event(i))
            assert await quick.receive() == link_up_event(i)
        assert await slow.receive() == EventsDropped(44)
        assert [await slow.receive() for _ in range(EVENTS_MAX)] == list(
            map(link_up_event, range(44, 300))
        )
        assert dispatcher.lost == 44
    assert len(dispatcher) == 0


async def test_subscriber_waits_for_the_next_event() -> None:
    dispatcher = EventDispatcher()
    with dispatcher.subscribe() as events:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect_event, events, link_up_event(1))
            await trio.testing.wait_all_tasks_blocked()
            dispatcher.publish(link_up_event(1))


async def expect_event(events: Subscription, event: Event) -> None:
    assert await events.receive() == event


def test_subscribers_over_the_limit_are_refused() -> None:
    dispatcher = EventDispatcher()
    with contextlib.ExitStack() as stack:
        for _ in range(SUBSCRIBERS_MAX):
            stack.enter_context(dispatcher.subscribe())
        with pytest.raises(OperatorError, match="64"):
            stack.enter_context(dispatcher.subscribe())


# Latencies


@pytest.mark.parametrize("us", [0, 1, 15, 16, 17, 31, 32, 1000, 123_456, 10**9])
def test_latency_quantile_overestimates_by_at_most_one_sixteenth(us: int) -> None:
    latencies = RuntimeCounters().latencies
    for _ in range(10):
        latencies.add(us)
    assert us <= latencies.quantile_us(500) <= us + us // 16
    latencies.add(10**15)
    assert latencies.quantile_us(900) <= us + us // 16
    assert latencies.quantile_us(1000) > 10**9


def test_latency_quantiles_of_a_uniform_distribution_are_within_7_percent() -> None:
    latencies = RuntimeCounters().latencies
    assert latencies.quantile_us(500) == 0
    for us in range(1, 10_001):
        latencies.add(us)
    for per_mille in (10, 500, 990):
        assert math.isclose(latencies.quantile_us(per_mille), 10 * per_mille, rel_tol=0.07)
