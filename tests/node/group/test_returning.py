"""A computer returns to a game that others have continued, on loopback (PROTOCOL 15.5)."""

import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.app.hosting import host_unattended
from node.control.requests import NextGame, RemovePlayer, StartGame
from node.errors import OperatorError
from node.game.operations import Sit
from node.game.params import JoinRule, encode_params
from node.game.state import GameState
from node.group.autopilot.phone_start import tap_digest
from node.group.autopilot.settings import Unattended
from node.group.next_table.facts import PeerLink
from node.group.next_table.outgoing import _completes_quorum, presence_for
from node.group.next_table.signatures import VoidSignature
from node.group.next_table.situation import Situation
from node.group.next_table.states import Signed
from node.group.presence import Presence, Terms
from node.group.roster import Entry
from node.group.signature_store import SignatureStore
from node.lifecycle.node import AtHome, AtTable, Hosting, NodeOptions
from node.network import backoff
from node.replica.genesis import chain_id_of
from node.replica.membership import EndGame, SetLocked, SetVote
from node.results.report import ID_CHARS
from node.results.stored_games import delete_files, find_group
from node.results.summary import Match, Status
from node.storage.keystore import Keys
from node.storage.watermark import WATERMARK_FILE
from node.texts import Text
from node.views.table import TableView
from tests.node.group.absences import (
    PASS_BET,
    counted_tables,
    finish_match,
    go_home,
    play_on,
    resume,
    side_effect,
)
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Party,
    Player,
    code_of,
    crash_when_storing,
    end_game,
    party,
    player_names,
    start,
    table_of,
    together,
)
from tests.node.nodes import until

pytestmark = pytest.mark.slow

WAITING = Text("progress_next_game")


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.group.next_table.situation.ALONE_MS", 0)
    monkeypatch.setattr(backoff, "DIRECT", replace(backoff.DIRECT, second_dial=0.3, pause_max=0.3))


async def move_running_game(cheater: Player) -> None:
    """Let a table's only validator continue its game elsewhere, although it has not stopped."""
    old = await cheater.view()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.group.roles.stall_watch.STALL_SECONDS", 0)
        await cheater.control.call(NextGame())
        await together(cheater, after=old.chain)
    await cheater.control.submit((PASS_BET,) if table_of(cheater).is_seated else (Sit(0),))


async def without_carla(group: Party) -> list[Player]:
    anna, ben, carla = players = await group.table("Anna", "Ben", "Carla")
    await carla.control.submit((Sit(0), PASS_BET, SetLocked(1)))
    await carla.go_home()
    await play_on(anna, ben)
    return players


async def accept(player: Player, words: str = "") -> str:
    """Click on an offer that contains `words`, and return its text."""
    view = await player.view(lambda view: view.offer and words in view.offer.text)
    await player.control.call(NextGame(shown=view.next_game.shown))
    return str(view.offer_text)


def has_left(player: Player, view: TableView) -> bool:
    return player.data_dir.table_dir(bytes.fromhex(view.chain)).superseded.exists()


async def rob_carla(*thieves: Player) -> None:
    """Let the running validators certify blocks that take one chip more than Carla has bet."""
    names = [member.nickname for member in table_of(thieves[0]).runtime.table.first_members()]

    def steal(game: GameState) -> None:
        victim = game._writable_account(names.index("Carla"))
        game._writable_account(names.index("Anna")).chips += victim.chips - 989
        victim.chips = 989

    with side_effect(SetVote(1), steal):
        for thief in thieves:
            await thief.control.submit((SetVote(1),))


