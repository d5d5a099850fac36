"""Which of the group's other tables a node offers to its player (PROTOCOL 15.5).

The player may move to another table of the same game if `branches` allows that, and to the group's
lobby. If the node cannot play with other computers at its own table, the player may also follow the
group to another game. `OfferKind` lists the ways.
"""

from collections.abc import Iterable, Mapping
from typing import Self

import msgspec
from msgspec.structs import replace

from consensus.encoding import digest, encode
from node.group.next_table.branches import Branch, Meeting
from node.group.next_table.facts import Facts, MissedResult, OtherLobby, OtherTable
from node.group.next_table.lobby import has_founded_without
from node.group.next_table.signatures import Signatures
from node.group.presence import Computer
from node.group.roster import Entry
from node.results.report import ID_CHARS
from node.storage.table_file import Table
from node.texts import Text, Wording
from node.views.next_game import OfferKind, OfferView, ending_texts
from node.views.wording import as_sentence

FAILED_OFFER_MS = 30_000
"""How long a peer's table is not offered to the player after an attempt to join it has failed.

Otherwise `continue` would keep trying to join that table instead of starting a new one.
"""
DECLINED_OFFER_MS = 300_000
"""How long a peer's table is not offered to the player again after they have declined to join it.

That is long enough to agree on a next game without that peer.
"""
GONE_AHEAD_MS = 45_000
"""How long a node still lists the computers that have founded a full table without it.

They have no link to it until their table is offered. The remaining computers would otherwise found
a second table if their players clicked in that time.
"""


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """A table or a lobby that the player can move to.

    Attributes:
        inviter: The identity key of a computer at that table.
        chain_id: The id of the table. For a lobby, it is the identity key of the host.
        meeting: How the table relates to the node's own, or None if it has another game.
        result: The id of the result of the node's own game that the move confirms, or empty.
        destination: The lobby, or the table that an offer of the kind `stored` reopens.
    """

    inviter: bytes
    chain_id: bytes
    view: OfferView
    meeting: Meeting | None = None
    result: bytes = b""
    destination: OtherLobby | Table | None = None

    @property
    def kind(self) -> OfferKind:
        """What accepting the offer does."""
        return self.view.kind

    @property
    def id(self) -> bytes:
        """A hash of what the player agrees to. It is the same for every inviter."""
        terms = tuple(map(str, self.view.terms))
        return digest("offer", encode((self.chain_id, self.kind, self.result, terms)))

    @property
    def is_rival(self) -> bool:
        """True if the table is a branch of this game whose computers could come to the node's."""
        return self.meeting is not None and not self.meeting.is_return

    @property
    def replaces_own_table(self) -> bool:
        """True if joining means that the node's own game counts at another table from now on."""
        return self.meeting is not None or bool(self.result)


class Offers(msgspec.Struct, frozen=True, kw_only=True):
    """The other tables that matter to the player.

    Attributes:
        open: Those that the player can move to, the best first.
        declined: The names of the players whose tables are not offered, because of a Cancel.
        rivals: The names of the players at competing branches of this game that are not offered.
        gathered: The computers at another game's finished table with which the next game is
            founded. Their offers need no click, or have had it.
        awaits: The value for `Presence.awaits`.
    """

    open: tuple[Offer, ...] = ()
    declined: tuple[str, ...] = ()
    rivals: tuple[str, ...] = ()
    gathered: tuple[Offer, ...] = ()
    awaits: bytes = b""

    def include(self, chosen: Offer) -> bool:
        """Return True if the inviter still offers a table, and it discards no more than before."""
        return any(
            (offer.inviter, offer.chain_id) == (chosen.inviter, chosen.chain_id)
            and offer.kind == chosen.kind
            and (offer.meeting is None or offer.view.discards <= chosen.view.discards)
            for offer in self.open
        )


