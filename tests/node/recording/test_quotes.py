"""Which log lines a node quotes in its recording, and which of their parts are private."""

import errno
import logging
from pathlib import Path

import pytest
import trio
from msgspec.msgpack import encode

from node.errors import OperatorError
from node.network.invite import Invite, format_invite
from node.recording import quotes
from node.recording.notes import Logged, Note, decode_note
from node.recording.quotes import RECORDED, REPEAT_MS, VARIANTS_MAX, LogQuotes, quote
from node.texts import Text
from node.web.owner import new_token
from transport.base import Address, LinkFault, LinkRefused

INVITE = format_invite(Invite(bytes(16), bytes(32), bytes(16), ("192.0.2.1:7000",)))
log = logging.getLogger("node.test")


def quoted(message: str, *arguments: object, error: BaseException | None = None) -> Logged:
    exc_info = None if error is None else (type(error), error, error.__traceback__)
    note = quote(logging.LogRecord("node", logging.WARNING, "", 0, message, arguments, exc_info))
    assert decode_note(encode(note)) == note
    return note


def reported(collector: LogQuotes) -> list[tuple[str, int]]:
    notes: list[Note] = []
    collector.report(notes.append)
    return [(note.text, note.count) for note in notes if isinstance(note, Logged)]


@pytest.mark.parametrize(
    ("value", "public"),
    [
        ("Cleo", "…"),
        (Path("/srv/Cleo"), "…"),
        (Address("Cleo.example", 7000), "…"),
        (["Cleo"], "…"),
        (ValueError("Cleo"), "ValueError: …"),
        (OSError("Cleo"), "OSError: …"),
        (OSError(errno.EMFILE, "Cleo", "/srv/Cleo"), "Too many open files: …"),
        (OperatorError("cannot read /srv/Cleo: Too many open files"), "…: Too many open files"),
        (LinkRefused(LinkFault.TOO_MANY, "Cleo"), f"{LinkFault.TOO_MANY}: …"),
        (Text("copy_of_peer", {"name": "Cleo"}), "Two computers are playing as …, because"),
        (Text("copy_of_peer", {"name": ("Ben", "Cleo")}), "Two computers are playing as …, "),
    ],
)
def test_private_text_is_only_in_the_values(value: object, public: str) -> None:
    note = quoted("failed reason=%s", value)
    assert "Cleo" in note.text
    assert "Cleo" not in "".join((*note.strings, note.code))
    assert "…".join(note.strings).startswith(f"failed reason={public}")


@pytest.mark.parametrize(
    "secret",
    [INVITE.partition(":")[2], bytes(16).hex(), new_token()],
    ids=["invite", "code", "token"],
)
@pytest.mark.parametrize("padding", [0, 385])
def test_no_part_of_a_secret_is_quoted_even_if_the_line_is_cut(secret: str, padding: int) -> None:
    text = f"{'.' * padding}#{secret}"
    note = quoted("failed text=%s reason=%s", text, OperatorError(text), error=ValueError(text))
    assert secret[:8].encode() not in encode(note)


def test_exception_is_quoted_with_its_type_and_the_line_that_raised_it() -> None:
    with pytest.raises(KeyError) as raised:
        str(Text("no such code"))
    text = quoted("failed", error=ExceptionGroup("", [raised.value])).text
    assert text.startswith("failed error=KeyError: 'no such code_other' at=node.texts:")


def test_field_without_a_value_is_left_out() -> None:
    assert quoted("link up remote=%s via=%s", None, "ben").text == "link up via=ben"


def test_line_of_any_size_gives_a_valid_note() -> None:
    assert quoted(" x=%s" * 50, *["y " * 5_000] * 50).text.endswith("…")


@pytest.mark.usefixtures("captured_libraries")
def test_only_warnings_and_marked_lines_are_collected(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    with (collector := LogQuotes()).collecting():
        log.info("routine")
        log.info("healthy", extra=RECORDED)
        logging.getLogger("trio.serve_listeners").error("accept failed")
        logging.getLogger("another.library").error("its format may be private")
    log.error("too late")
    assert sorted(reported(collector)) == [("accept failed", 1), ("healthy", 1)]


def test_repeats_are_counted_until_they_are_due(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = 0
    monkeypatch.setattr(quotes, "_now_ms", lambda: now_ms)
    with (collector := LogQuotes()).collecting():
        log.warning("refused remote=%s", Address("192.0.2.1", 1))
        assert reported(collector) == [("refused remote=192.0.2.1:1", 1)]
        for port in range(2, 5_002):
            log.warning("refused remote=%s", Address("192.0.2.1", port))
        assert not reported(collector)
    now_ms = REPEAT_MS
    assert reported(collector) == [("refused remote=…", 5_000)]


def test_flood_of_different_texts_is_bounded_and_hides_no_other_message() -> None:
    with (collector := LogQuotes()).collecting():
        for length in range(1, 200):
            log.warning("refused reason=%s", "x " * length)
        log.warning("disk nearly full")
    counts = dict(reported(collector))
    assert len(counts) == VARIANTS_MAX + 2
    assert (counts["refused reason=…"], counts["disk nearly full"]) == (199 - VARIANTS_MAX, 1)


async def test_nodes_in_one_process_quote_only_their_own_lines() -> None:
    async def run(name: str, collector: LogQuotes) -> None:
        with collector.collecting():
            await trio.lowlevel.checkpoint()
            log.warning("failed peer=%s", name)
            await trio.lowlevel.checkpoint()

    collectors = {"anna": LogQuotes(), "ben": LogQuotes()}
    async with trio.open_nursery() as nursery:
        for name, collector in collectors.items():
            nursery.start_soon(run, name, collector)
    for name, collector in collectors.items():
        assert reported(collector) == [(f"failed peer={name}", 1)]
