"""Install games as `docs/writing-a-game.md` says, and play them with real processes and phones."""

import json
import re
import shlex
import shutil
import sys
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from tests.docs.markdown import FENCED_BLOCK
from tests.docs.reader import Reader
from tests.game_packages import DUEL, WHEEL, write_package
from tests.node.processes import ROOT
from tests.node.web.apps import create_player
from tests.node.web.phones import ask_for_seat
from tests.wheel_environment import WheelEnvironment

pytestmark = [pytest.mark.extended, pytest.mark.posix("pseudo-terminals")]

BLOCKS = FENCED_BLOCK.findall((ROOT / "docs/writing-a-game.md").read_text("utf-8"))
EXAMPLE = ROOT / "docs/examples/roulette"
QUICK = "--rule betting_min_ms=0"


class InstalledReader(Reader):
    """Runs the programs of a `WheelEnvironment`. A player may have a folder of further packages."""

    def __init__(self, environment, stack):
        super().__init__(environment.directory, stack)
        self.environment = environment

    def _prepare(self, player, line):
        arguments, variables = super()._prepare(player, line)
        return arguments, variables | {"PYTHONPATH": str(self.directory / f"{player}-packages")}

    def _argv(self, arguments):
        return [str(self.environment.scripts / "bitcraps"), *arguments]

    def run(self, player, line, code=0):
        arguments, variables = self._prepare(player, line)
        return self.environment.run(*self._argv(arguments), code=code, **variables)

    def add_player(self, name, *package):
        create_player(self.directory / name, name)
        if package:
            write_package(self.directory / f"{name}-packages", *package)


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return WheelEnvironment(tmp_path_factory.mktemp("wheel"))


@pytest.fixture
def reader(environment):
    with ExitStack() as stack:
        yield InstalledReader(environment, stack)


def agree(terminal):
    terminal.read("Type `ready`")
    terminal.type("ready")


def seat_phone(visit, host, name):
    link = host.read(r":\d+/#invite=\S+(?=\s)")
    phone = ask_for_seat(visit(f"http://127.0.0.1{link}"), name)
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible()
    return phone


def roll_on_phone(phone, bet, label):
    """Play the table's first roll, and return the name of its outcome."""
    phone.locator(bet).click()
    expect(phone.locator("#primary strong")).to_have_text(label)
    phone.locator("#primary").click()
    phone.locator("#history button").click()
    name = phone.locator("#history button").inner_text()
    expect(phone.locator("#headline")).to_have_text(name)
    expect(phone.locator("#sheet")).to_contain_text(f"Roll 1: {name}")
    phone.get_by_role("button", name="Verify this roll").first.click()
    expect(phone.locator(".verify-result")).to_contain_text(f"This device also gets {name}")
    return name


def test_guide_quotes_the_example():
    sources = "".join(
        path.read_text("utf-8") for path in EXAMPLE.rglob("*.[pt][yo]*") if path.suffix != ".pyc"
    )
    quoted = [body for language, body in BLOCKS if language in {"python", "toml"}]
    assert len(quoted) > 2
    assert [body for body in quoted if body not in sources] == []


def test_example_is_installed_simulated_played_and_removed(environment, reader, visit):
    commands = [line for kind, body in BLOCKS if kind == "sh" for line in body.splitlines()]
    install, rules, odds, simulate, demo, host, sweep = commands
    project = shutil.copytree(EXAMPLE, environment.directory / "my-roulette")
    assert install == "pip install ./roulette"
    environment.install(project)
    for name in "Anna", "Carla":
        reader.add_player(name)
    assert re.search(r"limits +1-500", reader.run("Anna", rules))
    assert (
        len(re.findall(r":1 +2.7027 %", reader.run("Anna", odds))) == 42
    )  # Each bet loses 1/37 of its stake.
    assert re.search(r"flat .*\nrandom ", reader.run("Anna", simulate))
    assert "2 nodes agree" in reader.run("Anna", demo)
    shutil.copy(project / "faults.toml", environment.directory)
    program, *arguments = shlex.split(sweep)
    environment.run(environment.scripts / program, *arguments)
    environment.run(
        sys.executable, "-m", "pytest", "--rootdir=.", project, PYTHONPATH=environment.site_packages
    )

    terminal = reader.start("Anna", host)
    phone = seat_phone(visit, terminal, "Ben")
    pocket = roll_on_phone(phone, "#bet-straight-16", "Draw")
    assert re.fullmatch(r"zero|(red|black) \d+", pocket)
    expect(phone.locator("#dice .die")).to_have_count(0)
    expect(phone.locator("#hint")).to_contain_text(
        "You won 175" if pocket == "red 16" else "You lost 5"
    )
    terminal.read(pocket)
    terminal.type("end game")
    phone.get_by_role("button", name="Ledger and charts").click()
    expect(phone.get_by_role("img", name=f"{pocket}: rolled 1, expected 0.0")).to_be_visible()
    terminal.process.terminate()
    terminal.process.wait()
    reader.run("Anna", "bitcraps prove --roll 1 --out roll.proof")
    assert f"is {pocket}," in reader.run("Carla", "bitcraps verify roll.proof")
    assert f"1 is {pocket}" in reader.run("Anna", "bitcraps log show")
    check = json.loads(reader.run("Anna", "bitcraps status --roll 1 --json"))
    assert environment.run(*shlex.split(check["check_command"])).strip() == str(check["dice"])
    standings = reader.run("Anna", "bitcraps standings")

    page = visit(reader.start("Carla", "bitcraps").read(r"http://\S+(?=\s)"))
    page.get_by_role("button", name="New table").click()
    page.get_by_text("More", exact=True).click()
    page.get_by_role("radio", name="Roulette").check()
    page.get_by_role("button", name="Create table").click()
    expect(page.locator("#lobby")).to_contain_text(re.compile(r"Roulette.*\b1\D+500"))
    page.get_by_role("button", name="Start").click()
    expect(page.locator("#bet-red")).to_be_visible()

    environment.pip("uninstall", "--yes", "roulette")
    assert reader.run("Anna", "bitcraps standings") == standings
    assert "needs roulette 1.0.0" in reader.run("Anna", "bitcraps tables")
    assert "roulette, exactly as in version 1.0.0" in reader.run("Anna", "bitcraps status")
    assert f"1 is {pocket}" in reader.run("Anna", "bitcraps log show")
    assert "1 roll checked" in reader.run("Anna", "bitcraps verify", code=2)
    assert f"is {pocket}," in reader.run("Anna", "bitcraps verify roll.proof", code=2)
    assert "nothing unusual in 1 roll" in reader.run("Anna", "bitcraps fairness")


