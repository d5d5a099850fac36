"""The example that replicates a dictionary, and with it the names that `consensus` exports."""

import random
import re
import runpy
import sys
from pathlib import Path

import pytest

from consensus import (
    Body,
    ConsensusCoordinator,
    Header,
    Recovered,
    SigningKey,
    Validators,
    encode,
    genesis,
    verify,
)
from docs.examples import key_value
from docs.examples.key_value import CHAIN_ID, Network, Node, Store, Write, clock

VALUES = {"a": 27, "b": 28, "c": 29}
"""The last of the 30 writes to each key."""


def test_program_prints_a_death_lost_frames_and_three_equal_dictionaries(
    capsys: pytest.CaptureFixture[str],
) -> None:
    runpy.run_path(key_value.__file__, run_name="__main__")
    death, loss, *results = capsys.readouterr().out.splitlines()
    assert re.fullmatch(r"Node \d dies after [12]?\d writes\.", death)
    assert re.fullmatch(r"The network lost [1-9]\d* frames\.", loss)
    assert [line.partition(" has ")[2] for line in results] == [str(VALUES)] * 3


def test_survivors_agree_whichever_frames_are_lost(
    seed: int, capsys: pytest.CaptureFixture[str]
) -> None:
    survivors = key_value.replicate(random.Random(seed))
    assert [node.store.final.values for node in survivors] == [VALUES] * 3
    assert "reports" not in capsys.readouterr().out


def test_journal_restores_the_dictionary_after_a_restart() -> None:
    key = SigningKey(bytes(32))
    validators = Validators((key.public_key,), CHAIN_ID)
    node = Node(key, validators, Network(random.Random(0)))
    node.coordinator.start(clock(0))
    node.store.pending.append(Write(0, "a", 7))
    node.step(clock(0))
    restored = Store()
    ConsensusCoordinator(
        chain_id=CHAIN_ID, epoch=0, validators=validators, me=node.index, signer=key,
        verify=verify, app=restored, recovered=Recovered.of(node.journal),
    )  # fmt: skip
    assert restored.final.values == {"a": 7}


@pytest.mark.parametrize(
    ("action", "reason"),
    [
        (b"\xff", "malformed write"),
        (encode((0, 5, 5)), "malformed write"),
        (encode(Write(1, "a", 7)), "out of order"),
        (encode(Write(0, "a", 7)), "wrong state root"),
    ],
)
def test_store_rejects_an_invalid_block(action: bytes, reason: str) -> None:
    parent, zeros = genesis(CHAIN_ID).hash, bytes(32)
    header = Header(
        version=1, chain_id=CHAIN_ID, epoch=0, view=1, height=1, time_ms=1, parent_view=0,
        parent_hash=parent, proposer=0, flags=0, body_hash=zeros, state_root=zeros,
        receipts_root=zeros,
    )  # fmt: skip
    block = genesis(b"any other hash").hash
    assert reason in (Store().execute(block, header, Body(b"", (), (), (action,))) or "")


def test_example_imports_only_consensus_and_the_standard_library() -> None:
    source = Path(key_value.__file__).read_text("utf-8")
    modules = re.findall(r"^ *(?:from|import) ([\w.]+)", source, re.MULTILINE)
    assert set(modules) - sys.stdlib_module_names == {"consensus"}
