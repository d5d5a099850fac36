"""What a stranger can check: bundles and whole folders, honest and forged in every way."""

import json
import os
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeAlias

import msgspec
import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.effects import (
    BlockLogged,
    FinalLogged,
    LogRecord,
    RollLogged,
    SnapshotLogged,
)
from consensus.protocol.messages import block_hash
from netsim.cluster.genesis import agreed_table
from node.cli.main import run_command
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.game.params import GameParams, encode_params
from node.game.receipts import RollResult
from node.proofs.audit import audit_file, audit_folder
from node.proofs.replay import (
    MissingError,
    RefutedError,
    StoredChain,
    chain_of_records,
    finality_of,
)
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.store import STORE_FILE, FinalBlock
from node.storage.table_file import save_table
from tests.node.processes import ROOT, command, once
from tests.node.signed_table import DescribedTable

RollForge: TypeAlias = Callable[[RollResult], RollResult]
Change: TypeAlias = Callable[[LogRecord], LogRecord | None]
Written: TypeAlias = Callable[..., Path]
"""Writes a host's journal to a folder, changed on the way if a `Change` is given."""

BUNDLE_BYTES = 16 << 10
"""What a bet at a table for four may take."""


@pytest.fixture(scope="module")
def played() -> DescribedTable:
    """A table for four, with Ed25519, that changed its voters twice while bets went on."""
    table = DescribedTable(signatures="ed25519")
    table.play(3, limit_ms=300_000)
    for vote, rolls in ((0, 5), (1, 7)):
        table.ask(2, SetVote(vote))
        table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
        table.play(rolls, limit_ms=300_000)
    table.settle()
    assert table.replicas[0].final.membership.epoch == 2
    return table


@pytest.fixture(scope="module")
def bundle(played: DescribedTable) -> bytes:
    """The proof of a bet in the last epoch, as bytes."""
    heights = [roll.height for roll in played.results if roll.rolls]
    last = [bet for bet in played.bets if bet.name.height < heights[-1]][-1]
    return played.prove(last.name)


def opened(data: bytes) -> Bundle:
    return decode_as(data[len(MAGIC) :], Bundle)


def with_parts(data: bytes, **parts: Any) -> bytes:
    return MAGIC + encode(msgspec.structs.replace(opened(data), **parts))


def refuted(data: bytes, match: str) -> None:
    with pytest.raises(RefutedError, match=match):
        check_bundle(data, verify)


def test_every_decided_bet_is_proved_with_what_it_won_in_under_16_kib(
    played: DescribedTable,
) -> None:
    epochs = set()
    for bet in played.bets[::7]:
        try:
            data = played.prove(bet.name)
        except OperatorError:
            continue  # it is not decided yet
        proved = check_bundle(data, verify)
        assert len(data) < BUNDLE_BYTES
        assert proved.bet is not None
        assert (proved.bet.name, proved.bet.player) == (bet.name, bet.player)
        assert proved.bet.key == bet.key
        assert proved.bet.amount == bet.amount
        paid = [row for result in played.results for roll in result.rolls
                if roll.number == proved.rolls[-1].result.number for row in roll.bets
                if (played._members[row.player].nickname, row.kind) == (bet.player, bet.key.kind)
                and (row.lost or row.profit or row.returned)]  # fmt: skip
        assert proved.bet.chips == paid[0].profit - paid[0].lost
        epochs.add(proved.epochs)
    assert epochs == {1, 2, 3}


def test_a_full_layout_and_a_voter_who_is_away_leave_a_proof_under_16_kib() -> None:
    """Everybody's shares of whoever is away are in the state; a come bet goes through two rolls."""
    table = DescribedTable()
    table.network.crash(3)
    layout = [
        PlaceBet(0, CrapsBet.COME, 0, 10),
        *(PlaceBet(0, CrapsBet.PLACE, number, 30) for number in (4, 5, 6, 8, 9, 10)),
        *(PlaceBet(0, CrapsBet.HOP, 10 * low + high, 1) for high in range(1, 7) for low in range(1, 7)
          if low <= high),
    ]  # fmt: skip
    for rolls in range(1, 13):
        for player in range(3):
            if not table.replicas[player].pending:
                table.submit(player, *layout)
        table.play(rolls, limit_ms=300_000)
    beacon = table.replicas[0].final.beacon
    assert [beacon.stock(dealer).published for dealer in range(4)] == [True, True, True, False]
    sizes: dict[int, int] = {}
    for bet in table.bets:
        if bet.key == (CrapsBet.COME, 0):
            with suppress(OperatorError):  # not decided yet
                data = table.prove(bet.name)
                rolls = len(check_bundle(data, verify).rolls)
                sizes[rolls] = max(len(data), sizes.get(rolls, 0))
    assert sorted(sizes) == [1, 2]
    assert max(sizes.values()) < BUNDLE_BYTES


