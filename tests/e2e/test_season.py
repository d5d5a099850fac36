"""A season of three game nights by clicks, with changing hosts, addresses and devices.

Apart from the clicks, the test starts and kills processes, changes their addresses, carries links
between devices, and turns off the tables' timers. `Tally` computes the expected chips from the bets
that were tapped and the dice on the screen, without any code from `node`.
"""

import csv
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

import pytest
from playwright.sync_api import Locator, Route, expect

from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.views.wording import plural
from tests.e2e.rooms import (
    CLICKS_MAX,
    LAPTOP,
    PHONE,
    Player,
    Room,
    downloaded_csv,
    join_from_phone,
    rebuy,
    room,
)
from tests.harness.ports import free_ports
from tests.node.processes import wait_until
from tests.node.web.apps import UNTIMED_RULES, App

__all__ = ["room"]

pytestmark = pytest.mark.extended

BUY_IN = 1_000
CHIP = 5
SIDE_BETS = {
    "Anna": ("field", 2),
    "Ben": ("any7", 2),
    "Carla": ("field", 3),
    "Dave": ("any7", 1),
    "Gina": ("field", 4),
    "Hugo": ("field", 1),
}
"""Each person's one-roll bet, and the number of taps on it. Every roll costs Anna or Ben chips."""
WAYS_TO_ROLL = {4: 3, 5: 4, 6: 5, 7: 6, 8: 5, 9: 4, 10: 3}


class Tally:
    """The season's chips, from the bets that were placed and the dice.

    Attributes:
        stacks: The chips of each player at the current table, without their bets.
        bets: The stakes on the layout, by player and bet.
        point: The point, or 0 before a come-out roll.
        rolls: The number of rolls at the current table.
        nets: What each person has won from the bank in the whole season.
    """

    def __init__(self) -> None:
        self.stacks: dict[str, int] = {}
        self.bets: dict[tuple[str, str], int] = {}
        self.point = self.rolls = 0
        self.games, self.rebuys = Counter[str](), Counter[str]()
        self.bought_in, self.nets = Counter[str](), Counter[str]()
        self.wins, self._earlier_nets = Counter[str](), Counter[str]()
        self._earlier_games = Counter[str]()
        self.removed: set[str] = set()

    def end_game(self) -> None:
        self.close_table()
        players = self.games - self._earlier_games
        nets = {name: self.nets[name] - self._earlier_nets[name] for name in players}
        ranked = {name: net for name, net in nets.items() if name not in self.removed}
        if len(ranked) > 1 and any(nets.values()):
            self.wins.update(name for name, net in ranked.items() if net == max(ranked.values()))
        self.removed.clear()
        self._earlier_nets, self._earlier_games = self.nets.copy(), self.games.copy()

    def buy_in(self, stacks: Mapping[str, int]) -> None:
        self.stacks.update(stacks)
        self.bought_in.update(stacks)
        self.games.update(stacks.keys())

    def chips_of(self, name: str) -> int:
        return self.stacks[name] + sum(n for (owner, _), n in self.bets.items() if owner == name)

    def rebuy(self, name: str) -> None:
        chips = BUY_IN - self.chips_of(name)
        assert chips > 0
        self.stacks[name] += chips
        self.bought_in[name] += chips
        self.rebuys[name] += 1

    def bet(self, name: str, bet: str, stake: int) -> None:
        self.stacks[name] -= stake
        self.bets[name, bet] = stake

    def roll(self, total: int) -> None:
        self.rolls += 1
        for (name, bet), stake in list(self.bets.items()):
            if (factor := self._returned_per_chip(bet, total)) is not None:
                self._pay(name, bet, factor * stake)
        if self.point:
            self.point = 0 if total in (7, self.point) else self.point
        elif total in (4, 5, 6, 8, 9, 10):
            self.point = total

    def _returned_per_chip(self, bet: str, total: int) -> int | None:
        """Return what a roll returns for one chip, including that chip, or None if undecided."""
        if bet == "field":
            return {2: 3, 3: 2, 4: 2, 9: 2, 10: 2, 11: 2, 12: 3}.get(total, 0)
        if bet == "any7":
            return 5 if total == 7 else 0
        if self.point:
            return {self.point: 2, 7: 0}.get(total)
        return {7: 2, 11: 2, 2: 0, 3: 0, 12: 0}.get(total)

    def _pay(self, name: str, bet: str, chips: int) -> None:
        self.nets[name] += chips - self.bets.pop((name, bet))
        self.stacks[name] += chips

    def cash_out(self, name: str, bet: str) -> None:
        """A pass bet on a point is worth its expected return. Any other bet is refunded."""
        chips = self.bets[name, bet]
        if bet == "pass" and self.point:
            ways = WAYS_TO_ROLL[self.point]
            chips = 2 * chips * ways // (ways + WAYS_TO_ROLL[7])
        self._pay(name, bet, chips)

    def close_table(self) -> None:
        for name, bet in list(self.bets):
            self.cash_out(name, bet)
        self.point = self.rolls = 0


