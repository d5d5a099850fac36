"""Group links, table offers and readmission, with full nodes on loopback (PROTOCOL 14.5)."""

import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.encoding import DecodeError
from consensus.protocol.messages import FrameType
from node.admission.join import join_running_table
from node.admission.readmission import known_entry, returning_stack
from node.control.control import Control
from node.control.requests import NextGame
from node.errors import OperatorError
from node.game.params import GameParams, JoinRule, encode_params
from node.group.result_store import ResultStore, Source
from node.group.summary import PlayerResult, Result, Status, Summary
from node.lifecycle.node import Node, NodeOptions
from node.lifecycle.open_table import OpenTable
from node.lifecycle.stored_tables import store_new_table
from node.lifecycle.table_offer import OFFER_BYTES_MAX, TableOffer, offer_frame, parse_offer
from node.network.frames import ServiceFrame
from node.network.invite import parse_invite
from node.replica.genesis import RULES_VERSION, Join, build_descriptor
from node.replica.membership import (
    Admit,
    EndGame,
    Membership,
    SetLocked,
    genesis_members,
    new_member,
)
from node.runtime.events import VIEW_EVENTS
from node.storage.config import DataDir
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, member_of, sign_accept, sign_join
from node.terminal.table_text import member_notices
from node.views.next_game import OfferView
from node.views.table import TableView
from tests.node.nodes import run_node
from tests.node.tables import HOST, free_ports
from transport.base import Address, Counters, LinkClosed
from transport.endpoint import dial
from transport.link import Link

GROUP = b"friday's group 1"
NAMES = ("Carla", "Anna", "Ben", "Guest", "Troll", "Stranger")
# The smaller key dials at once, so the returning player has the smallest.
KEYS = dict(
    zip(
        NAMES,
        sorted((Keys(bytes([i]) * 32) for i in range(6)), key=lambda k: k.identity.public_key),
        strict=True,
    )
)
OTHER_CHAIN = bytes([7]) * 32
BUY_IN = GameParams().buy_in
OFFER = "Anna and Ben continued without you. Type `continue` to rejoin with your stack of 8,400."
TABLE_OFFER = TableOffer(("Anna",), "", 8_400, 1, (f"{HOST}:1",))


def identity(name: str) -> bytes:
    return KEYS[name].identity.public_key


def group_table(
    ports: Mapping[str, int],
    *,
    validators: int | None = None,
    keeps_stacks: bool = True,
    params: GameParams | None = None,
) -> Table:
    """Return a new table of the group. The first `validators` of the players in `ports` vote."""
    descriptor = build_descriptor(
        "friday", os.urandom(16), [member_of(KEYS[name], name) for name in ports],
        encode_params(params or GameParams()), validators, group=GROUP, keeps_stacks=keeps_stacks,
    )  # fmt: skip
    names = [member.nickname for member in descriptor.members]
    accepts = tuple(sign_accept(KEYS[name], descriptor) for name in names)
    return Table(descriptor, accepts, tuple((f"{HOST}:{ports[name]}",) for name in names))


def earlier_results(directory: Path, owner: str, carla_stack: int = 8_400) -> ResultStore:
    """Store the result of an earlier game that had a guest, and from which Troll was removed."""
    players = tuple(
        PlayerResult(
            identity(name),
            name,
            int(name == "Guest"),
            int(name == "Troll"),
            carla_stack,
            carla_stack,
        )
        for name in NAMES[:-1]
    )
    summary = Summary(
        group=GROUP, chain_id=OTHER_CHAIN, name="friday", rules_version=RULES_VERSION, height=9,
        time_ms=1, status=Status.ENDED, founders=(), validators=(), bank_opening=0, bank_closing=0,
        on_hold=0, players=players,
    )  # fmt: skip
    results = ResultStore(directory, identity(owner))
    assert results.add(Result(summary, b""), Source.OWN)
    return results


