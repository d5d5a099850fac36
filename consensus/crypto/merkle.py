"""Merkle trees with inclusion proofs and incremental updates (PROTOCOL 4).

The tree shape follows RFC 9162 section 2.1: the left subtree holds the largest power of two. The
hashing differs: leaves, inner nodes and roots have separate domain tags, and the root commits to
the number of leaves.
"""

from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256

from consensus.encoding import Digest, digest, domain_prefix

Row = Sequence[bytes]
"""The values at one position in each tree of a `MerkleBatch`."""

_LEAF = domain_prefix("merkle/leaf")
_NODE = domain_prefix("merkle/node")
_ROOT = domain_prefix("merkle/root")
EMPTY_ROOT = digest("merkle/root", bytes(8))
"""Root of a tree without leaves."""


def leaf_digest(data: bytes) -> Digest:
    """Return the Merkle leaf hash of `data`."""
    return Digest(sha256(_LEAF + data).digest())


def _node(left: bytes, right: bytes) -> bytes:
    return sha256(_NODE + left + right).digest()


def _root_digest(count: int, top: bytes) -> Digest:
    return Digest(sha256(_ROOT + count.to_bytes(8, "big") + top).digest())


class MerkleTree:
    """An immutable Merkle tree, stored as layers of hashes. Several states can share one."""

    __slots__ = ("_layers",)

    def __init__(self, leaves: Iterable[bytes] = ()) -> None:
        """Build the tree over the leaf contents in order."""
        self._layers = _build_layers(_leaf_row(leaves))

    def __len__(self) -> int:
        return len(self._layers[0])

    def updated(self, leaves: Mapping[int, bytes]) -> MerkleTree:
        """Return a copy of the tree with the given leaves replaced or appended.

        `leaves` maps a leaf index to its new content. Appended leaves must not leave a gap. Only
        the paths of these leaves are rehashed.
        """
        tree: MerkleTree = MerkleTree.__new__(MerkleTree)
        below, changed = self._layers[0].copy(), sorted(leaves)
        for index in changed:
            if index < len(below):
                below[index] = leaf_digest(leaves[index])
            else:
                assert index == len(below), (
                    f"leaf {index} would leave a gap after {len(below)} leaves"
                )
                below.append(leaf_digest(leaves[index]))
        tree._layers = [below]
        old_layers = iter(self._layers[1:])
        while (count := len(below)) > 1:
            above = next(old_layers, []).copy()
            above += [b""] * ((count + 1) // 2 - len(above))  # for the parents of appended nodes
            changed = sorted({index // 2 for index in changed})
            for parent in changed:
                left, right = 2 * parent, 2 * parent + 1
                above[parent] = _node(below[left], below[right]) if right < count else below[left]
            tree._layers.append(below := above)
        return tree

    def root(self) -> Digest:
        """Return the Merkle root."""
        layers = self._layers
        return _root_digest(len(layers[0]), layers[-1][0]) if layers[0] else EMPTY_ROOT

    def proof(self, index: int) -> tuple[Digest, ...]:
        """Return the inclusion proof of leaf `index`: its sibling hashes, bottom first."""
        assert 0 <= index < len(self), f"leaf {index} of {len(self)}"
        path: list[Digest] = []
        for layer in self._layers[:-1]:
            sibling = index ^ 1
            if sibling < len(layer):
                path.append(Digest(layer[sibling]))
            index >>= 1
        return tuple(path)


def _build_layers(below: list[bytes]) -> list[list[bytes]]:
    layers = [below]
    while len(below) > 1:
        above = list(map(_node, below[::2], below[1::2], strict=False))
        if len(below) & 1:  # an unpaired last node moves up unchanged, as in RFC 9162
            above.append(below[-1])
        layers.append(below := above)
    return layers


def merkle_root(leaves: Sequence[bytes]) -> Digest:
    """Return the Merkle root over the leaf contents."""
    return MerkleTree(leaves).root()


class MerkleBatch:
    """Many Merkle trees of equal size, built together.

    Hashing one position of all trees in a single comprehension reduces interpreter overhead.
    """

    __slots__ = ("_layers",)

    def __init__(self, leaves: Iterable[Row]) -> None:
        """Build the trees from one row per leaf position. There must be at least one row."""
        layer: list[Row] = [_leaf_row(row) for row in leaves]
        self._layers = [layer]
        while len(layer) > 1:
            above: list[Row] = [
                _node_row(*layer[position : position + 2])
                for position in range(0, len(layer) - 1, 2)
            ]
            layer = above + layer[2 * len(above) :]
            self._layers.append(layer)

    def roots(self) -> list[Digest]:
        """Return the root of each tree."""
        return _root_row(len(self._layers[0]), self._layers[-1][0])

    def proofs(self, index: int) -> list[Row]:
        """Return the Merkle proofs of leaf `index` in all trees of the batch.

        The result has one row per tree level, and a row has one sibling hash per tree.
        """
        siblings = []
        for layer in self._layers[:-1]:
            if index ^ 1 < len(layer):
                siblings.append(layer[index ^ 1])
            index >>= 1
        return siblings


def roots_from_proofs(count: int, index: int, leaves: Row, siblings: Iterable[Row]) -> list[Digest]:
    """Return the root that each inclusion proof yields, for many trees of `count` leaves.

    `leaves` holds leaf `index` of each tree. `siblings` has the form that `MerkleBatch.proofs`
    returns.
    """
    nodes: Row = _leaf_row(leaves)
    for is_left, row in zip(sibling_sides(count, index), siblings, strict=True):
        nodes = _node_row(row, nodes) if is_left else _node_row(nodes, row)
    return _root_row(count, nodes)


def _leaf_row(row: Iterable[bytes]) -> list[bytes]:
    return [sha256(_LEAF + leaf).digest() for leaf in row]


def _node_row(left: Row, right: Row) -> list[bytes]:
    return [_node(*pair) for pair in zip(left, right, strict=True)]


def _root_row(count: int, tops: Row) -> list[Digest]:
    return [_root_digest(count, top) for top in tops]


def sibling_sides(count: int, index: int) -> list[bool]:
    """For each sibling on the path of leaf `index`, return True if it is the left child."""
    is_left = []
    while count > 1:
        if index ^ 1 < count:
            is_left.append(bool(index & 1))
        index >>= 1
        count = (count + 1) // 2
    return is_left


def verify_proof(root: bytes, count: int, index: int, leaf: bytes, path: Sequence[bytes]) -> bool:
    """Return True if `path` proves that `leaf` is leaf `index` of `count` under `root`."""
    return root_from_proof(count, index, leaf, path) == root


def root_from_proof(count: int, index: int, leaf: bytes, path: Sequence[bytes]) -> Digest | None:
    """Return the root that an inclusion proof yields, or None if the proof is malformed."""
    if not 0 <= index < count:
        return None
    sides = sibling_sides(count, index)
    if len(sides) != len(path):
        return None
    node: bytes = leaf_digest(leaf)
    for is_left, sibling in zip(sides, path, strict=True):
        node = _node(sibling, node) if is_left else _node(node, sibling)
    return _root_digest(count, node)