class Season:
    """The steps that the players take together. Each step also updates the tally.

    Attributes:
        seated: The players at the current table, computers first.
    """

    def __init__(self, room: Room) -> None:
        self.room, self.tally = room, Tally()
        self.seated: list[Player] = []

    def new_computer(self, name: str, laptop: str = "") -> Player:
        player = replace(self.room.computer(laptop or name), name=name)
        self._change_guest_port(laptop or name)
        return player

    def restart(self, name: str, host: str, laptop: str = "") -> Player:
        """Start a stopped computer at another IP address, and with other ports."""
        app = self.room.apps[laptop or name]
        config = DataDir(app.data_dir).config
        config.write_text(re.sub(r"127[\d.]+:0", f"{host}:0", config.read_text()))
        self._change_guest_port(laptop or name)
        app.start()
        return self.room.open(name, app.link, LAPTOP)

    def _change_guest_port(self, laptop: str) -> None:
        update_app_settings(DataDir(self.room.apps[laptop].data_dir), guest_port=free_ports(1)[0])

    def go_home(self) -> None:
        """Close all pages and stop all apps."""
        for player in self.seated:
            player.page.goto("about:blank")
        for app in self.room.apps.values():
            app.stop()

    def seat(self, *players: Player, stacks: Mapping[str, int] | None = None) -> None:
        self.seated = list(players)
        self.tally.buy_in({p.name: (stacks or {}).get(p.name, BUY_IN) for p in players})
        self.expect_stacks()

    def expect_stacks(self) -> None:
        """Wait until every page shows the stack of the tally, and takes bets."""
        for player in self.seated:
            stack = player.page.locator("#rail:has(.tray:not([inert])) .stack strong:visible")
            expect(stack, player.name).to_have_text(f"{self.tally.stacks[player.name]:,}")

    def place_bets(self) -> None:
        """Everyone makes their side bet, and before a come-out roll also bets on Pass."""
        bets = [(player, *SIDE_BETS[player.name]) for player in self.seated]
        bets += [(player, "pass", 1) for player in self.seated if not self.tally.point]
        bets = [each for each in bets if (each[0].name, each[1]) not in self.tally.bets]
        for player, bet, taps in bets:
            spot(player, bet).click(click_count=taps)
            self.tally.bet(player.name, bet, taps * CHIP)
        for player, bet, taps in bets:
            final = spot(player, bet).locator(".my-chip:not(.pending)")
            expect(final, player.name).to_have_text(str(taps * CHIP))

    def roll(self) -> None:
        self.place_bets()
        first = self.seated[0].page
        name = first.locator("#players .shooter .player-name b").inner_text()
        shooter = next((p for p in self.seated if p.name == name), self.seated[0])
        throw_dice(shooter, self.tally.rolls + 1)
        dice = first.locator(f"#dice:has(#die-{self.tally.rolls + 1}-0)")
        self.tally.roll(sum(map(int, re.findall(r"\d", dice.get_attribute("aria-label") or ""))))
        for player in self.seated:
            expect(spot(player, SIDE_BETS[player.name][0]).locator(".my-chip")).to_have_count(0)
        self.expect_stacks()

    def end_game(self, *majority: Player) -> None:
        majority[0].press("Players", "End game", "End game")
        for player in majority[1:]:
            player.press("Agree", "End game")
        for player in self.seated:
            player.sees("Ledger and charts")
        self.tally.end_game()


def spot(player: Player, bet: str) -> Locator:
    return player.page.locator(f'[data-bet="{bet}"]:visible').first


def throw_dice(shooter: Player, number: int) -> None:
    """Press Roll, and again if the page asks for that, because new validators must deal first."""
    die = shooter.page.locator(f"#die-{number}-0")
    refusal = shooter.page.locator(".toast.show", has_text="roll again in a moment")
    while not die.count():
        shooter.press("Roll the dice")
        expect(die.or_(refusal)).not_to_have_count(0)
        expect(refusal).to_have_count(0)


