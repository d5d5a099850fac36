"""Tests that a Merkle root commits to each leaf, its index and the leaf count (PROTOCOL 4)."""

import pytest
from hypothesis import given, strategies as st

from consensus.crypto.merkle import EMPTY_ROOT, MerkleTree, merkle_root, verify_proof
from tests.work import count_lines


@pytest.mark.slow
@given(
    st.lists(st.binary(max_size=3), max_size=20),
    st.lists(st.dictionaries(st.integers(0, 30), st.binary(max_size=3)), max_size=6),
)
def test_updated_tree_has_the_same_root_as_a_tree_built_from_scratch(
    leaves: list[bytes], updates: list[dict[int, bytes]]
) -> None:
    tree = MerkleTree(leaves)
    for update in updates:
        old, old_root, changes = tree, merkle_root(leaves), {}
        for position, leaf in update.items():
            index = position % (len(leaves) + 1)
            leaves[index : index + 1] = [leaf]
            changes[index] = leaf
        tree = old.updated(dict(reversed(changes.items())))
        assert tree.root() == merkle_root(leaves)
        assert old.updated({}).root() == old_root
        for index, leaf in enumerate(leaves):
            assert verify_proof(tree.root(), len(leaves), index, leaf, tree.proof(index))


def test_appending_a_leaf_rehashes_only_its_path() -> None:
    small, large = MerkleTree([b""] * 2**5), MerkleTree([b""] * 2**10)
    small_lines = count_lines(lambda: small.updated({len(small): b"new"}))
    assert count_lines(lambda: large.updated({len(large): b"new"})) <= 2 * small_lines


@pytest.mark.parametrize("count", range(1, 18))
def test_merkle_proof_is_valid_only_for_its_leaf_index_and_leaf_count(count: int) -> None:
    leaves = [bytes((i,)) for i in range(count)]
    tree = MerkleTree(leaves)
    root = tree.root()
    for index, leaf in enumerate(leaves):
        path = tree.proof(index)
        assert verify_proof(root, count, index, leaf, path)
        assert not verify_proof(root, count, index, b"other", path)
        assert not verify_proof(root, count + 1, index, leaf, path)
        assert not verify_proof(root, count, (index + 1) % count, leaf, path) or count == 1
        assert not verify_proof(root, count, index, leaf, (*path, root))
        assert not verify_proof(root, count, count, leaf, path)
        if path:
            assert not verify_proof(root, count, index, leaf, path[:-1])


def test_empty_tree_and_tree_with_one_empty_leaf_have_different_roots() -> None:
    assert MerkleTree().root() == EMPTY_ROOT
    assert merkle_root([b""]) != EMPTY_ROOT