class OfferMemory(msgspec.Struct, frozen=True, kw_only=True):
    """What a node remembers of earlier offers. Each mapping is by a peer's identity key.

    Attributes:
        declined_until_ms: Until when the player does not want to be offered the peer's table.
        failed_until_ms: Until when the peer's table is not offered, because joining it has failed.
        failure: A sentence on the last such failure, or "".
        asked_ms: When the node last asked the peer for a seat.
        bound_for: The table that the peer is joining. A moving computer has no link for a while.
        gone_ahead: The members that have founded a full table, each with the time that it was last
            heard at this one.
        awaited: The id of the finished table whose next game the player has chosen to join.
    """

    declined_until_ms: Mapping[bytes, int] = {}
    failed_until_ms: Mapping[bytes, int] = {}
    failure: Wording = ""
    asked_ms: Mapping[bytes, int] = {}
    bound_for: Mapping[bytes, bytes] = {}
    gone_ahead: Mapping[bytes, tuple[Computer, int]] = {}
    awaited: bytes = b""

    def declining(self, offers: Offers, now_ms: int) -> Self:
        """Return the memory after the player has said no to `offers`."""
        declined = {o.inviter: now_ms + DECLINED_OFFER_MS for o in (*offers.open, *offers.gathered)}
        until_ms = {**self.declined_until_ms, **declined}
        return replace(self, declined_until_ms=until_ms, failure="", awaited=b"")

    def reconsidering(self) -> Self:
        """Return the memory without the player's declines."""
        return replace(self, declined_until_ms={})

    def asking(self, offer: Offer, now_ms: int) -> Self:
        """Return the memory once the node has accepted `offer`."""
        return replace(self, asked_ms={**self.asked_ms, offer.inviter: now_ms})

    def failing(self, offer: Offer, reason: Wording, now_ms: int) -> Self:
        """Return the memory after an attempt to join the table of `offer` has failed."""
        failed = {**self.failed_until_ms, offer.inviter: now_ms + FAILED_OFFER_MS}
        detail = as_sentence(reason) if isinstance(reason, str) else reason
        failure = Text("rejoin_failed", {"detail": detail})
        return replace(self, failed_until_ms=failed, failure=failure)

    def recent_failure(self, now_ms: int) -> Wording:
        """Return `failure` for as long as a table is not offered because of one, and then ""."""
        return self.failure if any(now_ms < ms for ms in self.failed_until_ms.values()) else ""

    def hearing(self, facts: Facts, *, is_joining: bool) -> Self:
        """Return the memory with the tables that the peers say they are joining.

        A node that `is_joining` another table itself turns away those that come to its own.
        """
        bound_for, own = dict(self.bound_for), facts.table.table.chain_id
        for identity, presence in facts.heard.items():
            is_turned_away = is_joining and presence.joins == own
            if presence.joins and not is_turned_away and facts.known_name(identity):
                bound_for[identity] = presence.joins
            elif bound_for.get(identity) != presence.chain_id:
                bound_for.pop(identity, None)
        gone_ahead = {
            identity: (computer, heard_ms)
            for identity, (computer, heard_ms) in self.gone_ahead.items()
            if facts.now_ms < heard_ms + GONE_AHEAD_MS and facts.known_name(identity)
        }
        descriptor = facts.table.table.descriptor
        for identity, presence in facts.table.present.items():
            # A member that has not yet seen this node's admission still offers it this very table.
            is_here = any(each.descriptor == descriptor for each in presence.table)
            if not is_here and has_founded_without(presence, facts.own.identity):
                gone_ahead[identity] = presence.sender, facts.now_ms
        return replace(self, bound_for=bound_for, gone_ahead=gone_ahead)


