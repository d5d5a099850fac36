"""The budget of a server's clients, in simulated time: work is a jump of the clock."""

import itertools
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from trio.testing import MockClock

from node.game.params import GUESTS_MAX
from node.web.api.live import REQUEST_BYTES
from node.web.guests.server import HALL_BYTES
from node.web.http import budget as limits
from node.web.http.budget import ENTRANCE, Budget, Client, Part, Ticket
from node.web.http.channel import SOCKET_BYTES
from node.web.http.server import CONNECTION_BYTES

MS = 0.001
KB = 1 << 10
ANN = Client(Part.SEATS, "Ann")


class Load:
    """Tasks that work under one budget. `used` has the seconds of each client."""

    def __init__(self, clock: MockClock, nursery: trio.Nursery) -> None:
        self.budget, self.used = Budget(1 << 30, trio.current_time), Counter[Client]()
        self._clock, self._nursery = clock, nursery
        nursery.start_soon(self.budget.run)

    @property
    def total(self) -> float:
        return sum(self.used.values())

    async def request(self, client: Client, seconds: float, *, goes_ahead: bool = False) -> float:
        """Work for `seconds` with a new ticket, and return how long the turn took to come."""
        start = trio.current_time()
        with self.budget.ticket() as ticket:
            ticket.hold(client, 1)
            await self.budget.next_turn(goes_ahead=goes_ahead)
            waited = trio.current_time() - start
            await trio.lowlevel.checkpoint()  # The work need not be in the turn's first step.
            self._clock.jump(seconds)
            self.used[client] += seconds  # type: ignore[assignment]
        return waited

    def flood(self, clients: Callable[[], Client], tasks: int, seconds: float = 2 * MS) -> None:
        async def repeat() -> None:
            while True:
                await self.request(clients(), seconds)

        for _ in range(tasks):
            self._nursery.start_soon(repeat)

    def flood_from_everywhere(self) -> None:
        for number in range(63):
            for part in Part.SEATS, Part.STREAMS, Part.KNOWN:
                self.flood(itertools.repeat(Client(part, str(number))).__next__, 3)
        self.flood(new_addresses(), 300)
        self.flood(lambda: ENTRANCE, 10)


def new_addresses() -> Callable[[], Client]:
    return (Client(Part.STRANGERS, str(number)) for number in itertools.count()).__next__


@asynccontextmanager
async def loaded(clock: MockClock) -> AsyncIterator[Load]:
    async with trio.open_nursery() as nursery:
        with trio.fail_after(60):
            yield Load(clock, nursery)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("is_crowded", [False, True])
async def test_all_clients_together_get_their_share_of_the_time_by_part(
    autojump_clock: MockClock, *, is_crowded: bool
) -> None:
    weights = limits.CROWD_WEIGHTS if is_crowded else limits.WEIGHTS
    async with loaded(autojump_clock) as load:
        load.budget.is_crowded = is_crowded
        load.flood_from_everywhere()
        await trio.sleep(4)  # The saved time is used up.
        load.used.clear()
        await trio.sleep(4)
    assert load.total / 4 == pytest.approx(limits.TIME_SHARE, abs=0.04)
    for part, weight in weights.items():
        used = sum(seconds for client, seconds in load.used.items() if client.part is part)
        assert used / load.total == pytest.approx(weight / sum(weights.values()), abs=0.02)


@pytest.mark.slow
async def test_seats_get_equal_time_whatever_their_connections_and_requests(
    autojump_clock: MockClock,
) -> None:
    many, large = Client(Part.SEATS, "many"), Client(Part.SEATS, "large")
    async with loaded(autojump_clock) as load:
        load.flood_from_everywhere()
        load.flood(lambda: ANN, 1, MS)
        load.flood(lambda: many, 600, MS)
        load.flood(lambda: large, 60, 4 * MS)
        await trio.sleep(20)
    for client, seconds in (many, MS), (large, 4 * MS):
        ahead = limits.CREDIT_SECONDS + limits.TURNS_PER_PASS * seconds  # It is charged afterwards.
        assert load.used[client] == pytest.approx(load.used[ANN], abs=ahead)


