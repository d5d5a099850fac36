"""A season of three games, played at four computers' terminals and on two guests' phones.

The test types commands and taps the page. It reads the control sockets only to wait, and to learn
who the shooter is. `Tally` computes the expected chips without any code from `node`.
"""

import json
import os
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import combinations_with_replacement
from pathlib import Path

import pytest
import trio
from playwright.sync_api import Page, expect

from node.control.control_socket import open_control
from node.control.requests import GetStandings
from node.errors import OperatorError
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.views.table import TableView
from tests.node.processes import Process, run_checked, start
from tests.node.tables import free_ports
from tests.node.web.conftest import Visit, visit  # noqa: F401  (a fixture)

pytestmark = pytest.mark.extended

WAIT_SECONDS = 45
"""The limit for one step. The longest is a change of validators, which takes up to 20 s."""
POLL_SECONDS = 0.02
BUY_IN = 10_000
RULES = ("betting_min_ms=0", "betting_max_ms=3600000", "absent_ms=3600000")
"""The shooter may roll at once, and no timer rolls the dice or takes a seat away."""
PASS_STAKES = {"Anna": 101, "Ben": 23, "Carla": 47, "Dave": 59}
"""None is a multiple of 3, 5 or 11, so every cash-out on a point has to be rounded."""
FIELD_STAKES = {"Anna": 7, "Ben": 17, "Carla": 11, "Dave": 13}
GUEST_CHIP = 5
WAYS_TO_ROLL = {4: 3, 5: 4, 6: 5, 7: 6, 8: 5, 9: 4, 10: 3}


class Tally:
    """The season's chips, from the bets that were placed and the dice.

    Attributes:
        stacks: The chips of each player in the current game, without their bets.
        bets: The stakes on the layout, by player and bet.
        point: The point, or 0 before a come-out roll.
    """

    def __init__(self) -> None:
        self.stacks: dict[str, int] = {}
        self.bets: dict[tuple[str, str], int] = {}
        self.point = 0
        self._games, self._bought_in, self._closed = Counter[str](), Counter[str](), Counter[str]()
        self._rebuys = Counter[str]()
        self._bank = 0

    def buy_in(self, stacks: Mapping[str, int]) -> None:
        self.stacks.update(stacks)
        self._bought_in.update(stacks)
        self._games.update(stacks.keys())

    def carry_on(self, stacks: Mapping[str, int]) -> None:
        """Continue the closed game with these stacks, which are neither a game nor a buy-in."""
        self.stacks.update(stacks)
        self._closed.subtract(stacks)

    def rebuy(self, name: str) -> None:
        at_stake = sum(stake for (owner, _), stake in self.bets.items() if owner == name)
        chips = BUY_IN - self.stacks[name] - at_stake
        assert chips > 0
        self.stacks[name] += chips
        self._bought_in[name] += chips
        self._rebuys[name] += 1

    def bet(self, name: str, bet: str, stake: int) -> None:
        self.stacks[name] -= stake
        self.bets[name, bet] = stake

    def take_down(self, name: str, bet: str) -> None:
        self._pay(name, bet, self.bets[name, bet])

    def roll(self, dice: tuple[int, ...]) -> None:
        total = sum(dice)
        for (name, bet), stake in list(self.bets.items()):
            if (factor := self._returned_per_chip(bet, dice)) is not None:
                self._pay(name, bet, factor * stake)
        if self.point:
            self.point = 0 if total in (7, self.point) else self.point
        elif total in (4, 5, 6, 8, 9, 10):
            self.point = total

    def _returned_per_chip(self, bet: str, dice: tuple[int, ...]) -> int | None:
        """Return what a roll returns for one chip, including that chip, or None if undecided."""
        total, (low, high) = sum(dice), sorted(dice)
        if bet == "field":
            return {2: 3, 3: 2, 4: 2, 9: 2, 10: 2, 11: 2, 12: 3}.get(total, 0)
        if bet == "pass" and self.point:
            return {self.point: 2, 7: 0}.get(total)
        if bet == "pass":
            return {7: 2, 11: 2, 2: 0, 3: 0, 12: 0}.get(total)
        return 0 if bet != f"hop {low} {high}" else 31 if low == high else 16

    def _pay(self, name: str, bet: str, chips: int) -> None:
        self._bank += self.bets.pop((name, bet)) - chips
        self.stacks[name] += chips

    def cash_out_value(self, name: str, bet: str) -> int:
        """A pass bet on a point is worth its expected return. Any other bet is refunded."""
        stake = self.bets[name, bet]
        if bet != "pass" or not self.point:
            return stake
        ways = WAYS_TO_ROLL[self.point]
        return 2 * stake * ways // (ways + WAYS_TO_ROLL[7])

    def close_game(self) -> dict[str, int]:
        """Cash out all bets, and return the closing stacks."""
        for name, bet in list(self.bets):
            self._pay(name, bet, self.cash_out_value(name, bet))
        closing, self.stacks, self.point = self.stacks, {}, 0
        self._closed.update(closing)
        return closing

    def standings(self) -> dict[str, object]:
        """Return the sum of the closed games as `standings --json` does, without devices."""
        players = [
            {"name": name, "games": games, "rebuys": self._rebuys[name],
             "bought_in": self._bought_in[name],
             "stack": self._closed[name], "net": self._closed[name] - self._bought_in[name]}
            for name, games in sorted(self._games.items())
        ]  # fmt: skip
        return {"players": players, "bank": self._bank, "on_hold": 0}


