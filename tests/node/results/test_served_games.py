"""Which games an unattended server deletes, also if it is interrupted or its disk is full."""

import itertools
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.encoding import digest
from netsim.cluster.genesis import build_signed_table
from node.errors import OperatorError
from node.group.stored_tables import store_new_table
from node.recording.ring_buffer import RING_DIR
from node.replica.genesis import Origin
from node.results.report import build_report
from node.results.result_store import LABELS_FILE, ResultStore, Source
from node.results.served_games import ROOM_BYTES_MIN, enter_game, make_room
from node.results.stored_games import list_games
from node.results.summary import Result, Status
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE
from node.storage.table_file import Table, sign_accept
from node.storage.watermark import SigningWatermark
from tests.node.processes import read_files
from tests.node.results.summaries import key_of, result_of
from tests.node.storage.disk_errors import DISK_ERROR, hidden_by_disk_error

KEYS, GROUP, PART_BYTES = Keys(bytes(32)), bytes(16), 100_000
ME, PEER = key_of("Server"), key_of("Second")


def table_named(name: str, continues: Table | None = None, group: bytes = GROUP) -> Table:
    table = build_signed_table([KEYS], name=name, nonce=digest("test", name.encode())[:16])
    descriptor = replace(table.descriptor, group=group)
    if continues is not None:
        origin = Origin(continues.chain_id, 1, bytes(32), ())
        descriptor = replace(descriptor, continues=continues.chain_id, origins=(origin,))
    return Table(descriptor, (sign_accept(KEYS, descriptor),), ((),))


def result_at(table: Table, status: Status = Status.OPEN) -> Result:
    """Return a result whose one visitor is named after the table."""
    name, continues = table.descriptor.name, table.descriptor.continues
    result = result_of(name, {"Server": 0, name: 5}, guests=(name,), group=table.descriptor.group)
    summary = replace(result.summary, chain_id=table.chain_id, continues=continues, status=status)
    return replace(result, summary=summary)


class Server:
    """Writes the files that a node would write, in the same order."""

    def __init__(self, root: Path, kept: int = 2) -> None:
        self.data_dir, self.kept = DataDir(root), kept
        self.restart()

    def restart(self) -> None:
        self.results = ResultStore(self.data_dir.results, ME, is_limited=True)

    def play(
        self, table: Table, *, is_attended: bool = False, status: Status = Status.OPEN
    ) -> None:
        store_new_table(self.data_dir, table)
        if is_attended:
            self.results = ResultStore(self.data_dir.results, ME)
        else:
            enter_game(self.data_dir, self.results, table, kept=self.kept)
        self.results.mark_opened(table.descriptor, table.chain_id)
        root = self.data_dir.table_dir(table.chain_id).root
        (root / RING_DIR).mkdir(exist_ok=True)
        for path in root / STORE_FILE, root / RING_DIR / "00000001.rec":
            path.write_bytes(bytes(PART_BYTES))
        self.results.add(result_at(table, status), Source.OWN)
        if is_attended:
            self.restart()

    def assert_holds(self, *tables: Table) -> None:
        """Check that exactly these tables have left a directory, a result or a label."""
        expected, stored = {table.chain_id for table in tables}, self.stored()
        assert {*self.data_dir.table_ids()} == expected
        assert {held.summary.chain_id for held in stored.all()} == expected
        assert {*stored.labels.choices} == expected
        assert {table for entry in stored.labels.served for table in entry.tables} <= expected

    def stored(self) -> ResultStore:
        return ResultStore(self.data_dir.results, ME)


FIRST, SECOND, THIRD, FOURTH = map(table_named, ("first", "second", "third", "fourth"))


def test_only_the_last_games_stay_and_a_continued_game_counts_once(tmp_path: Path) -> None:
    server, moved = Server(tmp_path), table_named("moved", continues=SECOND)
    for table in FIRST, SECOND, moved, moved:
        server.play(table)
    server.assert_holds(FIRST, SECOND, moved)
    server.play(THIRD)
    server.assert_holds(SECOND, moved, THIRD)
    server.restart()
    server.play(FOURTH)
    server.assert_holds(THIRD, FOURTH)