@pytest.mark.slow
@pytest.mark.parametrize("client", [ANN, Client(Part.KNOWN, "Ann")])
async def test_tap_passes_a_flood_from_everywhere(
    autojump_clock: MockClock, client: Client
) -> None:
    async with loaded(autojump_clock) as load:
        load.flood_from_everywhere()
        await trio.sleep(8)
        waits = [await load.request(client, MS) for _ in range(5)]
    assert sum(waits) < 0.8  # It takes 1 s to give every seat as much time.


@pytest.mark.slow
async def test_tap_does_not_wait_for_what_the_seats_stream_has_used(
    autojump_clock: MockClock,
) -> None:
    async with loaded(autojump_clock) as load:
        load.flood_from_everywhere()
        await trio.sleep(8)
        for _ in range(6):
            await load.request(Client(Part.STREAMS, ANN.name), 5 * MS)
        assert await load.request(ANN, MS) < 0.2


async def test_one_reply_of_a_seat_passes_seats_that_have_used_less(
    autojump_clock: MockClock,
) -> None:
    waits: list[float] = []

    async def reply() -> None:
        waits.append(await load.request(ANN, MS, goes_ahead=True))

    async with loaded(autojump_clock) as load:
        for number in range(500):
            load.flood(itertools.repeat(Client(Part.SEATS, str(number))).__next__, 1)
        await load.request(ANN, 5 * MS)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reply)
            nursery.start_soon(reply)
    assert waits[0] < 0.2
    assert waits[1] > 1


async def test_jobs_are_charged_and_a_tap_passes_them(autojump_clock: MockClock) -> None:
    done: list[int] = []

    def work(number: int) -> None:
        autojump_clock.jump(4 * MS)
        done.append(number)

    async with loaded(autojump_clock) as load:
        client, jobs = Client(Part.STREAMS, "Ben"), [partial(work, n) for n in range(3_000)]
        for job in jobs:
            load.budget.submit(client, job)
        load.budget.withdraw(client, jobs[0])
        await trio.sleep(10)
        assert await load.request(ANN, MS) < 0.05
    assert done[0] == 1
    assert len(done) * 4 * MS / (10 + limits.BURST_SECONDS) == pytest.approx(
        limits.TIME_SHARE, abs=0.02
    )


async def test_seat_that_played_alone_is_not_behind_those_who_start_a_flood(
    autojump_clock: MockClock,
) -> None:
    async with loaded(autojump_clock) as load:
        async with trio.open_nursery() as nursery:
            for _ in range(50):
                nursery.start_soon(load.request, ANN, MS)
        await trio.sleep(1)
        load.flood_from_everywhere()
        await trio.sleep(0.05)
        assert await load.request(ANN, MS) < 0.5


@pytest.mark.slow
async def test_tap_does_not_wait_for_the_credit_of_thousands_who_join_a_flood(
    autojump_clock: MockClock,
) -> None:
    seats = [itertools.repeat(Client(Part.SEATS, str(n))).__next__ for n in range(3_000)]
    async with loaded(autojump_clock) as load:
        for seat in seats[:100]:
            load.flood(seat, 2)
        for _ in range(20):
            await load.request(ANN, MS)
        for seat in seats[100:]:
            load.flood(seat, 1)
        await trio.sleep(0.1)
        assert await load.request(ANN, MS) < 12  # One turn for each takes 8 s.


