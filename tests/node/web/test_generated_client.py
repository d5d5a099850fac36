"""A client that openapi-python-client generates from the OpenAPI file plays at a real app."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import UNTIMED_RULES
from tests.node.web.apps import App
from tests.node.web.conftest import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.process]

BOT = """
import sys

sys.path.append(".")
from craps import AuthenticatedClient, models
from craps.api.everyone import get_table
from craps.api.owner import submit_operations

base, token = sys.argv[1].split("#")
client = AuthenticatedClient(f"{base}api/v1", token, httpx_args={"trust_env": False})
bet = models.BetOperation(op=models.BetOperationOp.BET, bet="field", amount=10)
sit = models.SitOperation(op=models.SitOperationOp.SIT)
_, result = submit_operations.sync(client=client, body=[sit, bet])
assert not result.refused, result
assert get_table.sync(client=client).view.height >= result.height
"""


def run_python(directory: Path, *arguments: str) -> None:
    command = [sys.executable, "-P", *arguments]
    subprocess.run(command, cwd=directory, timeout=TIMEOUT_SECONDS, check=True)


def test_generated_client_places_a_bet(start_app: Callable[..., App], tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text("post_hooks: []\n")  # Do not format the client.
    run_python(
        tmp_path, "-m", "openapi_python_client", "generate", "--fail-on-warning",
        "--path", str(ROOT / "docs/openapi.json"), "--config", "config.yaml",
        "--meta", "none", "--output-path", "craps",
    )  # fmt: skip
    anna = start_app("Anna")
    anna.open_lobby(rules=UNTIMED_RULES)
    anna.start_game()
    run_python(tmp_path, "-c", BOT, anna.link)
    anna.wait_for_view(lambda view: view["players"][view["me"]]["bets"])
