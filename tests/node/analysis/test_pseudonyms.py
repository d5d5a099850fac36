"""A recording that is given away: other names in it, and it is played again all the same."""

import os
import re
import zipfile
from pathlib import Path
from shutil import rmtree

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from consensus.encoding import decode_as, encode
from node.analysis.pseudonyms import invent
from node.analysis.sources import find_sources, play
from node.recording.entries import INPUT, Kind, RunBegins
from node.recording.hash_substitution import heard
from node.recording.ring_buffer import RecordingRing, read_entries
from node.replica.genesis import Join, MemberKeys
from tests.node.analysis.recordings import CALM, Spoken, flipped, named_otherwise, simulated

JOINED = CALM.replace("count = 4\n", "count = 4\nnewcomers = 1\n") + (
    '[[fault]]\nkind = "join"\nat = "2s"\n'
)


def content_of(bundle: Path) -> bytes:
    with zipfile.ZipFile(bundle) as opened:
        return b"".join(map(opened.read, opened.namelist()))


@pytest.fixture(scope="module")
def joined(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An evening on which somebody joins the table."""
    return simulated(JOINED, tmp_path_factory.mktemp("joined"))


def test_a_bundle_names_nobody_and_tells_the_same(
    joined: Path, log: Spoken, tmp_path: Path
) -> None:
    code, told = log(joined, "--replay")
    assert code == 0
    assert "player 4" in told
    bundle, whole = tmp_path / "evening.zip", tmp_path / "whole.zip"
    assert log("bundle", bundle, joined)[0] == 0
    assert log(bundle, "--replay") == log(bundle) == (0, named_otherwise(told))
    assert b"player" not in content_of(bundle)
    assert (
        "names and addresses of the players are in it" in log("bundle", whole, joined, "--names")[1]
    )
    assert log(whole, "--replay") == (0, told)


def test_every_moment_is_as_it_was_but_for_the_names(
    joined: Path, log: Spoken, tmp_path: Path
) -> None:
    bundle = tmp_path / "evening.zip"
    log("bundle", bundle, joined / "node-1")
    told = log("show", joined / "node-1")[1]
    assert len(told.splitlines()) > 1_000
    assert log("show", bundle)[1] == named_otherwise(told)


def test_a_bundle_of_a_bundle_is_played_again(joined: Path, log: Spoken, tmp_path: Path) -> None:
    first, second = tmp_path / "1.zip", tmp_path / "2.zip"
    assert log("bundle", first, joined / "node-0")[0] == 0
    assert log("bundle", second, first)[0] == 0
    assert log(second, "--replay") == log(first, "--replay")


def test_what_is_damaged_is_still_found_in_the_bundle(
    joined: Path, log: Spoken, tmp_path: Path
) -> None:
    damaged = flipped(joined / "node-2", tmp_path / "node", 0.5)
    assert log("bundle", tmp_path / "evening.zip", damaged)[0] == 0
    code, told = log(tmp_path / "evening.zip")
    assert code == 2
    assert "missing" in told


def test_names_go_also_where_the_beginning_cannot_be_read(
    rough: Path, log: Spoken, tmp_path: Path
) -> None:
    damaged = flipped(rough / "node-0", tmp_path / "node", 0.0005)
    assert log("bundle", tmp_path / "evening.zip", damaged)[0] == 0
    assert b"player" not in content_of(tmp_path / "evening.zip")


def test_why_a_node_ended_names_no_place_and_nobody(tmp_path: Path, log: Spoken) -> None:
    folder = simulated(CALM, tmp_path / "calm") / "node-3"
    ring, shown = (
        RecordingRing(folder),
        "OperatorError: player 1 cannot write /srv/ann smith/x: full",
    )
    ring.keep((INPUT, int(Kind.END), 10_000, 1_700_000_010_000, [(0, b"")], (), (), shown))
    ring.close()
    assert log("bundle", tmp_path / "evening.zip", folder)[0] == 0
    told = log("show", tmp_path / "evening.zip", "--kind", "end")[1]
    assert "OperatorError: Bbbbbbbb cannot write ... full" in told
    assert not re.search(b"player|smith|srv", content_of(tmp_path / "evening.zip"))


def test_the_hashes_of_one_bundle_change_nothing_that_another_recording_says(
    joined: Path, calm: Path, log: Spoken, tmp_path: Path
) -> None:
    told = log(calm / "node-0", "--replay")
    hashed: list[bytes] = []
    with heard(lambda _data, found: hashed.append(found)):
        for _ in play(
            entry for run in find_sources([calm / "node-0"])[0].runs() for entry in run.of.read()
        ):
            pass
    (entries,) = [read_entries(one.files) for one in find_sources([joined / "node-0"])]
    begun = next(one for one in entries if isinstance(one, RunBegins))
    lies = replace(begun, hashes=tuple((one, bytes(32)) for one in dict.fromkeys(hashed)))
    ring = RecordingRing(tmp_path / "evil")
    ring.keep(to_builtins(lies, builtin_types=(bytes,)))
    ring.close()
    log(tmp_path / "evil", "--replay")
    (worked_out,) = {one.parent for one in Path(os.environ["XDG_CACHE_HOME"]).rglob("*.account")}
    rmtree(worked_out)
    assert log("show", tmp_path / "evil", calm / "node-0")[0] == 0
    assert log(calm / "node-0", "--replay") == told


def test_who_asked_to_join_has_another_name_and_no_address() -> None:
    keys = [bytes([number]) * 32 for number in range(1, 4)]
    asked = Join(
        bytes(16),
        MemberKeys(keys[0], keys[1], keys[2], "Zoë 🎲"),
        ("192.168.1.20:7700", "zoe.example:7700"),
    )
    others = invent([b"before" + encode(asked) + b"behind"])
    given = others.put_into(encode(asked))
    assert len(given) == len(encode(asked))
    read = decode_as(given, Join)
    assert read.member.identity != keys[0]
    assert read.member.nickname == "A" + "a" * 8
    assert not re.search("[1-9a-z]", "".join(read.addresses))


@pytest.mark.parametrize("name", ["x", "ann", "€" * 9, "🎲" * 24, "é" * 24])
def test_a_pseudonym_has_the_length_of_the_name(name: str) -> None:
    content = b"\x58\x20" + bytes(range(32)) + encode(name) + b"\x58\x20" + bytes(32)
    others = invent([content])
    assert len(others.names[name].encode()) == len(name.encode())
    assert encode(name) not in others.put_into(content)