class Computer:
    """One player's data directory, and the terminal in which BitCraps runs."""

    def __init__(self, root: Path, name: str) -> None:
        self.name, self.data = name, root / name
        self.screen = root / f"{name}.txt"
        self.screen.touch()
        self.process: Process | None = None
        self._keyboard = -1
        self._read_chars = 0

    def launch(self, *args: object) -> None:
        if sys.platform == "win32":
            pytest.skip("POSIX only: pseudo-terminals")
        import tty

        self._read_chars = len(self.screen.read_text())
        self._keyboard, terminal = os.openpty()
        tty.setcbreak(terminal)  # Nobody would read the echo.
        with self.screen.open("a") as screen:
            self.process = start(
                *args, "--data", self.data, stdin=terminal, stdout=screen, stderr=screen
            )
        os.close(terminal)

    def type(self, line: str) -> None:
        os.write(self._keyboard, f"{line}\n".encode())

    def read(self, pattern: str) -> re.Match[str]:
        """Wait until the terminal prints a match after the previous one."""

        async def poll() -> re.Match[str]:
            with trio.move_on_after(WAIT_SECONDS):
                compiled = re.compile(pattern, re.MULTILINE)
                while not (found := compiled.search(self.screen.read_text(), self._read_chars)):  # noqa: ASYNC110
                    await trio.sleep(POLL_SECONDS)
                return found
            pytest.fail(f"{self.name}'s terminal did not print {pattern!r}")

        found = trio.run(poll)
        self._read_chars = found.end()
        return found

    def wait_for(self, condition: Callable[[TableView], object]) -> TableView:
        """Wait for a view that satisfies `condition`, also if the node starts or moves first."""

        async def watch() -> TableView:
            view = None
            with trio.move_on_after(WAIT_SECONDS):
                while True:
                    with suppress(OperatorError):
                        async with await open_control(self.data) as node:
                            if condition(view := await node.view()):
                                return view
                    await trio.sleep(POLL_SECONDS)
            pytest.fail(f"timed out waiting for {self.name}: {view}")

        return trio.run(watch)

    def sit(self) -> None:
        self.wait_for(lambda view: view.me >= 0 and not view.quorum_shortfall)
        self.type("sit")
        self.read("you take a seat")

    def admit(self, name: str) -> None:
        self.read(f"type `admit {name}`")
        self.type(f"admit {name}")

    def quit(self) -> None:
        assert self.process is not None
        self.type("quit")
        assert self.process.wait(WAIT_SECONDS) == 0
        self.kill()

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            os.close(self._keyboard)
            self.process = None

    def history(self) -> dict[str, object]:
        """Return the group's standings, once the node counts all three games."""

        async def wait_for_results() -> None:
            with trio.move_on_after(WAIT_SECONDS):
                async with await open_control(self.data) as node:
                    while (await node.call(GetStandings())).group.games < 3:  # noqa: ASYNC110
                        await trio.sleep(POLL_SECONDS)

        trio.run(wait_for_results)
        output, _ = run_checked("standings", "--json", "--data", self.data)
        history = json.loads(output)["history"]
        history["players"].sort(key=lambda player: player["name"])
        for player in history["players"]:
            del player["devices"], player["color"]
        return dict(history)


