"""One budget of time and memory for all clients of a server, however many there are.

Keys, addresses and connections cost nothing, so a limit for each of them bounds nothing. This
module bounds the sum, and divides it first among the `Part`s and then among each part's clients.
What one does not use goes to the others. It knows no protocol.

**Time.** A task that works for a client holds a `Ticket`, and waits for a turn before each piece of
work. All of the task's steps are timed and charged to the client. The next turn goes to the one
that has recently used the least (start-time fair queuing), so a tap passes any flood. Work that
never waits can be a `Job` instead, which takes its turn without the cost of a task.

**Memory.** A ticket also stands for the memory of a connection or a request. Beyond the limit, the
client that holds the most loses its oldest ticket. Seats with more tickets than a page needs come
first, so that one large response does not make an honest seat the victim, and sockets within
`SEAT_BYTES` come last.
"""

import enum
import heapq
import math
import time
from collections import Counter, OrderedDict, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from itertools import count
from operator import attrgetter
from typing import NamedTuple, TypeAlias, override

import trio
from trio.lowlevel import Task

TIME_SHARE = 0.75
"""The most of the node's time that clients get. The rest is for consensus and the owner's page."""
BURST_SECONDS = 1.0
"""Unused time is saved for this long, so that a roll goes out to a crowd at full speed."""
SLICE_SECONDS = 0.005
"""The clients' average time in a pass of the scheduler, for which every other task has to wait."""
TURNS_PER_PASS = 16
"""The most turns that start together. What they cost is known only afterwards."""
BATCH_WINDOW_SECONDS = 0.1
"""How long a crowd's messages are collected into one batch. Its taps then share the passes of
the scheduler and the steps of the replica (`bench.crowd`).
"""
YIELD_SECONDS_MAX = 0.25
"""The longest wait in `Budget.yield_to_seats`. A seat that floods always waits for a turn."""
QUIET_PASSES = 8
"""The most scheduler passes that a message needs from its socket into the queue for a turn, and
from its turn to the replica.
"""
TURN_SECONDS = 0.000_05
"""What a turn costs in the scheduler, outside the steps that are timed."""
JOB_SECONDS = 0.000_02
"""What a job costs in the queue."""
PART_TURN_SECONDS = 0.000_5
"""What each turn adds in the comparison of the parts. They then alternate within a pass, instead of
one taking all turns and then waiting for long.
"""
CREDIT_SECONDS = 0.01
"""The time for which a client that was idle goes ahead of the busy ones. It covers a few taps."""
TOTAL_CREDIT_SECONDS, TOTAL_DEBT_SECONDS = 0.5, 1
"""Divided by the number of waiting clients, these limit the credit and the debt of each.

Credit is the time that a client has used less than the busy ones, and debt what it has used more.
A client waits for at most twice their sum in work, or for three turns of each of the others. The
price is that clients whose turns exceed the debt limit get equal turns instead of equal time.
"""
CLIENT_STEP_SECONDS_MAX = 0.005
"""The most that a client is charged for one step. A longer one has done work for everybody, such
as a garbage collection, and the client would have to wait until all others had used as much.
"""
PART_STEP_SECONDS_MAX = 0.05
"""The most that a `Part` is charged for one step, for the same reason."""
BILLED_SECONDS_MIN = 0.000_5
"""Shorter steps are charged together, because a charge takes as long as a step (`bench.crowd`)."""
CPU_READING_SECONDS = 0.002
"""The CPU clock is read only this often, because that is a system call (`bench.crowd`)."""
STEP_SECONDS_MAX = 0.25
"""The most that the budget is charged for one step. In a longer one, the node was suspended."""
THREAD_PAUSE_FACTOR = 9
"""The pause after a thread, for each second that it ran. While it runs, the event loop waits for
the interpreter's lock after every system call, and gets only a fraction of its work done.
"""
THREAD_PAUSE_SECONDS_MAX = 2
"""Limits that pause, so that one slow read from the disk does not block the next for long."""
CLIENTS_REMEMBERED = 8_192
"""The most clients of a part whose recent use is kept, and the most seats whose address is.

It is more than a table has seats.
"""
KNOWN_SECONDS = 600
"""How long an address stays known after a seat has used it. That outlasts a change of tables."""
MODEST_CONNECTIONS = 3
"""A page that plays opens no more at a time: its live socket, and two for other requests."""
ROUND_CONNECTIONS, ROUND_SECONDS = 4_096, 10
"""The allowances of `Budget.sheds` are renewed after a whole listen queue, or after this time."""
SIZE_STEP_BYTES = 16 << 10
"""Clients whose memory differs by less than this count as equal."""
BROWSER_BYTES = 128 << 10
"""The memory that one browser may need while it loads the page."""
RECONNECTING_BYTES = 32 << 10
"""A known address that holds less has only one new socket, and is the last to lose memory."""
SEAT_BYTES = 3 * SIZE_STEP_BYTES
"""The memory of a seat's socket with two waiting taps. A hall has this much for every seat."""
SPARED_SHARE_MAX = 0.92
"""Sockets within `SEAT_BYTES` are spared from eviction only up to this share of the memory.

A budget that the limit on open files has reduced thus keeps room for new connections.
"""
STREAM_WEIGHT = 3
"""How much more memory lasting tickets keep than others, whose loss a page does not notice."""