class Group:
    """Starts the nodes of one test, each in its own data directory."""

    def __init__(self, root: Path, nursery: trio.Nursery) -> None:
        self.root, self.nursery = root, nursery
        self.nodes: dict[str, Node] = {}
        self._exited: dict[str, trio.Event] = {}
        self.ports = dict(zip(NAMES, free_ports(len(NAMES)), strict=True))

    def table(self, *names: str, validators: int | None = None) -> Table:
        return group_table({name: self.ports[name] for name in names}, validators=validators)

    def data_dir(self, name: str, carla_stack: int = 8_400) -> DataDir:
        data_dir = DataDir(self.root / name)
        if not data_dir.root.exists():
            data_dir.root.mkdir()
            earlier_results(data_dir.results, name, carla_stack)
        return data_dir

    async def start(self, name: str, table: Table, carla_stack: int = 8_400) -> OpenTable:
        data_dir = self.data_dir(name, carla_stack)
        exited = self._exited[name] = trio.Event()
        # A founder without a vote would otherwise ask for one as soon as its node runs.
        options = NodeOptions(
            votes=table.slot_of(identity(name)) in {None, *table.descriptor.validators}
        )

        async def run(task_status: "trio.TaskStatus[Node]") -> None:
            await run_node(data_dir, table, KEYS[name], options=options, task_status=task_status)
            exited.set()

        self.nodes[name] = await self.nursery.start(run)
        return await self.nodes[name].at_table()

    async def stop(self, name: str) -> None:
        self.nodes[name].go_home()
        await self._exited[name].wait()

    async def next_table(self, name: str, closing: OpenTable) -> OpenTable:
        await closing.runtime.ended.wait()
        return await self.nodes[name].at_table()

    async def dial(self, caller: str, name: str) -> Link:
        """Open a link to a node as a computer that is at another table of the group."""
        credentials, address = (
            credentials_of(KEYS[caller], OTHER_CHAIN),
            Address(HOST, self.ports[name]),
        )
        return await dial(address, credentials, GROUP, lambda _: True, Counters())


@asynccontextmanager
async def running_group(root: Path) -> AsyncIterator[Group]:
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            yield Group(root, nursery)
            nursery.cancel_scope.cancel()


async def wait_for(table: OpenTable, condition: Callable[[TableView], object]) -> TableView:
    with table.runtime.events.subscribe(*VIEW_EVENTS) as events:
        while not condition(view := table.view()):
            await events.receive()
    return view


async def frames_until_closed(link: Link) -> list[bytes]:
    frames: list[bytes] = []
    async with aclosing(link):
        with suppress(LinkClosed):
            while True:
                frames += await link.receive()
    return frames


async def next_offer(link: Link) -> TableOffer | None:
    while True:
        for frame in await link.receive():
            if frame[0] == ServiceFrame.TABLE_OFFER:
                return parse_offer(frame)


async def submit_ok(table: OpenTable, operation: Admit | EndGame | SetLocked) -> None:
    (result,) = await table.runtime.submit([operation])
    assert not result.receipt.code


def join_of(name: str, table: Table) -> bytes:
    return sign_join(KEYS[name], table.chain_id, Join(b"s" * 16, member_of(KEYS[name], name), ()))


@pytest.mark.parametrize(
    ("name", "changes", "stack"),
    [
        ("Carla", {}, 8_400),
        ("Guest", {"guest": 1}, 8_400),
        ("Guest", {}, None),
        ("Carla", {"guest": 1}, None),
        ("Carla", {"nickname": "Ben"}, None),
        ("Troll", {}, None),
        ("Stranger", {}, None),
        ("Anna", {}, None),
    ],
)
def test_only_a_known_unremoved_player_with_the_same_name_and_role_is_readmitted(
    tmp_path: Path, name: str, changes: dict[str, object], stack: int | None
) -> None:
    results, keys = earlier_results(tmp_path, "Anna"), member_of(KEYS[name], name)
    applicant = new_member(keys.identity, name, keys.consensus_key, keys.dealing_key, votes=False)
    applicant = replace(applicant, **changes)

    def stack_at(table: Table) -> int | None:
        membership = Membership.genesis(genesis_members(table.descriptor), (0,))
        return returning_stack(results, table, membership, applicant)

    assert stack_at(group_table({"Anna": 1})) == stack
    assert stack_at(group_table({"Anna": 1}, keeps_stacks=False)) == (stack and BUY_IN)
    assert stack_at(group_table({"Anna": 1}, params=GameParams(join_rule=JoinRule.CLOSED))) is None


