"""When the signature of a failed move is voided, and how that is stored (PROTOCOL 15.6)."""

import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.encoding import digest, encode
from node.errors import OperatorError
from node.group.next_table.signatures import HEARD_MAX, Signatures
from node.group.next_table.states import Stopped, Syncing
from node.group.presence import VOIDED_MAX, Computer, Consent, Presence, Terms
from node.group.signature_store import FILE_BYTES_MAX, SignatureStore
from node.group.stored_tables import store_new_table
from node.replica.genesis import Descriptor, chain_id_of
from node.results.stored_games import delete_files
from node.storage.config import DataDir
from node.storage.store import STORE_FILE
from node.storage.table_file import Table
from tests.node.tables import make_table
from tests.stress.group_cluster import GroupNode, seated

OLD = make_table(7)[0]
KEYS = [member.identity for member in OLD.descriptor.members]
UNSIGNED = Signatures(identity=KEYS[0])


def successor(validators: Sequence[int], name: str = "first") -> Descriptor:
    return replace(OLD.descriptor, name=name, continues=OLD.chain_id, validators=(*validators,))


FIRST, SECOND = successor([0, 1]), successor([0, 1], "second")


def voiding(slot: int, *chain_ids: bytes) -> Presence:
    return Presence(Computer(OLD.descriptor.members[slot]), voided=chain_ids)


def ids(count: int, seed: int = 0) -> list[bytes]:
    return [digest("table", encode((seed, number))) for number in range(count)]


@pytest.mark.parametrize(
    ("validators", "is_voided"),
    [([0], True), ([0, 1], True), ([0, 1, 2], True), ([0, 1, 2, 3], False), ([1, 2], False)],
)
def test_second_move_voids_the_first_only_if_every_block_needs_the_vote(
    validators: list[int], is_voided: bool
) -> None:
    first = successor(validators)
    signed = UNSIGNED.sign(first)
    assert (signed.has_left, signed.has_given_up(first)) == (True, False)
    assert signed.sign(first) == signed
    again = signed.sign(SECOND)
    assert again.is_void(first) == again.has_given_up(first) == is_voided
    assert again.void_own().has_left != is_voided


def test_signature_of_a_stored_table_is_never_voided() -> None:
    left = UNSIGNED.sign(FIRST).leave().sign(SECOND).void_own()
    assert (left.has_left, left.is_void(FIRST)) == (True, False)


def test_only_a_needed_founder_can_void_a_table() -> None:
    four = successor(range(4))
    heard = UNSIGNED.hear([voiding(2, chain_id_of(FIRST), chain_id_of(four))])
    assert not heard.is_void(FIRST)
    assert not heard.is_void(four)
    assert heard.hear([voiding(1, chain_id_of(FIRST))]).is_void(FIRST)
    assert not UNSIGNED.hear([voiding(1, OLD.chain_id)]).is_void(OLD.descriptor)


def test_word_of_a_peer_does_not_free_a_signer() -> None:
    assert UNSIGNED.sign(FIRST).hear([voiding(1, chain_id_of(FIRST))]).has_left


def test_peer_can_neither_take_back_what_it_said_nor_cause_further_writes() -> None:
    full = UNSIGNED.hear([voiding(1, chain_id_of(FIRST)), voiding(1, *ids(VOIDED_MAX))])
    assert full.is_void(FIRST)
    assert full.hear([voiding(1), voiding(1, *ids(VOIDED_MAX, seed=1))]) == full