async def test_click_on_an_offer_leads_to_no_other_table(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, _, carla = await without_carla(group)
        resume(carla)
        await carla.view(lambda view: view.offer)
        other_tables = table_of(carla).member._other_tables
        offer = table_of(carla).driver.situation.offers.open[0]
        other_tables.check(offer, table_of(anna).runtime.table, None)
        with pytest.raises(OperatorError, match="changed"):
            other_tables.check(offer, table_of(carla).runtime.table, None)


async def test_peer_completes_a_quorum_only_with_enough_others_at_a_running_table(
    tmp_path: Path,
) -> None:
    def completes_quorum() -> bool:
        table_of(anna).driver.step()
        table = table_of(anna).driver.situation.facts.table
        return _completes_quorum(table, ben.keys.identity.public_key)

    async with party(tmp_path) as group:
        anna, ben, carla = await group.table("Anna", "Ben", "Carla")
        await carla.go_home()
        await anna.view(lambda view: view.next_game.computers == ("Anna", "Ben"))
        assert not completes_quorum()
        resume(carla)
        await together(anna, ben, carla)
        assert completes_quorum()
        await end_game(anna, ben, carla)
        assert not completes_quorum()


async def test_invite_after_two_moves_asks_first_and_names_all_who_made_dice(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        await ben.go_home()
        new = await play_on(anna)
        carla.join(await anna.link())
        old = await carla.view()
        assert await accept(carla) == (
            "Anna continued without you. The computers of Anna and Ben made the dice. For a "
            "time, Anna made the dice alone, as the house. If you agree, those rolls count for the "
            "bets that you left up. Type `continue` to rejoin, or `cancel` to decline."
        )
        await carla.view(lambda view: view.chain == new and view.own.votes)
        assert has_left(carla, old)
        assert table_of(carla).is_seated
        await carla.view(lambda view: not view.own.sits_out)


async def test_stalled_table_is_joined_and_can_be_continued_together(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        await ben.go_home()
        resume(carla)
        old = await carla.view()
        await accept(carla)
        await together(anna, carla, after=old.chain)
        await play_on(anna, carla)


async def test_click_covers_only_the_table_that_was_shown_and_can_be_declined(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        await ben.go_home()
        resume(carla)
        seen = await carla.view(lambda view: view.offer)
        await play_on(anna)
        await carla.view(lambda view: "house" in str(view.offer_text))
        with pytest.raises(OperatorError, match="that offer has changed"):
            await carla.control.call(NextGame(shown=seen.next_game.shown))
        await carla.control.call(NextGame(action="cancel"))
        assert (await carla.view()).offer is None
        assert counted_tables(carla) == [seen.chain]
        assert not has_left(carla, seen)
        assert (await carla.view()).next_game.declined == ("Anna",)
        await carla.control.call(NextGame(action="reconsider"))
        await accept(carla, "house")
        await together(anna, carla, after=seen.chain)


@pytest.mark.parametrize("plays_again", [False, True])
async def test_result_of_a_finished_game_counts_with_the_click(
    tmp_path: Path, plays_again: bool
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = players = await without_carla(group)
        finished = await end_game(anna, ben)
        if plays_again:
            for player in (anna, ben):
                await player.control.call(NextGame(action="new"))
            await together(anna, ben, after=finished)
        resume(carla)
        old = await carla.view(lambda view: "made the dice" in str(view.offer_text))
        assert finished not in counted_tables(carla)
        await accept(carla, "Anna and Ben made the dice")
        await together(*players, after=old.chain)
        await carla.view(lambda view: view.ended != plays_again)
        assert finished in counted_tables(carla)
        assert has_left(carla, old)


@pytest.mark.parametrize("count", [3, 4])
async def test_computer_that_counts_a_finished_match_does_not_continue_it(
    tmp_path: Path, count: int
) -> None:
    """One of four gets a later result of its own table. One of three confirms that of the next."""
    async with party(tmp_path) as group:
        players = [await group.player(name) for name in ("Anna", "Ben", "Carla", "Dora")[:count]]
        *others, absent = players
        match = encode_params(replace(PARAMS, hands=2, max_sessions=1))
        link = await players[0].host(replace(PLAN, params=match))
        for player in players[1:]:
            player.join(link)
        await start(*players)
        await absent.control.submit((Sit(0), PASS_BET))
        await absent.go_home()
        if count == 3:
            await play_on(*others)
        finished = await finish_match(*others)
        for player in others:
            await player.control.call(NextGame(action="new"))
        await together(*others, after=finished)
        resume(absent)
        old, results = await absent.view(), absent.node.results
        best = partial(results.best, bytes.fromhex(finished))
        await until(lambda: bool((held := best()) and held.result.match == Match.FINISHED))
        if count == 3 and (held := best()):
            results.decide(held.id.hex()[:ID_CHARS], counts=True)
        await go_home(*others)
        asked = await absent.view(lambda view: view.next_game.is_possible and not view.offer)
        await absent.control.call(NextGame())
        await together(absent, after=old.chain)
        assert finished in counted_tables(absent)
        assert "finished without you" in str(asked.next_game.consequences[0])


@pytest.mark.parametrize("obstacle", ["", "second computer", "lock", "end game"])
async def test_phones_may_follow_only_a_finished_match_at_an_open_sole_table(
    tmp_path: Path, obstacle: str
) -> None:
    async with party(tmp_path) as group:
        players = [anna := await group.player("Anna")]
        match = encode_params(replace(PARAMS, hands=1, max_sessions=1))
        link = await anna.host(replace(PLAN, params=match, is_table=True))
        anna.name = "Anna (table)"
        if obstacle == "second computer":
            players.append(await group.player("Ben"))
            players[1].join(link)
            await anna.node.stage.wait_for(
                lambda stage: isinstance(stage, Hosting) and stage.lobby.phone_start is None
            )
        await start(*players)
        if obstacle in {"lock", "end game"}:
            await anna.control.submit((SetLocked(1) if obstacle == "lock" else EndGame(),))
        if obstacle != "end game":
            await finish_match(*players)
        view = await anna.view(lambda view: view.ended and view.next_game.is_possible)
        assert (view.next_game.phone_start is None) == bool(obstacle)


@pytest.mark.parametrize(("rule", "name"), [(JoinRule.OPEN, "Eve"), (JoinRule.CODE, "Dora")])
async def test_again_does_not_approve_a_phone_that_only_a_removed_computer_let_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rule: JoinRule, name: str
) -> None:
    """Anna must be asked about every phone under the first rule, and always about Dora's name."""
    monkeypatch.setattr("node.group.autopilot.phone_start.PODIUM_MS", 0)
    friend, stranger, dora = (Keys(bytes([number]) * 32) for number in range(3))
    async with party(tmp_path) as group:
        anna, ben = [await group.player(each) for each in ("Anna", "Ben")]
        match = encode_params(replace(PARAMS, hands=1, max_sessions=1, join_rule=rule))
        ben.join(await anna.host(replace(PLAN, params=match, is_table=True)))
        anna.name = "Anna (table)"
        await start(anna, ben)
        for host, phone, nickname in (anna, friend, "Fay"), (ben, stranger, name):
            await host.ask_as_phone(phone, nickname, await code_of(host))
            if rule == JoinRule.OPEN:
                await host.approve(nickname)
        old = await anna.view(lambda view: {"Fay", name} <= {*player_names(view)})
        own = table_of(anna).group
        own.set_roster(own.roster.approve([Entry(dora.identity.public_key, "Dora")]))
        own.connected_phones = lambda: [key.identity.public_key for key in (friend, stranger)]
        await table_of(anna).member.remove("Ben")
        await together(anna, after=old.chain)
        finished = await finish_match(anna)
        shown = (await anna.view(lambda view: view.next_game.phone_start)).next_game.phone_start
        assert shown is not None
        for phone in friend, stranger:
            signature = phone.sign_link(tap_digest(shown.id))
            with suppress(OperatorError):
                table_of(anna).driver.tap_start(shown.id, phone.identity.public_key, signature)
        await together(anna, after=finished)
        assert [entry.name for entry in own.roster.entries if entry.guest] == ["Fay"]


async def test_late_click_on_continue_does_not_agree_to_a_new_game(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben = [await group.player(name) for name in ("Anna", "Ben")]
        match = encode_params(replace(PARAMS, hands=1, max_sessions=1))
        ben.join(await anna.host(replace(PLAN, params=match)))
        await start(anna, ben)
        await ben.go_home()
        asked = await anna.view(lambda view: view.next_game.dealers)
        resume(ben)
        await anna.view(lambda view: not view.next_game.is_possible)
        await finish_match(anna, ben)
        with pytest.raises(OperatorError, match="that offer has changed"):
            await anna.control.call(NextGame(shown=asked.next_game.shown))
        assert not (await anna.view()).next_game.has_agreed


async def test_earlier_game_is_not_offered_at_a_table_that_cannot_check_it(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        await go_home(anna, ben)
        resume(carla)
        old = await carla.view(lambda view: view.next_game.is_possible)
        await carla.control.call(NextGame(action="new"))
        await together(carla, after=old.chain)
        resume(anna, ben)
        driver = table_of(carla).driver
        await until(lambda: any(each.online for each in driver.group.peers.presences().values()))
        driver.step()
        assert table_of(carla).member.offer is None


async def test_start_beyond_her_seal_is_refused(tmp_path: Path) -> None:
    """Anna was the only validator of epoch 0, and goes on from a copy that is still in it."""
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        carla = await group.player("Carla", options=NodeOptions(votes=False))
        carla.join(await anna.link())
        await anna.approve("Carla")
        root = anna.data_dir.table_dir(bytes.fromhex((await together(anna, carla)).chain)).root
        await anna.go_home()
        shutil.copytree(root, copy := tmp_path / "copy")
        resume(anna)
        await carla.control.submit((SetVote(1),))
        await carla.view(lambda view: view.own.votes)
        height = table_of(carla).runtime.progress[0]
        await go_home(anna, carla)
        shutil.copytree(copy, root, dirs_exist_ok=True)
        resume(anna)
        for _ in range(height):
            await anna.control.submit((SetVote(1),))
        await move_running_game(anna)
        resume(carla)
        await accept(carla)
        await carla.view(lambda view: "contradicts the game" in str(view.offer_text))


async def test_start_that_takes_more_than_her_bets_is_refused(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        await rob_carla(anna, ben)
        await ben.go_home()
        await play_on(anna)
        resume(carla)
        old = await carla.view()
        await accept(carla)
        view = await carla.view(lambda view: view.offer is None)
        assert "takes more from you than the bets" in str(view.offer_text)
        assert counted_tables(carla) == [old.chain]
        assert not has_left(carla, old)


async def test_table_with_other_rules_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Anna changes the rules in a first move, and proves only the second."""
    async with party(tmp_path) as group:
        anna, carla = await group.table("Anna", "Carla")
        await carla.go_home()
        terms = table_of(anna).member._terms_by_hall
        terms[False] = replace(
            terms[False], params=encode_params(replace(PARAMS, betting_min_ms=1))
        )
        with monkeypatch.context() as patch:
            patch.setattr("node.proofs.checkpoint.decode_params", lambda _: PARAMS)
            await play_on(anna)
        await move_running_game(anna)
        resume(carla)
        old = await carla.view()
        await accept(carla)
        view = await carla.view(lambda view: view.offer is None)
        assert (view.chain, "contradicts the game" in str(view.offer_text)) == (old.chain, True)


async def test_game_that_she_never_played_takes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Boris has the lowest key, and so founds the game that Carla signs but never opens."""
    async with party(tmp_path) as group:
        anna, host, carla = players = await group.table("Anna", "Boris", "Carla")
        old = await end_game(*players)
        crash_when_storing(carla, monkeypatch, has_stored=False)
        for player in players:
            await player.control.call(NextGame(action="new"))
        await together(anna, host, after=old)
        await play_on(anna, host)
        await rob_carla(anna, host)
        await host.go_home()
        await play_on(anna)
        resume(carla)
        await accept(carla, "another game")
        await carla.view(lambda view: "takes more from you" in str(view.offer_text))


@pytest.mark.parametrize("is_forged", [False, True])
async def test_state_sync_takes_at_most_her_bets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_forged: bool
) -> None:
    monkeypatch.setattr("node.replica.state_sync.SYNC_LAG_BLOCKS", 4)
    monkeypatch.setattr("node.replica.replica.SNAPSHOT_BLOCKS", 2)
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        if is_forged:
            await rob_carla(anna, ben)
        for _ in range(6):
            await anna.control.submit((PASS_BET,))
        new, height = (await anna.view()).chain, table_of(anna).runtime.progress[0]
        resume(carla)
        await accept(carla)
        await carla.view(lambda view: view.chain == new)
        runtime = table_of(carla).runtime
        first = runtime.replica
        await until(lambda: bool(runtime.halted) or runtime.progress[0] >= height)
        assert (await carla.view()).own.stack == 990
        assert first._transfer._has_refused == bool(runtime.halted) == is_forged


@pytest.mark.parametrize("is_noticed", [True, False])
async def test_backup_that_lacks_her_last_bet_can_return(tmp_path: Path, is_noticed: bool) -> None:
    async with party(tmp_path) as group:
        anna, carla = await group.table("Anna", "Carla")
        await carla.control.submit((Sit(0),))
        old = (await carla.view()).chain
        root = carla.data_dir.table_dir(bytes.fromhex(old)).root
        await carla.go_home()
        shutil.copytree(root, backup := tmp_path / "backup")
        resume(carla)
        await carla.control.submit((PASS_BET,))
        await carla.go_home()
        await play_on(anna)
        if is_noticed:
            root.rename(tmp_path / "lost")
        shutil.copytree(backup, root, dirs_exist_ok=True)
        resume(carla)
        assert ("cannot check your stack" in await accept(carla)) == is_noticed
        if not is_noticed:
            await carla.view(lambda view: "delete this game" in str(view.offer_text))
            await carla.go_home()
            carla.node.delete(carla.node.games(), force=False)
            carla.join(await anna.link())
        await together(anna, carla, after=old)


async def split(first: list[Player], second: list[Player], *, finishes: bool = False) -> list[str]:
    """Let each side continue while the other is away, and return their tables' ids."""
    await go_home(*second)
    for player in first:  # Until its link is down, a computer can still appear on the screen.
        await player.view(lambda view: len(view.offline) == len(second))
    chains = [await play_on(*first)]
    if finishes:
        await end_game(*first)
    await go_home(*first)
    resume(*second)
    chains.append(await play_on(*second))
    resume(*first)
    await together(*first)
    return chains


@pytest.mark.parametrize("size", [1, 2])
async def test_equal_halves_that_all_click_at_once_end_at_one_table(
    tmp_path: Path, size: int
) -> None:
    async with party(tmp_path) as group:
        players = await group.table(*("Anna", "Ben", "Carla", "Dora")[: 2 * size])
        chains = await split(players[:size], players[size:])
        for player in players:
            await player.view(lambda view: view.offer and len(view.offer.names) == size)
            assert "since the split are discarded" in str((await player.view()).offer_text)
        for member in [table_of(player).member for player in players]:
            await member.continue_game("", member.next_game.shown, ())
        assert (await together(*players)).chain == min(chains)


async def test_move_to_an_equal_half_waits_for_a_slow_computer_that_may_be_leaving_it(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, *others = await group.table("Anna", "Ben", "Carla", "Dora")
        _, chain = await split([anna, ben], others)
        driver = table_of(anna).driver
        heard = driver.group.peers.presences
        await until(lambda: sum(bool(each.online) for each in heard().values()) == 2)
        await table_of(anna).member.continue_game("", "", ())
        inviter = driver.situation.inviter
        (slow,) = (other for other in others if other.keys.identity.public_key != inviter)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(table_of(slow).driver, "step", lambda: None)
            await driver.stepped.wait_for(lambda _: heard()[inviter].answer)
            answered = driver.stepped.value
            await until(lambda: bool(driver.next_table) or driver.stepped.value > answered + 4)
            assert driver.next_table is None
        await anna.view(lambda view: view.chain == chain)


@pytest.mark.parametrize("finishes", [False, True])
async def test_majority_is_only_told_and_a_finished_game_never_reopens(
    tmp_path: Path, finishes: bool
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = players = await group.table("Anna", "Ben", "Carla")
        _, larger = await split([anna], [ben, carla], finishes=finishes)
        for told in players if finishes else (ben, carla):
            await table_of(told).driver.stepped.wait_for(partial(is_told_of_split, told))
            assert (await told.view()).offer is None
        if finishes:
            await end_game(ben, carla)
        await accept(anna, "discarded")
        assert (await together(*players)).chain == larger
        assert counted_tables(anna) == [larger]
        await until(lambda: not any(map(is_told_of_split, players)))


async def test_player_who_deleted_her_own_branch_waits_for_the_next_game(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben = await group.table("Anna", "Ben")
        await split([anna], [ben], finishes=True)
        await anna.go_home()
        ended = await end_game(ben)
        for chain_id in anna.data_dir.table_ids():
            delete_files(anna.data_dir, chain_id)
        anna.join(await ben.link())
        stage = await anna.node.stage.wait_for(
            lambda stage: isinstance(stage, AtHome) or getattr(stage, "progress", "") == WAITING
        )
        assert not isinstance(stage, AtHome), stage.error
        await ben.control.call(NextGame(action="new"))
        await together(anna, ben, after=ended)


async def test_joining_a_next_game_does_not_confirm_the_weaker_of_two_branches(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await group.table("Anna", "Ben", "Carla")
        await carla.control.submit((Sit(0), PASS_BET))
        await go_home(ben, carla)
        weaker = await play_on(anna)
        await end_game(anna)
        await anna.control.call(NextGame(action="new"))
        await together(anna, after=weaker)
        await anna.go_home()
        resume(ben)
        better = await play_on(ben)
        for _ in range(5):  # The higher block decides between branches of one size.
            await ben.control.submit((PASS_BET,))
        await end_game(ben)
        resume(carla)
        results = carla.node.results
        best = partial(results.best, bytes.fromhex(better))
        await until(lambda: bool((held := best()) and held.summary.status == Status.ENDED))
        held = best()
        assert held is not None
        results.decide(held.id.hex()[:ID_CHARS], counts=True)
        report = await table_of(carla).game_report(better)
        assert (report.charts, report.owner) == (None, carla.keys.identity.public_key.hex())
        await ben.go_home()
        resume(anna)
        await until(lambda: bool(results.verified(bytes.fromhex(weaker))))
        table_of(carla).driver.step()
        await accept(carla, "another game")
        await together(anna, carla)
        assert better in counted_tables(carla)


def is_told_of_split(player: Player, _step: int = 0) -> bool:
    return any("has split" in str(warning) for warning in player.node.notices.warnings)


async def test_founder_that_signs_and_crashes_finds_the_successor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        *players, carla = await group.table("Anna", "Ben", "Carla")
        host, founder = sorted(players, key=lambda player: player.keys.identity.public_key)
        await carla.go_home()
        crash_when_storing(founder, monkeypatch, has_stored=False)
        old = await host.view()
        for player in players:
            await player.view(lambda view: view.next_game.computers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        assert "battery" in await founder.error()
        assert has_left(founder, old)
        resume(founder)
        await accept(founder)
        await together(*players, after=old.chain)
        await host.control.submit((Sit(0),))


async def test_joining_a_next_game_does_not_confirm_the_result_of_a_void_table(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        *players, carla = await group.table("Anna", "Ben", "Carla")
        host, founder = sorted(players, key=lambda player: player.keys.identity.public_key)
        await carla.go_home()
        old = await host.view()
        with pytest.MonkeyPatch.context() as patch:
            crash_when_storing(founder, patch, has_stored=False)
            for player in players:
                await player.view(lambda view: view.next_game.computers == ("Anna", "Ben"))
                await player.control.call(NextGame())
            assert "battery" in await founder.error()
        void = await host.view(lambda view: view.chain != old.chain and view.next_game.is_possible)
        await host.control.call(NextGame(action="new"))
        await together(host, after=void.chain)
        await host.go_home()
        resume(founder)
        await play_on(founder)
        played = await founder.view()
        resume(host)
        await until(lambda: bool(founder.node.results.verified(bytes.fromhex(void.chain))))
        table_of(founder).driver.step()
        text = await accept(founder, "another game")
        await together(*players, after=played.chain)
        assert "discarded" not in text
        assert not has_left(founder, played)
        assert played.chain in counted_tables(founder)


async def test_founder_that_voids_the_draft_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.lobby_screen.GRACE_MS", 0)
    async with party(tmp_path) as group:
        *players, carla = await group.table("Anna", "Ben", "Carla")
        host, liar = sorted(players, key=lambda player: player.keys.identity.public_key)
        await carla.go_home()
        old = await host.view()

        def void_the_draft(now: Situation, link: PeerLink) -> Presence:
            presence = presence_for(now, link)  # Only the liar signs, because the host signs last.
            if not isinstance(now.state, Signed):
                return presence
            return replace(presence, voided=(chain_id_of(now.state.descriptor),))

        monkeypatch.setattr("node.group.presence_sender.presence_for", void_the_draft)
        for player in players:
            await player.view(lambda view: view.next_game.computers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        await until(lambda: bool(table_of(host).member._signatures.value.void))
        table_of(host).driver.step()
        view = await host.view()
        assert (view.chain, view.next_game.waiting_for) == (old.chain, (liar.name,))


async def test_founder_cannot_void_a_table_at_which_it_has_voted(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        table, liar = table_of(ben).runtime.table, table_of(ben).member._signatures
        liar.value = replace(liar.value, void=(VoidSignature(liar.value.identity, table.chain_id),))
        resume(carla)
        old = await carla.view()
        heard = table_of(carla).member._signatures
        await until(lambda: heard.value.is_void(table.descriptor))
        await accept(carla)
        await together(anna, ben, carla, after=old.chain)


async def test_invite_does_not_lead_to_a_table_that_is_known_to_be_void(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        table = table_of(anna).runtime.table
        signatures = SignatureStore(carla.data_dir, table, carla.keys.identity.public_key)
        told = VoidSignature(ben.keys.identity.public_key, table.chain_id)
        signatures.set(replace(signatures.value, void=(told,)))
        delete_files(carla.data_dir, table.descriptor.continues)
        carla.join(await anna.link())
        assert "a table that you left" in await carla.error()


def restart_as(player: Player, settings: Unattended | None) -> None:
    """Change the role of a node that is at Home. It loads its results again, as a process would."""
    player.node.options = replace(player.node.options, unattended=settings)
    player.node._results = None


async def become_server(player: Player, group_id: bytes) -> None:
    """Run `bitcraps host --unattended --group` in the data directory of a player who is at Home."""
    settings = Unattended(terms=Terms(PLAN.name, PLAN.params, 0), games_kept=1)
    last = find_group(player.node.games(), group_id.hex())
    restart_as(player, settings)
    host_unattended(player.node, config=player.config, last=last, is_new=False)


async def test_server_does_not_take_over_a_friends_game_after_a_crash_in_its_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        anna, ben = [await group.player(name) for name in ("Anna", "Ben")]
        ben.join(await anna.host(replace(PLAN, is_table=True)))
        anna.name = "Anna (table)"
        await start(anna, ben)
        group_id = table_of(anna).group.id
        await ben.control.submit((Sit(0), PASS_BET))
        await ben.go_home()
        asked = await anna.view(lambda view: view.next_game.computers == (anna.name,))
        crash_when_storing(anna, monkeypatch, has_stored=True)
        with suppress(OperatorError):
            await anna.control.call(NextGame(shown=asked.next_game.shown))
        assert "battery" in await anna.error()
        await become_server(anna, group_id)
        stage = await anna.node.stage.wait_for(lambda stage: isinstance(stage, Hosting | AtTable))
        assert isinstance(stage, Hosting)


async def test_table_that_was_left_stays_closed_after_its_computer_has_been_a_server(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben = await group.table("Anna", "Ben")
        group_id = table_of(anna).group.id
        await ben.control.submit((Sit(0), PASS_BET))
        await ben.go_home()
        moved = await play_on(anna)
        await anna.go_home()
        await become_server(anna, group_id)
        await anna.lobby()
        await anna.control.call(StartGame())
        anna.name = "Anna (table)"
        await anna.view()
        await anna.control.submit((Sit(0), PASS_BET))
        first = await end_game(anna)
        await anna.control.call(NextGame(action="new"))
        await together(anna, after=first)  # Her game with Ben is no longer the latest one.
        await anna.go_home()
        restart_as(anna, None)
        resume(ben)
        await ben.view()
        anna.join(await ben.link())
        assert (await anna.view()).chain == moved


async def test_remover_who_may_have_lost_bets_is_asked_before_the_game_moves(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, mal = await group.table("Ann", "Mal")
        await ann.go_home()
        (ann.data_dir.require_current().root / WATERMARK_FILE).unlink()  # As in a backup.
        resume(ann)
        await together(ann, mal)
        driver = table_of(ann).driver
        await ann.control.call(RemovePlayer("Mal"))
        await until(lambda: not driver.autopilot.continues_after_removal)
        assert driver.situation.click is None
        assert (await ann.view(lambda view: view.next_game.is_possible)).next_game.may_lose_bets
        await play_on(ann)


async def test_founder_that_cannot_store_its_signature_sends_none_and_closes_its_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OperatorError("the disk is full")

    async with party(tmp_path) as group:
        *players, carla = await group.table("Anna", "Ben", "Carla")
        host, signer = sorted(players, key=lambda player: player.keys.identity.public_key)
        await carla.go_home()
        monkeypatch.setattr("node.group.signature_store.write_file", fail)
        driver = table_of(signer).driver
        for player in players:
            await player.view(lambda view: view.next_game.computers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        assert "the disk is full" in await signer.error()
        with pytest.raises(OperatorError, match="the disk is full"):
            driver.step()  # As a command would, while the table closes.
        await host.view(lambda view: signer.name in view.offline)
        assert table_of(host).driver.next_table is None


async def test_second_click_on_an_offer_during_the_move_changes_nothing(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await without_carla(group)
        resume(carla)
        old = await carla.view(lambda view: view.offer)
        table = table_of(carla)
        await accept(carla)
        await table.driver.stepped.wait_for(lambda _: table.driver.next_table)
        # The driver keeps the table's facts after a move, although the inviter's link may close.
        table.driver.machine.step(replace(table.driver.situation.facts, links=()))
        assert not table.driver.situation.offers.open
        await table.member.continue_game("", old.next_game.shown, ())
        await together(anna, ben, carla, after=old.chain)
