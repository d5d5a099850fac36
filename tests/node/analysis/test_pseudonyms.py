"""A bundled recording has pseudonyms instead of player names, and still replays."""

import os
import re
from pathlib import Path
from shutil import rmtree

import msgspec
import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from consensus.encoding import decode_as, encode
from node.analysis.pseudonyms import generate_pseudonyms, pseudonyms_for
from node.analysis.sources import find_sources, replay_entries
from node.recording.entries import INPUT, InputKind, RunStart
from node.recording.hash_substitution import observe_hashes
from node.recording.notes import Level, Logged, decode_note
from node.recording.ring_buffer import RecordingRing, read_entries
from node.replica.genesis import Join, MemberKeys
from node.replica.membership import Member, new_member, request_id
from node.replica.names import name_key
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    content_of,
    copy_with_flipped_bit,
    pseudonymized,
    record_scenario,
)

JOIN_SCENARIO = HEALTHY_SCENARIO.replace("count = 4\n", "count = 4\nnewcomers = 1\n") + (
    '[[fault]]\nkind = "join"\nat = "2s"\n'
)


@pytest.fixture(scope="module")
def joined_table(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Recordings of a table that a fifth player joins."""
    return record_scenario(JOIN_SCENARIO, tmp_path_factory.mktemp("joined"))


@pytest.mark.slow
@pytest.mark.simulation
def test_recording_bundle_contains_no_real_names_and_gives_the_same_summary(
    joined_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    code, output = log(joined_table, "--replay")
    assert code == 0
    assert "player 4" in output
    bundle, real_names_bundle = tmp_path / "bundle.zip", tmp_path / "real-names.zip"
    assert log("bundle", bundle, joined_table)[0] == 0
    assert log(bundle, "--replay") == log(bundle) == (0, pseudonymized(output))
    assert b"player" not in content_of(bundle)
    assert (
        "contains the players' real names and addresses"
        in log("bundle", real_names_bundle, joined_table, "--names")[1]
    )
    assert log(real_names_bundle, "--replay") == (0, output)


@pytest.mark.slow
@pytest.mark.simulation
def test_timeline_of_recording_bundle_equals_the_original_except_for_names(
    joined_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    bundle = tmp_path / "bundle.zip"
    log("bundle", bundle, joined_table / "node-1")
    output = log("show", joined_table / "node-1")[1]
    assert len(output.splitlines()) > 1_000
    assert log("show", bundle)[1] == pseudonymized(output)


@pytest.mark.slow
@pytest.mark.simulation
def test_recording_bundle_made_from_another_bundle_replays_identically(
    joined_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    first, second = tmp_path / "1.zip", tmp_path / "2.zip"
    assert log("bundle", first, joined_table / "node-0")[0] == 0
    assert log("bundle", second, first)[0] == 0
    assert log(second, "--replay") == log(first, "--replay")


@pytest.mark.slow
@pytest.mark.simulation
def test_gap_in_a_recording_is_still_reported_from_its_bundle(
    joined_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    damaged = copy_with_flipped_bit(joined_table / "node-2", tmp_path / "node", 0.5)
    assert log("bundle", tmp_path / "bundle.zip", damaged)[0] == 0
    code, output = log(tmp_path / "bundle.zip")
    assert code == 2
    assert "missing" in output


@pytest.mark.slow
@pytest.mark.simulation
def test_recording_with_a_corrupt_start_is_left_out(
    faulty_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    damaged = copy_with_flipped_bit(faulty_table / "node-0", tmp_path / "node", 0.0005)
    code, output = log("bundle", tmp_path / "bundle.zip", damaged, faulty_table / "node-1")
    assert (code, "runs whose start is missing" in output) == (0, True)
    assert b"player" not in content_of(tmp_path / "bundle.zip")


@pytest.mark.slow
@pytest.mark.simulation
def test_recording_bundle_redacts_paths_and_names_from_error_messages(
    tmp_path: Path, log: LogCommand
) -> None:
    data_dir = record_scenario(HEALTHY_SCENARIO, tmp_path / "calm") / "node-3"
    ring, error_text = (
        RecordingRing(data_dir),
        "OperatorError: player 1 cannot write /storage/ann smith/x: full",
    )
    ring.append(
        (INPUT, int(InputKind.END), 10_000, 1_700_000_010_000, [(0, b"")], (), (), error_text)
    )
    ring.close()
    assert log("bundle", tmp_path / "bundle.zip", data_dir)[0] == 0
    output = log("show", tmp_path / "bundle.zip", "--kind", "end")[1]
    assert "OperatorError: Bbbbbbbb cannot write ... full" in output
    assert not re.search(b"player|smith|storage", content_of(tmp_path / "bundle.zip"))


@pytest.mark.slow
@pytest.mark.simulation
def test_hash_substitutions_of_one_recording_do_not_affect_another(
    joined_table: Path, healthy_table: Path, log: LogCommand, tmp_path: Path
) -> None:
    output = log(healthy_table / "node-0", "--replay")
    hashed: list[bytes] = []
    with observe_hashes(lambda _data, digest: hashed.append(digest)):
        for _ in replay_entries(
            entry
            for run in find_sources([healthy_table / "node-0"])[0].runs()
            for entry in run.recorded.read()
        ):
            pass
    (entries,) = [read_entries(item.files) for item in find_sources([joined_table / "node-0"])]
    start = next(item for item in entries if isinstance(item, RunStart))
    forged_start = replace(start, hashes=tuple((item, bytes(32)) for item in dict.fromkeys(hashed)))
    (target,) = find_sources([healthy_table / "node-0"])
    forged_start = replace(forged_start, chain_id=target.chain_id)
    ring = RecordingRing(tmp_path / "evil")
    ring.append(to_builtins(forged_start, builtin_types=(bytes,)))
    ring.close()
    log(tmp_path / "evil", "--replay")
    (results_dir,) = {item.parent for item in Path(os.environ["XDG_CACHE_HOME"]).rglob("*.report")}
    rmtree(results_dir)
    assert log("show", tmp_path / "evil", healthy_table / "node-0")[0] == 0
    assert log(healthy_table / "node-0", "--replay") == output


def test_join_request_gets_a_pseudonym() -> None:
    keys = [bytes([number]) * 32 for number in range(1, 4)]
    request = Join(MemberKeys(keys[0], keys[1], keys[2], "Zoë 🎲"))
    pseudonyms = generate_pseudonyms([b"before" + encode(request) + b"behind"])
    rewritten = pseudonyms.apply(encode(request))
    assert len(rewritten) == len(encode(request))
    decoded = decode_as(rewritten, Join)
    assert decoded.member.identity != keys[0]
    assert decoded.member.nickname == "A" + "a" * 8


def test_request_id_can_be_replayed_if_a_recording_has_only_the_pending_member_record() -> None:
    applicant = new_member(
        MemberKeys(bytes([1]) * 32, bytes([2]) * 32, bytes([3]) * 32, "Zoë"), votes=False
    )
    pseudonyms, hashed = generate_pseudonyms([encode(applicant)]), list[bytes]()
    with observe_hashes(lambda data, _hash: hashed.append(data)):
        request_id(applicant)
        request_id(decode_as(pseudonyms.apply(encode(applicant)), Member))
    assert hashed[0] != pseudonyms.apply(hashed[0]) == hashed[1]


@pytest.mark.parametrize("name", ["x", "ann", "€" * 9, "🎲" * 24, "é" * 24])
def test_pseudonym_has_the_same_byte_length_as_the_name(name: str) -> None:
    content = b"\x58\x20" + bytes(range(32)) + encode(name) + b"\x83\x58\x20" + bytes(32)
    pseudonyms = generate_pseudonyms([content])
    assert len(pseudonyms.names[name].encode()) == len(name.encode())
    assert encode(name) not in pseudonyms.apply(content)


def test_pseudonyms_of_different_players_are_not_equivalent_names() -> None:
    names = generate_pseudonyms([], (f"player {number}" for number in range(100))).names
    assert len(set(map(name_key, names.values()))) == len(names)


@pytest.mark.slow
@pytest.mark.simulation
def test_quoted_list_of_names_keeps_its_pseudonyms(healthy_table: Path) -> None:
    (source,) = find_sources([healthy_table / "node-0"])
    pseudonyms = pseudonyms_for([run.recorded for run in source.runs()])
    names = "player 0, player 1 and player 2"
    note = Logged(Level.WARNING, ("offline=", " other="), (names, "player 0 and Cleo"))
    redacted = decode_note(pseudonyms._redact_note(msgspec.msgpack.encode(note)))
    assert redacted == msgspec.structs.replace(note, values=(pseudonymized(names), "…"))
