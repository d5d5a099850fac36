"""Routes shared by the owner's server and the guest server: files, table, proofs and odds.

Every request must have an accepted Host header, which prevents DNS rebinding. It must also be
same-origin or come from an allowed origin, which keeps out other sites' scripts.
"""

import secrets
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import lru_cache, partial
from io import BytesIO
from urllib.parse import parse_qs

import msgspec
import segno
import trio

from node.errors import OperatorError
from node.game.odds import entry_statistics
from node.game.receipts import describe
from node.game.rules import CatalogEntry, GameRules
from node.network.site_link import API_VERSION
from node.replica.effects import SubmissionResult
from node.web.app_state import AppFeed
from node.web.feed import TableFeed
from node.web.http import WRONG_HOST, EventStream, Request, Response, is_local_host
from node.web.static_files import CONTENT_TYPES, static_response

API = f"/api/{API_VERSION}"
PROOFS_KEPT = 32
"""Number of proof responses that are cached."""
ODDS_KEPT = 1_024
"""Number of bets whose odds are cached. That is enough for the catalogs of several tables."""


@dataclass(frozen=True, slots=True)
class OperationResult:
    """The result of an operation: final in block `height`, or refused with a reason.

    `refused` is empty on success. If both fields are set, the block included the operation and
    refused it. An operation that is refused at height 0 is in no block and never will be.
    """

    height: int
    refused: str


@dataclass(frozen=True, slots=True)
class OddsReply:
    """A bet's house edge and its probability of winning, both in percent."""

    bet: str
    edge_percent: str
    wins_percent: str


class BaseServer(ABC):
    """Base class of the web servers. Subclasses add access control and further routes."""

    def __init__(self, feed: TableFeed) -> None:
        """Create a server for the table whose updates `feed` supplies."""
        self.feed = feed
        self.app = AppFeed()
        self._proof_cache: dict[str, Response] = {}

    @abstractmethod
    def viewer_key(self, request: Request) -> bytes | None:
        """Return the viewer's key (`b""` for the owner), or None if unauthorized."""

    @abstractmethod
    async def allows_origin(self, origin: str) -> bool:
        """Return True if pages from `origin` may make cross-origin API requests."""

    def slow_request_turn(self, _address: str) -> AbstractAsyncContextManager[None]:
        """Return the context in which a client's request for a proof or for odds runs."""
        return nullcontext()

    async def handle_request(self, request: Request) -> Response | EventStream:
        """Check the Host and Origin headers, then serve a file or an API route. Never raises."""
        host = request.headers.get("host", "")  # HTTP/1.0 does not require the header.
        if not is_local_host(host):
            return WRONG_HOST
        is_api = request.path.startswith(f"{API}/")
        origin = request.headers.get("origin", "")
        if origin in {"", f"http://{host}"}:
            return await self.handle_api(request) if is_api else self._serve_file(request)
        if not (is_api and await self.allows_origin(origin)):
            return Response(
                403, b"Other web sites may not use this table. Open its link directly.\n"
            )
        response = await self.handle_api(request)
        return replace(response, headers=(("Access-Control-Allow-Origin", origin),))

    async def handle_api(self, request: Request) -> Response | EventStream:
        """Serve an API route, whatever the Host and Origin headers are."""
        viewer_key = self.viewer_key(request)
        if viewer_key is None:
            if "authorization" not in request.headers:
                return error_response(
                    401, "send `Authorization: Bearer TOKEN`; TOKEN follows # in the link"
                )
            return error_response(
                401, "this link has expired: start BitCraps again to get a new one"
            )
        try:
            return await self.route(
                request, request.path.removeprefix(API).split("/")[1:], viewer_key
            )
        except OperatorError as error:
            return error_response(503, str(error))

    def _serve_file(self, request: Request) -> Response:
        if request.method not in {"GET", "HEAD"}:
            return Response(405, headers=(("Allow", "GET"),))
        if request.path == "/guests.svg" and (link := query_parameter(request, "link")):
            # The request must contain the link, because that holds a secret.
            if secrets.compare_digest(link.encode(), self.feed.site_link.encode()):
                return Response(200, _qr_svg(link), CONTENT_TYPES[".svg"])
        elif request.path == "/guests.svg" and self.feed.guest_address:
            # Anyone can request this file, so it contains the invite only if the request does.
            invite = self.feed.guest_invite if self.has_guest_invite(request) else ""
            link = guest_link(self.feed.guest_address, invite)
            return Response(200, _qr_svg(link), CONTENT_TYPES[".svg"])
        return static_response(request) or Response(404, b"not found\n")

    def has_guest_invite(self, request: Request) -> bool:
        """Return True if the request's `invite` parameter is this node's guest invite."""
        invite = query_parameter(request, "invite")
        return bool(invite) and secrets.compare_digest(
            invite.encode(), self.feed.guest_invite.encode()
        )

    async def route(
        self, request: Request, path: Sequence[str], viewer_key: bytes
    ) -> Response | EventStream:
        """Handle an API request. `path` holds the segments after `/api/v1`.

        Raises:
            OperatorError: The node is unreachable, or cannot supply the requested data.
        """
        match request.method, path:
            case "GET", ["app"]:
                if _accepts_events(request):
                    return EventStream(self.app.events())
                return json_response(self.app.state)
            case "GET", ["table"]:
                if _accepts_events(request):
                    return EventStream(self.feed.events(viewer_key))
                return json_response(await self.feed.page_state(viewer_key))
            case "GET", ["odds"]:
                name = query_parameter(request, "bet")
                async with self.slow_request_turn(request.address):
                    return await trio.to_thread.run_sync(_odds_response, self.feed.rules, name)
            case "GET", ["rolls", number] if number.isascii() and number.isdigit():
                game = query_parameter(request, "game")
                async with self.slow_request_turn(request.address):
                    if not (game.isascii() and game.isdigit()):
                        return json_response(await self.feed.roll(int(number[:9])))
                    find = partial(self.feed.roll, int(number[:9]), int(game[:18]))
                    return await self._cached_proof(f"{number} {game}", find)
            case "GET", ["blocks", height] if height.isascii() and height.isdigit():
                block = int(height[:15])
                await self.feed.wait_for_block(block)  # Waiting must not take up a turn.
                async with self.slow_request_turn(request.address):
                    return await self._cached_proof(height, partial(self.feed.prove, block))
            case _:
                target = f"{request.method} {request.path[:80]}"
                return error_response(404, f"no such route: {target!r}")

    async def _cached_proof(self, key: str, build: Callable[[], Awaitable[object]]) -> Response:
        """Return a cached proof response, calling `build` on a cache miss.

        Proofs never change, and every page requests the one for the latest roll.
        """
        key = f"{self.feed.chain_id.hex()} {key}"
        if key not in self._proof_cache:
            self._proof_cache[key] = json_response(await build())
            if len(self._proof_cache) > PROOFS_KEPT:
                del self._proof_cache[next(iter(self._proof_cache))]
        return self._proof_cache[key]

    def results_response(self, answers: Sequence[SubmissionResult]) -> Response:
        """Return a JSON response with an `OperationResult` for each submitted operation."""
        rules = self.feed.rules
        return json_response(
            [
                OperationResult(
                    answer.height, describe(answer.receipt, rules) if answer.receipt.code else ""
                )
                for answer in answers
            ]
        )