@pytest.mark.slow
@pytest.mark.parametrize("at_first", [400, 1_500])
async def test_tap_passes_seats_that_come_and_go_with_new_credit(autojump_clock, at_first):
    """A hall's seats do that while their actions wait for the rate limit."""
    seats = itertools.cycle([Client(Part.SEATS, str(n)) for n in range(4_999)]).__next__
    async with loaded(autojump_clock) as load:
        load.flood(seats, at_first, MS)
        await trio.sleep(1)
        for _ in range(2):
            await load.request(ANN, limits.CLIENT_STEP_SECONDS_MAX)
        load.flood(seats, 1_500 - at_first, MS)
        await trio.sleep(0.1)
        assert await load.request(ANN, MS) < 9  # One turn for each takes 2 s.


@pytest.mark.slow
async def test_one_costly_tap_does_not_wait_until_thousands_have_used_as_much(
    autojump_clock: MockClock,
) -> None:
    async with loaded(autojump_clock) as load:
        for number in range(3_000):
            load.flood(itertools.repeat(Client(Part.SEATS, str(number))).__next__, 1, MS)
        await trio.sleep(5)
        await load.request(ANN, limits.CLIENT_STEP_SECONDS_MAX)
        assert await load.request(ANN, MS) < 12  # As much for each takes 20 s.


@pytest.mark.slow
async def test_seat_that_met_a_long_pause_of_the_node_is_not_made_to_wait_for_it(
    autojump_clock: MockClock,
) -> None:
    async with loaded(autojump_clock) as load:
        load.flood_from_everywhere()
        await load.request(ANN, 10)
        assert await load.request(ANN, MS) < 2


async def test_new_addresses_cannot_starve_one_that_was_served_before(
    autojump_clock: MockClock,
) -> None:
    async with loaded(autojump_clock) as load:
        load.flood(new_addresses(), 50)
        for _ in range(20):
            assert await load.request(Client(Part.STRANGERS, "Ann"), 2 * MS) < 0.5


async def test_other_tasks_wait_only_for_a_slice_in_each_pass(autojump_clock: MockClock) -> None:
    async with loaded(autojump_clock) as load:
        load.flood_from_everywhere()
        totals = []
        for _ in range(200):
            await trio.lowlevel.checkpoint()
            totals.append(load.total)
    longest = max(later - earlier for earlier, later in itertools.pairwise(totals))
    assert 0 < longest <= 2 * limits.TURNS_PER_PASS * 2.01 * MS
    assert load.total <= 1.2 * len(totals) * limits.SLICE_SECONDS


async def test_cancelled_wait_takes_no_turn(autojump_clock: MockClock) -> None:
    async with loaded(autojump_clock) as load:
        async with trio.open_nursery() as nursery:
            for _ in range(100):
                nursery.start_soon(load.request, ANN, MS)
            nursery.cancel_scope.cancel()
        assert await load.request(ANN, MS) == 0
        assert load.total == MS


async def test_threads_run_one_at_a_time_with_pauses_and_seats_pass_strangers(
    autojump_clock: MockClock,
) -> None:
    starts: list[tuple[float, Client]] = []

    async def compute(client: Client) -> None:
        with load.budget.ticket() as ticket:
            ticket.hold(client, 1)
            async with load.budget.thread_turn():
                starts.append((trio.current_time(), client))
                await trio.sleep(0.1)

    async with loaded(autojump_clock) as load, trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(compute, Client(Part.STRANGERS, str(number)))
        await trio.sleep(0.05)
        assert await load.request(ANN, 0) == 0
        await compute(ANN)
    assert [at for at, _ in starts] == pytest.approx([0, 1, 2, 3, 4])
    assert starts[1][1] == ANN


async def test_idle_seat_passes_a_party_whose_threads_exceed_the_debt_limit(
    autojump_clock: MockClock,
) -> None:
    budget, served = Budget(KB, trio.current_time), list[Client]()

    async def run_threads(client: Client, count: int) -> None:
        with budget.ticket(client):
            for _ in range(count):
                async with budget.thread_turn():
                    served.append(client)
                    await trio.sleep(0.3)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(budget.run)
        for number in range(63):
            nursery.start_soon(run_threads, Client(Part.SEATS, str(number)), 10)
        await trio.sleep(400)
        served.clear()
        await run_threads(ANN, 1)
        nursery.cancel_scope.cancel()
    assert served == [ANN]


