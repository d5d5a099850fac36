"""What a node tells a peer about its way to the next table (PROTOCOL 15.2)."""

from msgspec.structs import replace

from node.group.next_table.downloads import chunk_for
from node.group.next_table.facts import PeerLink, TableFacts, heard_on, member_with
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved, Signed
from node.group.presence import Chunk, Consent, Presence
from node.replica.genesis import MEMBERS_MAX
from transport.link import NO_CHAIN


def presence_for(now: Situation, link: PeerLink) -> Presence:
    """Return this node's presence for the peer on `link`.

    The caller adds the fields for admission, and removes what a stranger must not see.
    """
    facts = now.facts
    presence = Presence(
        facts.own, removed=facts.roster.removed_ids, is_suspended=int(now.is_suspended),
        voided=now.signatures.voided_by(facts.own.identity),
    )  # fmt: skip
    if isinstance(now.state, Moved):
        return replace(presence, chain_id=now.state.table.chain_id, table=(now.state.table.record,))
    if (hosted := now.hosted) is not None:
        if any(computer.identity == link.identity for computer in hosted.computers):
            return replace(presence, hosted=(hosted,), consent=own_consent(now))
        # A player who is still at the last table would otherwise wait there for this one.
        is_left_behind = link.chain_id != NO_CHAIN and facts.known_name(link.identity)
        return replace(presence, hosted=(hosted,)) if is_left_behind else presence
    presence = replace(presence, consent=own_consent(now))
    if not facts.is_at_table:
        return presence
    presence = replace(
        presence, chain_id=facts.table.table.chain_id, checkpoint=now.reported_checkpoint,
        fetch=now.move.downloads.request(link.identity), chunk=_chunk_for(now, link),
        joins=b"" if now.chosen is None else now.chosen.chain_id,
    )  # fmt: skip
    return presence if link.is_member else _with_own_table(now, link, presence)


def own_consent(now: Situation) -> tuple[Consent, ...]:
    """Return the value of `Presence.consent`. The host adds its draft, and the others sign that."""
    if (click := now.click) is None:
        return ()
    if isinstance(now.state, Signed):
        return (replace(click.consent, accept=now.state.accept),)
    if click.draft is not None and now.lobby.is_drafter:
        return (replace(click.consent, draft=(click.draft,)),)
    return (click.consent,)


def _chunk_for(now: Situation, link: PeerLink) -> tuple[Chunk, ...]:
    """Serve the checkpoint of a move to its founders, and this table's to arriving members."""
    table, asking = now.facts.table, link.presence
    if asking is None or not asking.fetch:
        return ()
    if not (member_with(table.membership, link.identity) and now.facts.known_name(link.identity)):
        return ()
    if link.is_member:
        return now.move.serve(asking) if now.is_leaving else ()
    return chunk_for(asking, table.table.chain_id, table.table.checkpoint)


def _with_own_table(now: Situation, link: PeerLink, presence: Presence) -> Presence:
    """Add what a peer at another table needs to compare that with this one (PROTOCOL 15.5)."""
    facts, table, own = now.facts, now.facts.table, now.own_branch
    members, online = heard_on(facts.links, members=True), list[str]()
    if own.is_live or (_is_awaited(now, link.identity) and not now.is_suspended):
        linked = (member_with(table.membership, key) for key in (facts.own.identity, *members))
        online = sorted(member.nickname for member in linked if member is not None)
    at_results = list[str]()
    if own.is_finished and link.presence is not None and facts.has_approved(link.presence):
        here = (facts.own, *(member.sender for member in table.present.values()))
        at_results = sorted(computer.member.nickname for computer in here)
    is_member_leaving = any(member.joins == link.chain_id for member in members.values())
    is_coming = link.presence is not None and link.presence.joins == own.chain_id
    return replace(
        presence, table=(table.table.record,), online=tuple(online[:MEMBERS_MAX]),
        dealers=() if table.is_halted or table.me is None else own.dealers,
        is_finished=int(own.is_finished), awaits=now.offers.awaits,
        at_results=tuple(at_results) if len(at_results) < MEMBERS_MAX else (),
        welcomes=int(is_coming and now.chosen is None and not is_member_leaving),
        has_admitted=int(member_with(table.membership, link.identity) is not None),
    )  # fmt: skip


def _is_awaited(now: Situation, identity: bytes) -> bool:
    """Return True if this table waits for the computer with this key, and so counts as live for it.

    A table that has never started waits for its founders. Any table waits for a validator that
    would complete its quorum, if that one comes as soon as it is asked.
    """
    table = now.facts.table
    has_started = table.height > table.table.descriptor.start_height
    if not has_started and table.table.slot_of(identity) is not None:
        return True
    return identity in table.auto_joiners and _completes_quorum(table, identity)


def _completes_quorum(table: TableFacts, identity: bytes) -> bool:
    """Return True if a table could play if the computer with this key came to it."""
    membership = table.membership
    validators = {*map(membership.identity_of, membership.validator_slots)}
    linked = table.quorum.linked | (validators & {identity})
    return len(linked) >= table.quorum.needed and not membership.has_ended
