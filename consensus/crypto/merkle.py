"""Merkle trees over slots: one root, short proofs, dirty leaves only (PROTOCOL 4).

The shape is that of RFC 9162 section 2.1 (left subtree = the largest power of two), with this
project's hash: leaf and node digests have tags of their own, and the root binds the leaf count.
"""

from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256

from consensus.encoding import Digest, digest, domain

Row = Sequence[bytes]
"""What stands at one place in each of many trees."""

_LEAF, _NODE, _ROOT = domain("merkle/leaf"), domain("merkle/node"), domain("merkle/root")
EMPTY_ROOT = digest("merkle/root", bytes(8))
"""The root of no leaves."""


def leaf_digest(data: bytes) -> Digest:
    """Return the digest of one leaf's content."""
    return Digest(sha256(_LEAF + data).digest())


def _node(left: bytes, right: bytes) -> bytes:
    return sha256(_NODE + left + right).digest()


def _seal(count: int, top: bytes) -> Digest:
    return Digest(sha256(_ROOT + count.to_bytes(8, "big") + top).digest())


class MerkleTree:
    """Layers of digests, bottom first. It never changes, so states may share one."""

    __slots__ = ("_layers",)

    def __init__(self, leaves: Iterable[bytes] = ()) -> None:
        """Build the tree over leaf contents, in order."""
        self._layers = _layers_over(_leaf_row(leaves))

    def __len__(self) -> int:
        return len(self._layers[0])

    def changed(self, leaves: Mapping[int, bytes]) -> "MerkleTree":
        """Return a tree with these leaves at their places, of which new ones follow on the last.

        Unless it grows, only their paths are hashed.
        """
        twin: MerkleTree = MerkleTree.__new__(MerkleTree)
        below, places = self._layers[0].copy(), sorted(leaves)
        count = len(below)
        for at in places:
            if at < count:
                below[at] = sha256(_LEAF + leaves[at]).digest()
            else:
                assert at == len(below), f"leaf {at} behind {len(below)}"
                below.append(sha256(_LEAF + leaves[at]).digest())
        if len(below) > count:
            twin._layers = _layers_over(below)
            return twin
        twin._layers = [below]
        for layer in self._layers[1:]:
            above, parents, parent, last = layer.copy(), [], -1, len(below) - 1
            for at in places:
                if at >> 1 != parent:
                    parents.append(parent := at >> 1)
                    above[parent] = (
                        below[at]
                        if at | 1 > last
                        else sha256(_NODE + below[at & ~1] + below[at | 1]).digest()
                    )
            twin._layers.append(above)
            below, places = above, parents
        return twin

    def root(self) -> Digest:
        """Return the root."""
        layers = self._layers
        return _seal(len(layers[0]), layers[-1][0]) if layers[0] else EMPTY_ROOT

    def proof(self, index: int) -> tuple[Digest, ...]:
        """Return the siblings of leaf `index`, bottom first, for `verify_proof`."""
        assert 0 <= index < len(self), f"leaf {index} of {len(self)}"
        path: list[Digest] = []
        for layer in self._layers[:-1]:
            sibling = index ^ 1
            if sibling < len(layer):
                path.append(Digest(layer[sibling]))
            index >>= 1
        return tuple(path)


def _layers_over(below: list[bytes]) -> list[list[bytes]]:
    layers = [below]
    while len(below) > 1:
        above = [
            sha256(_NODE + below[at - 1] + below[at]).digest() for at in range(1, len(below), 2)
        ]
        if len(below) & 1:  # a lone last node moves up unchanged, as in RFC 9162
            above.append(below[-1])
        layers.append(below := above)
    return layers


def merkle_root(leaves: Sequence[bytes]) -> Digest:
    """Return the root over leaf contents."""
    return _seal(len(leaves), _layers_over(_leaf_row(leaves))[-1][0]) if leaves else EMPTY_ROOT


class MerkleBatch:
    """Trees of one size, hashed side by side: Python is slow between hashes, and does it in rows."""

    __slots__ = ("_layers",)

    def __init__(self, leaves: Iterable[Row]) -> None:
        """Build the trees over leaf contents, of which there is one at least: place by place."""
        layer: list[Row] = [_leaf_row(row) for row in leaves]
        self._layers = [layer]
        while len(layer) > 1:
            above: list[Row] = [
                _node_row(*layer[at : at + 2]) for at in range(0, len(layer) - 1, 2)
            ]
            layer = above + layer[2 * len(above) :]
            self._layers.append(layer)

    def roots(self) -> list[Digest]:
        """Return the root of every tree."""
        return _seal_row(len(self._layers[0]), self._layers[-1][0])

    def proofs(self, index: int) -> list[Row]:
        """Return the siblings of leaf `index` in every tree, bottom first, for `roots_above`."""
        siblings = []
        for layer in self._layers[:-1]:
            if index ^ 1 < len(layer):
                siblings.append(layer[index ^ 1])
            index >>= 1
        return siblings


def roots_above(count: int, index: int, leaves: Row, siblings: Iterable[Row]) -> list[Digest]:
    """Return the roots to which paths lead from leaf `index` in each of many trees of one size."""
    nodes: Row = _leaf_row(leaves)
    for is_left, row in zip(sides(count, index), siblings, strict=True):
        nodes = _node_row(row, nodes) if is_left else _node_row(nodes, row)
    return _seal_row(count, nodes)


def _leaf_row(row: Iterable[bytes]) -> list[bytes]:
    return [sha256(_LEAF + leaf).digest() for leaf in row]


def _node_row(left: Row, right: Row) -> list[bytes]:
    return [sha256(_NODE + one + other).digest() for one, other in zip(left, right, strict=True)]


def _seal_row(count: int, tops: Row) -> list[Digest]:
    return [_seal(count, top) for top in tops]


def sides(count: int, index: int) -> list[bool]:
    """Say of each sibling on the path of leaf `index` of `count` whether it stands on the left."""
    found = []
    while count > 1:
        if index ^ 1 < count:
            found.append(bool(index & 1))
        index >>= 1
        count = (count + 1) // 2
    return found


def verify_proof(root: bytes, count: int, index: int, leaf: bytes, path: Sequence[bytes]) -> bool:
    """Say whether `leaf` stands at `index` of the `count` leaves under `root`."""
    return root_above(count, index, leaf, path) == root


def root_above(count: int, index: int, leaf: bytes, path: Sequence[bytes]) -> Digest | None:
    """Return the root to which a path leads from `leaf` at `index` of `count`, None if to none."""
    if not 0 <= index < count:
        return None
    turns = sides(count, index)
    if len(turns) != len(path):
        return None
    node: bytes = leaf_digest(leaf)
    for is_left, sibling in zip(turns, path, strict=True):
        node = _node(sibling, node) if is_left else _node(node, sibling)
    return _seal(count, node)