async def test_seat_makes_only_its_last_address_known_and_only_for_a_while(
    autojump_clock: MockClock,
) -> None:
    budget = Budget(0)
    for address in "a", "b":
        assert budget.client("", address) == (Part.STRANGERS, address)
        assert budget.client("Ann", address) == ANN
        assert budget.client("", address) == (Part.KNOWN, "Ann")
    assert budget.client("", "a").part is Part.STRANGERS
    await trio.sleep(limits.KNOWN_SECONDS)
    assert budget.client("", "b").part is Part.STRANGERS


async def test_seats_of_earlier_games_are_forgotten_but_not_one_that_stays() -> None:
    budget = Budget(0)
    for game in range(4):
        budget.client("Ann", "a")
        for number in range(GUESTS_MAX):
            budget.client(seat := f"{game} {number}", f"address {seat}")
        assert budget.client("", "a") == (Part.KNOWN, "Ann")
    assert len(budget._addresses) == len(budget._known) == limits.CLIENTS_REMEMBERED


def held(budget: Budget, client: Client, size: int, *, is_lasting: bool = False) -> Ticket:
    ticket = Ticket(budget, lambda: None)
    ticket.hold(client, size, is_lasting=is_lasting)
    return ticket


@pytest.mark.parametrize("is_lasting", [False, True])
@pytest.mark.parametrize("part", [Part.SEATS, Part.KNOWN, Part.STRANGERS])
@pytest.mark.parametrize("clients", [1, 63])
def test_flood_fills_the_memory_and_evicts_nothing_of_a_modest_client(
    part: Part, clients: int, *, is_lasting: bool
) -> None:
    budget = Budget(16_000 * KB)
    own = [
        held(budget, Client(own_part, "Ann"), 32 * KB, is_lasting=lasts)
        for own_part in Part
        for lasts in (False, True)
    ]
    flood = [
        held(budget, Client(part, str(number % clients)), 100 * KB, is_lasting=is_lasting)
        for number in range(500)
    ]
    assert not any(ticket.is_evicted for ticket in own)
    assert sum(not ticket.is_evicted for ticket in flood) == (16_000 - 32 * len(own)) // 100
    assert flood[0].is_evicted
    assert not flood[-1].is_evicted


def test_seats_new_socket_outlasts_the_later_connections_of_seats_that_open_several() -> None:
    budget = Budget(16_000 * KB)
    waiting = held(budget, Client(Part.KNOWN, "Ann"), SOCKET_BYTES)
    flood = [held(budget, Client(Part.KNOWN, str(n % 500)), CONNECTION_BYTES) for n in range(2_000)]
    assert flood[0].is_evicted
    assert not waiting.is_evicted


def test_flood_evicts_no_socket_of_a_full_hall_with_two_waiting_taps() -> None:
    budget, size = Budget(HALL_BYTES), SOCKET_BYTES + 2 * (REQUEST_BYTES + 2 * KB)
    seats = [Client(Part.SEATS, str(number)) for number in range(GUESTS_MAX)]
    sockets = [held(budget, seat, size, is_lasting=True) for seat in seats]
    for number, part, is_lasting in itertools.product(range(200), Part, (False, True)):
        held(budget, Client(part, f"flood {number}"), 100 * KB, is_lasting=is_lasting)
    assert not any(ticket.is_evicted for ticket in sockets)
    assert sum(pool.bytes for pool in budget.pools.values()) <= HALL_BYTES
    assert GUESTS_MAX * limits.SEAT_BYTES < limits.SPARED_SHARE_MAX * HALL_BYTES


