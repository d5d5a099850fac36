"""The limits on a guest's requests for stored rolls and their proofs."""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.crypto.signing import verify
from consensus.protocol.effects import RollLogged
from node.control.control import Control
from node.errors import ErrorCode, OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.registry import CRAPS
from node.proofs.verifier import check_bundle
from node.storage.config import DataDir
from node.storage.store import STORE_FILE
from node.web.api.routes import API
from node.web.state import stored_rolls
from node.web.state.stored_rolls import StoredRolls
from tests.node.moving_game import ANNA, BEN, MovingGame
from tests.node.web.guest_host import GuestHost, hosting_table

pytestmark = pytest.mark.slow


async def test_slow_proof_is_made_in_turns_whose_work_outlasts_a_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mock_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(stored_rolls, "TURN_SECONDS", -1)  # One block in each.
    monkeypatch.setattr(stored_rolls, "ROLLS_KEPT", 2)
    game, turns = MovingGame(), []
    game.play(6, ANNA, BEN)
    rolls = [each for each in game.network.hosts[BEN].disk.records if isinstance(each, RollLogged)]
    stored, last = (
        StoredRolls(DataDir(game.write(tmp_path)).require_current(), game.table),
        rolls[-1],
    )

    @asynccontextmanager
    async def turn() -> AsyncIterator[None]:
        turns.append(None)
        yield
        mock_clock.jump(stored_rolls.WAIT_SECONDS_MAX / (last.height - 2))

    with pytest.raises(OperatorError) as refusal:
        await stored.proof_file(last.session, last.number, turn)
    assert refusal.value.code is ErrorCode.UNAVAILABLE
    for _ in range(2):
        file = await stored.proof_file(last.session, last.number, turn)
    assert check_bundle(file, verify).rolls[0].height == last.height
    assert len(turns) <= last.height + 1
    for roll in rolls:
        await stored.roll(roll.session, roll.number, turn)
    assert len(stored._rolls) == 2


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[GuestHost]:
    """A table with one roll."""
    async with hosting_table(tmp_path) as host:
        control = Control(host.node)
        await control.submit((CreateSession(CRAPS),))
        await control.submit((Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10), Ready(0)))
        while not host.table.runtime.rolls:
            await control.submit((Roll(0),))
        yield host


def proof_path(host: GuestHost, number: int = 1) -> str:
    return f"{API}/rolls/{number}/proof?session={host.table.runtime.rolls[0].serial}"


async def test_guest_gets_a_proof_unless_it_is_too_large(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = (await host.fetch(proof_path(host))).body
    assert check_bundle(file, verify).rolls[0].result == host.table.runtime.rolls[0]
    assert (await host.fetch(proof_path(host, 2))).status == 404
    chain = host.table.runtime.table.chain_id.hex()
    assert (await host.call("payout_proof", chain=chain, session=0, roll=1))["proof"] is None
    monkeypatch.setattr("node.web.api.requests.GUEST_PROOF_BYTES_MAX", len(file) - 1)
    assert b"ask the host to save it" in (await host.fetch(proof_path(host))).body


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot rename an open file")
async def test_unreadable_store_shows_a_guest_no_local_path(
    host: GuestHost, tmp_path: Path
) -> None:
    runtime = host.table.runtime
    query = {"chain": runtime.table.chain_id.hex(), "session": runtime.rolls[0].serial, "roll": 1}
    (store,) = (table.root / STORE_FILE for table in host.node.data_dir.tables())
    moved = store.rename(tmp_path / "moved")
    replies = (
        await host.fetch(proof_path(host)),
        await host.call("payout_proof", **query, payouts=True),
    )
    recent = await host.call("payout_proof", **query)
    moved.rename(store)
    assert recent["proof"], "the newest rolls are proved from memory"
    for reply in map(str, replies):
        assert "cannot read its stored rolls" in reply
        assert tmp_path.name not in reply