NextTurn: TypeAlias = Callable[[], Awaitable[None]]
"""A function that waits for the caller's next turn."""
Job: TypeAlias = Callable[[], None]
"""Work for one turn. It must not raise."""


class Part(enum.IntEnum):
    """The groups of clients. A flood in one of them leaves the others their `WEIGHTS`.

    Attributes:
        SEATS: Those who have proven a seat. Each seat is one client.
        STREAMS: The time for what is pushed to the seats. The other players cause that work, so
            it must not delay a seat's own taps. Its memory counts toward `SEATS`.
        ENTRANCE: The work before it is known for whom it is, such as accepting a connection.
        KNOWN: Addresses that a seat has used, so that its new connection soon gets to prove it.
        STRANGERS: All other addresses.
    """

    SEATS = enum.auto()
    STREAMS = enum.auto()
    ENTRANCE = enum.auto()
    KNOWN = enum.auto()
    STRANGERS = enum.auto()


WEIGHTS = {Part.SEATS: 10, Part.STREAMS: 4, Part.ENTRANCE: 17, Part.KNOWN: 11, Part.STRANGERS: 1}
"""The shares of the time. A seat that reconnects waits behind a whole listen queue in `ENTRANCE`,
and then twice in `KNOWN` (`bench.flood`).
"""
CROWD_WEIGHTS = WEIGHTS | {Part.SEATS: 16, Part.STREAMS: 6, Part.ENTRANCE: 5, Part.KNOWN: 6}
"""The shares in a large crowd, where a tap waits behind thousands of seats (`bench.flood`)."""
MEMORY_WEIGHTS = WEIGHTS | {Part.SEATS: 8, Part.ENTRANCE: 6, Part.KNOWN: 3}
"""The shares of the memory, most of which a hall needs for the sockets that have proven a seat."""


class Client(NamedTuple):
    """Who is charged for time and memory."""

    part: Part
    name: str = ""


ENTRANCE = Client(Part.ENTRANCE)
_BYTES = attrgetter("bytes")


