"""Proofs and stored games are checked without their rules, but never verified (PROTOCOL 9.5)."""

import json
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.beacon.block_items import RollProof
from consensus.crypto.signing import verify
from consensus.encoding import decode, decode_as, encode
from consensus.protocol.effects import BlockLogged, FinalLogged, RollLogged, SealLogged
from node.cli.main import run_command
from node.game.versions import NEWEST_RULES
from node.proofs.checkpoint import CheckpointProof
from node.proofs.replay import RefutedError
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from node.proofs.without_rules import PartlyCheckedError
from node.replica.descriptor_layouts import decode_any_rules
from node.results.evidence import verify_result
from node.results.result_store import ResultStore
from node.storage.config import DataDir
from node.storage.files import write_atomic
from node.storage.store import NodeStore
from node.storage.store_copy import open_copy
from node.storage.table_file import TABLE_TAG, load_table
from tests.e2e.newer_program import newer, start_python
from tests.frozen import FROZEN, unpack
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import read_files
from tests.node.proofs import other_rules_games

__all__ = ["newer"]

Run = Callable[..., str]
NOT_RECOMPUTED = "so the payouts were not recomputed"


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Run:
    def run(*words: object, code: int) -> str:
        actual = run_command([*map(str, words)])
        output = "".join(capsys.readouterr())
        assert actual == code, output
        return output

    return run