@contextmanager
def clicks(count: int, *players: Player) -> Iterator[None]:
    """Expect that each of these players clicks `count` times in the block."""
    before = [player.clicks() for player in players]
    yield
    for player, earlier in zip(players, before, strict=True):
        assert player.clicks() - earlier == count, player.name


def create_table(host: Player) -> str:
    """Send the open form, and return the lobby's link. The form cannot turn off the timers."""

    def without_timers(route: Route) -> None:
        form = route.request.post_data_json or {}
        route.continue_(post_data=form | {"rules": form["rules"] | UNTIMED_RULES})

    host.page.route("**/app/tables", without_timers, times=1)
    host.press("Create table")
    host.page.get_by_role("img", name="QR code").wait_for()
    return host.page.locator("#lobby-link").text_content() or ""


def follow_link(player: Player, link: str) -> None:
    player.page.get_by_label("Your name").fill(player.name)
    player.type_into("Invite link", link)
    player.page.get_by_role("button", name="Join", exact=True).click()


def start_game(host: Player, computers: list[Player], phones: list[Player], link: str) -> None:
    for player in computers:
        follow_link(player, link)
    for player in phones:
        with clicks(2, player):  # One on the field for the name, and one to send it.
            join_from_phone(player)
    everyone = f"{1 + len(computers) + len(phones)} players are here"
    for player in computers:
        player.sees(everyone)
        player.press("Ready")
        player.sees(f"Waiting for {host.name} to start")
    host.sees(everyone)
    host.press("Start now")


def first_night(season: Season) -> None:
    """Anna hosts, Hugo is removed, and Anna's computer dies. The others play a second game."""
    tally = season.tally
    anna, ben, carla = map(season.new_computer, ("Anna", "Ben", "Carla"))
    anna.type_into("Your name", "Anna")
    anna.press("New table")
    anna.page.get_by_role("radio", name="Casino").check()
    link = create_table(anna)
    assert anna.clicks() <= CLICKS_MAX + 1  # Casino is not the default.
    gina, hugo = (season.room.open(name, link, PHONE) for name in ("Gina", "Hugo"))
    start_game(anna, [ben, carla], [gina, hugo], link)
    season.seat(anna, ben, carla, gina, hugo)
    season.roll()
    loser = min((anna, ben), key=lambda player: tally.chips_of(player.name))
    assert rebuy(loser)
    tally.rebuy(loser.name)
    while not tally.point:
        season.roll()

    season.place_bets()  # The removal and the crash both meet one-roll bets and contract bets.
    anna.press("Players", ".*Hugo", "Remove$", "Remove", "Close")
    ben.press("Agree", "Remove")
    hugo.sees("removed you")
    season.tally.removed.add("Hugo")
    tally.cash_out("Hugo", "field")
    hugo.page.close()
    for player in (anna, ben, carla, gina):  # Each computer has the block with the removal.
        expect(player.page.locator("#players li")).to_have_count(4)

    season.room.apps["Anna"].kill()
    anna.page.close()
    ben.press("Waiting for Anna", "Continue without Anna")
    carla.press("Continue without Anna")
    season.seated = [ben, carla, gina]
    with clicks(0, gina):
        for player in (ben, carla):
            player.sees("2 of 2 computers online")
        season.expect_stacks()
    season.roll()
    season.end_game(ben, carla)

    with clicks(1, ben, carla), clicks(0, gina):
        ben.press("Play again")
        carla.sees("Ben proposed the next game")
        carla.press("Play again")
        for player in season.seated:
            expect(player.page.locator("#results")).to_have_count(0)
        season.seat(ben, carla, gina)
    season.roll()
    season.end_game(ben, carla)


def confirm_earlier_tables(player: Player, app: App, count: int) -> None:
    """A new computer counts a result with a net for its player's name only after a click."""
    app.wait_for_stage("table")
    wait_until(
        lambda: sum(r["state"] == "waiting" for r in app.call("standings")["results"]) == count
    )
    expect(player.page.get_by_text("to confirm")).to_have_count(0)
    player.press("Players", "Standings")
    for left in range(count, 0, -1):
        expect(player.button("Review")).to_have_count(left)
        player.button("Review").first.click()
        player.press("Confirm")
        expect(player.button("Confirm")).to_have_count(0)
    player.press("Close")


