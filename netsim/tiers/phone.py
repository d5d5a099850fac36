"""A phone: a client of the guest server's HTTP API that behaves like the page (PROTOCOL 11.8).

It follows `node/web/static/net/api.js` and `guest.js`, with the same timeouts. It loads no files,
and checks no proofs.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from random import Random
from typing import Any

import trio

from netsim.tiers.browser import Browser, Json, RefusedError
from node.replica.genesis import Join
from node.replica.mempool import AnyOperation, sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.watched import Watched
from node.web.guests import pass_digest
from node.web.patches import apply_patch, assemble

RETRY_SECONDS = 1.0
BACKOFF_MAX = 4
HISTORY_ROLLS = 7
FIRST_EVENT_SECONDS = 5.0
IDLE_SECONDS = 4.5
"""An event stream is dead if not even a heartbeat arrives for this long."""
ACTION_SECONDS = 25.0
"""A request is sent again if it has no response for this long."""
SERVER_CHECK_SECONDS = 3.0
"""After a failover, the interval between two searches for a better server."""


@dataclass(slots=True, eq=False)
class _Server:
    """A guest server for as long as the phone uses it, and the last action that it has answered."""

    address: str
    requests: list[trio.CancelScope] = field(default_factory=list)
    answered: tuple[str, int] = ("", 0)  # The table, and the sequence number.


def _backoff(failures: int) -> int:
    return min(1 << failures, BACKOFF_MAX)


class Phone:
    """A guest's browser. It asks for a seat at each table that it is shown, and fails over.

    Attributes:
        state: The latest `PageState` as JSON, or {} while the phone has no event stream.
        fallbacks: The addresses of the other members' guest servers.
        browser: Makes the requests. It may be replaced before `run`.
        proofs_missing: The number of results and rolls for which it could not get a proof.
    """

    def __init__(
        self, keys: Keys, name: str, address: str, invite: str, on_state: Callable[[Json], None]
    ) -> None:
        """Open the link with the guest server `address` and the hexadecimal secret `invite`.

        `on_state` is called with `state` after each update.
        """
        self.state: Json = {}
        self.fallbacks: list[str] = []
        self.browser = Browser()
        self._keys, self._member, self._invite = keys, member_of(keys, name), invite
        self._origin, self._server, self._on_state = address, _Server(address), on_state
        self._chain = self._group = self._lobby = ""
        self._is_stalled = False
        self.proofs_missing = self._failures = 0
        self._has_table = Watched(value=False)
        self._unproven = trio.Event()  # Set by a state that may call for a request.
        self._proven_seat: object = None
        self._proven_rolls: set[tuple[str, int, int]] = set()
        self._random = Random(self._member.identity)
        self._pass = cache(
            lambda at: (self._member.identity + keys.sign_link(pass_digest(at))).hex()
        )

    @property
    def server(self) -> str:
        """The address of the guest server in use."""
        return self._server.address

    @property
    def has_failed_over(self) -> bool:
        """True if that is not the server from which the page was loaded."""
        return self.server != self._origin

    async def run(self) -> None:
        """Follow the lobby or the table until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_lobby)
            nursery.start_soon(self._keep_joining)
            nursery.start_soon(self._look_for_better_server)
            while True:
                server = self._server
                with suppress(RefusedError), self._using(server):
                    await self._follow_table()
                had_state, self.state = bool(self.state), {}
                self._has_table.set(value=False)
                self._unproven.set()
                if server is self._server and (had_state or not self._try_next_server()):
                    self._failures = 0 if had_state else self._failures + 1
                    await self._retry_delay(self._failures)

    async def _retry_delay(self, failures: int) -> None:
        await trio.sleep(RETRY_SECONDS * _backoff(failures) * self._random.uniform(0.5, 1))

    async def fetch_proofs(self) -> None:
        """Request what the page needs beside the proofs in its state and its results."""
        state, view = self.state, self.state["view"]
        query = f"chain={state['chain']}&slot={view['me']}"
        if (query, view["epoch"]) != self._proven_seat:
            self._proven_seat = query, view["epoch"]
            await self._fetch_proof(f"seat?{query}", "member")
        for roll in view["recent_rolls"][-HISTORY_ROLLS:]:
            serial, number = roll["serial"], roll["number"]
            if (state["chain"], serial, number) not in self._proven_rolls:
                await self._fetch_proof(f"payout?{query}&session={serial}&roll={number}", "proof")
            self._proven_rolls.add((state["chain"], serial, number))

    async def _fetch_proof(self, path: str, needed: str) -> None:
        reply: Json = {}
        with suppress(RefusedError):
            reply = await self._request("GET", f"proofs/{path}", b"")
        self.proofs_missing += not reply.get(needed)

    async def submit(self, operations: Sequence[AnyOperation]) -> tuple[bytes, list[Json]]:
        """Sign operations for the table in `state`, where the phone has a seat, and send them.

        Returns:
            The signed action, and an `OperationResult` for each operation.

        Raises:
            RefusedError: The action is invalid, or its outcome is unknown.
        """
        chain, view, source = self.state["chain"], self.state["view"], self._server
        seq = max(view["seq"], source.answered[1] if source.answered[0] == chain else 0) + 1
        action = sign_action(self._keys.identity, bytes.fromhex(chain), view["me"], seq, operations)
        # What a fallback has shown may be forged, so an action based on it goes nowhere else.
        failures = 0
        while source.address == self._origin or source is self._server:
            try:
                results = await self._request("POST", "actions", action.envelope)
            except RefusedError as error:
                if error.status not in {0, 429, 503}:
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

    async def _follow_table(self) -> None:
        path = f"table?as={self._member.identity.hex()}&pass={self._pass(self.server)}"
        document: Json = {}
        patience = 1 if self.fallbacks else _backoff(self._failures)
        with trio.move_on_after(FIRST_EVENT_SECONDS * patience) as watchdog:
            async with aclosing(self.browser.read_events(self.server, path)) as events:
                async for event in events:
                    if event:
                        document = apply_patch(document, event)
                        state = assemble(document)
                        is_foreign = self.has_failed_over and state["group"] != self._group
                        if is_foreign or (state["node_error"] and self.fallbacks):
                            return
                        self._show(state)
                    # A server without a table sends only heartbeats, and must not hold the phone.
                    if self.state or not self.fallbacks:
                        watchdog.relative_deadline = IDLE_SECONDS

    def _show(self, state: Json) -> None:
        before, view = self.state.get("view", {}), state["view"]
        if any(view[key] != before.get(key) for key in ("chain", "me", "epoch", "rolls")):
            self._unproven.set()
        for roll in state.get("proof", {}).get("rolls", ()) if state.get("account_proof") else ():
            self._proven_rolls.add((state["chain"], roll["session"], roll["number"]))
        self._has_table.set(value=True)
        self.state, self._chain, self._group = state, state["chain"], state["group"]
        self._is_stalled = state["view"]["quorum_shortfall"] > 0
        if not self.has_failed_over:
            listed = (address for _, address in state["view"]["guest_servers"])
            self.fallbacks = [address for address in listed if address != state["guest_address"]]
        self._on_state(state)

    async def _follow_lobby(self) -> None:
        """While the phone has no table, watch for a lobby at the original server."""
        while True:
            if not self.state:
                with suppress(RefusedError), trio.move_on_after(IDLE_SECONDS) as watchdog:
                    async with aclosing(self.browser.read_events(self._origin, "app")) as events:
                        async for app in events:
                            watchdog.relative_deadline = IDLE_SECONDS
                            if app and app["stage"] == "table":
                                break
                            if app and app["lobby"]:  # The page reloads.
                                self._lobby, self.fallbacks = app["lobby"]["chain"], []
                                self._use_server(self._origin)
                self._lobby = ""
            await self._has_table.wait_for(lambda has_table: not has_table)
            await trio.sleep(RETRY_SECONDS)

    async def _keep_joining(self) -> None:
        """Every second, ask for a seat if the phone lacks one, and after a roll for proofs."""
        while True:
            view = self.state.get("view")
            may_ask = view and view["me"] < 0 and not (view["ended"] or view["locked"])
            if chain := self._lobby or (self._chain if may_ask else ""):
                envelope = sign_join(self._keys, bytes.fromhex(chain), Join(self._member, guest=1))
                invite = "" if self.has_failed_over else self._invite
                with suppress(RefusedError):
                    await self._request("POST", f"join?chain={chain}&invite={invite}", envelope)
            elif view and view["me"] >= 0 and view["seq"] and not view["ended"]:
                self._unproven = trio.Event()
                await self.fetch_proofs()
                await self._unproven.wait()
            await trio.sleep(RETRY_SECONDS)

    # Failover.

    def _use_server(self, address: str) -> None:
        """Send further requests to `address`, and abort those that are still unanswered."""
        if address != self.server:
            for request in self._server.requests:
                request.cancel()
            self._server = _Server(address)

    def _try_next_server(self) -> bool:
        """Switch to the next server in turn. Return False if that is the original one again."""
        addresses = [self._origin, *self.fallbacks]
        self._use_server(addresses[(addresses.index(self.server) + 1) % len(addresses)])
        return self.has_failed_over

    async def _look_for_better_server(self) -> None:
        """Return to the original server once it has a live table, and leave a stalled fallback."""

        async def try_server(source: _Server, address: str) -> None:
            if not await self._has_live_table(address):
                return
            is_origin = address == self._origin
            # Nodes gain a quorum at slightly different times.
            await trio.sleep(0 if is_origin else SERVER_CHECK_SECONDS)
            is_needed = is_origin or not await self._has_live_table(source.address)
            if is_needed and source is self._server:
                self._use_server(address)

        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(SERVER_CHECK_SECONDS)
                if self.has_failed_over:
                    for address in self._origin, *(self.fallbacks if self._is_stalled else ()):
                        if address != self.server:
                            nursery.start_soon(try_server, self._server, address)

    async def _has_live_table(self, address: str) -> bool:
        with suppress(RefusedError), trio.move_on_after(SERVER_CHECK_SECONDS):
            state = await self.browser.fetch(address, "GET", "table")
            is_running = state["group"] == self._group and not state["view"]["ended"]
            is_current = state["chain"] == self._chain or is_running
            return bool(is_current and not state["view"]["quorum_shortfall"])
        return False

    async def _request(self, method: str, path: str, body: bytes) -> Any:  # noqa: ANN401  (JSON)
        path += f"{'&' if '?' in path else '?'}pass={self._pass(self.server)}"
        with self._using(self._server), trio.move_on_after(ACTION_SECONDS):
            return await self.browser.fetch(self.server, method, path, body)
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
