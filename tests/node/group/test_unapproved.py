"""A node takes no bet while its table has a computer that its player has not approved."""

import pytest
import trio
from msgspec.structs import replace

from consensus.evidence import OffenceKind
from node.control.requests import ApproveComputers, NextGame, RemovePlayer
from node.errors import ErrorCode, OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, PlaceBet, PlaceBets, Sit, TakeDown
from node.group.admission.policy import Approves
from node.group.roster import Entry, Roster
from node.group.unapproved import ComputerCheck
from node.lifecycle.node import NodeOptions
from node.replica.membership import EndGame, Membership, SetVote
from node.storage.table_file import load_table
from tests.english import english
from tests.harness.scripted_guests import ScriptedGuest
from tests.node.group.groups import (
    code_of,
    continue_with,
    party,
    table_of,
    together,
    until_playing,
)
from tests.node.group.hostile_hosts import TABLE
from tests.node.replica.memberships import make_member

pytestmark = pytest.mark.slow

FIELD = PlaceBet(0, CrapsBet.FIELD, 0, 10)
FOLLOWER = NodeOptions(votes=False)


def asked_about(view):
    return [computer.name for computer in view.unapproved]


async def bet(player):
    answers = await player.control.submit((Sit(0), FIELD))
    assert not answers[-1].receipt.code


async def refusal(player, *operations):
    with pytest.raises(OperatorError) as raised:
        await player.control.submit(operations or (Sit(0), FIELD))
    assert raised.value.code is ErrorCode.UNAPPROVED_COMPUTERS
    return str(raised.value)


def resume(player):
    player.node.resume(player.config, load_table(player.data_dir.current().table))


async def bring(group, name, *approvers, options=FOLLOWER):
    """Return a new computer, once `approvers` have admitted it."""
    newcomer = await group.player(name, options=options)
    newcomer.join(await approvers[0].link())
    for player in approvers:
        await player.approve(name)
    await newcomer.view()
    return newcomer


async def table_with_stranger(group):
    """Return Anna, who has a bet up, the three others, and Max, whom only those have admitted."""
    anna, *others = await group.table("Anna", "Ben", "Carla", "Dev")
    await bet(anna)
    stranger = await bring(group, "Max", *others)
    await anna.view(lambda view: len(view.players) == 5)
    return anna, others, stranger


@pytest.mark.parametrize("mark", [{"removed": 1}, {"offence": OffenceKind.FALSE_DEALING.value}])
@pytest.mark.parametrize(("validators", "expected"), [((0, 1, 2), ["Max"]), ((0, 1), [])])
def test_removed_or_convicted_computer_counts_while_it_still_votes(mark, validators, expected):
    anna, ben, stranger = map(make_member, ("Anna", "Ben", "Max"))
    membership = Membership.genesis([anna, ben, replace(stranger, **mark)], validators)
    roster = Roster().approve([Entry.of(ben)])
    check = ComputerCheck(anna.identity, TABLE.descriptor, roster, wants_vote=True)
    assert [member.nickname for member in check.unapproved(membership, roster)] == expected


async def test_player_who_was_away_is_asked_about_computers_that_were_admitted_meanwhile(tmp_path):
    async with party(tmp_path) as group:
        anna, ben = await group.table("Anna", "Ben")
        await anna.go_home()
        await continue_with(ben)
        for name in "Max", "Moritz":
            await (await bring(group, name, ben)).go_home()
        resume(anna)
        offered = await anna.view(lambda view: view.offer)
        await anna.control.call(NextGame(shown=offered.next_game.shown))
        view = await anna.view(lambda view: view.chain != offered.chain and view.own.votes)
        assert asked_about(view) == ["Max", "Moritz"]
        assert "Max and Moritz, who could help to choose the dice" in await refusal(anna)

        await anna.approve_computers()
        await bet(anna)
        await anna.go_home()
        resume(anna)
        assert not (await anna.view()).unapproved


async def test_bets_can_come_down_and_the_player_can_leave(tmp_path):
    async with party(tmp_path) as group:
        anna, _, _ = await table_with_stranger(group)
        await refusal(anna, FIELD)
        await refusal(anna, PlaceBets(0, ((CrapsBet.FIELD, 0, 10), (CrapsBet.PASS, 0, 10))))
        await refusal(anna, TakeDown(0, CrapsBet.FIELD, 0), FIELD)
        assert (await anna.view()).own.bets == ()
        (answer,) = await anna.control.submit((Leave(0),))
        assert answer.height
        assert not answer.receipt.code


async def test_click_approves_only_the_computers_that_the_player_saw(tmp_path):
    async with party(tmp_path) as group:
        anna, others, _ = await table_with_stranger(group)
        (seen,) = (await anna.view()).unapproved
        await bring(group, "Moritz", *others)
        await anna.view(lambda view: len(view.unapproved) == 2)
        await anna.control.call(ApproveComputers((seen.key,)))
        assert asked_about(await anna.view()) == ["Moritz"]
        await refusal(anna)


async def test_only_the_tables_removal_of_a_stranger_lifts_the_rule(tmp_path):
    async with party(tmp_path) as group:
        anna, others, _ = await table_with_stranger(group)
        await anna.control.call(RemovePlayer("Max"))
        await refusal(anna)
        for player in others[:2]:
            await player.control.call(RemovePlayer("Max"))
        await anna.view(lambda view: not view.unapproved)
        await bet(anna)


