"""What the page may ask, as `docs/api.md` tells it, and what it may not."""

import json
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from node.client.web.openapi import openapi

DOCS = Path(__file__).parents[4] / "docs"


def test_the_document_is_written_from_what_is_served(*, rewrite: bool) -> None:
    written = json.dumps(openapi(), indent=1) + "\n"
    if rewrite:
        (DOCS / "openapi.json").write_text(written, encoding="utf-8")
    assert (DOCS / "openapi.json").read_text(encoding="utf-8") == written


def test_the_bot_of_the_docs_plays(address: str) -> None:
    text = (DOCS / "api.md").read_text(encoding="utf-8")
    found = re.search(r"<!-- the bot that plays -->\n```python\n(.*?)```", text, re.DOTALL)
    assert found is not None
    played = subprocess.run(
        [sys.executable, "-c", found[1], address], capture_output=True, text=True, timeout=60, check=False
    )  # fmt: skip
    assert re.fullmatch(r"rack \d+\n", played.stdout), played.stderr


def status_of(url: str, headers: Mapping[str, str], data: bytes | None = None) -> int:
    try:
        with urlopen(Request(url, data, dict(headers))) as answer:
            return int(answer.status)
    except HTTPError as error:
        with error:
            return error.code


@pytest.mark.parametrize(
    ("path", "headers", "data", "status"),
    [
        ("", {}, None, 200),
        ("", {"Host": "bank.example"}, None, 421),  # a name that was bound to this address
        ("", {"Origin": "http://bank.example"}, None, 403),
        ("nowhere.js", {}, None, 404),
        ("../server.py", {}, None, 404),
        ("api/v1/table", {}, None, 200),
        ("api/v1/table", {"Authorization": "Bearer x"}, None, 401),
        ("api/v1/table", {"Origin": "null"}, None, 403),
        ("api/v1/operations", {"Authorization": ""}, b"[[9,0]]", 401),
        ("api/v1/operations", {}, b"[[99,0]]", 400),
        ("api/v1/operations", {}, b"[]", 400),
        ("api/v1/operations", {}, b"\xff", 400),
        ("api/v1/rolls/9999999999999", {}, None, 503),
        ("api/v1/odds?bet=x", {}, None, 404),
    ],
)
def test_nobody_else_gets_in(
    address: str, path: str, headers: dict[str, str], data: bytes | None, status: int
) -> None:
    base, _, secret = address.partition("#")
    known = {"Authorization": f"Bearer {secret}", **headers}
    assert status_of(base + path, known, data) == status
