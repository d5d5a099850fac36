"""The presence message, in which a node tells a peer its state in a group (PROTOCOL 15.2).

It is the only message for joining and founding tables. A node sends its presence when a link opens,
and again whenever it changes. Each presence replaces the previous one, and counts only while its
link is open. An optional field is a tuple with at most one item.
"""

from functools import lru_cache
from typing import Annotated, TypeAlias

from msgspec import Meta

from consensus.encoding import (
    DIGEST_BYTES,
    Bytes32,
    DecodeError,
    Record,
    Uint,
    decode_as,
    digest,
    encode,
)
from node.game.options import Bit
from node.game.params import (
    BARRED_MAX,
    GUESTS_MAX,
    PEOPLE_MAX,
    PLAYERS_MAX,
    RULES_BYTES_MAX,
    BarredId,
    Chips,
)
from node.group.roster import REMOVED_MAX, Entry
from node.network.address_book import AddressEntry
from node.network.frames import ServiceFrame
from node.replica.genesis import (
    ACCEPT_BYTES_MAX,
    MEMBERS_MAX,
    SECRET_BYTES,
    Addresses,
    Bytes16,
    Descriptor,
    MemberKeys,
    ParamsBytes,
    Text,
    validate_members,
)
from node.replica.membership import JOIN_BYTES_MAX
from node.replica.names import validate_name
from node.storage.table_file import SignedTable, validate_addresses
from node.views.lobby import AddressState
from transport.link import NO_CHAIN

PRESENCE_BYTES_MAX = 768 << 10
"""Size limit of a peer's status message (`Presence`).

It has room for the lobby of a full hall. Only the list of a table's members can be larger. That
list comes from a peer to which this node is sending a join request, so the limit does not apply to
such a peer.
"""
FORWARDED_MAX = 16
"""The most join requests that a node forwards to the other members of its table at a time.

Further requests are forwarded as earlier ones leave the node's queue.
"""
CHUNK_BYTES = 128 << 10
"""The bytes of a checkpoint that one presence carries. A party's checkpoint needs only one."""
DECLINED_MAX = 64
LEFT_OUT_MAX = 64
VOIDED_MAX = 32
"""The most void signatures that a computer announces in one game. Each has taken a click."""
REFUSAL_CHARS_MAX = 200
DECISIONS_MAX = 256
"""The most decisions that a cluster shares. An older one lasts at the nodes that have heard it."""
SHARED_ADDRESSES_MAX = 32
"""The most addresses, and names for each, that a node shows to the rest of its cluster."""

_OPTIONAL, _PER_FOUNDER = Meta(max_length=1), Meta(max_length=MEMBERS_MAX)


class Terms(Record, frozen=True):
    """The name and rules to which players agree when they found a table.

    The fields have the same meaning as in `Descriptor`, the table's genesis record.

    `params` omits the list of keys that may never join, because that depends on the founders.
    """

    name: Text
    params: ParamsBytes
    keeps_stacks: Bit = 0
    continues: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = b""

    @property
    def id(self) -> str:
        """A hash of the terms. A client passes it to agree to exactly these terms."""
        return digest("terms", encode(self)).hex()


class Computer(Record, frozen=True):
    """A node as it introduces itself to its peers, for example to found a table with them.

    `member` has its nickname and its initial public keys, before any key rotation. `votes` is 1 if
    the node wants to be a validator.
    """

    member: MemberKeys
    addresses: Addresses = ()
    votes: Bit = 1

    @property
    def identity(self) -> bytes:
        """The node's identity key."""
        return self.member.identity


class Consent(Record, frozen=True):
    """Tells peers that the sender's player has agreed to start a table.

    Attributes:
        terms: The table's name and rules, as the player agreed to them.
        nonce: A random number that the table's descriptor must contain, which rules out replays.
        is_proposal: 1 if the player chose the terms, 0 if the player agreed to an offer.
        left_out: The identity keys of the computers that the player does not wait for.
        draft: If the sender hosts, the descriptor that it asks the others to sign.
        accept: The sender's signature of the descriptor that its host proposes, or empty.
    """

    terms: Terms
    nonce: Bytes16
    is_proposal: Bit = 0
    left_out: Annotated[tuple[Bytes32, ...], Meta(max_length=LEFT_OUT_MAX)] = ()
    draft: Annotated[tuple[Descriptor, ...], _OPTIONAL] = ()
    accept: Annotated[bytes, Meta(max_length=ACCEPT_BYTES_MAX)] = b""


class LobbyDescription(Record, frozen=True):
    """The lobby of a new table, as its host shows it to the computers in it.

    Attributes:
        terms: The proposed name and rules of the table, and whether stacks carry over.
        seats: The number of computers with which the game starts by itself.
        computers: The computers, including the host.
        stacks: The opening stack of each of `computers`.
        people: The names of the computers and of the phones, in order of arrival.
        barred: The ids of the keys that may not join, because the player of one of `computers` has
            removed them from the group.
        phones: The phones, so that each player can see which of them are new.
    """

    terms: Terms
    seats: Annotated[int, Meta(ge=1, le=MEMBERS_MAX)]
    computers: Annotated[tuple[Computer, ...], _PER_FOUNDER]
    stacks: Annotated[tuple[Chips, ...], _PER_FOUNDER]
    people: Annotated[tuple[Text, ...], Meta(min_length=1, max_length=PEOPLE_MAX)]
    barred: Annotated[tuple[BarredId, ...], Meta(max_length=BARRED_MAX)] = ()
    phones: Annotated[tuple[Entry, ...], Meta(max_length=GUESTS_MAX)] = ()