def test_a_voter_that_was_away_proves_every_bet_in_under_16_kib() -> None:
    table = DescribedTable()
    table.play(3, limit_ms=300_000)
    table.network.crash(3)
    table.play(12, limit_ms=3_000_000)
    table.network.boot(3)
    table.play(16, limit_ms=3_000_000)
    table.settle()
    table.chain = chain = chain_of_records(table.network.hosts[3].disk.records)
    own = [
        final.certificate != b"" for at in range(16, chain.newest, 16) if (final := chain.final(at))
    ]
    assert all(own), "fetched blocks come with every 16th finalization"
    found = []
    for bet in table.bets[::25]:
        with suppress(OperatorError):  # not decided yet
            data = table.prove(bet.name)
            check_bundle(data, table.verify)
            found.append(len(data))
    assert max(found) < BUNDLE_BYTES


def test_a_block_is_final_by_what_its_child_says_of_it(played: DescribedTable) -> None:
    """Without any finalization of its own a chain has those that leaders put into their blocks."""

    def bare(height: int) -> FinalBlock | None:
        found = played.chain.final(height)
        return None if found is None else found._replace(certificate=b"")

    proofs = [finality_of(replace(played.chain, final=bare), height) for height in range(1, 40)]
    assert max(len(proof.path) for proof in proofs if proof is not None) <= 3
    assert None not in proofs


def test_a_change_of_voters_adds_500_bytes_to_a_proof(bundle: bytes) -> None:
    steps = opened(bundle).epochs
    assert [len(step.tails) for step in steps] == [0, 0]
    assert all(len(encode(step)) <= 500 for step in steps)


def test_every_roll_is_proved_with_its_dice(played: DescribedTable) -> None:
    epochs = set()
    for number, roll in enumerate(played.rolls, 1):
        proved = check_bundle(played.prove_roll(number), verify)
        assert proved.rolls[0].result == roll
        assert proved.bet is None
        epochs.add(proved.epochs)
    assert epochs == {1, 2, 3}, "the ends of later epochs prove nothing of a roll"


def test_no_byte_of_a_proof_can_be_changed(bundle: bytes) -> None:
    for at in range(0, len(bundle), 11):
        for bit in (1, 128):
            forged = bytearray(bundle)
            forged[at] ^= bit
            with pytest.raises((RefutedError, MissingError)):
                check_bundle(bytes(forged), verify)


def test_a_proof_that_is_cut_off_or_longer_proves_nothing(bundle: bytes) -> None:
    for size in range(0, len(bundle), 97):
        with pytest.raises(MissingError):
            check_bundle(bundle[:size], verify)
    with pytest.raises(MissingError):
        check_bundle(bundle + b"\0", verify)


def test_keys_of_another_epoch_prove_nothing(bundle: bytes) -> None:
    epochs = opened(bundle).epochs
    assert len(epochs) == 2
    refuted(with_parts(bundle, epochs=epochs[:1]), "voters are not proved")
    unsigned = "^the seal of epoch .* is not signed by 3 of the"
    refuted(with_parts(bundle, epochs=epochs[1:]), unsigned)
    refuted(with_parts(bundle, epochs=(epochs[0], epochs[0])), "is not above the seal at")
    swapped = msgspec.structs.replace(epochs[1], voters=epochs[0].voters)
    refuted(with_parts(bundle, epochs=(epochs[0], swapped)), unsigned)


# Folders.


@pytest.fixture
def folder(played: DescribedTable, tmp_path: Path) -> Written:
    """Write a host's journal to a folder, `change`d on the way."""

    def write(change: Change = lambda record: record) -> Path:
        records = [found for record in played.records if (found := change(record)) is not None]
        return played.write(tmp_path / "node", records)

    return write


def test_a_whole_folder_is_proved(folder: Written, played: DescribedTable) -> None:
    found = audit_folder(folder(), played.chain_id)
    assert (found.blocks, found.epochs, found.rolls) == (played.chain.newest, 3, len(played.rolls))
    assert found.payouts == sum(len(roll.bets) for roll in played.rolls)
    assert found.chips == played.replicas[0].final.game.minted
    assert found.signatures > 3 * 2 * played.chain.newest