def find_offers(
    facts: Facts, own: Branch, signatures: Signatures, memory: OfferMemory, *, has_company: bool
) -> Offers:
    """Sort the group's other tables and lobbies for a node that is at the table `own`.

    `has_company` is True if the node can play there with another computer.
    """
    offers, rivals = list[Offer](), set[str]()
    locations = {identity: presence.chain_id for identity, presence in facts.heard.items()}
    locations |= {**memory.bound_for, facts.own.identity: own.chain_id}
    for other in facts.table.other_tables:
        if is_void(other, signatures):
            continue
        has_failed = _lasts(memory.failed_until_ms, other.inviter, facts.now_ms)
        if other.branch.game == own.game:
            meeting = _meeting(facts, own, other.branch, locations)
            if other.may_enter and meeting.is_offered and not has_failed:
                offers.append(_offer_of_same_game(facts, other, meeting))
            elif meeting.is_rival:
                rivals.add(facts.known_name(other.inviter))
        elif not (has_company or has_failed) and (kind := _way_to_other_game(other, own)):
            offers.append(_offer_of_other_game(facts, other, own, kind))
    for lobby in facts.table.other_lobbies:
        # Whoever prefers a running game to a lobby is not asked again during that game.
        if not (has_company and lobby.host in memory.declined_until_ms):
            offers.append(_offer_of_lobby(facts, lobby, own))
    declined = [o for o in offers if _lasts(memory.declined_until_ms, o.inviter, facts.now_ms)]
    rivals |= {facts.known_name(offer.inviter) for offer in declined if offer.meeting}
    wanted = (offer for offer in offers if offer not in declined)
    sorted_offers = Offers(
        open=_ranked(wanted, memory),
        declined=tuple(sorted({facts.known_name(offer.inviter) for offer in declined})),
        rivals=tuple(sorted(rivals)),
    )
    return _with_gathering(sorted_offers, facts, memory)


def _way_to_other_game(other: OtherTable, own: Branch) -> OfferKind | None:
    """Return how the player could follow the computers at a table of another game, if at all.

    Of two games that a node has played, a live one goes first, and then the later one. Two nodes
    therefore do not swap their tables.
    """
    is_live = other.branch.is_live
    is_ahead = other.is_later if is_live == own.is_live else is_live
    if other.stored is not None:
        return "stored" if is_ahead else None
    if other.branch.is_finished:
        return "next_game" if other.is_later or (other.is_new and not own.is_live) else None
    return "table" if is_live and other.may_enter else None


def _with_gathering(offers: Offers, facts: Facts, memory: OfferMemory) -> Offers:
    """Return `offers` with the finished table, if any, whose next game the node takes part in.

    That takes a click only if it leaves a game unfinished or confirms a result. A node that cannot
    found a table with all computers there waits until they offer it.
    """
    finished = [offer for offer in offers.open if offer.kind == "next_game"]
    if not finished:
        return offers
    chain_id = min((each.chain_id for each in finished), key=lambda each: each != memory.awaited)
    there = [offer for offer in finished if offer.chain_id == chain_id]
    can_found = _can_found_with(facts, [offer.inviter for offer in there])
    offers = replace(offers, awaits=chain_id if can_found else b"")
    is_wanted = facts.table.is_game_over or memory.awaited == chain_id
    if any(offer.result for offer in there):
        others = (offer for offer in offers.open if offer.result or offer not in there)
        return replace(offers, open=tuple(others))
    if not is_wanted:
        return offers
    rest = tuple(offer for offer in offers.open if offer not in there)
    if can_found:
        return replace(offers, open=rest, gathered=tuple(there))
    waiting = (replace(offer, view=replace(offer.view, is_asking=True)) for offer in there)
    return replace(offers, open=(*rest, *waiting))


def _can_found_with(facts: Facts, inviters: Iterable[bytes]) -> bool:
    """Return True if this node and each computer at a finished table have approved each other.

    Any founder may be the one that drafts the next table, so each needs a link to all the others.
    """
    there = [facts.heard[identity] for identity in inviters]
    names = {presence.sender.member.nickname for presence in there}
    return all(
        presence.at_results
        and names.issuperset(presence.at_results)
        and facts.has_approved(presence)
        for presence in there
    )


def is_void(other: OtherTable, signatures: Signatures) -> bool:
    """Return True if a table needs a void signature, and so can never play (PROTOCOL 15.6)."""
    descriptor = other.branch.descriptor
    if other.has_block:
        return False
    has_given_up = signatures.has_given_up(descriptor) and not other.may_have_voted
    return has_given_up or signatures.is_void(descriptor)


def _lasts(until_ms: Mapping[bytes, int], identity: bytes, now_ms: int) -> bool:
    return now_ms < until_ms.get(identity, now_ms)


def _meeting(facts: Facts, own: Branch, other: Branch, locations: Mapping[bytes, bytes]) -> Meeting:
    table = facts.table
    members = table.membership.members if other.origin_in(own) else table.first_members
    computers = {m.identity: m.nickname for m in members if not (m.guest or m.removed)}
    return Meeting(
        own=own, other=other, height=table.height, computers=computers, locations=locations
    )


