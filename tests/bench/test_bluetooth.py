"""Full nodes reach the Bluetooth targets in simulated time."""

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from bench.bluetooth import TARGETS, Run, Setting, least_bytes, measure
from consensus.protocol.effects import Now
from consensus.vss.dealing import FIRST_BATCH
from node.replica.effects import PeerId
from node.replica.replica import Replica
from transport.endpoint import LinkListener

pytestmark = pytest.mark.simulation


def play(root: Path, setting: Setting, rolls: int) -> Run:
    return trio.run(measure, root, setting, rolls, clock=MockClock(autojump_threshold=0))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "like"),
    [
        (Setting("room", 4, 5_000), Setting("room", 4, 5_000)),
        (Setting("line", 3, 20_000), Setting("line", 5, 20_000)),
    ],
    ids=["room", "line"],
)
def test_first_roll_meets_its_target_and_play_continues_beyond_the_first_dealing(
    tmp_path: Path, setting: Setting, like: Setting, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer_up, slow_flags = Replica.peer_up, set[bool]()

    def note_link(replica: Replica, peer: PeerId, now: Now, *, is_slow: bool = False) -> object:
        slow_flags.add(is_slow)
        return peer_up(replica, peer, now, is_slow=is_slow)

    monkeypatch.setattr(Replica, "peer_up", note_link)
    monkeypatch.delattr(LinkListener, "dial_through_nat")  # Any hole punching fails the test.
    run = play(tmp_path, setting, FIRST_BATCH + 1)
    assert slow_flags == {True}
    seconds, sent = run.marks[0]
    assert seconds <= TARGETS[like][0]
    assert least_bytes(setting, run.sizes)[0] < sent