class SignedRequest(Record, frozen=True):
    """A signed request to join (`Join`), as one node passes it to another.

    `is_invited` is 1 if the node that passes it on knows the applicant or has invited them.
    """

    envelope: Annotated[bytes, Meta(max_length=JOIN_BYTES_MAX)]
    is_invited: Bit = 0


class Answer(Record, frozen=True):
    """A node's reply to a join request: how far its approval has come, or why it is refused.

    The request has `approvals` of the `needed` approvals by validators. `refusal` is worded for the
    applicant to read. `members` lists the table's members in slot order, and is sent only once the
    applicant is a member. With `code` and its values `name` and `count`, the applicant can show the
    refusal in its player's language. Without a refusal, `code` can say why the applicant waits.

    `game` is the table's choice of a game from a package. The request is then ignored until the
    applicant confirms with `Presence.has_game` that it can play that game.
    """

    approvals: Uint = 0
    needed: Uint = 0
    refusal: Annotated[str, Meta(max_length=REFUSAL_CHARS_MAX)] = ""
    members: Annotated[tuple[AddressEntry, ...], Meta(max_length=PLAYERS_MAX)] = ()
    code: Annotated[str, Meta(max_length=REFUSAL_CHARS_MAX)] = ""
    name: Annotated[tuple[Text, ...], _OPTIONAL] = ()
    count: Uint = 0
    game: Annotated[bytes, Meta(max_length=RULES_BYTES_MAX)] = b""


class Fetch(Record, frozen=True):
    """A request for the part of a checkpoint that starts at `offset`.

    `id` is that of the checkpoint that the recipient reports, or of the table that starts from it.
    """

    id: Annotated[bytes, Meta(max_length=DIGEST_BYTES)]
    offset: Uint


class Chunk(Record, frozen=True):
    """The reply to `request`. The last part of a checkpoint is shorter than `CHUNK_BYTES`."""

    request: Fetch
    data: Annotated[bytes, Meta(max_length=CHUNK_BYTES)]


class PublicLink(Record, frozen=True, tag=0):
    """The secret in the phones' link at the public address `url`."""

    url: str
    code: Bytes16


class NextTerms(Record, frozen=True, tag=1):
    """The terms of a cluster's further games."""

    terms: Terms


class Removal(Record, frozen=True, tag=2):
    """Whether a device is removed from the group."""

    entry: Entry
    is_removed: Bit


class AddressRule(Record, frozen=True, tag=3):
    """What the phones of an address get."""

    address: str
    state: AddressState


Choice: TypeAlias = PublicLink | NextTerms | Removal | AddressRule


class Decision(Record, frozen=True):
    """What a cluster's operator has chosen at one of its nodes, and at which wall clock time."""

    time_ms: Uint
    choice: Choice


class SharedAddress(Record, frozen=True):
    """An address from which phones have joined at the sender. `AddressView` has the same fields."""

    address: str
    names: Annotated[tuple[Text, ...], Meta(max_length=SHARED_ADDRESSES_MAX)]
    keys: Uint
    is_asking: Bit


class ClusterStatus(Record, frozen=True):
    """What a node tells the other nodes of its cluster (PROTOCOL 15.9).

    Attributes:
        proof: Shows that the sender is enrolled. The other fields are empty unless the recipient
            has shown that too.
        decisions: All that the sender knows.
        addresses: Those of the sender's phones that the operator should see.
        has_player: 1 if a player of the sender's game is connected to it.
        starts_in: The seconds until the sender agrees to the next game, once it counts down.
    """

    proof: Bytes32
    decisions: Annotated[tuple[Decision, ...], Meta(max_length=DECISIONS_MAX)] = ()
    addresses: Annotated[tuple[SharedAddress, ...], Meta(max_length=SHARED_ADDRESSES_MAX)] = ()
    has_player: Bit = 0
    starts_in: Annotated[tuple[Uint, ...], _OPTIONAL] = ()