def test_a_terminal_shows_how_far_a_long_chain_was_read(folder: Written) -> None:
    code = (
        "import sys, node.cli.proofs as proofs\n"
        "from node.cli.main import run_command\n"
        "proofs.SHOWN_BLOCKS = 1\n"
        "sys.exit(run_command(['verify', sys.argv[1]]))"
    )
    ours, theirs = os.openpty()
    done = subprocess.run(
        [sys.executable, "-c", code, folder()], cwd=ROOT, check=True,
        stdout=subprocess.PIPE, stderr=theirs, timeout=60,
    )  # fmt: skip
    os.close(theirs)
    assert done.stdout.startswith(b"proved")
    assert b"100%" in os.read(ours, 1 << 16)
    os.close(ours)


def test_another_table_is_refuted(folder: Written, bundle: bytes, tmp_path: Path) -> None:
    with pytest.raises(RefutedError, match="not 0000"):
        audit_folder(folder(), bytes(32))
    path = tmp_path / "bet.proof"
    path.write_bytes(bundle)
    with pytest.raises(RefutedError, match="not 0000"):
        audit_file(path, bytes(32))


def changed(kind: type[LogRecord], at: int, **parts: Any) -> Change:
    """Return a change of the `at`-th record of a kind."""
    seen = 0

    def change(record: LogRecord) -> LogRecord | None:
        nonlocal seen
        if not isinstance(record, kind):
            return record
        seen += 1
        return msgspec.structs.replace(record, **parts) if seen == at else record

    return change


@pytest.mark.parametrize(
    ("change", "match"),
    [
        (changed(RollLogged, 3, proof=b"other"), "stored proof of roll 3"),
        (changed(RollLogged, 3, number=99), "stored proof of roll 99"),
        (changed(SnapshotLogged, 2, state=b"other"), "snapshot"),
        (changed(SnapshotLogged, 2, hash=bytes(32)), "snapshot"),
        (changed(FinalLogged, 20, certificate=b"\x80"), "block 20: its certificate"),
    ],
)
def test_what_a_node_stored_beside_its_blocks_is_held_against_them(
    folder: Written, played: DescribedTable, change: Change, match: str
) -> None:
    # A change counts what it has seen, so it serves one test only.
    with pytest.raises(RefutedError, match=match):
        audit_folder(folder(change), None)


def with_final(chain: StoredChain, at: int, final: FinalBlock) -> StoredChain:
    """Return a chain that shows another final block at one height."""
    return replace(chain, final=lambda height: final if height == at else chain.final(height))


def test_a_forged_block_is_refuted_with_its_height(played: DescribedTable) -> None:
    """The forger keeps every hash in order, as far as it can without the voters."""
    blocks = {one.header.height: one for one in played.steps()}
    for forge, match in (
        ({"state_root": bytes(32)}, "executed again, state root differs"),
        ({"receipts_root": bytes(32)}, "executed again, receipts root differs"),
        ({"proposer": 9}, "not by the leader"),
        ({"time_ms": 0}, "time is not after"),
        ({"epoch": 1}, "is of epoch 1, not 0"),
        ({"chain_id": bytes(32)}, "another table"),
        ({"body_hash": bytes(32)}, "names another body"),
        ({"parent_hash": bytes(32)}, "names another parent"),
        ({"view": blocks[9].header.view + 1}, "leader|nullifications"),
    ):
        header = encode(msgspec.structs.replace(blocks[9].header, **forge))
        forged = blocks[9].final._replace(header=header, hash=block_hash(header), certificate=b"")
        shown = with_final(played.chain, 9, forged)
        with pytest.raises(RefutedError, match=f"block 9: .*({match})"):
            played.steps(shown)


def test_a_block_with_the_certificate_of_another_is_refuted(played: DescribedTable) -> None:
    target, other = played.chain.final(12), played.chain.final(11)
    assert target is not None
    assert other is not None
    nobody = with_final(played.chain, 12, target._replace(certificate=other.certificate))
    with pytest.raises(RefutedError, match="block 12: its certificate is of epoch"):
        played.steps(nobody)


def delete(root: Path, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(root / STORE_FILE)) as db:
        db.execute(statement, values)
        db.commit()