def test_game_that_this_node_missed_does_not_undo_a_removal(tmp_path: Path) -> None:
    results = earlier_results(tmp_path, "Anna")
    [earlier] = results.results(GROUP)
    friends = [player for player in earlier.summary.players if player.name in {"Ben", "Carla"}]
    troll = PlayerResult(identity("Troll"), "Troll", 0, 0, 5, 5)
    later = replace(
        earlier.summary, chain_id=bytes(32), time_ms=2, players=(*friends, troll),
        founders=tuple(friend.identity for friend in friends),
    )  # fmt: skip
    assert results.add(Result(later, b""), Source.VERIFIED, identity("Ben"))
    assert len(results.results(GROUP)) == 2
    assert known_entry(results, group_table({"Anna": 1}), identity("Troll")) is None


@pytest.mark.slow
async def test_returning_computer_rejoins_with_its_stack_through_a_member_that_does_not_vote(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna", "Ben", validators=1)
        await group.start("Anna", table)
        await group.start("Ben", table)
        carla = await group.start("Carla", group.table("Carla", "Ben"))
        view = await wait_for(carla, lambda view: view.offer_text)
        text = f"{OFFER} Only Anna's computer votes there, so Anna is the house."
        assert text in member_notices(view)
        assert view.offer is not None
        assert (view.offer.stack, view.offer.house) == (8_400, "Anna")
        assert f"{carla.diagnose().player}." == text
        await carla.rejoining.accept()
        assert carla.succession.table == table
        view = await wait_for(await group.next_table("Carla", carla), lambda view: view.me >= 0)
        assert (view.own.stack, view.own.bought_in) == (8_400, 8_400)
        assert "Welcome back. Your stack is 8,400." in member_notices(view)


@pytest.mark.slow
async def test_validators_with_different_results_agree_on_the_smaller_stack(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna", "Ben")
        anna = await group.start("Anna", table, carla_stack=9_000)
        await group.start("Ben", table, carla_stack=8_400)
        await submit_ok(anna, Admit(join_of("Carla", table), 50_000, ()))
        view = await wait_for(anna, lambda view: len(view.players) == 3)
        assert view.players[2].stack == 8_400


@pytest.mark.slow
async def test_strangers_guests_and_players_removed_earlier_get_nothing(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        anna = await group.start("Anna", group.table("Anna"))
        anna.runtime.invite()  # With an open invite, anyone can complete a handshake.
        for name in ("Stranger", "Guest", "Troll"):
            assert await frames_until_closed(await group.dial(name, "Anna")) == []
            assert not anna.rejoining.knows(identity(name))
        assert anna.runtime.mesh.group_links.opened == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "frame",
    [
        bytes((FrameType.PEER_ADDRS, 0)),
        bytes((ServiceFrame.FORWARDING,)),
        offer_frame(TableOffer(("\x1b[2J",), "", 1, 1, (f"{HOST}:1",))),
    ],
    ids=["table frame", "forwarding frame", "offer with an invalid name"],
)
async def test_group_link_is_single_and_closes_on_any_frame_but_a_result_or_an_offer(
    tmp_path: Path, frame: bytes
) -> None:
    async with running_group(tmp_path) as group:
        anna = await group.start("Anna", group.table("Anna", "Carla", validators=1))
        link = await group.dial("Carla", "Anna")
        assert await next_offer(link) is None  # Her node has the table, or has lost it.
        assert await frames_until_closed(await group.dial("Carla", "Anna")) == []
        with trio.fail_after(5):  # less than the idle timeout
            await link.send([frame])
            await frames_until_closed(link)
        assert anna.runtime.mesh.group_links.opened == 1
        assert not any(peer.counters.links for peer in anna.runtime.mesh.statistics())


@pytest.mark.slow
async def test_locked_table_stops_inviting_and_tells_applicants_why(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        anna = await group.start("Anna", group.table("Anna"))
        invite, is_waiting = parse_invite(anna.runtime.invite()), trio.Event()

        async def expect_refusal() -> None:
            with pytest.raises(OperatorError, match="this table is locked"):
                await join_running_table(
                    KEYS["Stranger"], "Stranger", invite, (), on_wait=lambda _: is_waiting.set(),
                    save=print, validate_params=lambda _: None,
                )  # fmt: skip

        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect_refusal)
            await is_waiting.wait()
            await submit_ok(anna, SetLocked(1))
        await expect_refusal()
        with pytest.raises(OperatorError, match="this table is locked"):
            anna.runtime.invite()
        assert anna.runtime.nearby_invite(f"{HOST}:1") is None

        carla = await group.start("Carla", group.table("Carla", "Anna"))
        view = await wait_for(carla, lambda view: view.offer_text)
        assert view.offer_text == "Anna continued without you, but that table admits nobody now."
        assert not carla.rejoining.offers
        await submit_ok(anna, SetLocked(0))
        await wait_for(carla, lambda view: "8,400" in view.offer_text)


@pytest.mark.slow
async def test_two_live_tables_exchange_results_on_one_link_and_keep_their_players(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        first, second = group.table("Carla", "Ben", "Anna", validators=2), group.table("Anna")
        anna = await group.start("Anna", second)
        await group.start("Ben", first)
        carla = await group.start("Carla", first)
        await wait_for(carla, lambda view: not view.quorum_shortfall)
        assert carla.runtime.results is not None
        while carla.runtime.results.get(second.chain_id) is None:  # noqa: ASYNC110  (no event to wait for)
            await trio.sleep(0.05)
        assert carla.runtime.mesh.group_links.opened == 1
        assert not carla.rejoining.offers
        assert not carla.view().offer_text
        assert not anna.rejoining.offers


@pytest.mark.slow
async def test_bot_accepts_an_offer_but_not_that_of_a_table_it_has_left(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        left, newer = group.table("Ben"), group.table("Anna")
        await group.start("Ben", left)
        store_new_table(group.data_dir("Carla"), left)
        carla = await group.start("Carla", group.table("Carla", "Anna", "Ben"))
        assert carla.runtime.results is not None
        while carla.runtime.results.get(left.chain_id) is None:  # noqa: ASYNC110  (no event to wait for)
            await trio.sleep(0.05)
        assert not carla.rejoining.offers
        await group.start("Anna", newer)
        await carla.rejoining.accept_for_bot()
        assert carla.succession.table == newer


@pytest.mark.slow
async def test_offer_that_fails_is_explained_and_withdraws_the_consent(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        await group.start("Anna", group.table("Anna"))
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer_text)
        await group.stop("Anna")
        assert (await Control(group.nodes["Carla"]).call(NextGame())).has_agreed
        view = await wait_for(carla, lambda view: view.offer_text.startswith("You could not"))
        assert not view.next_game.has_agreed  # Otherwise she would found a table alone.
        assert not carla.rejoining.offers
        assert view.offer_text.startswith("You could not rejoin the others: the host")


@pytest.mark.slow
async def test_member_found_at_a_new_address_makes_an_offer_there(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna")
        await group.start("Anna", table)
        old_ports = {"Carla": group.ports["Carla"], "Anna": group.ports["Ben"]}
        carla = await group.start("Carla", group_table(old_ports))
        advertised = Address(HOST, group.ports["Anna"])
        group.nursery.start_soon(carla.runtime.mesh.dial_group_member, identity("Anna"), advertised)
        await wait_for(carla, lambda view: view.offer_text)
        await carla.rejoining.accept()
        assert carla.succession.table == table


@pytest.mark.slow
async def test_member_of_this_table_found_at_a_new_address_is_linked_there(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        table, outdated = group.table("Anna", "Carla"), (f"{HOST}:{group.ports['Ben']}",)

        def as_known_to(name: str) -> Table:
            own = (f"{HOST}:{group.ports[name]}",)
            members = table.descriptor.members
            addresses = tuple(own if member.nickname == name else outdated for member in members)
            return Table(table.descriptor, table.accepts, addresses)

        await group.start("Anna", as_known_to("Anna"))
        carla = await group.start("Carla", as_known_to("Carla"))
        advertised = Address(HOST, group.ports["Anna"])
        group.nursery.start_soon(carla.runtime.mesh.dial_group_member, identity("Anna"), advertised)
        await wait_for(carla, lambda view: view.me >= 0 and not view.offline)


@pytest.mark.slow
async def test_newcomer_that_has_not_caught_up_can_neither_offer_nor_continue_the_table(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna")
        await group.start("Anna", table)
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer_text)
        await carla.rejoining.accept()
        await group.stop("Anna")
        newcomer = await group.next_table("Carla", carla)
        assert not newcomer.rejoining.is_live
        with pytest.raises(OperatorError, match="still catching up"):
            await Control(group.nodes["Carla"]).call(NextGame())


@pytest.mark.slow
async def test_table_is_not_live_for_a_removed_player_or_after_a_halt_or_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_group(tmp_path) as group:
        anna = await group.start("Anna", group.table("Anna"))
        rejoining, membership = anna.rejoining, anna.runtime.replica.final.membership
        assert rejoining.is_live
        removed = (replace(membership.members[0], removed=1),)
        for owner, name, value in (
            (anna.runtime, "halted", "a fork"),
            (membership, "members", removed),
        ):
            with monkeypatch.context() as patch:
                patch.setattr(owner, name, value)
                assert not anna.rejoining.is_live
        await submit_ok(anna, EndGame())
        await wait_for(anna, lambda view: view.ended)
        assert not anna.rejoining.is_live


@pytest.mark.slow
async def test_players_who_lack_a_quorum_together_still_see_an_offer(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Carla", "Ben", "Anna")
        await group.start("Ben", table)
        carla = await group.start("Carla", table)
        await wait_for(
            carla, lambda _: any(peer.channel for peer in carla.runtime.mesh.other_peers)
        )
        carla.rejoining.receive_offer(identity("Anna"), b"n" * 32, TABLE_OFFER)
        assert carla.rejoining.offers == (OfferView(("Anna",), 8_400, ""),)


async def test_player_alone_sees_an_offer_and_joins_only_after_asking_to_continue(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path) as group:
        carla = await group.start("Carla", group.table("Carla"))
        rejoining, service = carla.rejoining, carla.next_game
        with pytest.raises(OperatorError, match="no longer available"):
            await rejoining.accept()
        rejoining.receive_offer(identity("Anna"), b"n" * 32, TABLE_OFFER)
        assert carla.rejoining.offers == (OfferView(("Anna",), 8_400, ""),)
        with pytest.raises(OperatorError, match="that offer has changed"):
            await service.continue_game("an offer that nobody made")
        await service.new_game((), keeps_stacks=False)
        assert not service._is_joining
        assert service._view.terms == "fresh stacks, the same rules"
        await service.continue_game("")
        assert service._is_joining
        service._agreement.withdraw()
        assert not service._is_joining


async def test_only_one_request_to_rejoin_runs_and_it_fails_if_nobody_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.lifecycle.rejoining.JOIN_SECONDS", 0)
    async with running_group(tmp_path) as group:
        rejoining = (await group.start("Carla", group.table("Carla"))).rejoining
        rejoining.receive_offer(identity("Anna"), b"n" * 32, TABLE_OFFER)
        errors: list[str] = []

        async def accept() -> None:
            with pytest.raises(OperatorError) as error:
                await rejoining.accept()
            errors.append(str(error.value))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            nursery.start_soon(accept)
        assert "already asking" in errors[0]
        assert "has not let you in" in errors[1]


@pytest.mark.slow
async def test_admission_is_not_stored_if_the_node_has_moved_meanwhile(tmp_path: Path) -> None:
    async with running_group(tmp_path) as group:
        await group.start("Anna", group.table("Anna"))
        carla = await group.start("Carla", group.table("Carla", "Anna"))
        await wait_for(carla, lambda view: view.offer_text)
        carla.succession.table = group.table("Carla")
        with pytest.raises(OperatorError, match="moved to another game"):
            await carla.rejoining.accept()


def test_oversized_offer_is_refused_before_it_is_decoded() -> None:
    with pytest.raises(DecodeError, match=f"the limit is {OFFER_BYTES_MAX}"):
        parse_offer(offer_frame(TABLE_OFFER) + bytes(OFFER_BYTES_MAX))