class _FairQueue[Key, Item]:
    """Waiting items by key. The first item of the key with the least recent use is next."""

    def __init__(self) -> None:
        self._waiting: dict[Key, OrderedDict[Item, None]] = {}
        self._ahead = OrderedDict[Key, Item]()  # These pass all items in `_waiting`.
        self._order: list[tuple[float, int, Key]] = []  # A heap of the keys in `_waiting`.
        self._arrivals = count()
        self._used = OrderedDict[Key, float]()
        self._virtual_time = 0.0  # About what the busy keys have used.

    def add(self, key: Key, item: Item, *, goes_ahead: bool = False) -> None:
        """Queue an item. Only one item of each key goes ahead at a time."""
        if goes_ahead and key not in self._ahead:
            self._ahead[key] = item
            return
        if not self._waiting:  # Nobody has waited for what was used so far.
            self._used.clear()
        if key not in self._waiting:
            self._waiting[key] = OrderedDict()
            if key in self._used:  # The limit has fallen if more keys wait than at its last charge.
                self._used[key] = min(self._used[key], self._virtual_time + self._debt_max())
            heapq.heappush(self._order, (self._start(key), next(self._arrivals), key))
        self._waiting[key][item] = None

    def discard(self, key: Key, item: Item) -> None:
        if key in self._ahead and self._ahead[key] == item:
            del self._ahead[key]
        elif key in self._waiting:
            self._waiting[key].pop(item, None)

    def first(self) -> tuple[Key, Item] | None:
        """Return the next item with its key, and leave it in the queue."""
        if self._ahead:
            return next(iter(self._ahead.items()))
        while self._order:
            start, _, key = self._order[0]
            if not self._waiting[key]:
                del self._waiting[heapq.heappop(self._order)[2]]
            elif self._used.get(key, start) > start:
                heapq.heapreplace(self._order, (self._start(key), next(self._arrivals), key))
            else:
                self._virtual_time = max(self._virtual_time, start)
                return key, next(iter(self._waiting[key]))
        return None

    def charge(self, key: Key, seconds: float) -> None:
        debt_max = self._debt_max()
        self._used[key] = min(self._start(key) + seconds, self._virtual_time + debt_max)
        self._used.move_to_end(key)
        if len(self._used) > CLIENTS_REMEMBERED:
            self._used.popitem(last=False)
        # Without this, a supply of new keys would stay ahead of all that have ever been served. It
        # is half the pace of the busy keys, so that they use their credit up.
        self._virtual_time += min(seconds, debt_max) / (2 * max(1, len(self._waiting)))

    def _debt_max(self) -> float:
        return TOTAL_DEBT_SECONDS / max(1, len(self._waiting))

    def _start(self, key: Key) -> float:
        credit = min(CREDIT_SECONDS, TOTAL_CREDIT_SECONDS / max(1, len(self._waiting)))
        return max(self._used.get(key, -math.inf), self._virtual_time - credit)


class _Turns:
    """The tasks and jobs that wait for a turn, in fair order by part and then by client."""

    def __init__(self) -> None:
        self.weights = WEIGHTS
        self._parts = _FairQueue[Part, None]()
        self._clients = {part: _FairQueue[str, Task | Job]() for part in Part}
        self._arrival = trio.lowlevel.ParkingLot()
        self._batch: dict[Task, Client] = {}

    def add(self, client: Client, work: Task | Job, *, goes_ahead: bool = False) -> None:
        self._clients[client.part].add(client.name, work, goes_ahead=goes_ahead)
        self._parts.add(client.part, None)
        if self._arrival:
            self._arrival.unpark()

    def discard(self, client: Client, work: Task | Job) -> None:
        self._clients[client.part].discard(client.name, work)

    def has_waiting(self, part: Part) -> bool:
        return self._clients[part].first() is not None

    def add_batch(self) -> None:
        """Queue the tasks that wait `in_batch`."""
        batch, self._batch = self._batch, {}
        for task, client in batch.items():
            self.add(client, task)

    async def wait(
        self, client: Client, *, goes_ahead: bool = False, in_batch: bool = False
    ) -> None:
        """Wait until `grant` chooses the calling task."""
        task = trio.lowlevel.current_task()
        if in_batch:
            self._batch[task] = client
        else:
            self.add(client, task, goes_ahead=goes_ahead)

        def abort(_raise_cancel: object) -> trio.lowlevel.Abort:
            self._batch.pop(task, None)
            self.discard(client, task)
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    async def wait_for_arrival(self) -> None:
        """Return once a task is waiting, but let the other tasks run first."""
        if self._first():
            await trio.lowlevel.checkpoint()
        else:
            await self._arrival.park()

    def grant(self) -> tuple[Client, Job | None] | None:
        """Wake the next task or take the next job. Return its client, or None if nothing waits."""
        if (first := self._first()) is None:
            return None
        client, work = first
        self.discard(client, work)
        self._parts.charge(client.part, PART_TURN_SECONDS / self.weights[client.part])
        if isinstance(work, Task):
            trio.lowlevel.reschedule(work)
            return client, None
        return client, work

    def charge(self, client: Client, seconds: float, client_seconds: float) -> None:
        self._parts.charge(client.part, seconds / self.weights[client.part])
        self._clients[client.part].charge(client.name, client_seconds)

    def _first(self) -> tuple[Client, Task | Job] | None:
        while first_part := self._parts.first():
            part, _ = first_part
            if first := self._clients[part].first():
                return Client(part, first[0]), first[1]
            self._parts.discard(part, None)
        return None


