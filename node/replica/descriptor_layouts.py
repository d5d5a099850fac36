"""Decode records with a descriptor whose rules version this program lacks (PROTOCOL 9.5).

Only the commands that read stored evidence use this module. Everything that plays, or that counts a
result as verified, decodes a plain `Descriptor`, which admits only the known versions.
"""

from functools import cache
from typing import Annotated, Any, cast

import msgspec

from consensus.encoding import Bytes32, DecodeError, Record, Uint, decode_as
from node.game.versions import KNOWN_RULES, NEWEST_RULES, release_of
from node.replica.genesis import MEMBERS_MAX, Descriptor, Text
from node.replica.key_binding import BoundKeys

UNBOUND_RULES = 18
"""The rules version of release 0.5.0, the oldest one whose evidence can be read.

Its members have no key binding. Its descriptors and proofs otherwise have the layout of version 19.
"""


class LayoutError(DecodeError):
    """The data has a rules version whose layout this program cannot read. It may be intact."""

    def __init__(self, version: int) -> None:
        super().__init__(
            f"it has rules version {version}, which this version of BitCraps cannot read: "
            f"open it with {release_of(version)}"
        )
        self.version = version


class _UnboundMember(Record, frozen=True):
    identity: Bytes32
    consensus_key: Bytes32
    dealing_key: Bytes32
    nickname: Text

    @property
    def keys(self) -> BoundKeys:
        return BoundKeys(self.consensus_key, self.dealing_key)


def rules_version_in(data: bytes, *, index: int = 0, extra_items: int = 0) -> int:
    """Return the rules version of a record of any release, whose field `index` is a descriptor.

    Raises `DecodeError`. `extra_items` is as in `decode_as`.
    """
    match decode_as(data, list[Any], extra_items=extra_items)[index:]:
        case [[int(version), *_], *_] if version > 0:
            return version
        case _:
            raise DecodeError("it has no descriptor")


def decode_any_rules[R: Record](data: bytes, schema: type[R], *, extra_items: int = 0) -> R:
    """Like `decode_as`, but the record's field `descriptor` may have an unknown rules version.

    That descriptor encodes to its original bytes, and so keeps its chain id.

    Raises:
        LayoutError: The version is too old, or is newer and has another layout.
        DecodeError: The record is malformed.
    """
    try:
        return decode_as(data, schema, extra_items=extra_items)
    except DecodeError:
        index = schema.__struct_fields__.index("descriptor")
        version = rules_version_in(data, index=index, extra_items=extra_items)
        if version in KNOWN_RULES:
            raise
    if version != UNBOUND_RULES and version < NEWEST_RULES:
        raise LayoutError(version)
    layout = cast("type[R]", _layout(schema, is_unbound=version == UNBOUND_RULES))
    try:
        return decode_as(data, layout, extra_items=extra_items)
    except DecodeError:
        if version == UNBOUND_RULES:
            raise
        raise LayoutError(version) from None


@cache
def _layout(schema: type[Record], *, is_unbound: bool) -> type[msgspec.Struct]:
    """Return a subclass of `schema` whose descriptor has any version."""
    fields: list[tuple[str, Any]] = [("version", Uint)]
    if is_unbound:
        limits = msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)
        fields.append(("members", Annotated[tuple[_UnboundMember, ...], limits]))
    descriptor = msgspec.defstruct("Descriptor", fields, bases=(Descriptor,), frozen=True)
    return msgspec.defstruct(
        schema.__name__, [("descriptor", descriptor)], bases=(schema,), frozen=True
    )
