"""A patch leaves nothing behind, so that a run does not depend on the runs before it."""

from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from netsim.runner.patcher import Patcher

MODULE = """
from typing import Annotated
import msgspec

ITEMS_MAX = 12

class Message(msgspec.Struct):
    items: Annotated[tuple[int, ...], msgspec.Meta(max_length=ITEMS_MAX)]
"""


def test_record_that_is_first_used_under_a_patch_keeps_its_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python evaluates annotations on first use, which may be while a constant is patched."""
    (tmp_path / "limited_messages.py").write_text(MODULE, "utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    module, patcher = import_module("limited_messages"), Patcher()
    patcher.patch(module, "ITEMS_MAX", 1)
    msgspec.convert({"items": [1]}, module.Message)
    patcher.undo()
    assert msgspec.convert({"items": [1, 2]}, module.Message).items == (1, 2)
