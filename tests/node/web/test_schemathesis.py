"""Schemathesis generates requests from the OpenAPI file, and checks a real app's replies."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from node.web.api.routes import API
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.web.apps import App, running_app
from tests.node.web.conftest import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.process]

EXAMPLES = 10
"""Random requests for each route, beside those for the limits of each field."""
RUN_SECONDS_MAX = 5 * TIMEOUT_SECONDS
CLOSES_TABLE = "^(GoHome|LeaveTable|Quit)$"
"""The routes after which no other would reach the table. The test at Home includes all but Quit."""
CONFIG = """
# A JSON schema cannot state what these routes also require: the name of one of the
# table's bets, a printable nickname, an invite, a URL, or rules that fit together.
[[operations]]
include-operation-id = [
    "SubmitOperations", "JoinTable", "Practice", "CreateTable", "NextGame",
    "SetAlias", "SetPublicUrl", "SetSite",
]
checks.positive_data_acceptance.expected-statuses = [200, 400, 404, 409, 429]
"""
GO_HOME_HOOK = """
import schemathesis, urllib.request

@schemathesis.hook
def after_call(context, case, response):
    if case.method.upper() == "POST" and response.status_code == 200:
        urllib.request.urlopen(urllib.request.Request({url!r}, b"", {headers!r})).close()
"""
"""Closes what a request has opened, so that the next one also finds the app at Home."""


@pytest.fixture
def app(tmp_path: Path) -> Iterator[App]:
    """An app at Home. A table with internet play gets no further than a closed local port."""
    with running_app(tmp_path / "Anna", "--relay", "wss://127.0.0.1:1") as app:
        yield app


def check_api(app: App, port: int | None, *options: str) -> None:
    """Run all of Schemathesis's checks on the routes that `options` select.

    An exception in a handler closes the connection, which also fails the run.
    """
    (directory := app.data_dir.parent).joinpath("schemathesis.toml").write_text(CONFIG)
    result = subprocess.run(
        [
            sys.executable, "-P", "-m", "schemathesis.cli", "run", str(ROOT / "docs/openapi.json"),
            "--url", f"http://127.0.0.1:{port}{API}", "--checks", "all",
            "--generation-deterministic", "--max-examples", str(EXAMPLES),
            "--phases", "examples,coverage,fuzzing", "--no-shrink", *options,
        ],
        cwd=directory, env={**os.environ, "PYTHONUTF8": "1"}, capture_output=True,
        encoding="utf-8", timeout=RUN_SECONDS_MAX, check=False,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout + result.stderr


def check_owner_api(app: App, *options: str) -> None:
    link = urlsplit(app.link)
    check_api(app, link.port, "--header", f"Authorization: Bearer {link.fragment}", *options)


def test_owner_server_at_a_table_matches_the_openapi_file(app: App) -> None:
    app.open_lobby()
    app.start_game()
    check_owner_api(app, "--exclude-tag", "guests", "--exclude-operation-id-regex", CLOSES_TABLE)


def test_owner_server_at_home_matches_the_openapi_file(
    app: App, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_home = app.request("app/home", {})
    hooks = tmp_path / "hooks.py"
    hooks.write_text(GO_HOME_HOOK.format(url=go_home.full_url, headers=go_home.headers))
    monkeypatch.setenv("SCHEMATHESIS_HOOKS", str(hooks))
    check_owner_api(
        app,
        "--include-path-regex",
        "^/(app(?!/quit)|leave|standings|report|results|aliases|guests)",
    )


def test_guest_server_matches_the_openapi_file(app: App) -> None:
    port = urlsplit(app.open_lobby()["lobby"]["link"]).port
    app.start_game()
    check_api(app, port, "--exclude-tag", "owner", "--rate-limit", "50/s")
