"""A roll in a large crowd: the shooter's call skips the waits, and the dice precede the payouts."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.control.control import Control
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.replica.effects import DiceRevealed
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX
from node.replica.mempool import sign_action
from node.runtime.recent_blocks import KeptState
from node.storage.keystore import Keys
from node.web.guests.requests import ForwardAction
from node.web.http.budget import Part
from node.web.state.patches import Json, assemble
from tests.node.web.guest_host import GuestHost, Socket, hosting_lobby

pytestmark = [pytest.mark.slow, pytest.mark.fast_network]

WAIT_SECONDS = 2
"""The tests stretch the batch window or the guests' block interval to this length."""
PASS_BET, FIELD_BET = PlaceBet(0, CrapsBet.PASS, 0, 5), PlaceBet(0, CrapsBet.FIELD, 0, 5)
REFUSED_CALL = Roll(0, 99)
PARAMS = GameParams(betting_min_ms=0, betting_max_ms=600_000, absent_ms=3_600_000)


class Player:
    """A seated guest with a live socket."""

    def __init__(self, host: GuestHost, keys: Keys, slot: int, socket: Socket) -> None:
        self.keys, self.socket = keys, socket
        self._chain, self._slot, self._seq = host.table.runtime.table.chain_id, slot, 0

    async def send(self, *operations: Operation) -> None:
        self._seq += 1
        action = sign_action(self.keys.identity, self._chain, self._slot, self._seq, operations)
        await self.socket.live.send(
            {"type": "action", "id": self._seq, "envelope": action.envelope}
        )

    async def result(self) -> Json:
        result: Json = (await self.socket.next("reply", "error"))["result"][0]
        return result

    async def tap(self, *operations: Operation) -> Json:
        await self.send(*operations)
        return await self.result()


@asynccontextmanager
async def crowd(
    directory: Path, size: int, *, owner_shoots: bool = False
) -> AsyncIterator[tuple[GuestHost, list[Player]]]:
    """Yield a quiet table and its guests, who have bets. By default, the first is the shooter."""
    async with hosting_lobby(directory, seconds=300, params=PARAMS) as host:
        await host.start_game()
        if owner_shoots:
            await host.table.runtime.submit([Sit(0), PASS_BET])
        async with AsyncExitStack() as stack:
            players = []
            for slot in range(1, size + 1):
                keys = Keys(bytes([slot]) * 32)
                await host.ask(keys, f"Guest {slot}", invite=host.invite)
                await host.wait_for_guest(f"Guest {slot}")
                socket = await stack.enter_async_context(host.socket(keys))
                players.append(player := Player(host, keys, slot, socket))
                assert not (await player.tap(Sit(0), PASS_BET))["refused"]
            host.server.live.is_hall = True
            await trio.sleep(5)
            yield host, players