def _odds_response(rules: GameRules, name: str) -> Response:
    offer = next((candidate for candidate in rules.bet_catalog() if candidate.name == name), None)
    if offer is None:
        return error_response(404, f"unknown bet {name[:40]!r}")
    return json_response(_odds_of(rules, offer))


@lru_cache(maxsize=ODDS_KEPT)
def _odds_of(rules: GameRules, offer: CatalogEntry) -> OddsReply:
    """Return a bet's odds. Computing them can take a second for bets on a whole hand."""
    figures = entry_statistics(rules, offer)
    return OddsReply(offer.name, _percent(figures.edge), _percent(figures.win))


def _accepts_events(request: Request) -> bool:
    return "text/event-stream" in request.headers.get("accept", "")


def query_parameter(request: Request, name: str) -> str:
    """Return the first value of a query parameter, or "" if it is missing."""
    return parse_qs(request.query).get(name, [""])[0]


def guest_link(address: str, invite: str, table_invite: str = "") -> str:
    """Return the URL of the guest server at `address`, with the invites that are not empty.

    A phone opens the link and uses the guest invite. A computer's player pastes it, and the node
    uses `table_invite`. Both are URL parameters in the fragment, which a browser never sends.
    Readers ignore the parameters that they do not know.
    """
    parameters = {"invite": invite, "table": table_invite}
    fragment = "&".join(f"{name}={value}" for name, value in parameters.items() if value)
    return f"http://{address}/#{fragment}".removesuffix("#")


@lru_cache(maxsize=2)  # One link with the invite and one without.
def _qr_svg(link: str) -> bytes:
    buffer = BytesIO()
    segno.make_qr(link).save(buffer, kind="svg", xmldecl=False, border=2, omitsize=True)
    return buffer.getvalue()


def _percent(fraction: Fraction) -> str:
    return f"{float(fraction) * 100:.2f}"


def json_response(value: object, status: int = 200) -> Response:
    """Return a response with `value` encoded as JSON."""
    return Response(status, msgspec.json.encode(value), "application/json")


def error_response(status: int, text: str) -> Response:
    """Return a JSON response of the form `{"error": text}`."""
    return json_response({"error": text}, status)