def test_peers_result_is_stored_only_for_the_current_game_and_goes_with_it(tmp_path: Path) -> None:
    server, elsewhere = Server(tmp_path, kept=1), table_named("elsewhere", continues=FIRST)
    server.play(FIRST)
    assert server.results.add(result_at(elsewhere), Source.VERIFIED, PEER)
    server.play(SECOND)
    for table in FIRST, elsewhere, THIRD:
        assert not server.results.add(result_at(table), Source.VERIFIED, PEER)
    server.assert_holds(SECOND)


@pytest.mark.parametrize("loss", ["", STORE_FILE, "*.result"])
def test_game_that_was_not_begun_by_this_server_stays_although_it_plays_on_there(
    tmp_path: Path, loss: str
) -> None:
    server, moved = Server(tmp_path, kept=1), table_named("moved", continues=FIRST)
    server.play(FIRST, is_attended=True)
    for path in tmp_path.rglob(loss) if loss else ():
        path.unlink()
    server.restart()
    for table in FIRST, moved, SECOND, THIRD:
        server.play(table)
    server.assert_holds(FIRST, moved, THIRD)


def test_game_whose_database_a_disk_error_hides_is_not_taken_for_a_new_one(tmp_path: Path) -> None:
    server = Server(tmp_path, kept=1)
    server.play(FIRST, is_attended=True)
    for path in tmp_path.rglob("*.result"):
        path.unlink()
    server.restart()
    database = server.data_dir.table_dir(FIRST.chain_id).root / STORE_FILE
    with hidden_by_disk_error(database), pytest.raises(OperatorError, match=DISK_ERROR):
        server.play(FIRST)
    for table in FIRST, SECOND:
        server.play(table)
    server.assert_holds(FIRST, SECOND)


def test_lost_list_deletes_nothing(tmp_path: Path) -> None:
    server = Server(tmp_path, kept=1)
    server.play(FIRST)
    (server.data_dir.results / LABELS_FILE).write_bytes(b"damaged")
    server.restart()
    server.play(SECOND)
    assert server.data_dir.table_ids() == sorted((FIRST.chain_id, SECOND.chain_id))


def test_servers_game_counts_with_no_other_game(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.play(FIRST, is_attended=True)
    for table in SECOND, THIRD:
        server.play(table)
    assert [held.summary.name for held in server.results.all()] == ["third"]
    stored = server.stored()
    report = build_report(stored.all(), None, result=SECOND.chain_id.hex(), labels=stored.labels)
    assert {row.name for row in report.history.players} == {"Server", "second"}
    assert (report.group.games, len(report.results)) == (1, 1)


class Killed(BaseException):
    """Stands for the end of the process."""


def is_killed_at(step: int, work: Callable[[], object]) -> bool:
    """Run `work`, and stop it before it removes or renames a file for the time number `step`."""
    steps = itertools.count()

    def unless_killed(call: Callable[..., None]) -> Callable[..., None]:
        def guarded(*arguments: Any, **options: Any) -> None:
            if next(steps) >= step:
                raise Killed
            call(*arguments, **options)

        return guarded

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        for name in "unlink", "rmdir", "replace":
            patch.setattr(os, name, unless_killed(getattr(os, name)))
        work()
        return False
    return True


def test_restart_finishes_a_deletion_that_was_killed_at_any_step(tmp_path: Path) -> None:
    def is_interrupted(step: int) -> bool:
        server = Server(tmp_path / str(step), kept=1)
        server.play(FIRST)
        store_new_table(server.data_dir, SECOND)
        is_killed = is_killed_at(
            step, lambda: enter_game(server.data_dir, server.results, SECOND, kept=1)
        )
        for game in list_games(server.data_dir, server.stored()):
            has_database = (server.data_dir.table_dir(game.chain_id).root / STORE_FILE).exists()
            assert has_database or not game.has_files or game.is_current
        server.restart()
        server.play(SECOND)
        server.assert_holds(SECOND)
        server.play(THIRD)
        server.assert_holds(THIRD)
        return is_killed

    assert len([*itertools.takewhile(is_interrupted, itertools.count())]) >= 9


def test_result_whose_writing_was_killed_does_not_outlast_its_game(tmp_path: Path) -> None:
    server = Server(tmp_path, kept=1)
    server.play(FIRST)
    other = result_at(table_named("rude name", continues=FIRST))
    assert is_killed_at(0, lambda: server.results.add(other, Source.OWN))
    assert any(b"rude name" in content for content in read_files(tmp_path).values())
    server.restart()
    server.play(SECOND)
    assert not any(b"rude name" in content for content in read_files(tmp_path).values())


def test_game_that_cannot_be_deleted_stops_nothing_and_is_tried_again(tmp_path: Path) -> None:
    server = Server(tmp_path, kept=1)
    server.play(FIRST)
    (obstacle := server.data_dir.table_dir(FIRST.chain_id).table).unlink()
    obstacle.mkdir()
    for table in SECOND, THIRD:
        server.play(table)
    server.assert_holds(FIRST, THIRD)
    obstacle.rmdir()
    server.play(FOURTH)
    server.assert_holds(FOURTH)


def limit_disk(patch: pytest.MonkeyPatch, root: Path, lacking_bytes: int) -> None:
    """Report so little free space that `lacking_bytes` must be deleted in `root`."""

    def used() -> int:
        return sum(map(len, read_files(root).values()))

    size = used() + ROOM_BYTES_MIN - lacking_bytes
    patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=size - used()))