@pytest.fixture(params=["batch window", "block interval"])
def long_wait(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make one of the two waits of a tap last `WAIT_SECONDS`."""
    monkeypatch.setattr("node.web.http.budget.TURNS_PER_PASS", 1)  # A few taps are a long queue.
    if request.param == "batch window":
        monkeypatch.setattr("node.web.api.live.LARGE_CROWD", 0)
        monkeypatch.setattr("node.web.http.budget.BATCH_WINDOW_SECONDS", WAIT_SECONDS)
    else:
        monkeypatch.setattr("node.replica.batch_wait.GUEST_BLOCKS_BURST", 0)
        monkeypatch.setattr("node.replica.batch_wait.GUEST_BLOCK_MS", 1_000 * WAIT_SECONDS)


@pytest.mark.usefixtures("long_wait")
async def test_call_waits_for_no_batch_and_earlier_bets_still_count(tmp_path: Path) -> None:
    async with crowd(tmp_path, 8) as (host, (shooter, *others)):
        await others[0].tap(FIELD_BET)  # This starts the block interval.
        start, height = trio.current_time(), host.table.view().height
        for _ in range(2):  # In a batch, a socket's second message stays unread.
            for player in others:
                await player.send(FIELD_BET)
            await trio.sleep(WAIT_SECONDS / 10)
        assert host.table.view().height == height, "the bets wait"
        call = await shooter.tap(Roll(0, 1))
        assert not call["refused"]
        assert trio.current_time() - start < WAIT_SECONDS / 2
        for player in 2 * others:
            result = await player.result()
            assert not result["refused"]
            assert result["height"] <= call["height"]


@pytest.mark.usefixtures("long_wait")
async def test_earlier_bets_still_count_if_the_shooter_plays_on_the_computer(
    tmp_path: Path,
) -> None:
    async with crowd(tmp_path, 7, owner_shoots=True) as (host, players):
        await players[0].tap(FIELD_BET)  # This starts the block interval.
        start, height = trio.current_time(), host.table.view().height
        for _ in range(2):
            for player in players:
                await player.send(FIELD_BET)
            await trio.sleep(WAIT_SECONDS / 10)
        assert host.table.view().height == height, "the bets wait"
        (call,) = await Control(host.node).submit([Roll(0, 1)])
        assert not call.receipt.code
        assert trio.current_time() - start < WAIT_SECONDS / 2
        for player in 2 * players:
            result = await player.result()
            assert not result["refused"]
            assert result["height"] <= call.height


@pytest.mark.usefixtures("long_wait")
async def test_only_the_first_of_many_refused_calls_skips_the_wait(tmp_path: Path) -> None:
    async with crowd(tmp_path, 2) as (host, (shooter, other)):
        await other.tap(FIELD_BET)
        height, has_waited = host.table.view().height, []
        for _ in range(4):
            start = trio.current_time()
            await other.send(FIELD_BET)
            await trio.sleep(WAIT_SECONDS / 10)
            assert (await shooter.tap(REFUSED_CALL))["code"] != ReceiptCode.DONE
            assert not (await other.result())["refused"]
            has_waited.append(trio.current_time() - start > WAIT_SECONDS / 2)
        assert has_waited == [False, True, True, True]
        assert host.table.view().height - height <= 2 * len(has_waited)
        await other.send(FIELD_BET)
        await trio.sleep(WAIT_SECONDS / 10)
        assert not (await shooter.tap(Roll(0, 1)))["refused"]
        assert not (await other.result())["refused"]


@pytest.mark.usefixtures("long_wait")
async def test_call_by_another_player_skips_no_wait(tmp_path: Path) -> None:
    async with crowd(tmp_path, 2) as (_, (_, other)):
        await other.tap(FIELD_BET)
        start = trio.current_time()
        assert (await other.tap(Roll(0, 1)))["code"] == ReceiptCode.NOT_SHOOTER
        assert trio.current_time() - start > WAIT_SECONDS / 2


async def test_only_a_socket_that_proves_the_shooters_seat_is_urgent(tmp_path: Path) -> None:
    async with crowd(tmp_path, 2) as (host, (shooter, _)), host.socket() as stranger:
        await stranger.live.send({"type": "hello", "key": shooter.keys.identity.public_key.hex()})
        while (await stranger.next_view())["me"] < 0:
            pass
        urgent = [each for each in host.server.live.admitted if each.channel.is_urgent()]
        assert [session.client.part for session in urgent] == [Part.SEATS]


async def test_shooters_invalid_action_is_refused_and_is_no_call(tmp_path: Path) -> None:
    async with crowd(tmp_path, 1) as (host, (shooter,)):
        assert (await shooter.socket.call("action", envelope=b"junk"))["code"] == "invalid"
        assert any(each.channel.is_urgent() for each in host.server.live.admitted)


async def test_computers_action_that_is_too_large_for_a_guest_is_no_call(tmp_path: Path) -> None:
    async with crowd(tmp_path, 0, owner_shoots=True) as (host, _):
        signer, chain = host.node.keys.identity, host.table.runtime.table.chain_id
        for bets, is_call in (0, True), (GUEST_ACTION_BYTES_MAX // 4, False):
            envelope = sign_action(signer, chain, 0, 9, [*[FIELD_BET] * bets, Roll(0, 1)]).envelope
            assert not isinstance(host.table.runtime.replica.verify_action(envelope), str)
            assert ForwardAction(1, envelope).calls_roll(host.table) == is_call


@pytest.mark.parametrize("is_large", [False, True])
async def test_only_a_large_crowd_gets_the_dice_once_and_before_the_payouts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_large: bool
) -> None:
    monkeypatch.setattr("node.web.state.feed.DICE_FIRST_MEMBERS", 4 - is_large)
    monkeypatch.setattr("node.web.api.live.SHARED_MESSAGES_PER_TURN", 2)
    async with crowd(tmp_path, 3) as (_, players):
        await players[0].send(Roll(0, 1))
        for player in players:
            socket, received = player.socket, []
            while not socket.document["view"]["rolls"]:
                if (message := await socket.next("dice", "table"))["type"] == "dice":
                    received.append((message["chain"], message["number"], message["dice"]))
            state = assemble(socket.document)
            (roll,) = state["view"]["recent_rolls"]
            assert received == [(state["chain"], 1, roll["dice"])] * is_large


async def test_dice_that_an_earlier_table_has_left_in_the_queue_are_not_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.state.feed.DICE_FIRST_MEMBERS", 0)
    async with crowd(tmp_path, 1) as (host, (player,)):
        socket = player.socket
        await host.feed._send_dice(DiceRevealed(1, 0, 0, 1, (1, 1)), 1)
        await socket.live.send({"type": "seat_proof", "id": 9, "chain": ""})
        assert (await socket.next("dice", "reply"))["type"] == "reply"


async def test_account_proof_is_rebuilt_after_a_roll_but_not_after_a_bet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prove, built = KeptState.account_proof, []

    def count(kept: KeptState, slot: int) -> bytes:
        built.append(proof := prove(kept, slot))
        return proof

    monkeypatch.setattr(KeptState, "account_proof", count)
    async with crowd(tmp_path, 1) as (_, (player,)):
        socket = player.socket
        for roll in 1, 2:
            counts = []
            for operations in (PASS_BET, FIELD_BET, Roll(0, roll)), (FIELD_BET,), (FIELD_BET,):
                height = (await player.tap(*operations))["height"]
                view = socket.document["view"]
                while view["height"] < height or view["rolls"] < roll:
                    view = await socket.next_view()
                counts.append(len(built))
            state = assemble(socket.document)
            assert counts == [len(built)] * 3
            assert state["account_proof"]["leaf"] == built[-1].hex()
            assert state["account_proof"]["height"] == state["proof"]["height"]