class _Rank(NamedTuple):
    """Orders the clients of a pool. The one with the highest rank loses a ticket first."""

    is_greedy: bool
    size_steps: int


class _Pool:
    """The memory of one part's lasting tickets, or of its others."""

    def __init__(self, part: Part, *, is_lasting: bool) -> None:
        self.bytes = 0
        self.weight = MEMORY_WEIGHTS[part] * (STREAM_WEIGHT if is_lasting else 1)
        # Addresses are free, so a browser must not lose to those that hold one connection each.
        self._equal_below = 0 if part is Part.SEATS else BROWSER_BYTES
        self._spared_below = RECONNECTING_BYTES if part is Part.KNOWN else 0
        self._has_seat_sockets = part is Part.SEATS and is_lasting
        self._tickets = defaultdict[str, OrderedDict[Ticket, int]](OrderedDict)
        self._held: dict[str, int] = {}
        self._ranks: dict[str, _Rank] = {}
        self._by_rank = defaultdict[_Rank, OrderedDict[str, None]](OrderedDict)

    def put(self, name: str, ticket: Ticket, size: int) -> None:
        """Add a ticket or change its size. It becomes the most recently used."""
        tickets = self._tickets[name]
        growth, tickets[ticket] = size - tickets.pop(ticket, 0), size
        self._change(name, growth)

    def remove(self, name: str, ticket: Ticket) -> None:
        self._change(name, -self._tickets[name].pop(ticket))
        if not self._tickets[name]:
            del self._tickets[name]

    @property
    def is_modest(self) -> bool:
        """True if it holds the seats' sockets, and every seat is within `SEAT_BYTES`."""
        limit = _Rank(is_greedy=False, size_steps=SEAT_BYTES // SIZE_STEP_BYTES)
        return self._has_seat_sockets and all(rank < limit for rank in self._by_rank)

    def victim(self) -> Ticket:
        """Return the least recently used ticket of the client that holds the most."""
        name = next(iter(self._by_rank[max(self._by_rank)]))
        return next(iter(self._tickets[name]))

    def _change(self, name: str, size: int) -> None:
        self.bytes += size
        if held := self._held.pop(name, 0):
            del self._by_rank[rank := self._ranks.pop(name)][name]
            if not self._by_rank[rank]:
                del self._by_rank[rank]
        if held := held + size:
            is_greedy = self._has_seat_sockets and len(self._tickets[name]) > MODEST_CONNECTIONS
            counted = 0 if held < self._spared_below else max(held, self._equal_below)
            rank = _Rank(is_greedy, counted // SIZE_STEP_BYTES)
            self._held[name], self._ranks[name] = held, rank
            self._by_rank[rank][name] = None


class _Stopwatch:
    """Times one step after another. Its CPU time is up to `CPU_READING_SECONDS` too high."""

    def __init__(self, cpu_clock: Callable[[], float]) -> None:
        self._cpu_clock = cpu_clock
        self._started = self._read_at = self._reading = -math.inf

    def start(self) -> None:
        self._started = trio.current_time()
        if self._started - self._read_at > CPU_READING_SECONDS:
            self._reading = self._cpu_clock()
            # The system often switches to another program in that call.
            self._started = self._read_at = trio.current_time()

    def stop(self) -> tuple[float, float]:
        """Return the elapsed and the CPU seconds since `start`."""
        seconds = trio.current_time() - self._started
        if seconds <= CPU_READING_SECONDS:
            return seconds, seconds
        return seconds, min(seconds, self._cpu_clock() - self._reading)


class Ticket:
    """What one connection, link or request takes from a `Budget`.

    Attributes:
        client: Who holds its memory, and gets its next turn.
        payer: Who is charged for its task's steps: the client that had its last turn.
        unbilled: The elapsed and the CPU seconds that have not been charged to `payer` yet.
        is_evicted: Whether the budget has taken its memory away.
    """

    def __init__(self, budget: Budget, evict: Callable[[], None]) -> None:
        """Create a ticket without memory. `evict` must end what the ticket stands for."""
        self.client = self.payer = ENTRANCE
        self.unbilled = 0.0, 0.0
        self._budget, self._evict = budget, evict
        self._pool: _Pool | None = None
        self.is_evicted = self._is_closed = False

    def hold(self, client: Client, size: int, *, is_lasting: bool = False) -> None:
        """Hold `size` bytes for `client` from now on. This may evict any ticket, also this one.

        `is_lasting` is for a live socket or a link. A flood of requests evicts no such ticket.
        """
        if self._is_closed:
            return
        pool = self._budget.pools[client.part, is_lasting]
        if self._pool is not None and (self._pool is not pool or self.client != client):
            self._pool.remove(self.client.name, self)
        self.client, self._pool = client, pool
        pool.put(client.name, self, size)
        self._budget.evict_surplus()

    def close(self) -> None:
        """Give the memory back for good."""
        if self._pool is not None:
            self._pool.remove(self.client.name, self)
        self._pool, self._is_closed = None, True

    def evict(self) -> None:
        """Close the ticket, and end what it stands for."""
        self.close()
        self.is_evicted = True
        self._evict()


class Budget(trio.abc.Instrument):
    """Divides a server's time and memory among its clients. Turns are granted while `run` runs.

    Attributes:
        bytes_max: The limit on the memory of all tickets. It may be changed.
        is_crowded: Whether the clients are a large crowd. The server's live sessions set it.
        pools: The tickets' memory, by part and by whether the tickets are lasting.
        spent_seconds: The time that all clients together have been charged so far.
    """

    def __init__(self, bytes_max: int, cpu_clock: Callable[[], float] | None = None) -> None:
        """Create a budget of which nothing is used.

        The budget and its parts are charged the time that passes. A client is charged only the
        seconds of `cpu_clock`, by default this thread's CPU time, so that it does not pay for other
        programs or threads.
        """
        self._stopwatch = _Stopwatch(cpu_clock or time.thread_time)
        self.bytes_max, self.is_crowded = bytes_max, False
        self.pools = {
            (part, is_lasting): _Pool(part, is_lasting=is_lasting)
            for part in Part
            for is_lasting in (False, True)
        }
        self._turns, self._thread_turns = _Turns(), _Turns()
        self._thread_done = trio.Event()
        self._tickets: dict[Task, Ticket] = {}
        self._batch_window: trio.CancelScope | None = None
        self._batch_stoppers = 0  # The tasks in `without_batches`.
        self._turns_granted = trio.lowlevel.ParkingLot()
        self.spent_seconds, self._spent_until = 0.0, -math.inf
        self._slice_left = 0.0
        self._screened, self._round_ends = 0, -math.inf
        self._connections, self._quota_used = Counter[str](), Counter[bool]()
        self._addresses = OrderedDict[str, str]()  # Each seat's last address, oldest first.
        self._known: dict[str, tuple[str, float]] = {}  # By address: its last seat, and until when.

    def client(self, seat: str, address: str) -> Client:
        """Return the client for a request from `address` that has proven `seat`, or else "".

        A seat makes only its last address known. Such an address is charged under the seat's name,
        so changing it renews nothing. Strangers must not be able to invent the names of seats.
        """
        now = trio.current_time()
        if not seat:
            seat, until = self._known.get(address, ("", now))
            return Client(Part.KNOWN, seat) if now < until else Client(Part.STRANGERS, address)
        self._forget_address(seat)
        self._addresses[seat], self._known[address] = address, (seat, now + KNOWN_SECONDS)
        if len(self._addresses) > CLIENTS_REMEMBERED:  # Each game of a server has new seats.
            self._forget_address(next(iter(self._addresses)))
        return Client(Part.SEATS, seat)

    def _forget_address(self, seat: str) -> None:
        last = self._addresses.pop(seat, None)
        if last in self._known and self._known[last][0] == seat:
            del self._known[last]

    @contextmanager
    def ticket(self, client: Client = ENTRANCE) -> Iterator[Ticket]:
        """Charge the calling task's steps to a new ticket, whose eviction cancels the context."""
        task = trio.lowlevel.current_task()
        with trio.CancelScope() as scope:
            ticket = self._tickets[task] = Ticket(self, scope.cancel)
            ticket.client = ticket.payer = client
            self.before_task_step(task)
            try:
                yield ticket
            finally:
                self.after_task_step(task)
                self._bill(ticket)
                del self._tickets[task]
                ticket.close()

    async def next_turn(self, *, goes_ahead: bool = False, in_batch: bool = False) -> None:
        """Wait for a turn of the calling task's client. Without a ticket, return at once.

        With `goes_ahead`, the turn passes the other clients of its part, but is charged as usual.
        That is only for the reply to a request that has already waited for a turn in that part.
        With `in_batch`, a task in a crowd first waits up to `BATCH_WINDOW_SECONDS` for others.
        """
        if (ticket := self._tickets.get(trio.lowlevel.current_task())) is None:
            return
        joins_batch = in_batch and self._batch_window is not None
        if in_batch and not joins_batch and self.is_crowded and not self._batch_stoppers:
            await self._collect_batch()
        self._bill(ticket)
        await self._turns.wait(ticket.client, goes_ahead=goes_ahead, in_batch=joins_batch)
        ticket.payer = ticket.client

    async def _collect_batch(self) -> None:
        try:
            with trio.move_on_after(BATCH_WINDOW_SECONDS) as self._batch_window:
                await trio.sleep_forever()
        finally:
            self._batch_window = None
            self._turns.add_batch()

    @contextmanager
    def without_batches(self) -> Iterator[None]:
        """End the current batch, and start none within the context."""
        if self._batch_window is not None:
            self._batch_window.cancel()
        self._batch_stoppers += 1
        try:
            yield
        finally:
            self._batch_stoppers -= 1

    async def yield_to_seats(self) -> None:
        """Wait until no seat waits for a turn any more, but at most for `YIELD_SECONDS_MAX`."""
        quiet_passes = 0
        with trio.move_on_after(YIELD_SECONDS_MAX):
            while quiet_passes < QUIET_PASSES:
                if self._turns.has_waiting(Part.SEATS):
                    quiet_passes = 0
                    await self._turns_granted.park()
                else:
                    quiet_passes += 1
                    await trio.lowlevel.checkpoint()

    def submit(self, client: Client, job: Job, *, goes_ahead: bool = False) -> None:
        """Run `job` in a turn of `client`, and charge it that time. See `next_turn`."""
        self._turns.add(client, job, goes_ahead=goes_ahead)

    def withdraw(self, client: Client, job: Job) -> None:
        """Forget a job that was submitted, unless it has run."""
        self._turns.discard(client, job)

    @asynccontextmanager
    async def entrance_turn(self) -> AsyncIterator[None]:
        """Wait for a turn of `ENTRANCE`, and charge the context to it."""
        with self.ticket():
            await self.next_turn()
            yield

    @asynccontextmanager
    async def thread_turn(self) -> AsyncIterator[None]:
        """Wait for a turn to run work in a thread, which may take a second.

        Only one runs at a time, and is followed by a pause. The other turns go on meanwhile.
        """
        ticket = self._tickets.get(trio.lowlevel.current_task())
        await self._thread_turns.wait(ticket.client if ticket else ENTRANCE)
        try:
            yield
        finally:
            self._thread_done.set()

    def sheds(self, address: str) -> bool:
        """Return True if a connection that waits in a long listen queue is to be closed unread.

        The queue is in the order of arrival, so a seat's connection gets through only if most of a
        flood is closed. In each round, a known address may open a few connections. The first few of
        all other addresses share a quota, and so do all further connections. A quota is one for
        each browser for which there is memory.
        """
        if self._screened >= ROUND_CONNECTIONS or trio.current_time() >= self._round_ends:
            self._screened, self._round_ends = 0, trio.current_time() + ROUND_SECONDS
            self._connections.clear()
            self._quota_used.clear()
        self._screened += 1
        self._connections[address] += 1
        is_modest = self._connections[address] <= MODEST_CONNECTIONS
        if is_modest and self.client("", address).part is Part.KNOWN:
            return False
        self._quota_used[is_modest] += 1
        return self._quota_used[is_modest] > self.bytes_max // BROWSER_BYTES

    def evict_surplus(self) -> None:
        """Evict tickets until their memory is within the limit."""
        pools = self.pools.values()
        while sum(map(_BYTES, pools)) > self.bytes_max:
            max(pools, key=self._eviction_priority).victim().evict()

    def _eviction_priority(self, pool: _Pool) -> float:
        is_spared = pool.is_modest and pool.bytes <= SPARED_SHARE_MAX * self.bytes_max
        return 0 if is_spared else pool.bytes / pool.weight

    async def run(self) -> None:
        """Grant turns until cancelled."""
        trio.lowlevel.add_instrument(self)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._grant_thread_turns)
                await self._grant_turns()
        finally:
            trio.lowlevel.remove_instrument(self)

    async def _grant_turns(self) -> None:
        while True:
            await self._turns.wait_for_arrival()
            if self._spent_until > trio.current_time():
                await trio.sleep_until(self._spent_until)
            self._turns.weights = CROWD_WEIGHTS if self.is_crowded else WEIGHTS
            self._slice_left = min(self._slice_left, 0) + SLICE_SECONDS
            tasks = 0
            while tasks < TURNS_PER_PASS and self._slice_left > 0 and (turn := self._turns.grant()):
                client, job = turn
                if job is None:
                    tasks += 1
                    self._charge(client, TURN_SECONDS, TURN_SECONDS)
                else:
                    self._run_job(client, job)
            self._turns_granted.unpark_all()

    def _run_job(self, client: Client, job: Job) -> None:
        self._stopwatch.start()
        job()
        seconds, cpu_seconds = self._stopwatch.stop()
        self._charge(
            client, min(seconds + JOB_SECONDS, STEP_SECONDS_MAX), cpu_seconds + JOB_SECONDS
        )

    async def _grant_thread_turns(self) -> None:
        while True:
            await self._thread_turns.wait_for_arrival()
            self._thread_done, started = trio.Event(), trio.current_time()
            if (turn := self._thread_turns.grant()) is not None:
                client, _ = turn
                await self._thread_done.wait()
                seconds = max(trio.current_time() - started, TURN_SECONDS)
                self._thread_turns.charge(client, seconds, seconds)
                self._spend(min(seconds, STEP_SECONDS_MAX))
                await trio.sleep(min(THREAD_PAUSE_FACTOR * seconds, THREAD_PAUSE_SECONDS_MAX))

    @override
    def before_task_step(self, task: Task) -> None:
        """Start the stopwatch if the task has a ticket."""
        if task in self._tickets:
            self._stopwatch.start()

    @override
    def after_task_step(self, task: Task) -> None:
        """Charge the step to the payer of the task's ticket, if it has one."""
        if (ticket := self._tickets.get(task)) is not None:
            seconds, cpu_seconds = self._stopwatch.stop()
            ticket.unbilled = ticket.unbilled[0] + seconds, ticket.unbilled[1] + cpu_seconds
            if ticket.unbilled[0] >= BILLED_SECONDS_MIN:
                self._bill(ticket)

    def _bill(self, ticket: Ticket) -> None:
        (seconds, cpu_seconds), ticket.unbilled = ticket.unbilled, (0.0, 0.0)
        if seconds or cpu_seconds:
            self._charge(ticket.payer, min(seconds, STEP_SECONDS_MAX), cpu_seconds)

    def _charge(self, client: Client, seconds: float, cpu_seconds: float) -> None:
        self._turns.charge(
            client, min(seconds, PART_STEP_SECONDS_MAX), min(cpu_seconds, CLIENT_STEP_SECONDS_MAX)
        )
        self._slice_left = max(self._slice_left - seconds, -STEP_SECONDS_MAX)
        self._spend(seconds)

    def _spend(self, seconds: float) -> None:
        self.spent_seconds += seconds
        since = max(self._spent_until, trio.current_time() - BURST_SECONDS)
        self._spent_until = since + seconds / TIME_SHARE
