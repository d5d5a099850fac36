"""The API requests, with their handlers, that only a guest's page makes."""

from contextlib import suppress
from typing import ClassVar

from msgspec.structs import replace

from node.control.api import Callers, Request, Routes
from node.errors import ErrorCode, OperatorError
from node.group.admission.policy import Held, NameTaken, verified_applicant
from node.group.admission.request_queue import Standing
from node.group.driver import Driver
from node.lifecycle.open_table import OpenTable
from node.replica.batch_wait import called_session
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX
from node.replica.membership import JOIN_BYTES_MAX
from node.texts import Text, Wording, as_clause, text_of
from node.views.lobby import PhoneStart
from node.web.api.requests import OperationResult, operation_results
from node.web.guests.server import Guest
from node.web.http.server import Response
from node.web.state.feed import KEY_BYTES
from node.web.state.messages import JoinReply, LiveRequest, ShortText
from node.web.state.service import Service, service_of

ROUTES = Routes()


@ROUTES.add(callers=Callers.GUESTS)
class JoinAsGuest(LiveRequest, frozen=True, tag="join"):
    """Submit a guest's signed join request to this node (PROTOCOL 15.3).

    The node repeats the request until it is decided. A request that uses the name of a guest
    who is already at the table asks to take over that guest's seat.

    Attributes:
        envelope: The request.
        chain: The id for which it is signed: the `chain` of the lobby or of the table.
        invite: The secret from the QR code, in hexadecimal, or "".
        withdraw: Withdraw the request instead.
        new_seat: Never ask for another guest's seat.
    """

    envelope: bytes
    chain: str
    invite: ShortText = ""
    withdraw: bool = False
    new_seat: bool = False

    async def handle(self, caller: Guest) -> JoinReply:
        reply = self._ask(await caller.node.driver(), caller)
        if reply.held:  # Renewals would count the same wait again and again.
            _count_refusal(caller, reply.held)
        return reply

    def renew(self, caller: Guest) -> JoinReply | None:
        """Repeat the request, and return its result, or None while the node changes tables."""
        driver = caller.node.current_driver
        return None if driver is None else self._ask(driver, caller)

    def signer(self) -> bytes:
        """Return the key of a valid request, or else `b""`. `chain` must have been checked."""
        if len(self.envelope) > JOIN_BYTES_MAX:
            return b""
        applicant = verified_applicant(self.envelope, bytes.fromhex(self.chain))
        return b"" if isinstance(applicant, str) else applicant.identity

    def _ask(self, driver: Driver, caller: Guest) -> JoinReply:
        facts = driver.group.admission_facts() if driver.next_table is None else None
        if facts is None or facts.chain_id.hex() != self.chain:
            return JoinReply("moved")
        if caller.has_seat:  # It could otherwise ask for new keys under its seat's address.
            return JoinReply("done")
        secret = b""
        with suppress(ValueError):
            secret = bytes.fromhex(self.invite)
        outcome = driver.requests.receive_phone(
            self.envelope, caller.address, secret, withdraws=self.withdraw, new_seat=self.new_seat
        )
        if isinstance(outcome, NameTaken):
            text = Text("join_name_taken", {"name": outcome.name})
            if driver.group.player.unattended is not None and not facts.seats:
                text = Text("join_name_taken_at_server", {"name": outcome.name})
            _count_refusal(caller, text)
            return JoinReply("refused", str(text), outcome, text=text)
        if isinstance(outcome, Held):
            return JoinReply("waiting", held=outcome.reason)
        if not outcome:
            return JoinReply("done")
        if isinstance(outcome, Wording):
            _count_refusal(caller, outcome)
            return JoinReply("refused", as_clause(outcome), text=text_of(outcome))
        is_seated = facts.seats and outcome.standing(facts.roster) != Standing.UNINVITED
        return JoinReply("seated" if is_seated else "waiting")


def _count_refusal(caller: Guest, reason: Wording) -> None:
    caller.server.refusals.add(reason.code if isinstance(reason, Text) else "")


@ROUTES.add(callers=Callers.GUESTS)
class ForwardAction(LiveRequest, frozen=True, tag="action"):
    """Forward an action that a guest has signed (PROTOCOL 11.8), and wait until it is final.

    A resent action executes at most once. It gets the same reply if the node still has its result,
    and otherwise the error `refused`, which means that it may or may not have executed.
    If `chain`, the id for which it is signed, is given and is not that of the node's table, the
    error is `unavailable`.
    """

    envelope: bytes
    chain: str = ""

    def calls_roll(self, table: OpenTable) -> bool:
        """Return True if the action is a shooter's call for a roll at `table`."""
        if len(self.envelope) > GUEST_ACTION_BYTES_MAX:
            return False
        replica = table.runtime.replica
        if isinstance(action := replica.verify_action(self.envelope), str):
            return False
        return called_session(replica.final.game, action) is not None

    async def handle(self, caller: Guest) -> tuple[OperationResult, ...]:
        if (size := len(self.envelope)) > GUEST_ACTION_BYTES_MAX:
            raise OperatorError(
                f"the action has {size} bytes, but the limit is {GUEST_ACTION_BYTES_MAX}",
                ErrorCode.INVALID,
            )
        table = await caller.node.at_table()
        if self.chain not in {"", table.runtime.table.chain_id.hex()}:
            raise OperatorError("this computer is at another table", ErrorCode.UNAVAILABLE)
        height, receipts = await table.runtime.forward(self.envelope)
        await caller.server.budget.next_turn(goes_ahead=True)
        results = operation_results(((height, receipt) for receipt in receipts), table.rules)
        proof = table.runtime.recent_blocks.action_proof(height, self.envelope)
        return (replace(results[0], proof=proof.hex()), *results[1:]) if results else ()


@ROUTES.add(callers=Callers.GUESTS)
class TapStart(LiveRequest, frozen=True, tag="start"):
    """Tap Start in a lobby, or Again on a podium (PROTOCOL 15.4). A repeated tap counts once.

    Attributes:
        start: The `id` of the `phone_start` that the page has shown.
        proof: The guest's identity key, followed by its link signature of `H("start-tap", start)`.
    """

    needs_table: ClassVar[bool] = False

    start: ShortText
    proof: bytes

    async def handle(self, caller: Guest) -> PhoneStart:
        if (driver := caller.node.current_driver) is None:
            raise OperatorError(Text("offer_changed"))
        return driver.tap_start(self.start, self.proof[:KEY_BYTES], self.proof[KEY_BYTES:])


@ROUTES.add("GET /service", callers=Callers.GUESTS)
class GetService(Request, frozen=True):
    """Get whether a phone can play through this node."""

    async def handle(self, caller: Guest) -> Service:
        return service_of(await caller.node.at_table())


@ROUTES.add("GET /failover-frame", callers=Callers.GUESTS, media_type="text/html")
class GetFailoverFrame(Request, frozen=True):
    """Get an empty page through which a phone can reach the other guest servers of the table.

    Its Content Security Policy allows requests to all of them, for when this server fails.
    """

    async def handle(self, caller: Guest) -> Response:
        servers = await caller.feed.guest_servers()
        sources = " ".join(
            f"{scheme}://{_csp_host(address)}"
            for _, address in servers
            for scheme in ("http", "ws")
        )
        policy = f"default-src 'none'; connect-src {sources}; frame-ancestors 'self'"
        return Response(200, headers=(("Content-Security-Policy", policy),))


def _csp_host(address: str) -> str:
    """Return the CSP host and port for `address`. For IPv6, CSP can only restrict the port."""
    return f"*:{address.rpartition(':')[2]}" if "[" in address else address