@pytest.mark.parametrize("seats", [1, 2], ids=["running table", "lobby"])
def test_computer_with_another_edition_is_told_before_it_joins(reader, seats):
    host, lacking, other, same = (f"{name}{seats}" for name in ("Host", "Lacks", "Other", "Same"))
    reader.add_player(host, "wheel", WHEEL)
    reader.add_player(lacking)
    reader.add_player(other, "wheel", WHEEL.replace("Odds(2, 1)", "Odds(3, 2)"))
    reader.add_player(same, "wheel", WHEEL)
    terminal = reader.start(host, f"bitcraps host --game wheel --seats {seats} {QUICK}")
    if seats == 1:
        terminal.read("[Tt]ype `sit`")
        terminal.type("invite")
    invite = terminal.read(r"bitcraps\d+:\S+(?=\s)")
    reader.start(lacking, f"bitcraps join {invite}").read("wheel 1.0, which is not installed")
    reader.start(other, f"bitcraps join {invite}").read("has other bets or payouts")
    joined = reader.start(same, f"bitcraps join {invite}")
    assert terminal.read(f"{lacking}|{other}|{same}") == same
    if seats == 1:
        terminal.type(f"admit {same}")
    else:
        agree(joined)
    joined.read("[Tt]ype `sit`")


def test_next_game_after_an_update_has_the_new_edition_and_the_old_options(reader):
    reader.add_player("Updater", "wheel", WHEEL)
    host = reader.start("Updater", "bitcraps host --game wheel --seats 1 --rule odds=15")
    host.read("[Tt]ype `sit`")
    host.process.terminate()
    host.process.wait()
    shutil.rmtree(packages := reader.directory / "Updater-packages")
    write_package(packages, "wheel", WHEEL.replace("Odds(2, 1)", "Odds(3, 2)"), version="1.1")
    reader.start("Updater", "bitcraps host --seats 1").read(
        "wheel 1.0, but version 1.1 .*--new-game"
    )
    reader.start("Updater", "bitcraps host --seats 1 --new-game").read("Rules: wheel, .*odds=15")


def test_player_is_told_of_a_next_game_that_is_not_installed(reader):
    reader.add_player("Owner", "wheel", WHEEL)
    reader.add_player("Friend")
    host = reader.start("Owner", "bitcraps host --seats 2")
    friend = reader.start("Friend", f"bitcraps join {host.read(r'bitcraps\d+:\S+(?=\s)')}")
    agree(friend)
    for terminal in host, friend:
        terminal.read("[Tt]ype `sit`")
        terminal.type("end game")
    host.read("new game")
    host.type("new game game=wheel")
    friend.read("Owner proposes a table that you can’t join yet. .* wheel 1.0")


def test_names_of_a_game_stay_text_and_mean_nothing_to_craps(reader, visit):
    reader.add_player("Wheeler", "wheel", WHEEL)
    host = reader.start("Wheeler", f"bitcraps host --game wheel --seats 1 --guests {QUICK}")
    phone = seat_phone(visit, host, "Ben")
    felt = phone.locator("#felt")
    expect(felt).to_contain_text("<img src=x onerror=alert(1)>")
    expect(felt.locator("h2")).to_have_text(["Total", "Constructor", "Simple bets"])
    for bet, chips in ("come-5", 4), ("table", 4), ("field", 5):
        phone.locator(f"#bet-{bet}").click()
        expect(phone.locator(f"#bet-{bet}.has-chips .chips")).to_contain_text(str(chips))
    name = roll_on_phone(phone, "#bet-place-1", "Draw")
    won = {"<b>one</b>": 10, "two & two": 0, "=five()": 36, "Jackpot!": 90}[name] - 18
    expect(phone.locator("#hint")).to_contain_text(f"You {'won' if won > 0 else 'lost'} {abs(won)}")
    expect(phone.locator("#table :is(img, #headline b)")).to_have_count(0)


def test_dice_of_a_package_are_shown_with_the_name_of_their_outcome(reader, visit):
    reader.add_player("Duelist", "duel", DUEL)
    host = reader.start("Duelist", f"bitcraps host --game duel --seats 1 --guests {QUICK}")
    phone = seat_phone(visit, host, "Ben")
    name = roll_on_phone(phone, "#bet-right", "Roll the dice")
    expect(phone.locator("#dice .die")).to_have_count(2)
    left, right = host.read(rf"\d \d(?= \({name}\))").split()
    assert name == ("left wins" if left > right else "right wins" if left < right else "a tie")
