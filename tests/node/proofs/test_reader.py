"""Proofs start at the nearest stored state, also after a download (PROTOCOL 10)."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.protocol.effects import BlockLogged, FinalLogged, RollLogged, SnapshotLogged
from node.game.operations import CreateSession
from node.proofs.audit import open_lineage
from node.proofs.lineage import Lineage
from node.proofs.prover import Prover
from node.proofs.reader import BlockCache, GameReader, PausedError
from node.results.inspection import open_store
from node.storage.config import DataDir
from node.storage.table_file import load_table
from tests.harness.craps_cluster import CRAPS
from tests.node.moving_game import ANNA, BEN, CARLA, FIELD, MovingGame, game_with_download
from tests.node.proof_commands import Commands
from tests.node.results.stalled_tables import REVEALS

pytestmark = [pytest.mark.simulation, pytest.mark.slow]


def records_of[Record](game: MovingGame, host: int, kind: type[Record]) -> list[Record]:
    return [each for each in game.network.hosts[host].disk.records if isinstance(each, kind)]


@contextmanager
def lineage_of(root: Path, executed: list[int]) -> Iterator[Lineage]:
    table_dir = DataDir(root).require_current()
    with (
        open_store(table_dir) as store,
        open_lineage(table_dir, load_table(table_dir.table), store) as lineage,
    ):
        lineage.on_progress = lambda height, _newest: executed.append(height)
        yield lineage


@pytest.mark.parametrize("has_moved", [False, True])
def test_node_proves_all_that_it_saw_around_a_download_and_names_who_has_the_rest(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch,
    has_moved: bool,
) -> None:  # fmt: skip
    game = game_with_download(monkeypatch)
    last = game.move(ANNA, BEN, CARLA) if has_moved else game
    ben, carla = (
        Commands(last.write_for_node(tmp_path / str(host), host), capsys) for host in (BEN, CARLA)
    )
    seen = {roll.number for roll in records_of(game, CARLA, RollLogged)}
    assert {1, 2, 8, 12} <= seen
    for number in 1, 2, *range(8, 13):
        assert carla.prove("--roll", number) == ben.prove("--roll", number)
    error = carla.run("prove", "--roll", 4, code=2)
    assert "cannot prove roll 4, because it skipped" in error
    assert "(anna and ben)" in error
    assert "no settled roll 13" in carla.run("prove", "--roll", 13, code=2)

    def field_bets(cli: Commands) -> list[str]:
        lines = cli.run("prove", "--list").splitlines()
        return [line.split()[0] for line in lines if line.endswith("anna\tfield 5")]

    assert "this computer skipped blocks" in carla.run("prove", "--list")
    listed = field_bets(carla)
    for bet in listed[0], listed[-5], listed[-1]:
        assert carla.prove("--bet", bet) == ben.prove("--bet", bet)
    assert "(anna and ben)" in carla.run("prove", "--bet", field_bets(ben)[3], code=2)


def test_roll_is_proved_wherever_a_snapshot_falls(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 1)
    game = MovingGame()
    game.play(2, ANNA, BEN, CARLA)
    snapshots, records = records_of(game, BEN, SnapshotLogged), game.network.hosts[BEN].disk.records
    first, second = records_of(game, BEN, RollLogged)
    everything, proofs = list(records), []
    for kept in (each for each in snapshots if each.height >= first.height):
        records[:] = [each for each in everything if each not in snapshots or each == kept]
        cli = Commands(game.write(tmp_path / str(kept.height)), capsys)
        proofs.append(cli.prove("--roll", 2))
    assert len(proofs) > second.height - first.height
    assert all(proof == proofs[0] for proof in proofs)


@pytest.mark.parametrize(
    ("subject", "download_after_roll", "missing"),
    [("--roll", -1, "the bets on the roll in block"), ("--bet", 0, "the end of bet")],
)
def test_download_while_a_roll_waits_leaves_a_gap_that_is_named(
    tmp_path, capsys, monkeypatch, subject, download_after_roll, missing
):
    monkeypatch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 1)
    game = MovingGame()
    game.act(ANNA, FIELD)
    placed = game.replicas[BEN].final.height
    game.network.should_drop = lambda _sender, _receiver, data: data[0] in REVEALS
    game.roll()
    game.act(CARLA, CreateSession(CRAPS))  # A block between the closing and the settlement.
    game.wait(10_000)
    game.network.should_drop = None
    game.wait(10_000)
    bet = Commands(game.write(tmp_path / "whole"), capsys).last_bet()
    (roll,), records = records_of(game, BEN, RollLogged), game.network.hosts[BEN].disk.records
    download = roll.height + download_after_roll
    records[:] = [
        each
        for each in records
        if isinstance(each, BlockLogged | FinalLogged | RollLogged | SnapshotLogged)
        and (each.height <= placed or download <= each.height <= roll.height)
    ]
    cli = Commands(game.write(tmp_path / "gap"), capsys)
    value = bet if subject == "--bet" else 1
    error = cli.run("prove", subject, value, "--out", tmp_path / "proof", code=2)
    assert f"cannot prove {missing}" in error


def test_false_snapshot_gives_no_proof(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 2)
    game = MovingGame()
    game.play(1, ANNA, BEN, CARLA)
    first, second, *_ = snapshots = records_of(game, BEN, SnapshotLogged)
    records = game.network.hosts[BEN].disk.records
    records[records.index(second)] = replace(second, state=first.state)
    records[:] = [each for each in records if each not in snapshots]
    cli = Commands(game.write(tmp_path / "ben"), capsys)
    assert "the stored snapshot differs" in cli.run("prove", "--roll", 1, code=1)


def test_rolls_of_any_age_cost_only_the_blocks_since_a_known_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    game = game_with_download(monkeypatch)
    root = game.write(tmp_path)
    for roll in records_of(game, BEN, RollLogged):
        with lineage_of(root, executed := []) as lineage:
            Prover(lineage).prove_roll(roll.number, roll.session, roll.height)
        assert max(executed) == roll.height
        assert len(executed) <= 10


def test_reader_that_pauses_after_every_block_executes_each_one_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.proofs.reader.CACHE_BYTES_MAX", 0)
    monkeypatch.setattr("node.storage.store.WAYPOINTS_MAX", 0)
    game = game_with_download(monkeypatch)
    root, roll = game.write(tmp_path), records_of(game, BEN, RollLogged)[3]
    cache, proof = BlockCache(), b""
    with lineage_of(root, executed := []) as lineage:
        for _ in range(roll.height):
            with suppress(PausedError):
                prover = Prover(lineage, GameReader(lineage, cache, lambda: True))
                proof = prover.prove_roll(roll.number, roll.session, roll.height)
        assert executed == [*range(1, roll.height + 1)]
        assert proof == Prover(lineage).prove_roll(roll.number, roll.session)
