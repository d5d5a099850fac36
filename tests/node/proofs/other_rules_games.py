"""Write simulated games with their proofs, and what `verify` says about each.

The tests run this file with another version of the program, and give it a directory to fill.
"""

import io
import json
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path

from consensus.protocol.messages import VoteKind
from node.cli.main import run_command
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.replica.membership import EPOCH_MS_MIN, SetVote
from tests.node.moving_game import ANNA, BEN, CARLA, FIELD, MovingGame

GAMES = ("epochs", "settled-by-move", "only-notarized", "down-with-move", "dropped")


def bet_game() -> MovingGame:
    game = MovingGame()
    game.act(ANNA, FIELD)
    return game


def roll_again(game: MovingGame) -> None:
    """Ben bets on the field and rolls. An earlier roll may have ended his line bet."""
    game.act(BEN, FIELD, PlaceBet(0, CrapsBet.PASS, 0, 10))
    game.roll()


def play() -> Iterator[MovingGame]:
    """Yield the last table of each of `GAMES`."""
    game = bet_game()
    game.act(CARLA, SetVote(0))
    game.wait(EPOCH_MS_MIN)
    game.roll()
    game = game.move(BEN, CARLA)
    roll_again(game)
    yield game

    for kind, when in (
        (VoteKind.NOTARIZE, lambda state: state.closed),
        (VoteKind.FINALIZE, lambda state: state.rolls),
    ):
        game = bet_game()
        game.lose_votes(kind, when)
        game.roll()
        game = game.move(BEN, CARLA)
        roll_again(game)
        yield game.move(BEN)

    yield bet_game().move(BEN, CARLA, barred=[ANNA])

    game = bet_game()
    stale = game.checkpoint()
    game.roll()
    game = game.move(BEN, checkpoint=stale)
    roll_again(game)
    yield game


def output_of(root: Path, *words: object) -> str:
    with redirect_stdout(io.TextIOWrapper(io.BytesIO(), "utf-8")) as stream:
        assert run_command([*map(str, words), "--data", str(root / "data")]) == 0, words
    stream.seek(0)
    return stream.read()


def write(root: Path, game: MovingGame) -> None:
    """Write `data`, a proof of each roll and of each bet on the field, and `expected.json`."""
    game.write(root / "data")
    audit = json.loads(output_of(root, "verify", "--json"))
    bets = (line for line in output_of(root, "prove", "--list").splitlines() if "field" in line)
    subjects = [("roll", number + 1) for number in range(audit["rolls"])]
    subjects += (("bet", line.split()[0]) for line in bets)
    expected = {"data": audit}
    for index, (kind, value) in enumerate(subjects):
        file = root / f"{kind}-{index}.proof"
        output_of(root, "prove", f"--{kind}", value, "--out", file)
        expected[file.name] = json.loads(output_of(root, "verify", file, "--json"))
    (root / "expected.json").write_text(json.dumps(expected), encoding="utf-8")


if __name__ == "__main__":
    for name, last in zip(GAMES, play(), strict=True):
        write(Path(sys.argv[1], name), last)