class Presence(Record, frozen=True):
    """The status message that a node sends to one peer: its table, lobby and join requests.

    Attributes:
        sender: The node.
        chain_id: The id of its table, or `NO_CHAIN`.
        table: That table's signed descriptor, unless the recipient is at that table.
        online: The names of the computers that are online at the sender's table. It is empty
            unless the recipient is at another table, and the sender's table can play or is waiting
            for the recipient in order to start.
        dealers: For a recipient at another table, the names of the validators of `table`.
        is_suspended: 1 if the node has stopped voting, for a move or the removal of a validator.
        removed: The key ids of the devices that the sender's player has removed from the group.
        hosted: The lobby that the sender hosts, if any.
        consent: Its player's agreement to start a new table, if any.
        requests: Join requests. To a member of its table, the sender forwards those that it has
            received. To the computers in its full lobby, it forwards those of the latecomers. To
            any other node, it sends only its own.
        secret: With the sender's own request, the secret from the recipient's invite, or empty.
        declined: The ids of the pending requests that its player has declined.
        answer: The answer to the recipient's request.
        serial: Grows with each such message on a link, so that the recipient can tell the newest.
            They can arrive out of order, because a slow link sends small frames first.
        sees_copy: 1 if two programs use the recipient's identity key on their links to the node.
        removals: How many guests its table has removed, as far as the node knows.
        wants_hall: 1 if a phone waits at the node because the table is not a hall.
        checkpoint: The id of the node's newest checkpoint, once all founders have clicked Continue.
        fetch: The part of a checkpoint that the node wants from the recipient.
        chunk: The reply to the recipient's `fetch`.
        is_finished: For a recipient at another table, 1 if the game of `table` is over.
        joins: The id of the table whose offer the node's player has accepted, or empty.
        welcomes: 1 if the recipient joins the node's table, and nobody moves the other way.
        cluster: Present if the node has a cluster secret.
        voided: The ids of the tables of its game whose signatures the node has voided.
        has_admitted: For a recipient at another table, 1 if it is a member of `table`.
        at_results: If the game of `table` is over and the recipient is on the sender's roster, the
            names of the sender and of the computers that are linked to it there.
        awaits: The id of another game's finished table whose next game the node could found.
        has_game: With its own request, the `game_digest` of an `Answer.game` that the sender has.
    """

    sender: Computer
    chain_id: Bytes32 = NO_CHAIN
    table: Annotated[tuple[SignedTable, ...], _OPTIONAL] = ()
    online: Annotated[tuple[Text, ...], _PER_FOUNDER] = ()
    dealers: Annotated[tuple[Text, ...], _PER_FOUNDER] = ()
    is_suspended: Bit = 0
    removed: Annotated[tuple[BarredId, ...], Meta(max_length=REMOVED_MAX)] = ()
    hosted: Annotated[tuple[LobbyDescription, ...], _OPTIONAL] = ()
    consent: Annotated[tuple[Consent, ...], _OPTIONAL] = ()
    requests: Annotated[tuple[SignedRequest, ...], Meta(max_length=FORWARDED_MAX)] = ()
    secret: Annotated[bytes, Meta(max_length=SECRET_BYTES)] = b""
    declined: Annotated[tuple[Bytes32, ...], Meta(max_length=DECLINED_MAX)] = ()
    answer: Annotated[tuple[Answer, ...], _OPTIONAL] = ()
    serial: Uint = 0
    sees_copy: Bit = 0
    removals: Uint = 0
    wants_hall: Bit = 0
    checkpoint: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = b""
    fetch: Annotated[tuple[Fetch, ...], _OPTIONAL] = ()
    chunk: Annotated[tuple[Chunk, ...], _OPTIONAL] = ()
    is_finished: Bit = 0
    joins: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = b""
    welcomes: Bit = 0
    cluster: Annotated[tuple[ClusterStatus, ...], _OPTIONAL] = ()
    voided: Annotated[tuple[Bytes32, ...], Meta(max_length=VOIDED_MAX)] = ()
    has_admitted: Bit = 0
    at_results: Annotated[tuple[Text, ...], _PER_FOUNDER] = ()
    awaits: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = b""
    has_game: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = b""


def game_digest(choice: bytes) -> bytes:
    """Return the value of `Presence.has_game` for the value of `GameParams.rules`."""
    return digest("game", choice)


def presence_frame(presence: Presence) -> bytes:
    """Encode the status message that a node sends to the others in its group as a link frame."""
    return bytes((ServiceFrame.PRESENCE,)) + encode(presence)


def parse_presence(frame: bytes, sender: bytes) -> Presence:
    """Decode the status message in a frame, and validate every name in it that may be displayed.

    `sender` is the identity key of the peer from which the frame came.

    Raises:
        DecodeError: The frame is malformed, or claims to come from another key.
    """
    presence = decode_as(frame[1:], Presence)
    if presence.sender.identity != sender:
        raise DecodeError("the presence is that of another node")
    computers, names = [presence.sender], [*presence.online, *presence.dealers]
    names += presence.at_results
    names += (name for answer in presence.answer for name in answer.name)
    for lobby in presence.hosted:
        computers += lobby.computers
        names += (lobby.terms.name, *lobby.people, *(phone.name for phone in lobby.phones))
        if len(lobby.stacks) != len(lobby.computers):
            raise DecodeError(f"{len(lobby.stacks)} stacks for {len(lobby.computers)} computers")
    problems = (*map(_validate_computer, computers), *(validate_name("name", n) for n in names))
    if problem := next(filter(None, problems), None):
        raise DecodeError(problem)
    return presence


@lru_cache(maxsize=16 * MEMBERS_MAX)
def _validate_computer(computer: Computer) -> str | None:
    return validate_members((computer.member,)) or validate_addresses(computer.addresses)