@pytest.fixture(scope="module")
def newer_games(newer: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The games of a newer version, in which the field pays differently."""
    root = tmp_path_factory.mktemp("games")
    process = start_python(newer, other_rules_games.__file__, root)
    _, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode == 0, errors
    return root


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """The files of release 0.5.0."""
    unpack("0.5.0", tmp_path)
    return tmp_path


def flip(data: bytes, index: int = -1) -> bytes:
    changed = bytearray(data)
    changed[index] ^= 1
    return bytes(changed)


def bundle_in(file: Path) -> Bundle:
    return decode_any_rules(file.read_bytes().removeprefix(MAGIC), Bundle)


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.parametrize("game", other_rules_games.GAMES)
def test_check_of_a_newer_game_finds_what_its_own_version_proves(
    game: str, newer_games: Path, run: Run
) -> None:
    root = newer_games / game
    before, data = read_files(root), ("--data", root / "data")
    for name, proved in json.loads((root / "expected.json").read_bytes()).items():
        checked = json.loads(run("verify", root / name, "--json", code=2))
        assert (checked["verdict"], checked["payouts_recomputed"]) == ("inconclusive", False)
        assert checked["reason"].endswith(f"a newer version of BitCraps), {NOT_RECOMPUTED}")
        assert checked["rules_version"] == NEWEST_RULES + 1
        for key in "table_id", "epochs", "moves", "houses", "blocks", "skipped", "session":
            assert checked.get(key) == proved.get(key), (name, key)
        if name == "data":
            assert checked["unchecked_rolls"] == (game == "only-notarized")
            assert checked["rolls"] + checked["unchecked_rolls"] == proved["rolls"]
            continue
        for roll in proved["rolls"]:
            del roll["payouts"]
            if (game, roll["number"]) != ("only-notarized", 1):
                stored = run("status", *data, "--roll", roll["number"], "--json", code=0)
                assert json.loads(stored)["dice"] == roll["dice"]
        assert checked["rolls"] == proved["rolls"]
        if "bet" in proved:
            assert f"{proved['bet']['player']} asked to bet field 5" in checked["operation"]["text"]
    assert "result  none is stored" in run("status", *data, code=0)
    assert read_files(root) == before


@pytest.mark.slow
@pytest.mark.process
def test_forged_move_is_refuted(newer_games: Path) -> None:
    bundle = bundle_in(newer_games / "settled-by-move/roll-0.proof")
    first, second = bundle.moves
    move = decode_any_rules(first, CheckpointProof)
    (settlement,) = move.settlements
    for forged, match in (
        (replace(move, settlements=(flip(settlement, 20),)), "the dice: "),
        (replace(move, settlements=()), "no move in block"),
        (replace(move, snapshot=flip(move.snapshot, 30)), "the snapshot is not the state"),
        (replace(move, certificate=flip(move.certificate)), "is not notarized"),
        (decode_any_rules(second, CheckpointProof), "does not start with the game"),
    ):
        with pytest.raises(RefutedError, match=match):
            check_bundle(MAGIC + encode(replace(bundle, moves=(encode(forged), second))), verify)


@pytest.mark.slow
@pytest.mark.process
def test_newer_layout_is_not_called_corrupt(newer_games: Path, tmp_path: Path, run: Run) -> None:
    file = newer_games / "settled-by-move/roll-0.proof"
    bundle, proof = bundle_in(file), tmp_path / "proof"
    longer_move = encode([*decode_as(bundle.moves[-1], list[Any]), 0])
    for changed in (
        [*decode_as(encode(bundle), list[Any]), 0],
        replace(bundle, moves=(longer_move,)),
    ):
        proof.write_bytes(MAGIC + encode(changed))
        output = run("verify", proof, code=2)
        assert output.endswith("cannot read: open it with a newer version of BitCraps\n")


@pytest.mark.parametrize("player", ["Anna", "Ben"])
def test_game_of_0_5_0_is_checked_through_its_epochs_and_its_move(
    player: str, old: Path, run: Run
) -> None:
    root = old / "finished" / player
    checked = json.loads(run("verify", root, "--json", code=2))
    assert checked["checked"] == [
        "founders", "validators", "moves", "chain", "certificates", "secrets",
    ]  # fmt: skip
    assert (checked["epochs"] > 2, checked["rolls"] > 2, checked["skipped"]) == (True, True, [])
    text = run("verify", root, code=2)
    assert text.startswith("partly checked for table")
    assert text.endswith(f"(version 18, from BitCraps 0.5.0), {NOT_RECOMPUTED}\n")


@pytest.mark.parametrize("game", ["finished/Anna", "unfinished/Anna"])
def test_reading_a_game_of_0_5_0_changes_no_file(game: str, old: Path, run: Run) -> None:
    """The node of the unfinished game was killed, so its newest blocks are only in its log."""
    root = old / game
    before, data = read_files(root), ("--data", root)
    status = json.loads(run("status", *data, "--json", code=0))
    assert status["payouts_recomputed"] is False
    assert {player["name"] for player in status["result"]["players"]} >= {"Anna", "Ben"}
    for command in "status", "fairness":
        text = run(command, *data, code=0)
        assert f"nothing unusual in {status['rolls']} roll" in text
        assert f"as stored at block {status['result']['height']}: " in text
    assert "roll 1 of the session" in run("status", *data, "--roll", 1, code=0)
    assert "no node can run at this table" in run("status", *data, "--why", code=2)
    assert "checked the secrets of each roll" in run("verify", *data, code=2)
    assert "make it with BitCraps 0.5.0" in run("prove", *data, "--list", code=2)
    assert "other version (from BitCraps 0.5.0)" in run("tables", *data, code=0)
    assert read_files(root) == before


def test_damaged_files_of_0_5_0_are_named_and_not_shown_as_empty(old: Path, run: Run) -> None:
    data_dir = DataDir(old / "finished/Anna")
    for file in data_dir.results.glob("*.result"):
        file.write_bytes(flip(file.read_bytes()))
    assert "result  none can be read: " in run("status", "--data", data_dir.root, code=0)
    store = data_dir.require_current().root / "store.db"
    store.write_bytes(store.read_bytes()[:5_000])
    for command, code in ("status", 1), ("fairness", 1), ("verify", 2):
        assert f"{store} is damaged" in run(command, "--data", data_dir.root, code=code)


def proofs_of(old: Path) -> list[Path]:
    files = sorted((old / "proofs").iterdir())
    assert files
    return files


def test_proofs_of_0_5_0_are_checked_for_their_own_table_only(old: Path, run: Run) -> None:
    for file in proofs_of(old):
        text = run("verify", file, code=2)
        assert "checked the Merkle path of each part" in text
        assert text.endswith(f"{NOT_RECOMPUTED}\n")
        assert "belongs to table" in run("verify", file, "--table", "0" * 64, code=1)


def with_flipped_strings(value: Any) -> list[Any]:
    """Return one copy of a decoded value for each of its byte strings, with a bit changed."""
    if isinstance(value, bytes):
        return [flip(value, len(value) // 2)] if value else []
    if not isinstance(value, list):
        return []
    return [
        [*value[:index], changed, *value[index + 1 :]]
        for index, item in enumerate(value)
        for changed in with_flipped_strings(item)
    ]


@pytest.mark.slow
def test_proof_of_0_5_0_with_any_changed_signature_block_path_or_leaf_is_refuted(old: Path) -> None:
    for file in proofs_of(old):
        with pytest.raises(PartlyCheckedError):
            check_bundle(file.read_bytes(), verify)
        for forged in with_flipped_strings(decode(file.read_bytes().removeprefix(MAGIC))):
            with pytest.raises(RefutedError):
                check_bundle(MAGIC + encode(forged), verify)


@pytest.mark.parametrize("version", [19, NEWEST_RULES + 1])
def test_naming_other_rules_does_not_make_a_proof_pass(version: int, old: Path, run: Run) -> None:
    file = proofs_of(old)[0]
    (_, name, nonces, members, *fields), *parts = decode_as(
        file.read_bytes().removeprefix(MAGIC), list[Any]
    )
    bound = [[*member, bytes(64)] for member in members]
    file.write_bytes(MAGIC + encode([[version, name, nonces, bound, *fields], *parts]))
    assert "has an invalid signature" in run("verify", file, code=1)


def test_result_of_0_5_0_is_not_verified_under_any_version(old: Path) -> None:
    held, *_ = ResultStore(DataDir(old / "finished/Anna").results, b"").all()
    for version in 18, NEWEST_RULES:
        result = replace(held.result, summary=replace(held.summary, rules_version=version))
        assert str(verify_result(result, verify)).startswith("invalid evidence")


def other_secret(roll: RollLogged) -> RollLogged:
    proof = decode_as(roll.proof, RollProof)
    first, *others = proof.secrets
    secrets = replace(first, secret=flip(first.secret)), *others
    return replace(roll, proof=encode(replace(proof, secrets=secrets)))


def other_close(roll: RollLogged) -> RollLogged:
    proof = decode_as(roll.proof, RollProof)
    return replace(roll, proof=encode(replace(proof, close_hash=flip(proof.close_hash))))


def forge_first_table(root: Path, kind: type, forge: Callable[[Any], Any]) -> None:
    """Store the first table again with valid checksums, and with one record of `kind` changed."""
    (table_dir,) = (
        each
        for each in DataDir(root).tables()
        if not load_table(each.table, needs_rules=False).descriptor.continues
    )
    with open_copy(table_dir.root) as store:
        ids = store.chain_id, store.owner
        kinds = BlockLogged, FinalLogged, SealLogged, RollLogged
        records = [record for each in kinds for record in store.all_records(each)]
    first = next(r for r in records if isinstance(r, kind) and getattr(r, "certificate", True))
    records[records.index(first)] = forge(first)
    for file in (*table_dir.root.glob("store.db*"), table_dir.root / "steps.bin"):
        file.unlink()
    with closing(NodeStore(table_dir.root, *ids)) as forged:
        forged.append(sorted(records, key=lambda record: record.height))


@pytest.mark.parametrize(
    ("kind", "forge", "code", "message"),
    [
        (RollLogged, lambda roll: roll, 2, NOT_RECOMPUTED),
        (RollLogged, other_secret, 1, "roll 1 of session"),
        (RollLogged, other_close, 1, "roll 1 of session"),
        (RollLogged, lambda roll: replace(roll, number=9), 1, "roll 9 of session"),
        (RollLogged, lambda roll: replace(roll, session=9), 1, "roll 2 of session"),
        (RollLogged, lambda roll: replace(roll, height=1), 1, "roll 1 of session"),
        (BlockLogged, lambda block: replace(block, body=flip(block.body)), 1, "the body does not"),
        (BlockLogged, lambda block: replace(block, header=flip(block.header)), 1, "wrong hash"),
        (FinalLogged, lambda f: replace(f, certificate=flip(f.certificate)), 1, "is not signed by"),
        (SealLogged, lambda seal: replace(seal, step=flip(seal.step)), 1, "invalid seal"),
    ],
)
def test_forged_game_of_0_5_0_is_refuted(
    kind: type, forge: Callable[[Any], Any], code: int, message: str, old: Path, run: Run
) -> None:
    forge_first_table(root := old / "finished/Anna", kind, forge)
    assert message in run("verify", root, code=code)


@pytest.mark.parametrize(
    ("version", "release"), [(3, "0.1.0"), (9, "0.2.0"), (12, "0.3.0"), (15, "0.4.0")]
)
def test_older_data_names_the_release_that_opens_it(
    version: int, release: str, tmp_path: Path, run: Run
) -> None:
    """The releases before 0.3.0 have no frozen directory, so only the version is theirs."""
    is_frozen = (FROZEN / release).exists()
    root = Path(shutil.copytree(FROZEN / (release if is_frozen else "0.3.0"), tmp_path / "data"))
    if not is_frozen:
        record = encode([1, [version, "name"], [], []])
        write_atomic(DataDir(root).require_current().table, TABLE_TAG, record, replace=True)
    (proof := tmp_path / "proof").write_bytes(b"bitcraps proof 4\n" + encode([[version, "name"]]))
    before = read_files(root)
    for words in ["verify"], ["verify", proof], ["status"], ["fairness"], ["prove", "--list"]:
        assert run(*words, "--data", root, code=2).endswith(f"open it with BitCraps {release}\n")
    assert f"other version (from BitCraps {release})" in run("tables", "--data", root, code=0)
    assert read_files(root) == before
