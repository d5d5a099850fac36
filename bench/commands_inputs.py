"""Generate the inputs of `bench.commands`, and put them into its command lines."""

import json
import shutil
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from bench.commands_cases import PLUGIN, SCENARIO, STRATEGY
from bench.commands_runs import Cost, complete

FILES = {"strategy": ("own.py", STRATEGY), "plugin": ("plugin.py", PLUGIN)}


@dataclass(frozen=True)
class Inputs:
    """The inputs for one source tree, which plays its own games, because formats change.

    The seed determines every bet, but nobody can choose the dice of real nodes.

    Attributes:
        kept: The directory of the games that have been played. Commands get only copies.
    """

    checkout: Path
    kept: Path
    game: str
    seed: int

    def run_task(self, task: str, directory: Path, size: int) -> tuple[Cost, dict[str, float]]:
        """Run a task of `bench.commands_library`, and return its cost and what it has found."""
        words = ["library", task, str(directory), self.game, str(self.seed), str(size)]
        cost, output = complete(self.checkout, words, directory.parent)
        return cost, json.loads(output.splitlines()[-1])

    def expand(self, line: str, size: int, scratch: Path) -> list[str]:
        """Return the words of a command line, after creating what its fields name in `scratch`."""
        return [
            each
            for word in line.split()
            for each in (self._field(word[1:-1], size, scratch) if word[0] == "{" else [word])
        ]

    def _field(self, name: str, size: int, scratch: Path) -> list[str]:
        match name:
            case "size" | "seed" | "game":
                return [str({"size": size, "seed": self.seed, "game": self.game}[name])]
            case "main_bet":
                return ["pass" if self.game == "craps" else "small"]
            case "seeds":
                return [f"{self.seed}..{self.seed + size - 1}"]
            case "anna" | "ben":
                return [str(self._copy("store_long_game", size, scratch) / name)]
            case "all":
                return sorted(map(str, self._copy("store_long_game", size, scratch).iterdir()))
            case "games":
                return [str(self._copy("store_many_games", size, scratch))]
            case "bet":
                words = self.expand("bitcraps prove --data {anna} --list", size, scratch)
                return complete(self.checkout, words, scratch)[1].split()[:1]
            case "last_rolls":
                facts = json.loads(self._play("store_long_game", size).read_bytes())
                return [f"{datetime.fromtimestamp(facts['last_rolls_s']).astimezone():%F %T}"]
            case "run":
                return [str(path) for path in scratch.glob("runs/bench-*")]
            case "scenario":
                return [_write(scratch / "bench.toml", SCENARIO.format(size=size))]
            case _:
                file, text = FILES[name]
                return [_write(scratch / file, text)]

    def _play(self, task: str, size: int) -> Path:
        """Run a task unless its games are kept. Return the file of facts that lies beside them."""
        facts = self.kept / f"{task}-{self.game}-{self.seed}-{size}.json"
        if not facts.exists():
            self.kept.mkdir(parents=True, exist_ok=True)
            shutil.rmtree(facts.with_suffix(""), ignore_errors=True)  # Left by an interrupted run.
            _write(facts, json.dumps(self.run_task(task, facts.with_suffix(""), size)[1]))
        return facts

    def _copy(self, task: str, size: int, scratch: Path) -> Path:
        copy = scratch / task
        if not copy.exists():
            shutil.copytree(self._play(task, size).with_suffix(""), copy)
        return copy


def _write(path: Path, text: str) -> str:
    path.write_text(text, encoding="utf-8")
    return str(path)
