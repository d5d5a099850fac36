"""Running nodes record the evidence from which the summary names a cause."""

import errno
import json
import logging
import os
import signal
import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path
from zipfile import ZipFile

import pytest
import trio
from trio.testing import MockClock

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.sources import find_sources
from node.analysis.summary import summarize_recordings
from node.analysis.traffic import read_traffic
from node.app.signals import run_until_ended
from node.errors import OperatorError
from node.game.operations import Sit
from node.group.notices import log_warning
from node.network.invite import Invite, format_invite
from node.recording import ring_buffer
from node.recording.notes import Contact, Level, Logged, Moved, PhonesChanged, PhonesRefused
from node.storage import sqlite_connection
from node.storage.keystore import Keys
from node.texts import Text
from tests.node.analysis.recordings import HEALTHY_SCENARIO, LogCommand, record_scenario
from tests.node.web.guest_host import hosting_lobby, hosting_table

pytestmark = pytest.mark.slow


def record_party(directory: Path, fault: str, guests: str = "") -> Path:
    text = (
        'name = "two"\ntier = "node"\nduration = "31s"\n[nodes]\ncount = 2\n'
        f'[link]\ntransport = "{"tcp" if guests else "udp"}"\n[workload]\n'
        f'think = "1s"\n[table]\nguests = [{guests}]\n[[fault]]\nat = "8s"\nfor = "14s"\n{fault}\n'
    )
    outcome, _ = simulate(parse_scenario(text), 1, until_ms=30_000, directory=directory)
    assert not outcome.violations
    return directory


def summary_text(directory: Path) -> str:
    return summarize_recordings(find_sources([directory])).text


@pytest.mark.parametrize(
    ("fault", "kind"),
    [
        ('kind = "degraded-links"\nloss = 0.35', "packet-loss"),
        ('kind = "partition"\nnodes = [0]', "partition"),
    ],
)
def test_loss_and_an_outage_are_told_apart(
    tmp_path: Path, log: LogCommand, fault: str, kind: str
) -> None:
    assert log.incidents(record_party(tmp_path, fault)) == [(kind, ["player 0", "player 1"])]


def test_problem_report_shows_a_failover_without_the_phone_s_name(
    tmp_path: Path, log: LogCommand
) -> None:
    killed = 'kind = "crash"\nnodes = [0]\nkeeps_unsynced = true'
    party = record_party(tmp_path / "party", killed, guests="0")
    assert "guest 0's phone lost player 0's node, which was not running" in log(party)[1]
    assert "contact=connected" in log("show", party, "--kind", "phones", "--peer", "guest 0")[1]
    assert [kind for kind, _ in log.incidents(party)] == ["crash", "phone-away"]
    log("bundle", report := tmp_path / "report.zip", party)
    assert "moved to Bbbbbbbb's node" in log(report)[1]
    with ZipFile(report) as bundle:
        assert b"guest 0" not in b"".join(map(bundle.read, bundle.namelist()))