def second_night(season: Season) -> Player:
    """Carla hosts, and stacks are kept. Ben and Gina have new devices. Return Gina's phone."""
    carla, ben = season.restart("Carla", "127.0.0.2"), season.new_computer("Ben", "Ben-2")
    carla.press("Next game of")
    carla.page.get_by_text("More", exact=True).click()
    carla.page.get_by_role("radio", name="Kept").check()
    link = create_table(carla)
    gina = season.room.open("Gina", link, PHONE)
    gina.sees("Stacks kept")
    start_game(carla, [ben], [gina], link)
    # Hardly any dice leave Ben even in a game. Then his computer knows Gina's stack, too.
    confirm_earlier_tables(ben, season.room.apps["Ben-2"], 2)
    season.seat(carla, ben, gina, stacks=season.tally.stacks)
    season.roll()

    dave = season.new_computer("Dave")
    follow_link(dave, link)
    for player in (carla, ben):
        player.press("Approve")
    dave.press("Sit down")
    for player in (carla, ben, dave):
        player.sees("3 of 3 computers online")
    season.seated.insert(2, dave)
    season.tally.buy_in({"Dave": BUY_IN})
    season.expect_stacks()
    season.roll()
    season.end_game(carla, ben)
    return gina


def third_night(season: Season, gina: Player) -> None:
    """Anna hosts again, although she knows nothing since her crash. Dave stays away."""
    anna = season.restart("Anna", "127.0.0.3")
    ben = season.restart("Ben", "127.0.0.4", "Ben-2")
    carla = season.restart("Carla", "127.0.0.5")
    anna.press("Players", "Leave", "Leave", "Next game of")
    link = create_table(anna)
    gina.page.goto(link)
    start_game(anna, [ben, carla], [gina], link)
    # The others decided her last bets. If they left her even, she has nothing to confirm.
    confirm_earlier_tables(anna, season.room.apps["Anna"], int(season.tally.nets["Anna"] != 0))
    season.seat(anna, ben, carla, gina)
    expect(ben.page.locator("#warnings .request")).to_have_count(0)
    season.roll()
    season.end_game(anna, carla)
    for name in ("Ben", "Gina"):  # Anna missed the night on which their devices were new.
        anna.press(f"Count as {name}")
        expect(anna.page.get_by_role("button", name=f"Count as {name}")).to_have_count(0)
    gina.page.reload()


def signed(net: int) -> str:
    return f"{net:+,}".replace("-", "\N{MINUS SIGN}") if net else "0"


def expect_rows(rows: Locator, patterns: list[str]) -> None:
    """Expect one row for each pattern, in any order. A row starts with an initial."""
    for pattern in patterns:
        expect(rows.filter(has_text=re.compile(f"^.{pattern}$")), pattern).to_have_count(1)
    expect(rows).to_have_count(len(patterns))


def check_results(player: Player, tally: Tally) -> None:
    """Compare the standings on the results screen and in its CSV with the tally."""
    games, bought_in, nets = tally.games, tally.bought_in, tally.nets
    cells = (
        f"{name}{' (you)' * (name == player.name)}{tally.wins[name]}{games[name]}{signed(net)}"
        for name, net in nets.items()
    )
    player.press("Ledger and charts")
    table = player.page.get_by_role("table", name="All games")
    expect_rows(table.locator("tbody tr"), list(map(re.escape, cells)))
    player.press("Close")
    rows = list(csv.DictReader(downloaded_csv(player).decode().splitlines()))
    *people, bank, on_hold = (row for row in rows if row["scope"] == "history")
    columns = ("games", "rebuys", "bought_in", "stack", "net")
    assert sorted((row["name"], *(int(row[column]) for column in columns)) for row in people) == [
        (name, games[name], tally.rebuys[name], bought_in[name], bought_in[name] + net, net)
        for name, net in sorted(nets.items())
    ]
    assert (int(bank["net"]), int(on_hold["net"])) == (-nets.total(), 0)


def check_home(player: Player, tally: Tally) -> None:
    player.press("Home")
    cells = (
        f"{'You' if name == player.name else name}{plural(tally.wins[name], 'win')}"
        for name in tally.nets
    )
    expect_rows(player.page.locator("#home .people li"), list(map(re.escape, cells)))


@pytest.mark.long
def test_three_nights_end_with_one_row_for_each_person_equal_to_an_independent_tally(
    room: Room,
) -> None:
    season = Season(room)
    first_night(season)
    season.go_home()
    gina = second_night(season)
    season.go_home()
    third_night(season, gina)

    assert season.tally.nets.keys() == SIDE_BETS.keys()
    for player in season.seated:
        check_results(player, season.tally)
    for player in season.seated[:-1]:
        check_home(player, season.tally)
    assert room.errors == []
