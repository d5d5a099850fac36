"""Targets: proofs, checkpoints, results, stores and bundles of recordings, with their commands."""

import io
import re
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import redirect_stderr, redirect_stdout, suppress
from functools import partial
from pathlib import Path
from typing import Annotated, NamedTuple, TypeAlias

import msgspec
from msgspec import msgpack
from msgspec.structs import astuple, replace

from consensus.beacon.block_items import BeaconContext, Settle
from consensus.beacon.state import RollsLeaf
from consensus.crypto.merkle import merkle_root, root_from_proof
from consensus.crypto.signing import Domain, parse_envelope, sign_envelope, verify
from consensus.encoding import DIGEST_BYTES, decode_as, digest, encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import NOTHING_RECOVERED
from consensus.protocol.messages import Certificate, Header, VoteKind, block_hash, vote_payload
from node.cli.log import EXIT_INCONCLUSIVE
from node.cli.main import run_command
from node.game.receipts import RollResult
from node.game.registry import rules_of_table
from node.game.session import seats_root_of
from node.game.versions import NEWEST_RULES
from node.proofs.bet_outcome import BetId
from node.proofs.checkpoint import Checkpoint, CheckpointProof, own_checkpoint, verify_checkpoint
from node.proofs.receipt import OperationPart
from node.proofs.replay import RefutedError
from node.proofs.verifier import MAGIC, Bundle, RollPart, SessionPart
from node.recording.entries import RUN_REPORT
from node.recording.ring_buffer import RING_DIR, SEGMENT_ENTRIES_MAX, build_ring_files
from node.replica.epoch_change import Leaf
from node.replica.genesis import build_descriptor, chain_id_of
from node.replica.key_binding import prove_key
from node.replica.replica import Replica
from node.replica.state import StateRoots, chain_digest, decode_snapshot, encode_snapshot
from node.results.evidence import ResultEvidence, build_evidence, read_evidence, result_of
from node.results.report import ID_CHARS
from node.results.result_exchange import ResultExchange
from node.results.result_store import ResultStore
from node.results.summary import Result
from node.storage.config import DataDir, write_config
from node.storage.files import make_directory
from node.storage.keystore import create_keys
from node.storage.table_file import Accept, Table
from tests.fuzz.game import played_game
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target
from tests.node.signed_table import write_data_dir

Patches: TypeAlias = list[tuple[int, bytes]]
"""Offsets in a ZIP file, counted back from its end where its index is, and bytes to write there."""
LOG_COMMANDS = (
    "summary", "summary --replay --json", "show", "explain 1.0", "diff BUNDLE", "bundle OUT",
    "export --perfetto OUT", "report --out OUT",
)  # fmt: skip
STORE_COMMANDS = ("status", "status --why", "status --roll 1", "standings", "verify")
CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def _run_command(*arguments: object) -> int:
    """Return the exit code of a `bitcraps` command, which must print no control characters."""
    output = io.TextIOWrapper(printed := io.BytesIO(), "utf-8", newline="\n", write_through=True)
    with redirect_stdout(output), redirect_stderr(output):
        code = run_command([*map(str, arguments)])
    assert not CONTROL_CHARACTER.search(printed.getvalue().decode()), printed.getvalue()
    return code


def _write_zip(path: Path, members: Iterable[tuple[str, bytes]], patches: Patches) -> None:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, content in dict(members).items():
            info = zipfile.ZipInfo()
            info.filename = name[:1_000]
            archive.writestr(info, content)
    data = bytearray(buffer.getvalue())
    for offset, patch in patches:
        start = -offset % len(data)
        data[start : start + len(patch)] = patch
    path.write_bytes(data)


def _root(leaf: Leaf) -> bytes:
    return root_from_proof(leaf.count, leaf.index, leaf.content, leaf.path) or bytes(DIGEST_BYTES)


def _certified(block: FinalHeader, **roots: bytes) -> FinalHeader:
    """Return a block with other roots, finalized by all validators of the first epoch."""
    game, header = played_game(), replace(decode_as(block.header, Header), **roots)
    vote = VoteKind.FINALIZE, header.epoch, header.view, block_hash(encode(header))
    votes = (
        sign_envelope(game.keys_of(slot)[0], Domain.VOTE, game.chain_id, vote_payload(*vote))
        for slot in range(3)
    )
    signatures = tuple(parse_envelope(envelope).signature for envelope in votes)
    certificate = Certificate(*vote, b"\x07", signatures)
    return replace(block, header=encode(header), path=(), certificate=encode(certificate))


def _forged_game(part: SessionPart, **roots: bytes) -> SessionPart:
    leaf = part.session
    if leaf.content:
        content = leaf.content.replace(seats_root_of(leaf.content), merkle_root(part.seats))
        leaf = replace(leaf, content=content)
    state_roots = replace(part.roots, sessions=_root(leaf), **roots)
    block = _certified(part.block, state_root=state_roots.root())
    return replace(part, block=block, roots=state_roots, session=leaf)