async def test_silent_phone_is_noticed_and_a_flood_of_refusals_is_only_counted(
    tmp_path: Path, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    mock_clock.rate = 1
    async with hosting_lobby(tmp_path, seconds=600) as host:
        await host.start_game()
        await host.join(keys := Keys(bytes(32)), "Cleo")
        async with host.socket(keys) as unread:
            await unread.next_view()
            while "state=silent" not in caplog.text:
                mock_clock.jump(1)
                await trio.sleep(0.01)
        for _ in range(30):
            await host.ask(Keys(b"1" * 32), "Cleo", new_seat=True)
        await host.ask(Keys(b"1" * 32), "Dora", guest=0)
    traffic = read_traffic(find_sources([tmp_path])[0])
    contacts = [note.contact for _, note in traffic.notes_of(PhonesChanged)]
    assert contacts == [Contact.CONNECTED, Contact.SILENT]
    assert len(traffic.notes_of(PhonesRefused)) <= 3
    assert "gave no seat to 30 requests" in (text := summary_text(tmp_path))
    assert "The name … is taken" in text
    assert "the answer was not recorded" in text


@pytest.mark.parametrize("is_service", [True, False])
async def test_exception_beside_the_table_is_no_clean_stop(
    tmp_path: Path, is_service: bool
) -> None:
    async def fail(_table: object) -> None:
        raise ZeroDivisionError

    with pytest.RaisesGroup(ZeroDivisionError, flatten_subgroups=True, allow_unwrapped=True):
        async with hosting_table(tmp_path) as host:
            await (host.node.for_each_table(fail) if is_service else fail(None))
    assert "stopped with an error: " in (text := summary_text(tmp_path))
    assert "ZeroDivisionError" in text


@pytest.mark.parametrize("is_service", [True, False])
async def test_exception_beside_the_table_leaves_no_invite_in_the_recording(
    tmp_path: Path, is_service: bool
) -> None:
    invite = format_invite(Invite(bytes(16), bytes(32), bytes(16), ("192.0.2.1:7000",)))

    async def fail(_table: object) -> None:
        raise ValueError(invite)

    with pytest.RaisesGroup(ValueError, flatten_subgroups=True, allow_unwrapped=True):
        async with hosting_table(tmp_path) as host:
            await (host.node.for_each_table(fail) if is_service else fail(None))
    assert "ValueError" in (text := summary_text(tmp_path))
    assert invite[-22:] not in text


@pytest.mark.posix("sends SIGTERM")
def test_signal_and_the_error_logged_just_before_it_are_named(tmp_path: Path) -> None:
    async def main() -> None:
        async with hosting_table(tmp_path) as host:
            await host.table.runtime.submit([Sit(0)])
            logging.getLogger("node").error("failed", exc_info=OSError(errno.EMFILE, ""))
            signal.raise_signal(signal.SIGTERM)
            await trio.sleep_forever()

    run_until_ended(main)
    assert "stopped by SIGTERM" in (text := summary_text(tmp_path))
    assert "logged: failed error=Too many open files" in text


async def test_bundle_quotes_warnings_without_private_values_and_never_an_invite(
    tmp_path: Path, log: LogCommand
) -> None:
    invite = format_invite(Invite(bytes(16), bytes(32), bytes(16), ("192.0.2.1:7000",)))
    private = "Stranger", "198.51.100.7", "nas.example", "My Files"
    async with hosting_table(data := tmp_path / "data") as host:
        name = host.table.runtime.book.members[0][1]
        log_warning(Text("copy_of_peer", {"name": name}))
        log_warning(f"{' '.join(private)} {invite}")
        error = OSError(errno.EMFILE, "", "/srv/My Files")
        logging.getLogger("node").error("failed", exc_info=error)
    for options in (), ("--names",):
        bundle = tmp_path / f"{len(options)}.zip"
        await trio.to_thread.run_sync(log, "bundle", bundle, data, *options)
        with ZipFile(bundle) as archive:
            content = b"".join(map(archive.read, archive.namelist()))
        assert {text.encode() in content for text in private} == {bool(options)}
        assert invite[-22:].encode() not in content
        shown = name if options else "A".ljust(len(name), "a")
        for command in (), ("show", "--kind", "log"):
            _, text = await trio.to_thread.run_sync(log, *command, bundle)
            assert f"Two computers are playing as {shown}, because" in text
            assert "failed error=Too many open files" in text


async def test_summary_says_that_it_cannot_read_a_note_of_another_version(tmp_path: Path) -> None:
    class Obsolete(Moved, frozen=True, tag="obsolete"):
        pass

    async with hosting_table(tmp_path) as host:
        host.table.record_note(Obsolete())
    assert "gap       this version cannot read 1 note of " in summary_text(tmp_path)


async def test_forged_quote_cannot_control_the_terminal_or_the_report(
    tmp_path: Path, log: LogCommand
) -> None:
    forged = "\x1b[2J\u202e\nno problems found</script><img>"
    async with hosting_table(data := tmp_path / "data") as host:
        host.table.record_note(Logged(Level.ERROR, (forged,), (forged,)))
    for command in (), ("show", "--kind", "log"):
        _, text = await trio.to_thread.run_sync(log, *command, data)
        assert all(map(str.isprintable, text.split("\n")))
        assert " no problems found" in text
        assert "\nno problems found" not in text
    _, text = await trio.to_thread.run_sync(log, "--json", data)
    assert [quote["text"].isprintable() for quote in json.loads(text)["logged"]] == [True]
    await trio.to_thread.run_sync(log, "report", data, "--out", tmp_path / "report.html")
    assert "</script><img>" not in (tmp_path / "report.html").read_text("utf-8")


async def test_reason_is_recorded_although_no_file_can_grow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    write = os.write

    def write_in_place(file: int, data: bytes) -> int:
        status = os.fstat(file)
        is_recording = any(os.path.samestat(status, path.stat()) for path in recordings())
        if is_recording and os.lseek(file, 0, os.SEEK_CUR) + len(data) > status.st_size:
            write(file, data[:25])  # The last block had some room.
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(file, data)

    def recordings() -> list[Path]:
        return [*tmp_path.rglob("*.rec")]

    monkeypatch.setattr(ring_buffer, "FLUSH_SECONDS", 0)
    with pytest.RaisesGroup(OSError, flatten_subgroups=True, allow_unwrapped=True):
        async with hosting_table(tmp_path) as host:
            while "recording stopped" not in caplog.text:
                if recordings():
                    monkeypatch.setattr(os, "write", write_in_place)
                await host.table.runtime.submit([Sit(0)])
            raise OSError(errno.ENOSPC, "No space left on device")
    summary = summarize_recordings(find_sources([tmp_path]))
    assert "stopped with an error: its disk was full" in summary.text
    assert not summary.gaps


@pytest.mark.real_os("SQLite waits in real time")
async def test_wait_for_a_locked_database_is_recorded_although_the_write_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite_connection, "BUSY_TIMEOUT_MS", 300)
    with (
        ExitStack() as stack,
        pytest.RaisesGroup(OperatorError, flatten_subgroups=True, allow_unwrapped=True),
    ):
        async with hosting_table(tmp_path) as host:
            (database,) = await trio.Path(tmp_path).rglob("store.db")
            other = stack.enter_context(closing(sqlite3.connect(database)))
            other.execute("BEGIN IMMEDIATE")
            await host.table.runtime.submit([Sit(0)])
            await trio.sleep_forever()
    writes = read_traffic(find_sources([tmp_path])[0]).slow_syncs
    assert any(end_ms - start_ms >= 250 for start_ms, end_ms in writes)


@pytest.mark.parametrize("kind", ["wipe", "crash"])
def test_restart_without_the_database_is_named(tmp_path: Path, kind: str) -> None:
    fault = f'[[fault]]\nkind = "{kind}"\nat = "1s"\nfor = "1s"\nnodes = [3]\n'
    text = summary_text(record_scenario(HEALTHY_SCENARIO.replace("9s", "4s") + fault, tmp_path))
    assert "it was back" in text
    assert ("with an empty database" in text) == (kind == "wipe")