def test_seats_that_fill_a_reduced_budget_leave_room_for_a_new_connection() -> None:
    budget = Budget(100 * SOCKET_BYTES)
    for number in range(100):
        held(budget, Client(Part.SEATS, str(number)), SOCKET_BYTES, is_lasting=True)
    assert not held(budget, Client(Part.KNOWN, "Ann"), CONNECTION_BYTES).is_evicted


def test_closed_ticket_holds_nothing_although_its_task_runs_one_more_step() -> None:
    budget = Budget(100 * KB)
    ticket = held(budget, ANN, 200 * KB)
    ticket.hold(ANN, KB)
    assert ticket.is_evicted
    assert not any(pool.bytes for pool in budget.pools.values())


@pytest.mark.parametrize("addresses", [1, 1_000])
async def test_most_of_a_flood_of_connections_is_shed_but_not_a_seats(
    autojump_clock: MockClock, addresses: int
) -> None:
    budget, modest = Budget(100 * limits.BROWSER_BYTES), limits.MODEST_CONNECTIONS
    budget.client("Ann", "home")
    budget.client("Eve", "0")
    for _ in range(2):
        served = sum(not budget.sheds(str(number % addresses)) for number in range(3_000))
        assert served == 100 + modest
        assert not any(budget.sheds("home") for _ in range(modest))
        assert budget.sheds("newcomer") == (addresses > 1)
        await trio.sleep(limits.ROUND_SECONDS)


def test_seats_with_many_streams_lose_them_before_one_with_a_large_event() -> None:
    budget, stream_bytes = Budget(24 << 20), 32 << 10
    for number in range(budget.bytes_max // stream_bytes):
        hostile = Client(Part.SEATS, f"hostile {number % 14}")
        Ticket(budget, lambda: None).hold(hostile, stream_bytes, is_lasting=True)
    honest = Ticket(budget, lambda: None)
    honest.hold(Client(Part.SEATS, "honest"), 2_500_000, is_lasting=True)
    assert not honest.is_evicted
    assert sum(pool.bytes for pool in budget.pools.values()) <= budget.bytes_max


@pytest.mark.parametrize(
    ("is_crowded", "expected_ms"), [(False, [0, 30, 60, 150]), (True, [100, 100, 100, 250])]
)
async def test_only_a_crowds_work_is_batched(
    is_crowded: bool, expected_ms: list[int], autojump_clock: MockClock
) -> None:
    budget, started_ms = Budget(KB), []
    budget.is_crowded = is_crowded

    async def tap(at_ms: int) -> None:
        await trio.sleep(at_ms * MS)
        with budget.ticket():
            await budget.next_turn(in_batch=True)
        started_ms.append(round(autojump_clock.current_time() / MS))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(budget.run)
        for at_ms in 0, 30, 60, 150:
            nursery.start_soon(tap, at_ms)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert started_ms == expected_ms


async def test_task_that_leaves_a_batch_gets_no_turn(autojump_clock: MockClock) -> None:
    budget, served = Budget(KB), []
    budget.is_crowded = True

    async def tap(name: str, at_ms: int, timeout_ms: int) -> None:
        await trio.sleep(at_ms * MS)
        with budget.ticket(), trio.move_on_after(timeout_ms * MS):
            await budget.next_turn(in_batch=True)
            served.append((name, round(autojump_clock.current_time() / MS)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(budget.run)
        nursery.start_soon(tap, "opens the batch", 0, 50)
        nursery.start_soon(tap, "leaves", 10, 20)
        nursery.start_soon(tap, "stays", 20, 500)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert served == [("stays", 50)]


async def test_seat_that_floods_holds_up_a_yielding_task_only_briefly(
    autojump_clock: MockClock,
) -> None:
    budget = Budget(KB)
    await budget.yield_to_seats()
    assert autojump_clock.current_time() == 0
    budget.submit(Client(Part.SEATS, "flood"), lambda: None)  # It waits, since no turn is granted.
    await budget.yield_to_seats()
    assert autojump_clock.current_time() == limits.YIELD_SECONDS_MAX