class Season:
    """The players, and the steps that they take together. Each step also updates the tally.

    Attributes:
        present: The computers whose players are seated in the current game.
        phones: The pages of the guests who are seated in it, by name.
    """

    def __init__(self, root: Path) -> None:
        self.computers = [Computer(root, name) for name in PASS_STAKES]
        self.tally = Tally()
        self.present: list[Computer] = []
        self.phones: dict[str, Page] = {}

    def agree(self) -> TableView:
        """Wait until every present node shows the stacks and bets of the tally."""

        def matches(view: TableView) -> bool:
            bets = {(p.name, bet.name): bet.stake for p in view.players for bet in p.bets}
            stacks = {player.name: player.stack for player in view.players}
            return (stacks, bets) == (self.tally.stacks, self.tally.bets)

        views = [computer.wait_for(matches) for computer in self.present]
        return views[0]

    def seat(self, *computers: Computer) -> None:
        for computer in computers:
            computer.sit()
        self.present += computers

    def seat_guest(self, name: str, phone: Page) -> None:
        """Wait until a guest's page has taken a seat, which it does by itself."""
        self.present[0].wait_for(lambda v: any(p.name == name and p.seated for p in v.players))
        expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
        self.phones[name] = phone

    def bet(self, computer: Computer, bet: str, stake: int) -> None:
        computer.type(f"{bet} {stake}")
        self.tally.bet(computer.name, bet, stake)

    def bet_on_field(self) -> None:
        for computer in self.present:
            self.bet(computer, "field", FIELD_STAKES[computer.name])
        for name, phone in self.phones.items():
            # The page refuses a bet while it shows the previous roll.
            expect(phone.locator("#rail .stack strong")).to_have_text(
                f"{self.tally.stacks[name]:,}"
            )
            expect(phone.locator("#rail .tools:not([inert])")).to_be_attached()
            phone.locator("#bet-field").click()
            self.tally.bet(name, "field", GUEST_CHIP)
        self.agree()

    def roll(self) -> None:
        """Let the shooter roll, after pass bets from all computers if it is a come-out roll."""
        if not self.tally.point:
            for computer in self.present:
                self.bet(computer, "pass", PASS_STAKES[computer.name])
        before = self.agree()
        (shooter,) = (c for c in self.present if c.name == before.players[before.shooter].name)
        answer = rf"^ +{before.rolls + 1}  (\d) (\d)  = |roll again in a moment"
        shooter.type("roll")
        while not (dice := shooter.read(answer))[1]:  # New validators must prepare dice first.
            shooter.type("roll")
        self.tally.roll((int(dice[1]), int(dice[2])))
        self.agree()

    def play_until_point(self) -> None:
        """Play at least one roll, and stop when a point is on."""
        while True:
            self.bet_on_field()
            self.roll()
            if self.tally.point:
                return

    def end_game(self) -> dict[str, int]:
        """End the game by a majority, and return the closing stacks."""
        for computer in self.present[: len(self.present) // 2 + 1]:
            computer.type("end game")
        for computer in self.present:
            computer.wait_for(lambda view: view.ended)
        return self.tally.close_game()

    def go_home(self) -> None:
        for computer in self.present:
            computer.quit()
        self.present, self.phones = [], {}


@pytest.fixture
def season(tmp_path: Path) -> Iterator[Season]:
    """The players. After a failure, pytest shows the tally, and each terminal and log."""
    season = Season(tmp_path)
    yield season
    for computer in season.computers:
        computer.kill()
    print(vars(season.tally))
    for path in (*tmp_path.glob("*.txt"), *tmp_path.rglob("node.log")):
        print(f"--- {path}\n{path.read_text()[-4000:]}")
    assert not any("Traceback" in c.screen.read_text() for c in season.computers)


def new_address(host: str) -> tuple[str, str]:
    return "--listen", f"{host}:{free_ports(1)[0]}"


def read_invite(host: Computer) -> str:
    return host.read(r"^(\S{40,})\n(?s:.*)Share this invite")[1]


def open_first_game(season: Season) -> str:
    """Anna, Ben and Carla start without Dave, and roll once. Return the guests' link."""
    anna, ben, carla, _ = season.computers
    run_checked("init", "--data", anna.data, "--nickname", "Anna")
    (guest_port,) = free_ports(1)  # Tests that run in parallel compete for the default one.
    update_app_settings(DataDir(anna.data), guest_port=guest_port)
    rules = (f"--rule={rule}" for rule in RULES)
    anna.launch("host", "--guests", 2, "--buy-in", BUY_IN, *rules, "--listen", "127.0.0.1:0")
    invite = read_invite(anna)
    for computer in (ben, carla):
        computer.launch("join", invite, "--nickname", computer.name, "--listen", "127.0.0.1:0")
    anna.read(r"In the lobby: \w+, \w+, \w+\.")
    anna.type("start")
    guest_invite = anna.read(r"#invite=\S+")[0]
    season.tally.buy_in({"Anna": BUY_IN, "Ben": BUY_IN, "Carla": BUY_IN})
    season.seat(anna, ben, carla)
    season.roll()
    return f"http://127.0.0.1:{guest_port}/{guest_invite}"


def join_as_guest(season: Season, name: str, phone: Page) -> None:
    """Anna's node approves the guest, and two more of the four validators do so by hand."""
    phone.locator("#name").fill(name)
    phone.get_by_role("button", name="Take a seat").click()
    for computer in season.present[1:3]:
        computer.admit(name)
    season.tally.buy_in({name: BUY_IN})
    season.seat_guest(name, phone)


def lose_and_rebuy(season: Season, computer: Computer) -> None:
    """Bet on every pair of dice, which loses at least 400 chips: more than two pass bets win."""
    for low, high in combinations_with_replacement(range(1, 7), 2):
        season.bet(computer, f"hop {low} {high}", 100 if low == high else 200)
        if high == 6:  # A terminal limits its pending commands.
            season.agree()
    season.roll()
    computer.type("rebuy")
    season.tally.rebuy(computer.name)


def arrive_late(season: Season, late: Computer) -> None:
    anna, ben, *_ = season.present
    invite, _ = run_checked("invite", "--data", anna.data)
    late.launch("join", invite.strip(), "--nickname", late.name, "--listen", "127.0.0.1:0")
    anna.admit(late.name)
    ben.admit(late.name)
    season.tally.buy_in({late.name: BUY_IN})
    season.seat(late)
    anna.wait_for(lambda view: late.name in view.voters)


def remove_hugo_and_let_ben_quit(season: Season) -> None:
    """Both have bets up. Play continues without Ben, who then comes back."""
    anna, ben, carla, dave = season.computers
    season.bet_on_field()
    for computer in (anna, carla, dave):
        computer.type("remove Hugo")
    season.tally.take_down("Hugo", "field")
    expect(season.phones.pop("Hugo").locator("#headline")).to_contain_text("removed you")

    ben.quit()  # His pass bet stays up.
    season.present.remove(ben)
    season.tally.take_down("Ben", "field")
    anna.wait_for(lambda view: set(view.voters) == {"Anna", "Carla", "Dave"})
    season.roll()

    ben.launch("play")
    season.seat(ben)


def continue_after_kill(season: Season) -> dict[str, int]:
    """Kill two computers while contract bets are up. Return the first table's closing stacks."""
    anna, ben, carla, dave = season.computers
    season.bet_on_field()
    values = {c: season.tally.cash_out_value(c.name, "pass") for c in (anna, ben)}
    old = season.agree()
    for computer in (carla, dave):
        computer.kill()
        season.present.remove(computer)
    for computer in (anna, ben):
        computer.wait_for(lambda view: len(view.offline) == 2 and view.next_game.is_possible)
        computer.type("continue")
    for computer, value in values.items():
        computer.read(f"bet of {PASS_STAKES[computer.name]} was cashed out for {value}\\.")
        computer.wait_for(lambda view: view.chain != old.chain and view.own.seated)
    gina = season.phones["Gina"]
    expect(gina.locator("#hint")).to_contain_text("Your field bet of 5 was cashed out for 5.")
    season.seat_guest("Gina", gina)
    closing = season.tally.close_game()
    season.tally.carry_on({name: closing[name] for name in ("Anna", "Ben", "Gina")})
    return closing


@pytest.mark.long
def test_every_node_ends_a_season_with_the_standings_of_an_independent_tally(
    visit: Visit,  # noqa: F811
    season: Season,
) -> None:
    anna, ben, carla, dave = season.computers
    guest_link = open_first_game(season)
    arrive_late(season, dave)
    join_as_guest(season, "Gina", gina := visit(guest_link))
    join_as_guest(season, "Hugo", visit(guest_link))
    lose_and_rebuy(season, carla)
    season.play_until_point()
    remove_hugo_and_let_ben_quit(season)
    season.play_until_point()
    stacks = continue_after_kill(season)
    season.play_until_point()
    stacks |= season.end_game()
    season.go_home()

    # Next week, the two who were killed meet elsewhere. They know nothing of the second table.
    carla.launch("host", "--new-game", "--fresh-stacks", "--seats", 2, *new_address("127.0.0.2"))
    dave.launch("join", read_invite(carla), *new_address("127.0.0.3"))
    season.tally.buy_in({"Carla": BUY_IN, "Dave": BUY_IN})
    season.seat(carla, dave)
    season.play_until_point()
    season.end_game()
    season.go_home()

    # All meet again. The opening stacks are from the host's results, which lack the second game.
    anna.launch("host", "--seats", 4, "--guests", 2, "--listen", "127.0.0.1:0")
    invite = read_invite(anna)
    for number, computer in enumerate((ben, carla, dave), 4):
        computer.launch("join", invite, *new_address(f"127.0.0.{number}"))
    del stacks["Hugo"]
    season.tally.buy_in(stacks)
    season.seat(anna, ben, carla, dave)
    season.seat_guest("Gina", gina)
    season.play_until_point()
    season.end_game()

    for computer in season.computers:
        assert computer.history() == season.tally.standings(), computer.name