def test_flood_of_peers_fits_the_file_and_leaves_room_for_own_signatures() -> None:
    sender = OLD.descriptor.members[1]
    senders = (Computer(replace(sender, identity=key)) for key in ids(HEARD_MAX // VOIDED_MAX + 1))
    signatures = UNSIGNED.hear(Presence(each, voided=(*ids(VOIDED_MAX),)) for each in senders)
    moves = [successor([0, 1], f"move {number}") for number in range(VOIDED_MAX + 3)]
    for move in moves:
        signatures = signatures.sign(move)
    assert len(signatures.void) == HEARD_MAX + VOIDED_MAX
    assert len(encode(signatures.void)) <= FILE_BYTES_MAX
    assert all(map(signatures.has_given_up, moves[:-1]))


# The return to the old table.


def go_back(
    node: GroupNode, signatures: Signatures, *others: Presence, is_leaving: bool = False
) -> Signatures:
    now = node.situation
    table = replace(now.facts.table, present={each.sender.identity: each for each in others})
    state = Syncing(now.lobby.required_click) if is_leaving else Stopped()
    facts = replace(now.facts, role=table)
    return replace(now, state=state, facts=facts, signatures=signatures).signatures_after_release()


def at_old_table(count: int) -> tuple[GroupNode, Signatures, Descriptor, list[Presence]]:
    """Return a validator, its signature of a move, and the others, who are suspended."""
    node, *others = seated(*(f"player {number}" for number in range(count)))
    node.press_continue()
    old = node.situation.facts.table.table.descriptor
    voters = (old.members.index(each.own.member) for each in (node, others[0]))
    descriptor = replace(old, continues=node.chain_id, validators=tuple(sorted(voters)))
    presences = [Presence(each.own, node.chain_id, is_suspended=1) for each in others]
    return node, Signatures(identity=node.identity).sign(descriptor), descriptor, presences


@pytest.mark.parametrize(("validators", "needed"), [(2, 1), (3, 2), (4, 2), (7, 4)])
def test_signer_voids_once_it_completes_a_quorum(validators: int, needed: int) -> None:
    node, signed, descriptor, others = at_old_table(validators)
    host, *rest = others[:needed]
    back = go_back(node, signed, host, *rest)
    assert (back.has_left, back.is_void(descriptor)) == (False, True)
    drafting = Consent(Terms("", b""), bytes(16), draft=(descriptor,))
    for away in replace(host, consent=(drafting,)), replace(host, chain_id=bytes(32)):
        assert go_back(node, signed, away, *rest) == signed
    assert go_back(node, signed, host, *rest, is_leaving=True) == signed


@pytest.mark.parametrize(("validators", "may_vote"), [(3, False), (4, True)])
def test_bound_signer_returns_only_to_a_quorum_that_votes_without_it(
    validators: int, may_vote: bool
) -> None:
    node, signed, _, others = at_old_table(validators)
    assert go_back(node, signed.leave(), *others).has_left
    voting = (replace(each, is_suspended=0) for each in others)
    assert go_back(node, signed.leave(), *voting).has_left != may_vote


# The files.


def load(data_dir: DataDir) -> SignatureStore:
    return SignatureStore(data_dir, OLD, KEYS[0])


def store_first(data_dir: DataDir) -> None:
    store_new_table(data_dir, Table(FIRST, OLD.accepts, OLD.addresses))


@pytest.fixture
def signer(tmp_path: Path) -> DataDir:
    """The data directory of a node that has signed `FIRST`."""
    store_new_table(data_dir := DataDir(tmp_path / "signer"), OLD)
    load(data_dir).set(UNSIGNED.sign(FIRST))
    return data_dir


def test_every_state_survives_a_restart(signer: DataDir) -> None:
    signed = load(signer).value
    assert signed == UNSIGNED.sign(FIRST)
    second = signed.sign(SECOND)
    for state in second, second.void_own(), second.leave(), second.leave().sign(FIRST):
        load(signer).set(state)
        assert load(signer).value == state


@pytest.mark.parametrize("failing", ["write_atomic", "write_file"])
def test_crash_between_the_writes_leaves_the_node_silent_and_able_to_void(
    signer: DataDir, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    def crash(*_: object, **__: object) -> None:
        raise OperatorError("the battery is empty")

    monkeypatch.setattr(f"node.group.signature_store.{failing}", crash)
    store = load(signer)
    with pytest.raises(OperatorError, match="battery"):
        store.set(store.value.sign(SECOND))
    loaded = load(signer).value
    assert (loaded.has_left, loaded.is_void(FIRST)) == (True, failing == "write_file")
    assert loaded.void_own() == UNSIGNED.sign(FIRST).void_own()


@pytest.mark.parametrize("is_deleted", [False, True])
def test_node_that_has_run_the_signed_table_is_bound(signer: DataDir, is_deleted: bool) -> None:
    store_first(signer)
    (signer.table_dir(chain_id_of(FIRST)).root / STORE_FILE).touch()
    if is_deleted:
        delete_files(signer, chain_id_of(FIRST))
    assert load(signer).value == UNSIGNED.leave()


def test_store_that_a_crash_has_interrupted_is_undone(signer: DataDir) -> None:
    store_first(signer)
    signer.make_current(OLD.chain_id)
    assert load(signer).value == UNSIGNED.sign(FIRST)
    assert signer.tables() == [signer.table_dir(OLD.chain_id)]


def test_restored_backup_neither_voids_nor_joins_the_signed_table(
    signer: DataDir, tmp_path: Path
) -> None:
    restored = load(DataDir(shutil.copytree(signer.root, tmp_path / "backup"))).value
    assert restored == UNSIGNED.leave()
    assert restored.has_given_up(FIRST)


def test_void_signatures_outlast_their_table_and_damage_stops_no_node(signer: DataDir) -> None:
    load(signer).set(UNSIGNED.sign(FIRST).void_own())
    delete_files(signer, OLD.chain_id)
    assert load(signer).value.is_void(FIRST)
    signer.table_dir(OLD.chain_id).void_signatures.write_bytes(b"damaged")
    assert load(signer).value.has_given_up(FIRST)
