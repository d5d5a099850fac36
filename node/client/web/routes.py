"""What every page server answers alike: the files of the page, the table, its rolls and odds.

Whoever asks has to name this server and to be a page of its own, or one that it `welcomes`: a name that was
bound to this address (DNS rebinding) and another site's script get nothing.
"""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import partial
from importlib import resources
from io import BytesIO
from pathlib import PurePosixPath
from urllib.parse import parse_qs

import msgspec
import segno
import trio

from node.client.web.feed import TableFeed
from node.client.web.http import EventStream, Request, Response
from node.errors import OperatorError
from node.game.odds import figures_of
from node.game.receipts import describe
from node.replica.effects import Answer

API = "/api/v1"
PROOFS_KEPT = 32
"""Answers that are at hand for whoever asks next."""
_KINDS = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}


@dataclass(frozen=True, slots=True)
class Answered:
    """What became of an operation: it is final in block `height`, or `refused` says why not.

    Both: the block took it and refused it. Refused at height 0 it is in no block, and never will be.
    """

    height: int
    refused: str


@dataclass(frozen=True, slots=True)
class CostReply:
    """What a bet costs for each chip in the long run, and how often it wins, in per cent."""

    bet: str
    edge_percent: str
    wins_percent: str


class Site(ABC):
    """See the module's text. Who may ask, and for what else, is up to those that derive from it."""

    def __init__(self, feed: TableFeed) -> None:
        """Answer about the table of a feed."""
        self.feed = feed
        self._files = dict(_read_files())
        self._costs: dict[str, CostReply] = {}
        self._proofs: dict[str, Response] = {}

    @abstractmethod
    def is_named(self, host: str) -> bool:
        """Say whether a Host header names this server."""

    @abstractmethod
    def viewer(self, request: Request) -> bytes | None:
        """Return with whose eyes who asks may look, as `TableFeed` has it; None for a stranger."""

    @abstractmethod
    async def welcomes(self, origin: str) -> bool:
        """Say whether a page of another server may ask here, by its Origin header."""

    async def answer(self, request: Request) -> Response | EventStream:
        """Answer a request; never raises."""
        host = request.headers["host"]
        if not self.is_named(host):
            return Response(421, b"this server has another name\n")
        is_api = request.path.startswith(f"{API}/")
        origin = request.headers.get("origin", "")
        if origin in {"", f"http://{host}"}:
            return await self._answer(request) if is_api else self._file(request)
        if not (is_api and await self.welcomes(origin)):
            return Response(403, b"no other page may ask here\n")
        answer = await self._answer(request)
        return replace(answer, headers=(("Access-Control-Allow-Origin", origin),))

    async def _answer(self, request: Request) -> Response | EventStream:
        viewer = self.viewer(request)
        if viewer is None:
            return sentence(401, "this address is of an earlier start: open the newest one")
        try:
            return await self.perform(
                request, request.path.removeprefix(API).split("/")[1:], viewer
            )
        except OperatorError as error:
            return sentence(503, str(error))

    def _file(self, request: Request) -> Response:
        if request.method not in {"GET", "HEAD"}:
            return Response(405, headers=(("Allow", "GET"),))
        if request.path == "/guests.svg" and self.feed.entrance:
            return Response(200, _drawn(code_of(self.feed.entrance)), _KINDS[".svg"])
        return self._files.get(request.path) or Response(404, b"there is no such page\n")

    async def perform(
        self, request: Request, path: Sequence[str], viewer: bytes
    ) -> Response | EventStream:
        """Answer what is below the API's address; raises `OperatorError`."""
        match request.method, path:
            case "GET", ["table"]:
                if "text/event-stream" in request.headers.get("accept", ""):
                    return EventStream(self.feed.events(viewer))
                return as_json(await self.feed.look(viewer))
            case "GET", ["odds"]:
                name = _asked(request, "bet")
                return await trio.to_thread.run_sync(self._odds, name)
            case "GET", ["rolls", number] if number.isascii() and number.isdigit():
                game = _asked(request, "game")
                if not (game.isascii() and game.isdigit()):
                    return as_json(await self.feed.roll(int(number[:9])))
                find = partial(self.feed.roll, int(number[:9]), int(game[:18]))
                return await self._once(f"{number} {game}", find)
            case "GET", ["blocks", height] if height.isascii() and height.isdigit():
                return await self._once(height, partial(self.feed.prove, int(height[:15])))
            case _:
                what = f"{request.method} {request.path[:80]}"
                return sentence(404, f"nothing answers to {what!r} here")

    async def _once(self, name: str, make: Callable[[], Awaitable[object]]) -> Response:
        """Answer with a proof, which stays as it is: every page asks for that of the newest roll."""
        if name not in self._proofs:
            self._proofs[name] = as_json(await make())
            if len(self._proofs) > PROOFS_KEPT:
                del self._proofs[next(iter(self._proofs))]
        return self._proofs[name]

    def answered(self, answers: Sequence[Answer]) -> Response:
        """Tell what became of operations."""
        rules = self.feed.rules
        return as_json(
            [
                Answered(one.height, describe(one.receipt, rules) if one.receipt.code else "")
                for one in answers
            ]
        )

    def _odds(self, name: str) -> Response:
        """Work out what a bet costs in the long run; a bet on a whole hand takes a second."""
        rules = self.feed.rules
        offer = next((one for one in rules.offers() if one.name == name), None)
        if offer is None:
            return sentence(404, f"there is no bet {name[:40]!r}")
        if name not in self._costs:
            found = figures_of(rules, offer)
            self._costs[name] = CostReply(name, _percent(found.edge), _percent(found.win))
        return as_json(self._costs[name])


def _asked(request: Request, name: str) -> str:
    return parse_qs(request.query).get(name, [""])[0]


def code_of(address: str) -> segno.QRCode:
    """Return what a phone scans to open an address; in capitals it is the smallest."""
    return segno.make_qr(f"HTTP://{address.upper()}")


def _drawn(code: segno.QRCode) -> bytes:
    drawing = BytesIO()
    code.save(drawing, kind="svg", xmldecl=False, border=2, omitsize=True)
    return drawing.getvalue()


def _percent(part: Fraction) -> str:
    return f"{float(part) * 100:.2f}"


def as_json(value: object, status: int = 200) -> Response:
    """Return an answer that holds a value."""
    return Response(status, msgspec.json.encode(value), "application/json")


def sentence(status: int, text: str) -> Response:
    """Answer what cannot be done with the sentence why."""
    return as_json({"error": text}, status)


def _read_files() -> Iterator[tuple[str, Response]]:
    """Yield the files of the page by the path that a browser asks for."""
    for file in (resources.files("node.client.web") / "static").iterdir():
        kind = _KINDS[PurePosixPath(file.name).suffix]
        path = "/" if file.name == "index.html" else f"/{file.name}"
        yield path, Response(200, file.read_bytes(), kind)