def _forged_roll(part: RollPart) -> RollPart:
    game, result = played_game(), decode_as(part.result.content, RollResult)
    closed = _forged_game(part.closed, chain=chain_digest(part.chain), beacon=_root(part.dealings))
    settled = decode_as(part.dealings.content, RollsLeaf).open_newest(
        BeaconContext(game.chain_id, 0, game.validators, verify),
        block_hash(closed.block.header),
        decode_as(part.item.content[1:], Settle),
    )
    rules = rules_of_table(game.params)
    if not isinstance(settled, str) and not isinstance(rules, str):  # The dice follow the block.
        roll_id = result.serial.to_bytes(8) + result.number.to_bytes(8)
        outcome, dice = rules.outcome(digest("dice", settled.seed + roll_id))
        result = replace(result, outcome=outcome, dice=dice)
    leaf = replace(part.result, content=encode(result))
    settle = _certified(part.settle, body_hash=_root(part.item), receipts_root=_root(leaf))
    return replace(part, closed=closed, settle=settle, result=leaf)


def _forged_operation(part: OperationPart) -> OperationPart:
    roots = {"body_hash": _root(part.action), "receipts_root": _root(part.receipt)}
    identity = tuple(replace(proof, root=_root(proof.leaves[0])) for proof in part.identity)
    for proof in identity:
        chain, *others = proof.others
        roots["state_root"] = StateRoots(chain, proof.root, *others).root()
    return replace(part, block=_certified(part.block, **roots), identity=identity)


def _player() -> Attacker:
    return Attacker(played_game().chain_id, played_game().keys_of(1)[1])


def _proof_seeds() -> Iterator[bytes]:
    game = played_game()
    field = game.bets[-1].id
    operation = game.prover().prove_operation(BetId(1, 0))
    for proof in (game.prove(field), game.prove_roll(1), operation):
        yield _player().unsign(proof.removeprefix(MAGIC))


def _feed_proof(data: bytes, sandbox: Sandbox) -> bool:
    """Anyone can found a table and own all its validators, so they sign whatever is in `data`."""
    data = _player().sign(data)
    with suppress(Exception):  # The command gets a proof that cannot be repaired as it is.
        bundle = decode_as(data, Bundle)
        rolls, down = map(_forged_roll, bundle.rolls), map(_forged_game, bundle.down)
        bet = map(_forged_operation, bundle.bet)
        data = encode(replace(bundle, bet=tuple(bet), rolls=tuple(rolls), down=tuple(down)))
    (path := sandbox.directory / "proof").write_bytes(MAGIC + data)
    return _run_command("verify", path, "--data", sandbox.directory / "data") == 0


def _checkpoint_seeds() -> Iterator[bytes]:
    """Yield checkpoints at the table's start, in a roll, and in the second epoch."""
    game = played_game()
    table, blocks = game.signed_table, game.replay_blocks()
    start = CheckpointProof(table.descriptor, table.accepts, (), b"", b"", b"")
    closed = next(block for block in blocks if block.state.closed)
    items = next(block.body.system for block in blocks if block.state.rolls)
    snapshot = encode_snapshot(closed.state)
    rolling = replace(start, header=closed.final.header, snapshot=snapshot, settlements=items)
    last = own_checkpoint(table, game.replicas[1])
    assert last is not None
    yield from map(encode, (start, rolling, last.proof))


def _successor(checkpoint: Checkpoint) -> Table:
    """Return the table at which member 1 continues alone. Raises `RefutedError`."""
    earlier, (voter, player) = played_game().signed_table.descriptor, played_game().keys_of(1)
    draft = build_descriptor(
        earlier.name, bytes(16), earlier.members[1:2], earlier.params, stacks={player.public_key: 0}
    )
    descriptor, _ = checkpoint.successor(draft)
    chain_id = chain_id_of(descriptor)
    accept = encode(Accept(chain_id, prove_key(voter, player.public_key, chain_id)))
    accepts = (sign_envelope(player, Domain.ACCEPT, chain_id, accept),)
    return checkpoint.complete(Table(descriptor, accepts, ((),)))


def _feed_checkpoint(data: bytes, sandbox: Sandbox) -> bool:
    """Continue from any state that the validators sign: audit the new table, and start a node."""
    game = played_game()
    with suppress(Exception):  # The node gets a checkpoint that cannot be repaired as it is.
        proof = decode_as(data, CheckpointProof)
        root = decode_snapshot(proof.snapshot, game.context).root
        block = _certified(FinalHeader(proof.header, (), b""), state_root=root)
        if not proof.epochs:
            data = encode(replace(proof, header=block.header, certificate=block.certificate))
    try:
        table = _successor(verify_checkpoint(data, verify))
    except RefutedError:
        return False
    if table.validate():
        return False
    setup = replace(game.replicas[0].setup, chain_id=table.chain_id, start=table.start)
    Replica(setup).start(game.network.clock(0))
    data_dir = write_data_dir(sandbox.directory / "data", table)
    _run_command("status", "--roll", 1, "--data", data_dir)
    if _run_command("prove", "--roll", 1, "--data", data_dir, "--out", data_dir / "proof") == 0:
        assert _run_command("verify", data_dir / "proof", "--data", data_dir) == 0
    return _run_command("verify", "--data", data_dir) == 0


