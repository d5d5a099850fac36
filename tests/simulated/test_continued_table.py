"""A node catches up, recovers and is replayed at a table that continues a game (PROTOCOL 15.6)."""

from pathlib import Path

import pytest
from msgspec import msgpack

from netsim.model.host import Disk
from node.analysis.sources import Step, find_sources
from node.cli.main import run_command
from node.recording.ring_buffer import RING_DIR, build_ring_files
from node.replica import replica, state_sync
from node.replica.membership import EPOCH_MS_MIN
from tests.node.moving_game import ANNA, BEN, CARLA, FIELD, KEYS, MovingGame

pytestmark = pytest.mark.simulation


@pytest.mark.parametrize("is_far_behind", [False, True])
def test_absent_computer_catches_up_by_blocks_or_by_state(
    monkeypatch: pytest.MonkeyPatch, is_far_behind: bool
) -> None:
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", 10)
    monkeypatch.setattr(replica, "SNAPSHOT_BLOCKS", 4)
    first = MovingGame()
    for _ in range(10):  # The heights before the move are no lag.
        first.act(ANNA, FIELD)
    game = first.move(BEN, CARLA)
    for _ in range(12 if is_far_behind else 1):
        game.act(BEN, FIELD)
    game.network.boot(ANNA)
    game.wait(5_000)
    game.roll()
    assert game.synced == [ANNA] * is_far_behind
    assert game.replicas[ANNA].final.root == game.replicas[BEN].final.root
    assert game.replicas[ANNA].final.game.session_in(0).rolls == 1


def test_founder_that_has_lost_its_database_plays_on() -> None:
    game = MovingGame().move(BEN, CARLA)
    game.act(CARLA, FIELD)
    game.network.crash(CARLA)
    host, empty = game.network.hosts[CARLA], Disk()
    empty.watermark, host.disk = host.disk.watermark, empty
    game.network.boot(CARLA)
    game.wait(3 * EPOCH_MS_MIN)
    game.roll()
    assert game.replicas[CARLA].final.root == game.replicas[BEN].final.root
    assert game.replicas[CARLA].final.game.session_in(0).rolls


def test_recording_is_replayed_with_pseudonyms_also_for_the_absent_player(tmp_path: Path) -> None:
    game = MovingGame().move(BEN, CARLA)
    game.roll()
    (ring := tmp_path / "ben" / RING_DIR).mkdir(parents=True)
    for name, data in build_ring_files(msgpack.encode([each]) for each in game.recordings[BEN]):
        (ring / name).write_bytes(data)
    assert run_command(["log", "bundle", str(tmp_path / "report.zip"), str(ring.parent)]) == 0
    (source,) = find_sources([tmp_path / "report.zip"])
    *_, last = source.replay()
    assert isinstance(last, Step)
    assert last.playback.replica.final.root == game.replicas[BEN].final.root
    content = b"".join(part.content() for run in source.runs() for part in run.recorded.segments)
    assert b"anna" not in content
    assert bytes(KEYS[ANNA].identity.public_key) not in content
