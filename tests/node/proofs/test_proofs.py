"""Third-party verification of proof bundles and data directories, both valid and forged."""

import json
import os
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, TypeAlias

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import (
    BlockLogged,
    FinalLogged,
    LogRecord,
    RollLogged,
    SnapshotLogged,
)
from consensus.protocol.messages import Body, Certificate, VoteKind, block_hash
from netsim.cluster.genesis import build_signed_table
from node.cli.main import run_command
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import GameParams, encode_params
from node.group.stored_tables import store_new_table
from node.proofs import replay
from node.proofs.audit import audit_data_dir, audit_file
from node.proofs.replay import (
    MissingError,
    RefutedError,
    StoredChain,
    finality_of,
)
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from node.replica.epoch_change import EpochChange
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE, FinalBlock, _Manifest, _put_meta
from tests.harness.data_dirs import chain_of_records
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.game.real_games import MATCH
from tests.node.processes import ROOT, command, run_checked, table_root
from tests.node.signed_table import SignedTable

Change: TypeAlias = Callable[[LogRecord], LogRecord | None]
DataDirWriter: TypeAlias = Callable[..., Path]
"""Writes a node's journal to a data directory, applying an optional `Change` to each record."""

BUNDLE_BYTES_LIMIT = 16 << 10
"""Size limit for the proof of a bet at a four-player table."""


@pytest.fixture(scope="module")
def played_table() -> SignedTable:
    """A four-player table with Ed25519 signatures that changed validators twice during play."""
    table = SignedTable()
    table.play(3, limit_ms=300_000)
    for vote, rolls in ((0, 5), (1, 7)):
        table.submit_and_wait(2, SetVote(vote))
        table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
        table.play(rolls, limit_ms=300_000)
    table.settle()
    assert table.replicas[0].final.membership.epoch == 2
    return table


@pytest.fixture(scope="module")
def bundle(played_table: SignedTable) -> bytes:
    """The encoded proof of a bet in the last epoch."""
    heights = [roll.height for roll in played_table.results if roll.rolls]
    last = [bet for bet in played_table.bets if bet.id.height < heights[-1]][-1]
    return played_table.prove(last.id)


def decode_bundle(data: bytes) -> Bundle:
    return decode_as(data[len(MAGIC) :], Bundle)


def with_parts(data: bytes, **parts: Any) -> bytes:
    return MAGIC + encode(replace(decode_bundle(data), **parts))


