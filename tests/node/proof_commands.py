"""Run `bitcraps prove` and `verify` on a data directory, in the test's process."""

import json
from pathlib import Path
from typing import Any

import pytest

from consensus.encoding import decode_as
from node.cli.main import run_command
from node.proofs.verifier import MAGIC, Bundle


class Commands:
    """Runs `bitcraps` on one data directory. `bundle` is the last proof."""

    def __init__(self, root: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.root, self._capsys = root, capsys

    def run(self, *words: object, code: int = 0) -> str:
        actual = run_command([*map(str, words), "--data", str(self.root)])
        output = "".join(self._capsys.readouterr())
        assert actual == code, output
        return output

    def json(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--json"))

    def prove(self, *options: object) -> Any:
        file = self.root.parent / "proof"
        file.unlink(missing_ok=True)
        self.run("prove", *options, "--out", file)
        self.bundle = decode_as(file.read_bytes().removeprefix(MAGIC), Bundle)
        return self.json("verify", file)

    def last_bet(self) -> str:
        bets = [line for line in self.run("prove", "--list").splitlines() if "\t" in line]
        return bets[-1].split()[0]