def _result_seeds() -> Iterator[bytes]:
    """Yield the result of a game that stopped during the roll, in this and another version."""
    game = played_game()
    block = next(block for block in game.replay_blocks() if block.state.closed)
    final = _certified(FinalHeader(block.final.header, (), b""))
    result = result_of(
        read_evidence(build_evidence(game.signed_table, block.state, final, ()), verify)
    )
    yield encode(result)
    yield encode(Result(replace(result.summary, rules_version=NEWEST_RULES + 1), b""))


def _feed_result(data: bytes, sandbox: Sandbox) -> bool:
    """Receive a result from a peer, whose validators sign any state, and show the standings."""
    game, data_dir = played_game(), DataDir(sandbox.directory)
    with suppress(Exception):  # The node gets a result that cannot be repaired as it is.
        evidence = decode_as(decode_as(data, Result).evidence, ResultEvidence)
        root = decode_snapshot(evidence.snapshot, game.context).root
        forged = replace(evidence, block=(_certified(evidence.block[0], state_root=root),))
        data = encode(result_of(read_evidence(encode(forged), verify)))
    write_config(data_dir, "Ann")
    identity = create_keys(data_dir.identity).identity.public_key
    store, group = ResultStore(data_dir.results, identity), game.signed_table.descriptor.group
    exchange = ResultExchange(store, group, identity, lambda _: NOTHING_RECOVERED)
    make_directory(data_dir.results)
    sandbox.run_async(partial(exchange.accept, bytes(32), game.chain_id, data))
    for held in store.all():
        store.decide(held.id.hex()[:ID_CHARS], counts=True)
        for options in ((), ("--json",), ("--csv",), ("--groups",), ("--results",)):
            assert _run_command("standings", "--data", data_dir.root, *options) == 0
    return bool(store.all())


class Recording(NamedTuple):
    command: Annotated[int, msgspec.Meta(ge=0, lt=len(LOG_COMMANDS))]
    segments: list[bytes]
    patches: Patches


def _bundle_seeds() -> Iterator[Recording]:
    game = played_game()
    starts = range(0, len(game.recording), SEGMENT_ENTRIES_MAX)
    parts = (game.recording[start : start + SEGMENT_ENTRIES_MAX] for start in starts)
    segments = [*map(msgpack.encode, parts), msgpack.encode([(RUN_REPORT, game.report)])]
    for command in range(len(LOG_COMMANDS)):
        yield Recording(command, segments, [(1, b"")])


def _feed_bundle(recording: Recording, sandbox: Sandbox) -> bool:
    paths = {"BUNDLE": sandbox.directory / "bundle.zip", "OUT": sandbox.directory / "out"}
    files = build_ring_files(recording.segments)
    members = ((f"0/{RING_DIR}/{name}", content) for name, content in files)
    _write_zip(paths["BUNDLE"], members, recording.patches)
    words = (*LOG_COMMANDS[recording.command].split(), "BUNDLE")
    return _run_command("log", *(paths.get(word, word) for word in words)) != EXIT_INCONCLUSIVE


StoreChanges: TypeAlias = list[tuple[int, bytes]]
"""Indices of records in the game's journal, and the encoded fields that replace theirs."""


def _store_seeds() -> Iterator[StoreChanges]:
    """Yield the last record of each type."""
    records = played_game().records
    for index in {type(record): index for index, record in enumerate(records)}.values():
        yield [(index, msgpack.encode(astuple(records[index])))]


def _feed_store(changes: StoreChanges, sandbox: Sandbox) -> bool:
    """Inspect someone else's data directory, whose store has valid checksums."""
    game, root = played_game(), sandbox.directory / "data"
    records = list(game.records)
    try:
        for index, fields in changes:
            kind = type(records[index])
            values = dict(zip(kind.__struct_fields__, msgpack.decode(fields), strict=True))
            records[index] = msgspec.convert(values, kind)
        game.write(root, records)
    except Exception:  # noqa: BLE001  (the store cannot hold these records)
        return False
    return not any([_run_command(*command.split(), "--data", root) for command in STORE_COMMANDS])  # noqa: C419  (runs all)


PROOFS = Target(bytes, _proof_seeds, _feed_proof, weight=2)
CHECKPOINTS = Target(bytes, _checkpoint_seeds, _feed_checkpoint)
RESULTS = Target(bytes, _result_seeds, _feed_result)
STORES = Target(StoreChanges, _store_seeds, _feed_store)
BUNDLES = Target(Recording, _bundle_seeds, _feed_bundle, weight=3)
