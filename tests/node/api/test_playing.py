"""Bets, rolls, events and refusals through `node.api`."""

import re
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from node.api import (
    BetPlaced,
    DiceRolled,
    GameEnded,
    NoTableError,
    Payout,
    Player,
    PlayerSat,
    RefusedError,
    Session,
    host_table,
    join_table,
    local_table,
)
from node.control.commands import COMMAND_NAMES
from tests.node.processes import UNTIMED_RULES

pytestmark = pytest.mark.slow

PATIENT_RULES = UNTIMED_RULES | {"betting_min_ms": UNTIMED_RULES["betting_max_ms"]}
"""The shooter can roll only once everybody has finished betting."""


def field_profit(roll: DiceRolled, stake: int) -> int:
    return stake * {2: 2, 12: 2, 3: 1, 4: 1, 9: 1, 10: 1, 11: 1}.get(sum(roll.dice), -1)


def facts_of(event) -> tuple[int, str, str, int]:
    return event.session, event.player, event.bet, event.chips


@pytest.mark.smoke
async def test_roll_pays_a_bet_and_the_stack_and_statistics_show_it() -> None:
    async with host_table("Anna", rules={**UNTIMED_RULES, "buy_in": 700}) as anna:
        session = await anna.sit()
        await session.bet("pass 10")
        field = await session.bet("field 5")
        roll = await session.roll()
        assert (
            Payout(player="Anna", bet="field", chips=field_profit(roll, 5), id=field)
            in roll.payouts
        )
        view, statistics = await anna.view(), await anna.statistics()
        profit = sum(payout.chips for payout in roll.payouts)
        assert view.own.stack + view.layout == 700 + profit
        assert (statistics.rolls, statistics.house_profit) == (1, -profit)


async def test_all_nodes_get_the_same_events_and_all_players_the_same_rolls() -> None:
    rolls: dict[str, list[DiceRolled]] = {}
    seen: dict[str, list[object]] = {}

    async def follow(player: Player, task_status: trio.TaskStatus[None]) -> None:
        async with player.events(after="") as events:
            task_status.started()
            seen[player.name] = [event async for event in events]

    async def play(player: Player, session: Session) -> None:
        rolls[player.name] = []
        for _ in range(3):
            await session.bet("field 5")
            view = await player.view()
            await session.bet("come 5" if view.board[0] else "pass 5")
            rolls[player.name].append(await session.roll())
        await session.command("end game")

    async with local_table(4, rules=PATIENT_RULES) as players, trio.open_nursery() as nursery:
        sessions = [await player.sit() for player in players]
        for player in players:
            await nursery.start(follow, player)
        for player, session in zip(players[:3], sessions, strict=False):
            nursery.start_soon(play, player, session)
        await sessions[3].command("leave")
    events = seen["Player 4"]
    assert list(seen.values()) == [events] * 4
    assert list(rolls.values()) == [[e for e in events if isinstance(e, DiceRolled)]] * 3
    play_events = [event for event in events if isinstance(event, BetPlaced | DiceRolled)]
    assert [type(event) for event in play_events] == ([BetPlaced] * 6 + [DiceRolled]) * 3
    assert (0, "Player 2", "field", 5) in map(facts_of, play_events[:6])


async def test_shooter_rolls_after_the_time_to_bet_and_a_late_caller_gets_that_roll() -> None:
    async with local_table(2, rules=UNTIMED_RULES | {"betting_min_ms": "5000"}) as (anna, ben):
        shooter, other = await anna.sit(), await ben.sit()
        await other.bet("field 5")
        await shooter.bet("pass 10")
        started = trio.current_time()
        first = await shooter.roll()
        assert 3 < trio.current_time() - started < 600
        await shooter.bet("come 10" if (await anna.view()).board[0] else "pass 10")
        await shooter.roll()
        assert await other.roll() == first


async def test_bet_while_the_dice_are_out_is_placed_for_the_next_roll() -> None:
    async with local_table(2, rules=UNTIMED_RULES) as (anna, ben):
        shooter, other = await anna.sit(), await ben.sit()
        await shooter.bet("pass 10")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shooter.roll)
            await ben.wait_for(lambda view: view.rolls or not view.betting)
            await other.bet("field 5")
        view = await ben.view()
        assert (view.rolls, [bet.name for bet in view.own.bets]) == (1, ["field"])


async def test_refusal_suggests_no_command_that_only_a_terminal_has() -> None:
    async with host_table("Anna", rules=UNTIMED_RULES) as anna:
        session, suggested = await anna.sit(), set[str]()
        for word in (*COMMAND_NAMES, "let"):
            for text in f"{word} x y", f"{word}x":
                with pytest.raises(RefusedError) as refusal:
                    await session.command(text)
                suggested.update(re.findall(r"`(\w+)", str(refusal.value)))
        assert suggested & {*COMMAND_NAMES, "let"} <= {
            "roll", "ready", "down", "off", "on", "default", "decline", "sit", "leave", "open",
            "finish", "lock", "unlock", "end", "same", "rebuy", "pause", "resume", "agree",
        }  # fmt: skip
        assert "roll" in suggested


