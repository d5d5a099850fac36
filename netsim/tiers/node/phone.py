"""A phone: a client of the guest server's API that behaves like the page (PROTOCOL 11.8).

It follows the modules in `node/web/page/net`, with the same timeouts. It loads no files, and
checks no proofs.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import Any

import trio

from netsim.tiers.node.browser import Browser, Json, LiveSocket
from netsim.tiers.node.live_protocol import RefusedError, next_document
from node.group.admission.credentials import pass_digest
from node.group.autopilot.phone_start import tap_digest
from node.replica.genesis import Join
from node.replica.mempool import AnyOperation, sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.watched import Watched
from node.web.state.patches import assemble

RETRY_SECONDS = 1.0
BACKOFF_MAX = 4
HISTORY_ROLLS = 7
FIRST_EVENT_SECONDS = 5.0
HALL_CONNECT_SECONDS = 30.0
"""How long a hall's node may take for a new socket's handshake, and again for its `hello`."""
IDLE_SECONDS = 4.5
"""A socket is dead if not even a heartbeat arrives for this long, or for its `timeout_ms`."""
ACTION_SECONDS = 25.0
"""A request is sent again if it has no response for this long."""
SERVER_CHECK_SECONDS = 3.0
"""The interval between looks for a better server, and the timeout of each probe."""
QUORUM_WAIT_SECONDS = 3.0
"""How long the server in use may lag behind another before the phone leaves it."""
SILENCE_SECONDS = 12.0
"""After this silence on a crowd's socket, the phone asks the fallbacks about its server."""
STEADY_SECONDS = 12.0
"""How long a table or a server that the phone has left must play before it goes back."""
RETRIED_CODES = "", "rate_limited", "unavailable", "node_ended"


@dataclass(slots=True, eq=False)
class _Server:
    """A guest server for as long as the phone uses it, and the last action that it has answered."""

    address: str
    requests: list[trio.CancelScope] = field(default_factory=list)
    answered: tuple[str, int] = ("", 0)  # The table, and the sequence number.
    is_chosen: bool = False  # A probe has led here.


class MovedError(RefusedError):
    """Raised if the phone is shown another table while its action has no result.

    `is_dropped` is True if the action's sequence number is free there, so that it did not count.
    """

    def __init__(self, envelope: bytes, *, is_dropped: bool) -> None:
        """Create the error for the signed action `envelope`."""
        super().__init__()
        self.envelope, self.is_dropped = envelope, is_dropped


def _backoff(failures: int) -> int:
    return min(1 << failures, BACKOFF_MAX)