@pytest.mark.parametrize(
    ("lacking_parts", "older", "parts"),
    [
        (0, (SECOND, THIRD), {STORE_FILE, RING_DIR}),
        (1, (THIRD,), {STORE_FILE, RING_DIR}),
        (3, (), {STORE_FILE, RING_DIR}),
        (5, (), {STORE_FILE}),
        (9, (), {STORE_FILE}),
    ],
)
def test_full_disk_costs_only_as_much_of_the_servers_games_as_it_must(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    lacking_parts: int,
    older: tuple[Table, ...],
    parts: set[str],
) -> None:
    server = Server(tmp_path, kept=3)
    server.play(FIRST, is_attended=True)
    for table in SECOND, THIRD, FOURTH:
        server.play(table)
    limit_disk(monkeypatch, tmp_path, lacking_parts * PART_BYTES - 1_000)
    make_room(server.data_dir)
    server.assert_holds(FIRST, *older, FOURTH)
    root = server.data_dir.require_current().root
    assert {path.name for path in root.iterdir()} & {STORE_FILE, RING_DIR} == parts


@pytest.mark.parametrize("status", Status)
def test_full_disk_costs_the_current_database_only_after_the_end_of_its_game(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: Status
) -> None:
    server = Server(tmp_path)
    server.play(FIRST, status=status)
    limit_disk(monkeypatch, tmp_path, ROOM_BYTES_MIN)
    make_room(server.data_dir)
    root = server.data_dir.require_current().root
    floor = SigningWatermark(root, FIRST.chain_id).signing_floor(newest=(0, 0))
    assert bool(floor.view) == (status == Status.ENDED) != (root / STORE_FILE).exists()


@pytest.mark.parametrize("cause", ["no current table", "moving", "other group"])
def test_full_disk_spares_a_running_game_whose_table_is_not_the_current_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    server = Server(tmp_path, kept=3)
    for table in FIRST, SECOND:
        server.play(table)
    limit_disk(monkeypatch, tmp_path, ROOM_BYTES_MIN)
    if cause == "no current table":
        server.data_dir.current_marker.unlink()
    elif cause == "moving":
        store_new_table(server.data_dir, table_named("moved", continues=SECOND))
    else:
        server.play(table_named("other", group=b"g" * 16))
    make_room(server.data_dir)
    assert not server.data_dir.table_dir(FIRST.chain_id).root.exists()
    assert (server.data_dir.table_dir(SECOND.chain_id).root / STORE_FILE).exists()


def test_full_disk_costs_nothing_of_a_persons_game(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(tmp_path)
    server.play(FIRST, is_attended=True)
    files = read_files(server.data_dir.tables_root)
    limit_disk(monkeypatch, tmp_path, ROOM_BYTES_MIN)
    make_room(server.data_dir)
    assert read_files(server.data_dir.tables_root) == files