def test_missing_and_damaged_blocks_are_named(folder: Written) -> None:
    root = folder()
    delete(root, "DELETE FROM blocks WHERE height = 7")
    with pytest.raises(MissingError, match=r"block 7 cannot be read: .*height 7 is missing"):
        audit_folder(root, None)
    delete(root, "UPDATE blocks SET body = x'80' WHERE height = 5")
    with pytest.raises(MissingError, match=r"block 5 cannot be read: .*does not fit its hash"):
        audit_folder(root, None)


def test_a_newest_block_that_no_certificate_shows_final_is_not_proved(
    folder: Written, played: DescribedTable
) -> None:
    def drop(record: LogRecord) -> LogRecord | None:
        if isinstance(record, FinalLogged) and record.height == played.chain.newest:
            return msgspec.structs.replace(record, certificate=b"")
        return record

    with pytest.raises(MissingError, match=f"block {played.chain.newest} final"):
        audit_folder(folder(drop), None)


def test_an_empty_folder_proves_nothing(tmp_path: Path) -> None:
    with pytest.raises(MissingError):
        audit_folder(tmp_path, None)


def test_a_journal_without_a_block_proves_nothing(folder: Written) -> None:
    def drop(record: LogRecord) -> LogRecord | None:
        return None if not isinstance(record, BlockLogged) or record.height else record

    with pytest.raises(MissingError, match="no block yet"):
        audit_folder(folder(drop), None)


# The commands.


def test_the_exit_code_is_the_verdict(
    folder: Written,
    bundle: bytes,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    played: DescribedTable,
) -> None:
    root, path = folder(), tmp_path / "bet.proof"
    path.write_bytes(bundle)
    assert run_command(["verify", str(root)]) == 0
    assert run_command(["verify", str(path), "--table", played.chain_id.hex()]) == 0
    assert played.chain_id.hex() in capsys.readouterr().out
    assert run_command(["verify", str(path), "--table", "00" * 32]) == 1
    path.write_bytes(bundle[:-1])
    assert run_command(["verify", "--json", str(path)]) == 2
    assert json.loads(capsys.readouterr().out)["verdict"] == "cannot tell"
    assert run_command(["verify", str(path), "--table", "zz"]) == 64
    assert run_command(["verify", "--data", str(root)]) == 0
    assert run_command(["verify", "--nonsense"]) == 64
    assert run_command(["prove", "--data", str(root)]) == 64
    assert run_command(["prove", "--data", str(root), "--bet", "9999.0"]) == 2
    assert run_command(["prove", "--data", str(root), "--bet", "twelve"]) == 64
    assert run_command(["prove", "--data", str(root), "--bet", "9.0", "--session", "1"]) == 64
    assert run_command(["prove", "--data", str(root), "--roll", "1", "--session", "1"]) == 2


def test_a_proof_about_another_table_than_the_own_is_told_from_one_about_it(
    folder: Written, bundle: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Anybody can make up a table with the names of this one, and prove what they like about it."""
    path, other = tmp_path / "bet.proof", tmp_path / "other"
    path.write_bytes(bundle)
    other.mkdir()
    save_table(DataDir(other).table, agreed_table([Keys(bytes(32))], encode_params(GameParams())))
    for root, is_own in ((folder(), True), (other, False)):
        assert run_command(["verify", str(path), "--data", str(root)]) == 0
        assert ("another table than yours" in capsys.readouterr().out) is not is_own
        assert run_command(["verify", "--json", str(path), "--data", str(root)]) == 0
        assert json.loads(capsys.readouterr().out)["is_own_table"] is is_own


def test_real_nodes_prove_bets_to_strangers(tmp_path: Path) -> None:
    once("demo", "--nodes", 4, "--rolls", 2, "--keep", tmp_path, "--json")
    for node in sorted(tmp_path.iterdir()):
        once("verify", node)
    listed, _ = once("prove", "--data", node, "--list")
    bets = (line.split("\t")[0] for line in listed.splitlines())
    made = (subprocess.run(command("prove", "--data", node, "--bet", bet), cwd=ROOT, check=False,
                           capture_output=True, timeout=60) for bet in bets)  # fmt: skip
    proof = tmp_path / "bet.proof"
    proof.write_bytes(next(done.stdout for done in made if done.returncode == 0))
    assert 1_000 < proof.stat().st_size < BUNDLE_BYTES
    shown, _ = once("verify", "--json", proof)
    assert json.loads(shown)["bet"]["player"]
    piped = subprocess.run(command("verify", "--json", "-"), cwd=ROOT, check=True,
                           input=proof.read_bytes(), capture_output=True, timeout=60)  # fmt: skip
    assert piped.stdout.decode() == shown
