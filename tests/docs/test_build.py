"""Test the documentation site and its generated references."""

import json
import re
from pathlib import Path

import pytest

from node.cli.main import commands
from tests.docs.build import write_sources
from tests.docs.references import OPENAPI, command_reference, http_reference


def test_command_reference_has_every_command_and_subcommand_with_options() -> None:
    paragraphs = list(command_reference())
    for name in (*commands.commands, "log explain"):
        assert f"### bitcraps {name}" in paragraphs
    assert "### netsim sweep" in paragraphs
    assert "`--no-browser`\n: Only print the link." in paragraphs


def test_http_reference_links_only_to_its_own_types_and_keeps_field_descriptions() -> None:
    text = "\n".join(http_reference())
    types = json.loads(OPENAPI.read_text("utf-8"))["components"]["schemas"]
    assert set(re.findall(r"### (\w+)\n", text)) == set(types)
    assert set(re.findall(r"\[(\w+)\]\(#", text)) <= set(types)
    assert "| `rolls` | integer | The number of rolls. |" in text


@pytest.mark.slow
def test_navigation_has_every_page_once(tmp_path: Path) -> None:
    write_sources(tmp_path)
    navigation = (tmp_path / "index.md").read_text("utf-8").partition("{toctree}")[2]
    pages = [path.relative_to(tmp_path).as_posix() for path in tmp_path.rglob("*.md")]
    assert sorted(["index.md", *re.findall(r"[\w/-]+\.md", navigation)]) == sorted(pages)