async def test_player_bets_on_while_the_table_decides_on_removing_a_friend(tmp_path):
    async with party(tmp_path) as group:
        anna, others, _ = await table_with_stranger(group)
        await anna.approve_computers()
        await anna.control.call(RemovePlayer("Max"))
        await bet(anna)

        await anna.go_home()
        resume(anna)
        await together(anna, *others)
        await anna.approve_computers()
        assert not (await anna.view()).removed_names
        await bet(anna)


async def test_newcomer_clicks_once_and_without_a_vote_ignores_other_followers(tmp_path):
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        first = await bring(group, "Ben", anna)
        second = await bring(group, "Carla", anna)
        assert asked_about(await second.view()) == ["Anna"]
        await refusal(second)
        await second.approve_computers()
        await bet(second)

        voter = await bring(group, "Dev", anna, options=NodeOptions())
        assert asked_about(await voter.view()) == ["Anna", "Ben", "Carla"]
        await first.control.submit((SetVote(1),))
        await second.view(lambda view: asked_about(view) == ["Ben", "Dev"])


async def test_honest_evening_with_a_latecomer_and_a_closed_lid_asks_only_the_latecomer(tmp_path):
    async with party(tmp_path) as group:
        anna, *others = founders = await group.table("Anna", "Ben", "Carla")
        dev = await bring(group, "Dev", *founders, options=NodeOptions())
        await dev.approve_computers()
        await dev.view(lambda view: view.own.votes)
        for player in anna, dev:
            await player.go_home()
        moved = await continue_with(*others)
        for player in anna, dev:
            resume(player)
            offered = await player.view(lambda view: view.offer)
            await player.control.call(NextGame(shown=offered.next_game.shown))
            await player.view(lambda view: view.chain == moved.chain and view.own.votes)
        for player in *founders, dev:
            await bet(player)


async def test_bet_that_waits_for_the_node_to_catch_up_is_checked_afterwards(tmp_path):
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        ben = await group.player("Ben")
        ben.join(await anna.link())
        await anna.approve("Ben")
        runtime = (await ben.node.stage.wait_for(lambda _: ben.node.table)).table.runtime
        assert runtime.replica.player is None
        await refusal(ben)


async def test_phone_waits_for_its_hosts_approval_but_can_take_a_bet_down(tmp_path):
    async with party(tmp_path) as group:
        anna, *others = await group.table("Anna", "Ben", "Carla", "Dev")
        table = table_of(anna)
        phone = ScriptedGuest(0, table.runtime.table.chain_id)
        await anna.ask_as_phone(phone.keys, phone.name, await code_of(anna))
        await anna.view(lambda view: len(view.players) == 5)
        await phone.submit(table, Sit(0))
        placed = phone.sign(FIELD)
        outcome = await table.runtime.forward(placed)
        await bring(group, "Max", *others)
        await anna.view(lambda view: view.unapproved)

        assert asked_about(table.view(member=phone.keys.identity.public_key)) == ["Max"]
        assert await table.runtime.forward(placed) == outcome
        await phone.submit(table, TakeDown(0, CrapsBet.FIELD, 0))
        waiting = phone.sign(FIELD)
        with pytest.raises(OperatorError, match="until your host approves Max"):
            await table.runtime.forward(waiting)
        assert table.runtime.guest_actions_pending == 0
        await anna.approve_computers()
        _, (receipt,) = await table.runtime.forward(waiting)
        assert not receipt.code


async def test_play_again_warns_of_the_computers_that_it_approves(tmp_path):
    async with party(tmp_path) as group:
        anna, others, stranger = await table_with_stranger(group)
        for player in others:
            await player.control.submit((EndGame(),))
        everyone = anna, *others, stranger
        views = [
            await player.view(lambda view: len(view.next_game.computers) == 5)
            for player in everyone
        ]
        warning = "You have not approved the computer Max. It could help to choose the dice."
        assert warning in english(views[0].next_game.notes)
        for player, view in zip(everyone, views, strict=True):
            await player.control.call(NextGame("new", view.next_game.shown))
        assert not (await together(*everyone, after=views[0].chain)).unapproved
        await until_playing(*everyone)
        await bet(anna)


async def test_continue_does_not_approve_a_computer_that_is_switched_off(tmp_path):
    async with party(tmp_path) as group:
        anna, (ben, *absent), stranger = await table_with_stranger(group)
        for player in stranger, *absent:
            await player.go_home()
        assert asked_about(await continue_with(anna, ben)) == ["Max"]
        await refusal(anna)


@pytest.mark.parametrize("approves", [Approves.INVITED, Approves.EVERYONE])
async def test_bot_bets_with_any_member_but_leaves_no_approval_behind(tmp_path, approves):
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        bot = await bring(group, "Bot", anna, options=replace(FOLLOWER, approves=approves))
        await bet(bot)
        assert not table_of(bot).group.roster.entries


async def test_script_approves_the_computers_that_joined_before_it_and_no_later_one(tmp_path):
    async with party(tmp_path) as group:
        anna, *others = await group.table("Anna", "Ben", "Carla", "Dev")
        script = await bring(group, "Script", anna, *others[:2], options=NodeOptions(confirms=True))
        await bet(script)
        await script.view(lambda view: view.own.votes)
        await script.go_home()
        await bring(group, "Max", anna, *others)
        resume(script)
        await script.view(lambda view: len(view.players) == 6)
        await trio.sleep(2)
        assert "approve Max," in await refusal(script)