def assert_refuted(data: bytes, match: str) -> None:
    with pytest.raises(RefutedError, match=match):
        check_bundle(data, verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_decided_bet_proof_shows_the_payout_and_is_under_16_kib(
    played_table: SignedTable,
) -> None:
    epochs = set()
    for bet in played_table.bets[::7]:
        try:
            data = played_table.prove(bet.id)
        except OperatorError:
            continue  # The bet is not decided yet.
        proved = check_bundle(data, verify)
        assert len(data) < BUNDLE_BYTES_LIMIT
        assert proved.bet is not None
        assert (proved.bet.id, proved.bet.player) == (bet.id, bet.player)
        assert proved.bet.key == bet.key
        assert proved.bet.amount == bet.amount
        paid = [row for result in played_table.results for roll in result.rolls
                if roll.number == proved.rolls[-1].result.number for row in roll.bets
                if played_table._members[row.player].nickname == bet.player
                and row.kind == bet.key.kind
                and (row.lost or row.profit or row.returned)]  # fmt: skip
        assert proved.bet.net_chips == paid[0].profit - paid[0].lost
        epochs.add(proved.epochs)
    assert epochs == {1, 2, 3}


@pytest.mark.simulation
def test_proof_of_a_bet_on_the_target_follows_the_rules_of_the_match() -> None:
    table = SignedTable(1, params=replace(MATCH, betting_min_ms=0))

    def point() -> int:
        return table.replicas[0].final.game.session_in(0).board[POINT]

    def roll() -> None:
        rolls = len(table.rolls)
        table.run_until(table.replicas[0].final.beacon.can_close)
        assert not table.submit_and_wait(0, Roll(0)).code
        table.run_until(lambda: len(table.rolls) > rolls)

    table.submit_and_wait(0, Sit(0))
    while not point():
        table.submit_and_wait(0, PlaceBet(0, CrapsBet.FIELD, 0, 10))
        roll()
    for kind in CrapsBet.BUY, CrapsBet.LAY:
        assert not table.submit_and_wait(0, PlaceBet(0, kind, point(), 30)).code
    while point():
        roll()
    table.settle()
    proved = [check_bundle(table.prove(bet.id), verify).bet for bet in table.bets[-2:]]
    paid = [row.profit - row.lost for block in table.results for r in block.rolls for row in r.bets]
    assert [bet and bet.net_chips for bet in proved] == paid[-2:]


@pytest.mark.slow
@pytest.mark.simulation
def test_proof_is_under_16_kib_with_a_full_layout_and_an_offline_validator() -> None:
    """An offline validator's shares are published in the state; a come bet needs two rolls."""
    table = SignedTable()
    table.network.crash(3)
    layout = [
        PlaceBet(0, CrapsBet.COME, 0, 10),
        *(PlaceBet(0, CrapsBet.PLACE, number, 30) for number in (4, 5, 6, 8, 9, 10)),
        *(PlaceBet(0, CrapsBet.HOP, 10 * low + high, 1)
          for high in range(1, 7) for low in range(1, 7) if low <= high),
    ]  # fmt: skip
    for rolls in range(1, 13):
        for player in range(3):
            if not table.replicas[player].pending:
                table.submit(player, *layout)
        table.play(rolls, limit_ms=300_000)
    beacon = table.replicas[0].final.beacon
    assert [beacon.inventory(dealer).published for dealer in range(4)] == [True, True, True, False]
    sizes: dict[int, int] = {}
    for bet in table.bets:
        if bet.key == (CrapsBet.COME, 0):
            with suppress(OperatorError):  # The bet is not decided yet.
                data = table.prove(bet.id)
                rolls = len(check_bundle(data, verify).rolls)
                sizes[rolls] = max(len(data), sizes.get(rolls, 0))
    assert sorted(sizes) == [1, 2]
    assert max(sizes.values()) < BUNDLE_BYTES_LIMIT


@pytest.mark.slow
@pytest.mark.simulation
def test_validator_that_caught_up_produces_bet_proofs_under_16_kib() -> None:
    table = SignedTable()
    table.play(1, limit_ms=300_000)
    table.network.crash(3)
    table.play(7, limit_ms=3_000_000)
    table.network.boot(3)
    table.play(8, limit_ms=3_000_000)
    table.settle()
    table.chain = chain = chain_of_records(table.network.hosts[3].disk.records)
    has_certificate = [
        final.certificate != b""
        for height in range(16, chain.newest, 16)
        if (final := chain.final(height))
    ]
    assert len(has_certificate) > 2
    assert all(has_certificate), "block sync delivers a finalization for every 16th block"
    sizes = []
    for bet in table.bets[::25]:
        with suppress(OperatorError):  # The bet is not decided yet.
            data = table.prove(bet.id)
            check_bundle(data, table.verify)
            sizes.append(len(data))
    assert max(sizes) < BUNDLE_BYTES_LIMIT


def path_length_without_stored_certificates(chain: StoredChain, height: int) -> int:
    def final_without_certificate(height: int) -> FinalBlock | None:
        block = chain.final(height)
        return None if block is None else block._replace(certificate=b"")

    proof = finality_of(replace(chain, final=final_without_certificate), height)
    assert proof is not None
    assert decode_as(proof.certificate, Certificate).digest == block_hash(
        (proof.header, *proof.path)[-1]
    )
    return len(proof.path)


@pytest.mark.slow
@pytest.mark.simulation
def test_finality_is_provable_from_certificates_inside_child_blocks(
    played_table: SignedTable,
) -> None:
    """The path ends at the first block whose child includes a finalization.

    A leader with pending work proposes as soon as the parent is notarized (R1), so the length of a
    path depends on how many blocks follow each other without a break.
    """
    chain = played_table.chain
    finalized_by_child = [
        height - 1
        for height in range(2, chain.newest + 1)
        if (child := chain.final(height))
        and (certificate := decode_as(child.body, Body).parent_cert)
        and decode_as(certificate, Certificate).kind == VoteKind.FINALIZE
    ]
    for height in range(1, 40):
        nearest = min(other for other in finalized_by_child if other >= height)
        assert path_length_without_stored_certificates(chain, height) == nearest - height


@pytest.mark.slow
@pytest.mark.simulation
def test_block_too_far_below_a_finalization_has_no_proof_but_its_descendants_have(
    played_table: SignedTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored = played_table.chain

    def final_with_only_notarizations(height: int) -> FinalBlock | None:
        block = stored.final(height)
        assert block is not None
        body = decode_as(block.body, Body)
        notarization = Certificate(VoteKind.NOTARIZE, 0, 1, bytes(32), b"\1", (bytes(64),))
        body = replace(body, parent_cert=encode(notarization))
        return block._replace(body=encode(body), certificate=b"final" if height == 6 else b"")

    monkeypatch.setattr(replay, "PATH_MAX", 4)
    chain = replace(stored, final=final_with_only_notarizations)
    proofs = [finality_of(chain, height) for height in range(1, 7)]
    assert [proof and len(proof.path) for proof in proofs] == [None, None, 3, 2, 1, 0]


@pytest.mark.slow
@pytest.mark.simulation
def test_block_after_an_idle_period_proves_that_its_parent_is_final() -> None:
    table = SignedTable()
    table.play(1, limit_ms=300_000)
    heights = []
    for player in range(4):
        table.network.run(table.network.now_ms + 1_000)
        heights.append(table.replicas[0].final.height)
        assert not table.submit_and_wait(player, PlaceBet(0, CrapsBet.FIELD, 0, 5)).code
    table.play(2, limit_ms=300_000)  # A node stores its newest final block only with a later write.
    for height in heights:
        assert path_length_without_stored_certificates(table.chain, height) == 0


@pytest.mark.slow
@pytest.mark.simulation
def test_validator_set_change_adds_at_most_500_bytes_to_a_proof(bundle: bytes) -> None:
    steps = decode_bundle(bundle).epochs
    assert [len(decode_as(step, EpochChange).tail) for step in steps] == [0, 0]
    assert all(len(step) <= 500 for step in steps)


@pytest.mark.slow
@pytest.mark.simulation
def test_proof_with_thousands_of_epochs_is_valid(bundle: bytes) -> None:
    """Playing them would take minutes, so the last one is repeated without valid signatures."""
    steps = decode_bundle(bundle).epochs
    last = decode_as(steps[-1], EpochChange)
    heights = range(last.height + 2, last.height + 2 * 4_100, 2)
    steps += tuple(encode(replace(last, height=height)) for height in heights)
    proved = check_bundle(with_parts(bundle, epochs=steps), lambda *_signed: True)
    assert proved.epochs == len(steps) + 1


@pytest.mark.slow
@pytest.mark.simulation
def test_every_roll_is_provable_with_its_dice(played_table: SignedTable) -> None:
    epochs = set()
    for number, roll in enumerate(played_table.rolls, 1):
        proved = check_bundle(played_table.prove_roll(number), verify)
        assert proved.rolls[0].result == roll
        assert proved.bet is None
        epochs.add(proved.epochs)
    assert epochs == {1, 2, 3}, "a roll's proof omits later epoch changes"


@pytest.mark.slow
@pytest.mark.simulation
def test_proof_with_a_flipped_bit_is_rejected(bundle: bytes) -> None:
    for offset in range(0, len(bundle), 11):
        for bit in (1, 128):
            forged = bytearray(bundle)
            forged[offset] ^= bit
            with pytest.raises((RefutedError, MissingError)):
                check_bundle(bytes(forged), verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_truncated_or_extended_proof_is_inconclusive(bundle: bytes) -> None:
    for size in range(0, len(bundle), 97):
        with pytest.raises(MissingError):
            check_bundle(bundle[:size], verify)
    with pytest.raises(MissingError):
        check_bundle(bundle + b"\0", verify)


@pytest.mark.slow
@pytest.mark.simulation
def test_proof_with_missing_or_wrong_epoch_changes_is_refuted(bundle: bytes) -> None:
    epochs = decode_bundle(bundle).epochs
    assert len(epochs) == 2
    assert_refuted(with_parts(bundle, epochs=epochs[:1]), "validator set is not proved")
    unsigned = "^invalid seal of epoch .* is not signed by 3 of the"
    assert_refuted(with_parts(bundle, epochs=epochs[1:]), unsigned)
    assert_refuted(with_parts(bundle, epochs=(epochs[0], epochs[0])), "is not above the seal at")
    first, second = (decode_as(step, EpochChange) for step in epochs)
    swapped = encode(replace(second, validator_keys=first.validator_keys))
    assert_refuted(with_parts(bundle, epochs=(epochs[0], swapped)), unsigned)


# Data directories.


@pytest.fixture
def write_data_dir(played_table: SignedTable, tmp_path: Path) -> DataDirWriter:
    """Return a function that writes a node's journal to a data directory, with a `Change`."""

    def write(change: Change = lambda record: record) -> Path:
        records = [
            new_record
            for record in played_table.records
            if (new_record := change(record)) is not None
        ]
        return played_table.write(tmp_path / "node", records)

    return write


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_of_an_intact_data_directory_counts_blocks_rolls_and_chips(
    write_data_dir: DataDirWriter, played_table: SignedTable
) -> None:
    audit = audit_data_dir(write_data_dir(), played_table.chain_id)
    assert (audit.blocks, audit.epochs, audit.rolls) == (
        played_table.chain.newest,
        3,
        len(played_table.rolls),
    )
    assert audit.payouts == sum(len(roll.bets) for roll in played_table.rolls)
    assert audit.chips == played_table.replicas[0].final.game.minted
    assert audit.signatures > 3 * 2 * played_table.chain.newest


@pytest.mark.process
@pytest.mark.posix("opens a pseudo-terminal")
def test_verify_shows_its_progress_on_a_terminal(
    write_data_dir: DataDirWriter,
) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    master_fd, slave_fd = os.openpty()
    process = subprocess.run(
        [sys.executable, "-m", "node", "verify", write_data_dir()], cwd=ROOT, check=True,
        stdout=subprocess.PIPE, stderr=slave_fd, timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    os.close(slave_fd)
    assert process.stdout.startswith(b"proved")
    assert b" blocks, " in os.read(master_fd, 1 << 16)
    os.close(master_fd)


@pytest.mark.slow
@pytest.mark.simulation
def test_verification_is_refuted_if_the_expected_table_id_differs(
    write_data_dir: DataDirWriter, bundle: bytes, tmp_path: Path
) -> None:
    with pytest.raises(RefutedError, match="not 0000"):
        audit_data_dir(write_data_dir(), bytes(32))
    path = tmp_path / "bet.proof"
    path.write_bytes(bundle)
    with pytest.raises(RefutedError, match="not 0000"):
        audit_file(path, bytes(32))


def change_record(table: SignedTable, kind: type[LogRecord], nth: int, **parts: Any) -> Change:
    """Return a `Change` that replaces fields of the table's `nth` record of type `kind`."""
    target = [record for record in table.records if isinstance(record, kind)][nth - 1]
    return lambda record: replace(record, **parts) if record is target else record


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("kind", "nth", "parts", "match"),
    [
        (RollLogged, 3, {"proof": b"other"}, "stored proof of roll 3"),
        (RollLogged, 3, {"number": 99}, "stored proof of roll 99"),
        (SnapshotLogged, 2, {"state": b"other"}, "snapshot"),
        (SnapshotLogged, 2, {"hash": bytes(32)}, "snapshot"),
        (FinalLogged, 20, {"certificate": b"\x80"}, "block 20: its certificate"),
    ],
)
def test_audit_refutes_stored_rolls_snapshots_and_certificates_that_were_changed(
    write_data_dir: DataDirWriter,
    played_table: SignedTable,
    *,
    kind: type[LogRecord],
    nth: int,
    parts: dict[str, Any],
    match: str,
) -> None:
    with pytest.raises(RefutedError, match=match):
        audit_data_dir(write_data_dir(change_record(played_table, kind, nth, **parts)), None)


def with_final(chain: StoredChain, forged_height: int, final: FinalBlock) -> StoredChain:
    """Return a copy of `chain` with a different final block at one height."""
    return replace(
        chain, final=lambda height: final if height == forged_height else chain.final(height)
    )


@pytest.mark.slow
@pytest.mark.simulation
def test_forged_block_header_is_refuted_and_the_error_names_its_height(
    played_table: SignedTable,
) -> None:
    """The forger recomputes the block hash but cannot obtain the validators' signatures."""
    blocks = {block.header.height: block for block in played_table.replay_blocks()}
    for forge, match in (
        ({"state_root": bytes(32)}, "on re-execution, state root differs"),
        ({"receipts_root": bytes(32)}, "on re-execution, receipts root differs"),
        ({"proposer": 9}, "not proposed by the leader"),
        ({"time_ms": 0}, "time is not after"),
        ({"epoch": 1}, "belongs to epoch 1, not 0"),
        ({"chain_id": bytes(32)}, "another table"),
        ({"body_hash": bytes(32)}, "does not match the header's body hash"),
        ({"parent_hash": bytes(32)}, "has a different parent hash"),
        ({"view": blocks[9].header.view + 1}, "leader|nullifications"),
    ):
        header = encode(replace(blocks[9].header, **forge))
        forged = blocks[9].final._replace(header=header, hash=block_hash(header), certificate=b"")
        forged_chain = with_final(played_table.chain, 9, forged)
        with pytest.raises(RefutedError, match=f"block 9: .*({match})"):
            played_table.replay_blocks(forged_chain)


@pytest.mark.slow
@pytest.mark.simulation
def test_block_with_another_blocks_certificate_is_refuted(played_table: SignedTable) -> None:
    target, other = played_table.chain.final(12), played_table.chain.final(11)
    assert target is not None
    assert other is not None
    forged_chain = with_final(
        played_table.chain, 12, target._replace(certificate=other.certificate)
    )
    with pytest.raises(RefutedError, match="block 12: its certificate is for epoch"):
        played_table.replay_blocks(forged_chain)


def execute_sql(root: Path, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(table_root(root) / STORE_FILE)) as db:
        db.execute(statement, values)
        db.commit()


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_names_the_height_of_a_missing_or_corrupt_block(
    write_data_dir: DataDirWriter,
) -> None:
    root = write_data_dir()
    execute_sql(root, "DELETE FROM blocks WHERE height = 7")
    with pytest.raises(MissingError, match=r"block 7 cannot be read: .*height 7 is missing"):
        audit_data_dir(root, None)
    execute_sql(root, "UPDATE blocks SET body = x'80' WHERE height = 5")
    with pytest.raises(MissingError, match=r"block 5 cannot be read: .*does not match its hash"):
        audit_data_dir(root, None)


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_is_inconclusive_if_the_newest_block_has_no_finalization(
    write_data_dir: DataDirWriter, played_table: SignedTable
) -> None:
    def drop(record: LogRecord) -> LogRecord | None:
        if isinstance(record, FinalLogged) and record.height == played_table.chain.newest:
            return replace(record, certificate=b"")
        return record

    with pytest.raises(MissingError, match=f"block {played_table.chain.newest} is final"):
        audit_data_dir(write_data_dir(drop), None)


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_takes_no_finalization_from_a_block_that_it_has_not_verified(
    played_table: SignedTable, tmp_path: Path
) -> None:
    """A forger adds a block with a false certificate, above the height that is replayed."""
    records = list(played_table.records)
    newest = [record for record in records if isinstance(record, FinalLogged)][-1]
    block = next(r for r in records if isinstance(r, BlockLogged) and r.hash == newest.hash)
    further = {"height": newest.height + 1, "hash": bytes(32)}
    records[records.index(newest)] = replace(newest, certificate=b"")
    records += (
        replace(block, **further),
        replace(newest, **further, certificate=b"forged"),
    )
    root = played_table.write(tmp_path / "node", records)
    with closing(sqlite3.connect(DataDir(root).require_current().root / STORE_FILE)) as db:
        (seal,) = db.execute("SELECT value FROM meta WHERE name = 'seal'").fetchone()
        manifest = _Manifest.unpack(seal)
        manifest.newest = newest.height
        _put_meta(db, "seal", manifest.pack())
        db.commit()
    with pytest.raises(MissingError, match=f"block {newest.height} is final"):
        audit_data_dir(root, None)


def test_audit_of_an_empty_directory_is_inconclusive(tmp_path: Path) -> None:
    with pytest.raises(MissingError):
        audit_data_dir(tmp_path, None)


@pytest.mark.slow
@pytest.mark.simulation
def test_audit_of_a_journal_without_blocks_is_inconclusive(write_data_dir: DataDirWriter) -> None:
    def drop(record: LogRecord) -> LogRecord | None:
        return None if not isinstance(record, BlockLogged) or record.height else record

    with pytest.raises(MissingError, match="no blocks yet"):
        audit_data_dir(write_data_dir(drop), None)


# Commands.


@pytest.mark.slow
@pytest.mark.simulation
def test_verify_and_prove_exit_codes_match_the_verdict(
    write_data_dir: DataDirWriter,
    bundle: bytes,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    played_table: SignedTable,
) -> None:
    root, path = write_data_dir(), tmp_path / "bet.proof"
    path.write_bytes(bundle)
    assert run_command(["verify", str(root)]) == 0
    assert run_command(["verify", str(path), "--table", played_table.chain_id.hex()]) == 0
    assert played_table.chain_id.hex() in capsys.readouterr().out
    assert run_command(["verify", str(path), "--table", "00" * 32]) == 1
    path.write_bytes(bundle[:-1])
    assert run_command(["verify", "--json", str(path)]) == 2
    assert json.loads(capsys.readouterr().out)["verdict"] == "inconclusive"
    assert run_command(["verify", str(path), "--table", "zz"]) == 64
    assert run_command(["verify", "--data", str(root)]) == 0
    assert run_command(["verify", "--nonsense"]) == 64
    assert run_command(["prove", "--data", str(root)]) == 64
    assert run_command(["prove", "--data", str(root), "--bet", "9999.0"]) == 2
    assert run_command(["prove", "--data", str(root), "--bet", "twelve"]) == 64
    assert run_command(["prove", "--data", str(root), "--bet", "9.0", "--session", "1"]) == 64
    assert run_command(["prove", "--data", str(root), "--roll", "1", "--session", "1"]) == 2


@pytest.mark.slow
@pytest.mark.simulation
def test_verify_warns_if_a_proof_belongs_to_a_table_other_than_the_users(
    write_data_dir: DataDirWriter, bundle: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Anyone can create a table with the same player names and prove anything about it."""
    path, other = tmp_path / "bet.proof", tmp_path / "other"
    path.write_bytes(bundle)
    other.mkdir()
    store_new_table(
        DataDir(other), build_signed_table([Keys(bytes(32))], encode_params(GameParams()))
    )
    for root, is_own in ((write_data_dir(), True), (other, False)):
        assert run_command(["verify", str(path), "--data", str(root)]) == 0
        assert ("this is not your table" in capsys.readouterr().out) is not is_own
        assert run_command(["verify", "--json", str(path), "--data", str(root)]) == 0
        assert json.loads(capsys.readouterr().out)["is_own_table"] is is_own


@pytest.mark.process
def test_bet_proof_from_a_node_process_verifies_from_a_file_and_from_stdin(tmp_path: Path) -> None:
    # The fourth bot bets on the field, so a bet is settled whatever the dice show.
    run_checked("demo", "--nodes", 4, "--rolls", 2, "--keep", tmp_path, "--json")
    for node in sorted(tmp_path.iterdir()):
        run_checked("verify", node)
    bet_list, _ = run_checked("prove", "--data", node, "--list")
    bets = (line.split("\t")[0] for line in bet_list.splitlines())
    processes = (subprocess.run(command("prove", "--data", node, "--bet", bet), cwd=ROOT,
                                check=False, capture_output=True, timeout=TIMEOUT_SECONDS)
                 for bet in bets)  # fmt: skip
    proof = tmp_path / "bet.proof"
    proof.write_bytes(next(process.stdout for process in processes if process.returncode == 0))
    assert 1_000 < proof.stat().st_size < BUNDLE_BYTES_LIMIT
    output, _ = run_checked("verify", "--json", proof)
    assert json.loads(output)["bet"]["player"]
    piped = subprocess.run(command("verify", "--json", "-"), cwd=ROOT, check=True,
                           input=proof.read_bytes(), capture_output=True,
                           timeout=TIMEOUT_SECONDS)  # fmt: skip
    assert piped.stdout.decode() == output
