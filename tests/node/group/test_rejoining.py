"""A node finds the group's other tables and joins them, on loopback (PROTOCOL 15.5)."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from node.control.control import Control
from node.control.requests import NextGame
from node.errors import OperatorError
from node.game.operations import Sit
from node.group.roster import Roster, save_roster
from node.group.stored_tables import store_new_table
from node.lifecycle.open_table import OpenTable
from node.network.frames import ServiceFrame
from node.replica.effects import SubmissionResult
from node.replica.membership import EndGame, SetLocked
from node.runtime.events import VIEW_EVENTS
from node.storage.store import STORE_FILE
from node.storage.table_file import Table
from node.terminal.table_text import member_notices
from node.views.table import TableView
from tests.harness.ports import address_at
from tests.node.group.lobbies import visit
from tests.node.group.stored_groups import GROUP, KEYS, identity, running_group
from tests.node.nodes import until

pytestmark = pytest.mark.slow

OFFER = (
    "Anna and Ben continued without you. They are at another game now. Only one computer votes "
    "there, so Anna is the house. Type `continue` to rejoin, or `cancel` to decline."
)


async def wait_for(table: OpenTable, condition: Callable[[TableView], object]) -> TableView:
    with table.runtime.events.subscribe(*VIEW_EVENTS) as events:
        while not condition(view := table.view()):
            await events.receive()
    return view


async def has_presence_of(table: OpenTable, name: str) -> None:
    """Wait until the node has acted on a presence that describes another table."""
    driver = table.driver
    await driver.stepped.wait_for(
        lambda _: any(
            key == identity(name) and presence.table
            for key, (_, presence) in driver.group.peers.heard().items()
        )
    )
    driver.step()


async def test_returning_computer_rejoins_with_its_stack_through_a_member_that_does_not_vote(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna", "Ben", validators=1)
        await group.start("Anna", table)
        await group.start("Ben", table)
        carla = await group.start("Carla", group.table("Carla", "Ben"))
        view = await wait_for(carla, lambda view: "Anna and Ben" in str(view.offer_text))
        assert OFFER in member_notices(view)
        assert f"{carla.diagnose().player}." == OFFER
        await group.press_continue("Carla")
        view = await wait_for(await group.next_table("Carla", carla), lambda view: view.me >= 0)
        assert view.chain == table.chain_id.hex()
        assert (view.own.stack, view.own.bought_in) == (8_400, 8_400)
        assert "Welcome back. Your stack is 8,400." in member_notices(view)


async def test_only_computers_of_the_last_game_see_the_table_and_get_results(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        data_dir = group.data_dir("Anna")
        save_roster(data_dir.roster(GROUP), Roster())
        invite = (await group.start("Anna", group.table("Anna"))).group.invite()
        for name in ("Stranger", "Guest", "Troll"):
            peer = await visit(group.nursery, invite, name, KEYS[name])
            await peer.send()
            await peer.closed.wait()
            assert not (await peer.hear()).table
            assert {frame[0] for frame in peer.frames} == {ServiceFrame.PRESENCE}
        ben = await visit(group.nursery, invite, "Ben", KEYS["Ben"])
        await ben.hear(lambda presence: presence.table)
        await until(lambda: ServiceFrame.RESULT in {frame[0] for frame in ben.frames})


async def test_offer_that_fails_is_explained_and_can_be_accepted_again_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.offers.FAILED_OFFER_MS", 3_000)
    async with running_group(tmp_path) as group:
        anna = await group.start("Anna", table := group.table("Anna"))
        await anna.runtime.submit([SetLocked(1)])
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer)
        await group.press_continue("Carla")
        view = await wait_for(carla, lambda view: str(view.offer_text).startswith("You could not"))
        assert "This table is locked" in str(view.offer_text)
        assert (view.offer, view.next_game.has_agreed) == (None, False)
        await anna.runtime.submit([SetLocked(0)])
        await wait_for(carla, lambda view: view.offer)
        await group.press_continue("Carla")
        assert (await group.next_table("Carla", carla)).runtime.table == table


async def test_only_one_request_to_rejoin_runs_and_it_fails_if_nobody_approves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.machine.JOIN_MS", 1_000)
    async with running_group(tmp_path) as group:
        save_roster(group.data_dir("Anna").roster(GROUP), Roster())
        anna = await group.start("Anna", group.table("Anna"))
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer)
        for _ in range(3):
            await group.press_continue("Carla")
        assert carla.view().offer_text == "Waiting for Anna to let you in."
        await wait_for(carla, lambda view: "have not let you in" in str(view.offer_text))
        await wait_for(anna, lambda view: not view.join_requests)


async def test_two_live_tables_exchange_results_and_keep_their_players(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        first, second = group.table("Carla", "Ben", "Anna", validators=2), group.table("Anna")
        await group.start("Anna", second)
        await group.start("Ben", first)
        carla = await group.start("Carla", first)
        await wait_for(carla, lambda view: not view.quorum_shortfall)
        await until(lambda: group.nodes["Carla"].results.get(second.chain_id) is not None)
        await has_presence_of(carla, "Anna")
        assert (carla.view().offer, carla.view().offer_text) == (None, "")


@pytest.mark.parametrize("kind", ["left", "ended", "stalled"])
async def test_no_seat_is_offered_at_a_table_that_is_not_live_or_that_the_player_has_left(
    tmp_path: Path, kind: str
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna", "Ben") if kind == "stalled" else group.table("Anna")
        anna = await group.start("Anna", table)
        if kind == "left":
            store_new_table(data_dir := group.data_dir("Carla"), table)
            (data_dir.table_dir(table.chain_id).root / STORE_FILE).touch()  # She has run it.
        elif kind == "ended":
            await anna.runtime.submit([EndGame()])
            await wait_for(anna, lambda view: view.ended)
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await has_presence_of(carla, "Anna")
        offer = carla.view().offer
        assert offer is None or (kind, offer.kind) in {("left", "stored"), ("ended", "next_game")}


@pytest.mark.parametrize("company", [(), ("Ben", "Stranger")], ids=["alone", "without a quorum"])
async def test_member_found_at_a_new_address_makes_an_offer_there(
    tmp_path: Path, company: tuple[str, ...]
) -> None:
    async with running_group(tmp_path) as group:
        await group.start("Anna", table := group.table("Anna"))
        carla = await group.start("Carla", old := group.table("Carla", *company))
        if company:
            await group.start("Ben", old)
            await wait_for(carla, lambda view: any(view.connections))
        advertised = address_at(group.ports["Anna"])
        unreachable = advertised._replace(port=9)  # Anna is on another network as well.
        dial = carla.runtime.mesh.dial_group_member
        group.nursery.start_soon(dial, identity("Anna"), unreachable, advertised)
        await wait_for(carla, lambda view: view.offer)
        with pytest.raises(OperatorError, match="that offer has changed"):
            await Control(group.nodes["Carla"]).call(NextGame(offer="one that nobody made"))
        await group.press_continue("Carla")
        assert (await group.next_table("Carla", carla)).runtime.table == table


async def test_member_of_this_table_found_at_a_new_address_is_linked_there(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        table, outdated = group.table("Anna", "Carla"), (str(address_at(group.ports["Ben"])),)

        def as_known_to(name: str) -> Table:
            own = (str(address_at(group.ports[name])),)
            members = table.descriptor.members
            addresses = tuple(own if member.nickname == name else outdated for member in members)
            return Table(table.descriptor, table.accepts, addresses)

        await group.start("Anna", as_known_to("Anna"))
        carla = await group.start("Carla", as_known_to("Carla"))
        advertised = address_at(group.ports["Anna"])
        group.nursery.start_soon(carla.runtime.mesh.dial_group_member, identity("Anna"), advertised)
        await wait_for(carla, lambda view: view.me >= 0 and not view.offline)


async def test_newcomer_who_sits_before_catching_up_gets_the_seat_afterwards(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        await group.start("Anna", table := group.table("Anna"))
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer)
        await group.press_continue("Carla")
        await carla.runtime.ended.wait()
        await group.stop("Anna")
        runtime = (await group.next_table("Carla", carla)).runtime
        assert runtime.replica.player is None
        sender, results = trio.open_memory_channel[SubmissionResult | None](1)
        runtime.submit_nowait(Sit(0), sender.send_nowait)
        await group.start("Anna", table)
        result = await results.receive()
        assert result is not None
        assert not result.receipt.code, result
        assert result.height > 0


async def test_newcomer_that_has_not_caught_up_can_neither_offer_nor_continue_the_table(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        await group.start("Anna", group.table("Anna"))
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer)
        await group.press_continue("Carla")
        await carla.runtime.ended.wait()
        await group.stop("Anna")
        newcomer = await group.next_table("Carla", carla)
        ben = await visit(group.nursery, newcomer.group.invite(), "Ben", KEYS["Ben"])
        assert not (await ben.hear(lambda presence: presence.table)).online
        with pytest.raises(OperatorError, match="still catching up"):
            await group.press_continue("Carla")