def _names_at(facts: Facts, other: OtherTable) -> tuple[str, ...]:
    # The sender can list any names, so add its own, which Remove needs.
    there = (key for key, peer in facts.heard.items() if peer.chain_id == other.branch.chain_id)
    known = {key: name for key in (other.inviter, *there) if (name := facts.known_name(key))}
    # An approved computer that has another name there is still one person.
    devices = (Entry.of(facts.heard[key].sender.member) for key in known)
    listed = {device.name for device in devices if facts.roster.knows(device)}
    online = {*facts.heard[other.inviter].online} - listed - {""}
    return tuple(sorted({*online, *known.values()}))


def _sentences(facts: Facts, meeting: Meeting) -> tuple[Text, ...]:
    is_unchecked = facts.table.has_lost_records
    return meeting.sentences() + ((Text("offer_unchecked"),) if is_unchecked else ())


def _offer_of_same_game(facts: Facts, other: OtherTable, meeting: Meeting) -> Offer:
    view = OfferView(
        _names_at(facts, other), _sentences(facts, meeting), is_finished=other.branch.is_finished,
        discards=meeting.discards, is_smaller=meeting.lead < 0,
    )  # fmt: skip
    return Offer(inviter=other.inviter, chain_id=other.branch.chain_id, view=view, meeting=meeting)


def _offer_of_other_game(facts: Facts, other: OtherTable, own: Branch, kind: OfferKind) -> Offer:
    terms = []
    if kind == "table":
        terms.append(Text("offer_other_game"))
        if len(other.branch.dealers) == 1:
            terms.append(Text("offer_house", {"name": other.branch.dealers[0]}))
    offer = Offer(
        inviter=other.inviter, chain_id=other.branch.chain_id, destination=other.stored,
        view=OfferView(_names_at(facts, other), tuple(terms), kind=kind),
    )  # fmt: skip
    return _with_own_game(offer, facts, own, other.missed)


def _offer_of_lobby(facts: Facts, lobby: OtherLobby, own: Branch) -> Offer:
    host = lobby.host
    view = OfferView((facts.known_name(host),), kind="lobby")
    offer = Offer(inviter=host, chain_id=host, view=view, destination=lobby)
    return _with_own_game(offer, facts, own, lobby.missed)


def _with_own_game(offer: Offer, facts: Facts, own: Branch, missed: MissedResult | None) -> Offer:
    """Add to the offer of another game what has become of the node's own."""
    if own.is_finished:
        return offer
    ending, texts = facts.table.read_ending(), list[Text]()
    meeting = missed and _meeting(facts, own, replace(missed.branch, is_finished=True), {})
    if missed and meeting and meeting.is_offered:
        offer, ending = replace(offer, result=missed.id), missed.ending
        news = ending_texts(ending.winners) if ending else (Text("offer_missed_result"),)
        texts += *news, *_sentences(facts, meeting)
    elif ending is not None:
        texts += ending_texts(ending.winners)
    view = replace(
        offer.view, terms=(*offer.view.terms, *texts),
        result="" if ending is None else ending.id.hex()[:ID_CHARS],
    )  # fmt: skip
    return replace(offer, view=view)


def _ranked(offers: Iterable[Offer], memory: OfferMemory) -> tuple[Offer, ...]:
    """Sort offers by their tables, the best first.

    The inviters of one table take turns, because a cheater can make its own offer look the best,
    and then ignore the request.
    """
    best_first = sorted(offers, key=_preference, reverse=True)
    tables = [offer.chain_id for offer in best_first]

    def turn(offer: Offer) -> tuple[int, int]:
        return tables.index(offer.chain_id), memory.asked_ms.get(offer.inviter, -1)

    return tuple(sorted(best_first, key=turn))


def _preference(offer: Offer) -> tuple[bool, int, int]:
    """Prefer a table that is not stalled, then one with more computers, then a later one."""
    if offer.meeting is None:
        return offer.kind in {"table", "lobby"}, len(offer.view.names), 0
    other = offer.meeting.other
    return other.is_live or other.is_finished, len(offer.view.names), len(other.lineage)