class Phone:
    """A guest's browser. It asks for a seat at each table that it is shown, and fails over.

    Attributes:
        document: The table's document of docs/api.md, or {} while the phone is shown none.
        lobby: The latest `LobbyState` as JSON, or {} while the phone is shown none.
        has_seen_lobby: Set once the page would show a lobby.
        join_status: The status of the last answer to a join request, or "".
        fallbacks: The addresses of the other members' guest servers.
        browser: Makes the requests. It may be replaced before `run`.
        on_app: Is called with each `AppState`, as JSON.
        on_dice: Is called with each `DiceMessage`, as JSON.
        wants_seat: Whether to ask at the lobby or table with this id. It may be replaced too.
        codes_used: The secrets of its join requests so far, with "" for none.
        proofs_missing: The number of results and rolls for which it could not get a proof.
    """

    def __init__(
        self, keys: Keys, name: str, address: str, invite: str, on_state: Callable[[], object]
    ) -> None:
        """Open the link with the guest server `address` and the hexadecimal secret `invite`.

        `on_state` is called after each update of `state`.
        """
        self.document: Json = {}
        self.lobby: Json = {}
        self._state: Json = {}
        self._socket = Watched[LiveSocket | None](None)
        self.fallbacks: list[str] = []
        self.browser = Browser()
        self.on_app: Callable[[Json], object] = lambda _state: None
        self.on_dice: Callable[[Json], object] = lambda _message: None
        self.codes_used: set[str] = set()
        self.wants_seat: Callable[[str], bool] = lambda _chain: True
        self._keys, self._member, self._invite = keys, member_of(keys, name), invite
        self._origin, self._server, self._on_state = address, _Server(address), on_state
        self._chain = self._group = ""
        self._shown: Json = {}  # The last `document`, which outlasts its socket.
        self._shown_by, self._heard_at = self._server, 0.0
        self._left_tables: set[str] = set()
        self._playing_since: dict[str, float] = {}  # By address.
        self._is_searching = False
        self._is_hall = True  # A newcomer assumes so, until the first state arrives.
        self.proofs_missing = self._failures = 0
        self._wanted = Watched("")  # The lobby or table at which the phone lacks a seat.
        self.has_seen_lobby = trio.Event()
        self.join_status = Watched("")
        self._has_fallbacks = trio.Event()
        self._proof_basis: object = None
        self._unproven = trio.Event()  # Set by a state that may call for a request.
        self._proven_seat: object = None
        self._proven_rolls: set[tuple[str, int, int]] = set()
        self._random = Random(self._member.identity)
        self._pass = cache(
            lambda at: (self._member.identity + keys.sign_link(pass_digest(at))).hex()
        )

    @property
    def state(self) -> Json:
        """The latest `PageState` as JSON, or {} while the phone is shown no table."""
        if self.document and not self._state:
            self._state = assemble(self.document)
        return self._state

    @property
    def view(self) -> Json:
        """The document's view with the seat's fields in place of its own. It needs a `document`.

        This is much cheaper than `state`, so that one process can run thousands of phones.
        """
        return {**self.document["view"], **self.document["seat"]["view"]}

    @property
    def server(self) -> str:
        """The address of the guest server in use."""
        return self._server.address

    @property
    def qr_code(self) -> tuple[str, str]:
        """The address and the secret with which the page was opened."""
        return self._origin, self._invite

    @property
    def has_failed_over(self) -> bool:
        """True if that is not the server from which the page was loaded."""
        return self.server != self._origin

    async def run(self) -> None:
        """Follow the lobby or the table until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_proving)
            nursery.start_soon(self._look_for_better_server)
            while True:
                server = self._server
                with suppress(RefusedError), self._using(server):
                    await self._connect()
                had_state, self.document, self._state = bool(self.document), {}, {}
                self._socket.set(None)
                self.lobby = {}
                if server is self._server and (had_state or not self._try_next_server()):
                    self._failures = 0 if had_state else self._failures + 1
                    await self._retry_delay(self._failures)

    async def _retry_delay(self, failures: int) -> None:
        await trio.sleep(RETRY_SECONDS * _backoff(failures) * self._random.uniform(0.5, 1))

    async def fetch_proofs(self) -> None:
        """Request what the page needs beside the proofs in its state and its results."""
        state, view = self.document, self.view
        query = {"chain": state["chain"], "slot": view["me"]}
        if (query, view["epoch"]) != self._proven_seat:
            self._proven_seat = query, view["epoch"]
            await self._fetch_proof("seat_proof", query, "member")
        for roll in [*state["view"]["recent_rolls"].values()][-HISTORY_ROLLS:]:
            serial, number = roll["serial"], roll["number"]
            if (state["chain"], serial, number) not in self._proven_rolls:
                fields = query | {"session": serial, "roll": number}
                await self._fetch_proof("payout_proof", fields, "proof")
            self._proven_rolls.add((state["chain"], serial, number))

    async def _fetch_proof(self, kind: str, fields: Json, needed: str) -> None:
        reply: Json = {}
        with suppress(RefusedError):
            reply = await self._request(kind, **fields)
        self.proofs_missing += not reply.get(needed)

    async def submit(self, operations: Sequence[AnyOperation]) -> tuple[bytes, list[Json]]:
        """Sign operations for the table in `state`, where the phone has a seat, and send them.

        Returns:
            The signed action, and an `OperationResult` for each operation.

        Raises:
            MovedError: The phone has changed tables. It never signs the operations again.
            RefusedError: The action is invalid, or its outcome is unknown.
        """
        chain, view, source = self._chain, self.view, self._server
        seq = max(view["seq"], source.answered[1] if source.answered[0] == chain else 0) + 1
        action = sign_action(self._keys.identity, bytes.fromhex(chain), view["me"], seq, operations)
        # What a fallback has shown may be forged, so an action based on it goes nowhere else.
        failures = 0
        while source.address == self._origin or source is self._server:
            if chain != self._chain:
                is_dropped = self._shown["seat"]["view"].get("seq", 0) < seq
                raise MovedError(action.envelope, is_dropped=is_dropped)
            try:
                results = await self._request("action", envelope=action.envelope, chain=chain)
            except RefusedError as error:
                if error.code not in RETRIED_CODES:
                    raise
                await self._retry_delay(failures)
                failures += 1
            else:
                source.answered = self._server.answered = chain, seq
                self.proofs_missing += any(
                    one["height"] and "proof" not in one for one in results[:1]
                )
                return action.envelope, results
        raise RefusedError

    async def tap_start(self, start_id: str) -> None:
        """Tap the Start or Again of the `PhoneStart` with this id. Raises `RefusedError`."""
        proof = self._member.identity + self._keys.sign_link(tap_digest(start_id))
        await self._request("start", start=start_id, proof=proof)

    async def _connect(self) -> None:
        """Use one socket until it ends or falls silent, or its server is of no use."""
        invite = "" if self.has_failed_over else self._invite
        hello = {
            "invite": invite,
            "key": self._member.identity.hex(),
            "pass": self._pass(self.server),
        }
        timeout = self._connect_timeout_seconds()
        self._wanted.set("")
        with trio.move_on_after(timeout) as watchdog:
            async with (
                self.browser.open_live(self.server, hello) as socket,
                trio.open_nursery() as nursery,
            ):
                if self._is_hall and not self.has_failed_over:
                    watchdog.relative_deadline = timeout
                self._socket.set(socket)
                nursery.start_soon(self._keep_joining, socket, invite)
                idle_seconds = IDLE_SECONDS
                with suppress(RefusedError):
                    while True:
                        message = await socket.receive()
                        # The message may have been read just before the phone left this socket.
                        if self._socket.value is not socket or not self._accept(message):
                            break
                        self._heard_at = trio.current_time()
                        if message["type"] == "heartbeat":
                            idle_seconds = max(IDLE_SECONDS, message["timeout_ms"] / 1_000)
                        # A server without a table sends heartbeats, and must not hold the phone.
                        if self.document or not self.fallbacks:
                            watchdog.relative_deadline = idle_seconds
                nursery.cancel_scope.cancel()

    def _connect_timeout_seconds(self) -> float:
        """Return the timeout of a new socket. A retry would join the end of the node's queue."""
        has_just_answered = self._server.is_chosen and self._shown_by is not self._server
        if self._is_hall and (self._failures or has_just_answered or not self.fallbacks):
            return HALL_CONNECT_SECONDS
        return FIRST_EVENT_SECONDS * (1 if self.fallbacks else _backoff(self._failures))

    def _accept(self, message: Json) -> bool:
        """Take in a message. Return False if the phone has to leave this server."""
        if message["type"] == "app":
            self.lobby = message["state"]["lobby"] or {}
            self.on_app(message["state"])
        match message:
            case {"type": "table"}:
                document = message["patch"]  # A copy of a whole one takes long (`bench.crowd`).
                if not message.get("reset"):
                    document = next_document(self.document, message)
                is_foreign = self.has_failed_over and document["group"] != self._group
                if is_foreign or (document["seat"].get("node_error") and self.fallbacks):
                    return False
                if self._is_outdated(document):
                    return False
                self._show(document)
            case {"type": "app", "state": {"lobby": {"chain": chain, "hall": is_hall}}}:
                if self.has_failed_over:
                    return False
                self.fallbacks = []  # The page reloads.
                self._is_hall = is_hall
                self._wanted.set(chain)
                self.has_seen_lobby.set()
            case {"type": "dice"}:
                self.on_dice(message)
            case {"result": {"status": status}}:
                self.join_status.set(status)
            case _:
                pass
        return True

    def _show(self, document: Json) -> None:
        view, seat = document["view"], document["seat"]
        self.document, self._shown, self._state = document, document, {}
        self._shown_by = self._server
        self._left_tables.add(self._chain)
        self._left_tables.discard(document["chain"])
        self._playing_since.pop(self.server, None)
        self._chain, self._group = document["chain"], document["group"]
        me, seq = seat["view"].get("me", -1), seat["view"].get("seq", 0)
        self._wanted.set("" if me >= 0 or view["ended"] or view["locked"] else self._chain)
        if "account_proof" in seat:
            for roll in document.get("proof", {}).get("rolls", ()):
                self._proven_rolls.add((self._chain, roll["session"], roll["number"]))
        basis = self._chain, me, view["rolls"]  # A new epoch alone gives a page nothing to verify.
        if seq and basis != self._proof_basis:
            self._proof_basis = basis
            self._unproven.set()
        if not self.has_failed_over:
            self._is_hall = view["hall"]
            listed = (address for _, address in view["guest_servers"])
            others = [address for address in listed if address != document["guest_address"]]
            if document["service"] == "playing" or len(others) >= len(self.fallbacks):
                self.fallbacks = others
            if others:
                self._has_fallbacks.set()
        self._on_state()

    async def _keep_joining(self, socket: LiveSocket, invite: str) -> None:
        """Ask once at each lobby or table where the phone lacks a seat, and after a refusal."""
        while True:
            chain = await self._wanted.wait_for(lambda chain: chain and self.wants_seat(chain))
            self.codes_used.add(invite)
            envelope = sign_join(self._keys, bytes.fromhex(chain), Join(self._member, guest=1))
            with suppress(RefusedError):
                await socket.request("join", envelope=envelope, chain=chain, invite=invite)
                await self.join_status.wait_for(lambda status: status not in {"seated", "waiting"})
            with trio.move_on_after(RETRY_SECONDS):
                await self._wanted.wait_for(chain.__ne__)

    async def _keep_proving(self) -> None:
        while True:
            await self._unproven.wait()
            await trio.sleep(RETRY_SECONDS)  # A roll's proof may come with the next state.
            self._unproven = trio.Event()
            if self.document and self.view["me"] >= 0 and not self.view["ended"]:
                await self.fetch_proofs()

    # Failover.

    def reconnect(self) -> None:
        """Close the socket and open another at once, as a page does that becomes visible again."""
        for request in self._server.requests:
            request.cancel()
        self._server = _Server(self.server, answered=self._server.answered)
        self.document, self._state = {}, {}  # A page sends no tap before the new socket's state.
        self._socket.set(None)

    def _use_server(self, address: str, *, is_chosen: bool = False) -> None:
        """Send further requests to `address`, and abort those that are still unanswered."""
        if address != self.server:
            for request in self._server.requests:
                request.cancel()
            self._server = _Server(address, is_chosen=is_chosen)
            self._socket.set(None)

    def _try_next_server(self) -> bool:
        """Switch to the next server in turn. Return False if that is the original one again."""
        addresses = [self._origin, *self.fallbacks]
        self._use_server(addresses[(addresses.index(self.server) + 1) % len(addresses)])
        return self.has_failed_over

    @property
    def _is_stalled(self) -> bool:
        return self._shown["service"] in {"waiting", "cut_off"}

    @property
    def _is_silent(self) -> bool:
        return bool(self.document) and trio.current_time() > self._heard_at + SILENCE_SECONDS

    def _is_steady(self, address: str, status: str) -> bool:
        """Note a server's status, and return True if it has been playing for `STEADY_SECONDS`."""
        if status != "playing":
            self._playing_since.pop(address, None)
            return False
        now = trio.current_time()
        return now >= self._playing_since.setdefault(address, now) + STEADY_SECONDS

    def _is_outdated(self, document: Json) -> bool:
        if document["chain"] not in self._left_tables or document["service"] == "ended":
            return False
        has_origin_moved = self._shown_by.address == self.server == self._origin
        return not (has_origin_moved or self._is_steady(self.server, document["service"]))

    async def _look_for_better_server(self) -> None:
        await self._has_fallbacks.wait()
        await trio.sleep(self._random.uniform(0, SERVER_CHECK_SECONDS))
        async with trio.open_nursery() as nursery:
            while True:
                if self.has_failed_over:
                    nursery.start_soon(self._return_to_origin)
                is_stranded = self.document and (self._is_stalled or self._is_silent)
                if is_stranded and not self._is_searching:
                    self._is_searching = True
                    nursery.start_soon(self._leave_for_fallback)
                await trio.sleep(SERVER_CHECK_SECONDS)

    async def _return_to_origin(self) -> None:
        with self._using(self._server):
            is_wary = (self._server.is_chosen or any(self._left_tables)) and not self._is_stalled
            if await self._usable_service(self._origin, is_wary=is_wary):
                self._use_server(self._origin, is_chosen=True)

    async def _leave_for_fallback(self) -> None:
        usable, host = list[str](), self._shown["host"]

        async def probe(address: str) -> None:
            service = await self._usable_service(address)
            if service and (self._is_stalled or host not in service["linked"]):
                usable.append(address)
                await trio.sleep(QUORUM_WAIT_SECONDS)

        with self._using(self._server):
            async with trio.open_nursery() as nursery:
                for address in self._candidates():
                    nursery.start_soon(probe, address)
            if usable and await self._is_still_stranded():
                self._use_server(self._random.choice(usable), is_chosen=True)
        self._is_searching = False

    def _candidates(self) -> list[str]:
        view, skipped = self._shown["view"], {self.server}
        if self._is_hall and self._shown["service"] == "waiting" and not self._is_silent:
            linked = (slot for slot, path in view["connections"].items() if path)
            names = {view["players"][slot]["name"] for slot in linked}
            skipped.update(address for name, address in view["guest_servers"] if name in names)
        return [address for address in self.fallbacks if address not in skipped]

    async def _is_still_stranded(self) -> bool:
        return self._is_silent or (self._is_stalled and not await self._usable_service(self.server))

    async def _usable_service(self, address: str, *, is_wary: bool = False) -> Json:
        """Return a server's `Service` if the phone could play through it, and otherwise {}."""
        service: Json = {"status": "", "group": ""}
        with suppress(RefusedError), trio.move_on_after(SERVER_CHECK_SECONDS):
            path = f"service?pass={self._pass(address)}"
            service = await self.browser.fetch(address, "GET", path)
        is_steady = self._is_steady(address, service["status"])
        if service["group"] != self._group:
            return {}
        if service["status"] == "ended":
            is_usable = service["chain"] == self._chain or self._is_stalled
            return service if is_usable and service["chain"] not in self._left_tables else {}
        if is_wary or service["chain"] in self._left_tables:
            return service if is_steady else {}
        return service if service["status"] == "playing" else {}

    async def _request(self, kind: str, **fields: object) -> Any:  # noqa: ANN401  (JSON)
        with self._using(self._server), trio.move_on_after(ACTION_SECONDS):
            socket = await self._socket.wait_for(bool)
            assert socket is not None, "it was awaited"
            return await socket.request(kind, **fields)
        raise RefusedError

    @contextmanager
    def _using(self, server: _Server) -> Iterator[None]:
        """Cancel the `with` body when the phone switches from `server` to another."""
        with trio.CancelScope() as scope:
            server.requests.append(scope)
            try:
                yield
            finally:
                server.requests.remove(scope)