async def test_refusal_says_why_and_changes_nothing() -> None:
    async with host_table("Anna", rules=UNTIMED_RULES) as anna, anna.events() as events:
        session = await anna.sit()
        for request, reason in (
            (partial(session.bet, "pass 501"), "500"),
            (partial(session.bet, "feild 5"), "is not a bet. Did you mean `field 5`"),
            (partial(session.bet, "roll"), "not a bet"),
            (partial(session.command, "players"), "neither a bet nor a command"),
            (partial(session.command, "down"), "no bets up"),
            (partial(session.command, "rebuy"), "1,000"),
            (session.roll, "no bets on the table"),
            (anna.create_session, "limit the sets of dice to 1"),
            (partial(anna.sit, 7), "session 7 has ended or was never opened"),
            (partial(anna.sit, -1), "0 to 1023, not -1"),
        ):
            with pytest.raises(RefusedError, match=reason):
                await request()
        assert (await anna.view()).own.stack == 1_000
        await session.bet("field 5")
        with pytest.raises(RefusedError, match="the shooter needs"):
            await session.roll()
        assert isinstance(await anext(events), PlayerSat)
        assert facts_of(await anext(events)) == (0, "Anna", "field", 5)


async def test_bets_that_a_block_refuses_are_no_events() -> None:
    """With this many pending operations, the node skips its own check."""
    refusals = []

    async def bet(session: Session) -> None:
        try:
            await session.bet("field 5")
        except RefusedError as error:
            refusals.append(error)

    async with local_table(2, rules={**UNTIMED_RULES, "buy_in": 50}) as (anna, _):
        session = await anna.sit()
        async with anna.events() as events:
            async with trio.open_nursery() as nursery:
                for _ in range(40):
                    nursery.start_soon(bet, session)
            await session.command("down")
            await session.bet("pass 5")
            seen = [await anext(events) for _ in range(12)]
        assert (await anna.statistics()).refused_locally < len(refusals) == 30
    assert [event.bet for event in seen if isinstance(event, BetPlaced)] == ["field"] * 10 + [
        "pass"
    ]


async def test_wait_for_a_roll_ends_when_the_last_bet_is_taken_down() -> None:
    async with local_table(2, rules=UNTIMED_RULES) as (anna, ben):
        shooter, other = await anna.sit(), await ben.sit()
        await shooter.bet("pass 10")
        await ben.wait_for(lambda view: view.layout)

        async def take_down() -> None:
            await anna.wait_for(lambda view: any(player.ready for player in view.players))
            await shooter.command("down")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_down)
            with pytest.raises(RefusedError, match="no bets on the table"):
                await other.roll()


async def test_tasks_that_sit_down_at_once_share_the_seat() -> None:
    async with local_table(2) as (anna, _):
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(anna.sit)
        assert [session.seated for session in (await anna.view()).sessions] == [
            ((await anna.view()).me,)
        ]


async def test_second_task_that_sits_down_in_an_open_session_can_bet_at_once() -> None:
    async def play(player: Player) -> None:
        await (await player.sit()).bet("field 5")

    async with local_table(2, rules=UNTIMED_RULES) as (anna, ben):
        await anna.sit()
        await ben.wait_for(lambda view: view.sessions)
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(play, ben)
        assert (await ben.view()).layout == 10


async def test_session_that_has_ended_is_not_confused_with_the_next_of_its_number() -> None:
    async with host_table("Anna") as anna:
        old = await anna.create_session()
        await old.command("leave")
        await old.command("finish 0")
        assert (await anna.create_session()).number == old.number
        with pytest.raises(RefusedError, match="session 0 has ended"):
            await old.bet("pass 10")


async def test_statistics_count_a_session_as_soon_as_it_is_open() -> None:
    async with host_table("Anna", rules={"max_sessions": 3}) as anna:
        for count in 1, 2, 3:
            await anna.create_session()
            assert (await anna.statistics()).games_active == count


async def test_cancelled_calls_lose_neither_a_roll_nor_an_event() -> None:
    async with local_table(2, rules=PATIENT_RULES) as (anna, ben), anna.events() as events:
        shooter, other = await anna.sit(), await ben.sit()
        await shooter.bet("pass 10")
        with trio.move_on_after(5) as waiting:
            await shooter.roll()
        with trio.move_on_after(0) as reading:
            await anext(events)
        assert (waiting.cancelled_caught, reading.cancelled_caught) == (True, True)
        await other.command("ready")
        roll = await shooter.roll()
        _, _, bet, rolled = [await anext(events) for _ in range(4)]
        assert (facts_of(bet), rolled) == ((0, anna.name, "pass", 10), roll)


async def test_end_of_the_game_ends_every_wait() -> None:
    async def expect_end(wait: Callable[[], Awaitable[object]]) -> None:
        with pytest.raises(NoTableError, match="the game is over"):
            await wait()

    async with (
        host_table("Anna", rules=UNTIMED_RULES) as anna,
        join_table(anna.invite, "Ben", votes=False) as ben,
        ben.events() as events,
    ):
        shooter, other = await anna.sit(), await ben.sit()
        await shooter.bet("pass 10")
        await ben.wait_for(lambda view: view.layout)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect_end, other.roll)
            nursery.start_soon(expect_end, partial(ben.wait_for, lambda view: view.rolls))
            await anna.wait_for(lambda view: view.players[1].ready)
            await shooter.command("end game")
        assert [type(event) async for event in events] == [
            PlayerSat,
            PlayerSat,
            BetPlaced,
            GameEnded,
        ]
        await expect_end(partial(other.bet, "field 5"))
        await expect_end(ben.create_session)
        assert (await ben.view()).ended


async def test_sic_bo_is_played_with_the_same_calls() -> None:
    async with host_table("Anna", rules={"game": "sicbo"}) as anna:
        session = await anna.create_session()
        small = await session.bet("small 10")
        roll = await session.roll()
    wins = sum(roll.dice) <= 10 and len(set(roll.dice)) > 1
    assert len(roll.dice) == 3
    assert roll.payouts == (
        Payout(player="Anna", bet="small", chips=10 if wins else -10, id=small),
    )
