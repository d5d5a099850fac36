"""Found a table: the one protocol for New table, Play again and Continue (PROTOCOL 15.4).

A *screen* is the proposed table as a player sees it: its rules, players and stacks. A *click* is
the player's agreement to one screen. One of the computers, the host, drafts the descriptor that
defines the new table. A node signs a draft only if it matches what the node's player agreed to, and
the host signs last. A node moves to the new table by itself only if all founders have signed the
descriptor, and its player's agreement still holds.

Clicks exist only in memory, so a node that restarts has agreed to nothing.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Sized
from functools import cached_property, lru_cache
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import digest, encode
from node.game.params import PEOPLE_MAX, GameParams, decode_params, encode_params
from node.game.versions import NEWEST_RULES
from node.group.next_table.facts import Facts, HostFacts, JoinerFacts
from node.group.next_table.terms import has_rules, params_for
from node.group.presence import LEFT_OUT_MAX, Computer, Consent, Presence, Terms
from node.group.roster import Entry
from node.replica.genesis import (
    MEMBERS_MAX,
    Descriptor,
    MemberKeys,
    build_descriptor,
    validate_descriptor,
)
from node.replica.names import name_key
from node.storage.table_file import Table, is_accepted_by
from node.texts import Text


class Screen(msgspec.Struct, frozen=True, kw_only=True):
    """The proposed table as it is shown to a player, who can click a button to agree to it.

    Attributes:
        terms: The terms of the game that the host or another player proposes, or None.
        computers: The computers that would start the table, sorted by identity key.
        latecomers: The computers for which the lobby or the descriptor has no room. They join the
            table once it has started, and the player lets them in by agreeing.
        phones: The phones that the player lets in by agreeing.
        barred: The devices that this player has approved, but that other players who would start
            the table have removed.
        stacks: The opening stacks by identity key, if the host's proposal is shown.
        shows_draft: The screen shows the host's draft, which differs from what the player has
            agreed to.
        other_table: The id of the offer to join another table instead, or empty.
        new: The devices that are marked as new. By agreeing, the player recognizes them.
        is_game_over: The table's game cannot be continued, so a click starts a new one.
    """

    terms: Terms | None = None
    computers: tuple[Computer, ...]
    latecomers: tuple[Computer, ...] = ()
    phones: tuple[Entry, ...] = ()
    barred: tuple[Entry, ...] = ()
    stacks: tuple[tuple[bytes, int], ...] = ()
    shows_draft: bool = False
    other_table: bytes = b""
    new: tuple[Entry, ...] = ()
    is_game_over: bool = False

    @property
    def all_computers(self) -> tuple[Computer, ...]:
        """The founders, and then the latecomers."""
        return *self.computers, *self.latecomers

    @property
    def id(self) -> str:
        """A hash of the proposed table as it is displayed to the player.

        A client sends it with the player's agreement, which then covers only what the player saw.
        """
        named = (self.terms,) if self.terms else (), int(self.shows_draft), int(self.is_game_over)
        fields = (self.computers, self.phones, self.barred, self.stacks, self.other_table, *named)
        return digest("screen", encode((*fields, self.new, self.latecomers)))[:16].hex()


class Click(msgspec.Struct, frozen=True, kw_only=True):
    """The player's agreement to found a table, and how far the founders have come with it.

    Attributes:
        screen: What the player agreed to, without the computers that they left out.
        consent: The message that tells the peers. It has neither a draft nor a signature.
        rolls: `TableFacts.rolls` at the time of the click.
        listed: The computers with which this node expects to found the table, by identity key.
        draft: The descriptor that the host asks the founders to sign, or None.
        since_ms: The time at which all founders had clicked, or None while one has not.
        signed_move: The table that continues a game, if this click has led to a signature of one.
            One click signs only one such table.
    """

    screen: Screen
    consent: Consent
    rolls: int = 0
    listed: Mapping[bytes, Computer] = {}
    draft: Descriptor | None = None
    since_ms: int | None = None
    signed_move: Descriptor | None = None

    @property
    def terms(self) -> Terms:
        """The name and the rules to which the player has agreed."""
        return self.consent.terms

    @property
    def is_alone(self) -> bool:
        """True if the player has agreed to play without any other computer."""
        return len(self.screen.computers) == 1


class Lobby(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """The agreement on a new table, as one node sees it at one moment.

    Attributes:
        facts: What the node knows.
        click: Its player's agreement, or None.
        peers: The presences of the computers whose agreement counts, by identity key.
        present: The players who are in the lobby or at the table. The player is shown these, unless
            the host has proposed a table that differs from what the player agreed to.
        fixed_host: The identity key of a new table's host. If it is empty, the lowest key hosts.
        closing_stacks: Each person's chips at the end of their last known table, by `name_key`.
        people: The players' names, in the order in which colors are assigned to them.
        checkpoint: The id of the checkpoint that this node reports, if it continues a game.
        successor: Returns a draft with the origin and start that this node would sign, or None.
        voiders: Returns the identity keys of the founders who have made a table void.
        may_sign: False while it is too early for this node to sign any table.
        devices: Those that would play in a new game, and are marked if they are new.
        members: Those of an unfinished game. A table that continues it removes the barred ones.
        validators: The identity keys of the stopped table's validators.
        willing: The identity keys of its members that want to vote, according to its state.
        gone_ahead: The identity keys of the computers that have just founded a full table.
    """

    facts: Facts
    click: Click | None = None
    peers: Mapping[bytes, Presence]
    present: Screen
    fixed_host: bytes = b""
    closing_stacks: Mapping[str, int] = {}
    people: Sequence[str] = ()
    checkpoint: bytes = b""
    successor: Callable[[Descriptor], Descriptor | None] = lambda _: None
    voiders: Callable[[Descriptor], Collection[bytes]] = lambda _: ()
    may_sign: bool = True
    devices: Sequence[Entry] = ()
    members: Sequence[Entry] = ()
    validators: Collection[bytes] = ()
    willing: Collection[bytes] = ()
    gone_ahead: Collection[bytes] = ()

    @property
    def identity(self) -> bytes:
        """This node's identity key."""
        return self.facts.own.identity

    @property
    def required_click(self) -> Click:
        """`click`, for code that runs only after the player has agreed."""
        assert self.click is not None, "only a click lists computers and has a draft"
        return self.click

    def entries_among(self, key_ids: Collection[bytes]) -> tuple[Entry, ...]:
        """Return the devices with these key ids that may be barred only after a warning."""
        by_others = {*key_ids}.difference(self.facts.roster.removed_ids)
        return _entries_among((*self.facts.roster.entries, *self.members), by_others)

    def expected_stack(self, terms: Terms, name: str) -> int:
        """Return the chips that `name` should start with at a new table with these `terms`.

        That is the buy-in or, if stacks carry over, their last closing stack that this node knows.
        It is 0 in a continued game, whose chips are all in its start.
        """
        if terms.continues:
            return 0
        buy_in = decode_params(terms.params).buy_in
        return self.closing_stacks.get(name_key(name), buy_in) if terms.keeps_stacks else buy_in

    def expected_stacks(self, terms: Terms, founders: Iterable[MemberKeys]) -> dict[bytes, int]:
        """Return the `expected_stack` of each founder by identity key, also after a rename."""
        names = self.facts.people.stack_names([(each.identity, each.nickname) for each in founders])
        return {identity: self.expected_stack(terms, name) for identity, name in names.items()}

    def leading_terms(self) -> tuple[Terms, list[bytes]] | None:
        """Return the most widely accepted terms for the next table, and their supporters' keys.

        Returns None if nobody proposes any. Terms whose proposer has withdrawn are skipped, unless
        this node has agreed to them. Bots agree to any terms, so abandoned terms would otherwise
        stay on the screen forever.
        """
        backers = defaultdict[Terms, list[tuple[bool, bytes]]](list)
        consents = {key: peer.consent for key, peer in self.peers.items()}
        consents[self.identity] = () if self.click is None else (self.click.consent,)
        for key, consent in ((key, c) for key, own in consents.items() for c in own):
            is_left_out = self.click is not None and key in self.click.consent.left_out
            if not is_left_out:
                backers[consent.terms].append((not consent.is_proposal, key))
        ranked = sorted(
            (min(members)[0], -len(members), sorted(members), terms)
            for terms, members in backers.items()
        )
        for is_abandoned, _, members, terms in ranked:
            keys = [key for _, key in members]
            if not is_abandoned or self.identity in keys:
                return terms, keys
        return None

    # Clicks.

    def others_named(self, screen: Screen, name: str) -> list[bytes]:
        """Return the identity keys of the other computers in the lobby that use the name `name`.

        This finds the computers to exclude when the player asks to start without that person.
        """
        listed = () if self.click is None else self.click.listed.values()
        return [
            computer.identity
            for computer in (*screen.all_computers, *listed)
            if computer.identity != self.identity and Entry.of(computer.member).has_name(name)
        ]

    def click_on(
        self,
        screen: Screen,
        terms: Terms,
        nonce: bytes,
        *,
        without: Collection[bytes] = (),
        is_proposal: bool = False,
    ) -> Click:
        """Return the click with which the player agrees to start the table that `screen` shows.

        A player can click again, for example when the host drafts a table that differs from the one
        that the player agreed to. If `screen` shows such a draft and `without` is not empty, the
        click rejects the draft. It then applies to the screen of the previous click instead.

        Args:
            screen: What the player saw.
            terms: The table's name and rules, which the player chose or was offered.
            nonce: 16 random bytes. A further click keeps the nonce of the first.
            without: The identity keys of the computers to leave out.
            is_proposal: The player chose the terms, instead of agreeing to another's.
        """
        left_out = list(without)
        if (old := self.click) is not None:
            nonce = old.consent.nonce
            is_proposal |= bool(old.consent.is_proposal) and old.terms == terms
            left_out += old.consent.left_out
            if screen.shows_draft and without:
                screen = old.screen
            elif screen.shows_draft:  # It may lack a friend.
                left_out += old.listed
        if unwanted := {*without} - {self.identity}:  # Latecomers take the places that this frees.
            screen = self.seating(
                screen, (c for c in screen.all_computers if c.identity not in unwanted)
            )
        kept = {computer.identity for computer in screen.all_computers} | {self.identity}
        left_out = [key for key in dict.fromkeys(left_out) if key not in kept][:LEFT_OUT_MAX]
        new = tuple(entry for entry in screen.new if entry.identity not in left_out)
        return Click(
            screen=replace(screen, new=new),
            consent=Consent(terms, nonce, int(is_proposal), tuple(left_out)),
            rolls=self.facts.table.rolls if self.facts.is_at_table else 0,
            draft=None if old is None else old.draft,
        )

    @property
    def has_lost_computer(self) -> bool:
        """True if this node hosts a new table, and a computer of its player's click has left.

        The player may not want to start without it, or has just declined a latecomer. A computer
        that has come back under another name is not the one that the player saw.
        """
        if self.fixed_host != self.identity:
            return False
        here = {each.identity: each.member.nickname for each in self.present.all_computers}
        shown = self.required_click.screen.all_computers
        return any(here.get(each.identity) != each.member.nickname for each in shown)

    @property
    def has_other_terms(self) -> bool:
        """True if the host of a new table has changed the terms since the player's click."""
        return bool(self.fixed_host) and self.present.terms not in {None, self.required_click.terms}

    def updated_click(self) -> Click:
        """Return the click with the founders and the draft that follow from the facts."""
        click = replace(self.required_click, listed=self._list())
        lobby = replace(self, click=click)
        is_complete = not lobby.missing()
        if lobby.is_drafter:
            draft = lobby.make_draft() if is_complete else None
        else:
            draft = _draft_of(lobby.drafter, lobby.consents, click.consent.nonce)
        if draft is None and not is_complete:
            return replace(click, draft=None, since_ms=None)
        since_ms = self.facts.now_ms if click.since_ms is None else click.since_ms
        return replace(click, draft=draft, since_ms=since_ms)

    # Who founds the table.

    def split(self, computers: Iterable[Computer]) -> tuple[list[Computer], list[Computer]]:
        """Return the founders among `computers` and the latecomers, each sorted by identity key.

        The stopped table's validators come first, because only they can vouch for its final bets.
        Then come the `willing` members. The wish in a presence does not count, because its sender
        could tell each node something else, and the nodes would then list different founders.
        """

        def rank(computer: Computer) -> tuple[bool, bool, bytes]:
            key = computer.identity
            is_validator = key in self.validators
            return not is_validator, not (is_validator or key in self.willing), key

        ranked = sorted(computers, key=rank)
        by_key = attrgetter("identity")
        return sorted(ranked[:MEMBERS_MAX], key=by_key), sorted(ranked[MEMBERS_MAX:], key=by_key)

    def seating(self, screen: Screen, computers: Iterable[Computer]) -> Screen:
        """Return `screen` with `computers` as its founders and latecomers, without addresses.

        The host of a new table has given the seats away already, so its latecomers get none here.
        """
        kept = [replace(each, addresses=()) for each in computers]
        if self.fixed_host:
            founders, _ = self.split(each for each in kept if each not in screen.latecomers)
            latecomers = [each for each in kept if each in screen.latecomers]
        else:
            founders, latecomers = self.split(kept)
        return replace(screen, computers=tuple(founders), latecomers=tuple(latecomers))

    @property
    def is_founder(self) -> bool:
        """False if the next table has no room for this node among its founders."""
        return self.identity in self.required_click.listed

    @cached_property
    def consents(self) -> dict[bytes, Consent]:
        """The consents of the peers that have agreed to the terms of the click, by identity key."""
        peers, terms = self.peers.items(), self.required_click.terms
        return {key: c for key, peer in peers for c in peer.consent if c.terms == terms}

    def _list(self) -> dict[bytes, Computer]:
        """Return the computers with which this node expects to found a new table, by identity key.

        These are the computers that were on the screen when the player agreed to the table. Each
        one's record is taken from its latest status message, unless that gives another nickname.

        If the new table follows an earlier game, the result also includes approved computers that
        are still at the old table or have agreed to the same rules. Once a move is drafted, it no
        longer waits for one that returns, because a founder may already have left the old table.
        """
        click, roster = self.required_click, self.facts.roster
        shown = (c for c in click.screen.computers if not roster.is_removed(c.identity))
        listed = {computer.identity: computer for computer in shown}
        for key, peer in self.peers.items():
            if key in listed and listed[key].member.nickname == peer.sender.member.nickname:
                listed[key] = peer.sender
        if not self.fixed_host:
            added = [*self.present.computers, *(self.peers[key].sender for key in self.consents)]
            if click.draft is not None and click.draft.continues:
                drafted = {member.identity for member in click.draft.members}
                added = [computer for computer in added if computer.identity in drafted]
            for computer in added:
                if self._may_add(computer.member):
                    listed.setdefault(computer.identity, computer)
        listed[self.identity] = self.facts.own
        founders, _ = self.split(listed.values())
        return {computer.identity: computer for computer in founders}

    def _may_add(self, member: MemberKeys) -> bool:
        # Founders with different rosters must find the same host. A move asks again in any case.
        if self.required_click.terms.continues:
            return member.identity not in self.required_click.consent.left_out
        return self.is_approved(member)

    def is_approved(self, member: MemberKeys) -> bool:
        """Return True if a computer is on the roster, and the click has not left it out."""
        is_left_out = member.identity in self.required_click.consent.left_out
        return self.facts.roster.knows(Entry.of(member)) and not is_left_out

    @property
    def drafter(self) -> bytes:
        """The identity key of the founder that drafts the table. The protocol calls it the host."""
        return self.fixed_host or min(self.required_click.listed, default=self.identity)

    @property
    def is_drafter(self) -> bool:
        """True if this node drafts the table, and signs it last."""
        return self.drafter == self.identity

    def missing(self) -> list[bytes]:
        """Return the keys of the next table's computers that have not agreed to its terms."""
        others = (key for key in self.required_click.listed if key != self.identity)
        return [key for key in others if key not in self.consents]

    def out_of_step(self) -> list[bytes]:
        """Return the other founders of a continued game that report another checkpoint.

        The caller has made sure that no founder is `missing`.
        """
        if not self.required_click.terms.continues:
            return []
        others = (key for key in self.required_click.listed if key != self.identity)
        return [key for key in others if self.peers[key].checkpoint != self.checkpoint]

    def unsigned(self, draft: Descriptor) -> list[bytes]:
        """Return the founders who have not signed `draft`, except the host and this node."""
        return [
            member.identity
            for member in draft.members
            if member.identity not in {self.identity, self.drafter}
            if member.identity not in self.consents
            or not _has_signed(member, draft, self.consents[member.identity].accept)
        ]

    # The descriptor.

    def make_draft(self) -> Descriptor | None:
        """Return a new table's descriptor for the expected founders, or None if it is invalid."""
        click, terms = self.required_click, self.required_click.terms
        peers = [self.peers[key] for key in click.listed if key != self.identity]
        computers = sorted(click.listed.values(), key=lambda computer: not computer.votes)
        nonces = {key: consent.nonce for key, consent in self.consents.items()}
        stacks = self.expected_stacks(terms, (computer.member for computer in computers))
        barred = {*self.facts.roster.removed_ids}.union(*(peer.removed for peer in peers))
        params = params_for(terms, stacks.values(), tuple(sorted(barred)))
        if params is None or self.out_of_step():
            return None
        draft = build_descriptor(
            terms.name, click.consent.nonce, [computer.member for computer in computers],
            encode_params(params), sum(computer.votes for computer in computers) or None,
            group=self.facts.group, stacks=stacks, keeps_stacks=bool(terms.keeps_stacks),
            continues=terms.continues, people=self.people, nonces=nonces,
        )  # fmt: skip
        complete = self.successor(draft) if terms.continues else draft
        return None if complete is None or _validate_descriptor(complete) else complete

    @cached_property
    def draft_to_sign(self) -> Descriptor | None:
        """The host's draft if this node may sign it now, or else None.

        The host signs last, so it gets its draft only once all other founders have signed.
        """
        draft = self.required_click.draft
        if draft is None or not (self.may_sign and self.covers(draft)):
            return None
        return None if self.is_drafter and self.unsigned(draft) else draft

    def completed(self, draft: Descriptor, accept: bytes) -> Table:
        """Return the table that the host founds by adding `accept`, its signature of `draft`."""
        accepts = {key: consent.accept for key, consent in self.consents.items()}
        ordered = tuple(accepts.get(member.identity, accept) for member in draft.members)
        return self._with_known_addresses(Table(draft, ordered, ((),) * len(ordered)))

    def signed_table(self) -> Table | None:
        """Return a table from a peer that all founders have signed, and that the click covers."""
        for signed in (table for peer in self.peers.values() for table in peer.table):
            if self.covers(signed.descriptor):
                table = Table(signed.descriptor, signed.accepts, signed.addresses)
                if table.validate() is None:
                    return self._with_known_addresses(table)
        return None

    def _with_known_addresses(self, table: Table) -> Table:
        """Return `table` with each founder's addresses replaced by those that it reported itself.

        The reported addresses are preferred because those in a table file are not signed. A founder
        that has reported nothing to this node keeps its addresses from `table`.
        """
        computers = (*(peer.sender for peer in self.peers.values()), self.facts.own)
        known = {computer.identity: computer.addresses for computer in computers}
        addresses = tuple(
            known.get(member.identity, received)
            for member, received in zip(table.descriptor.members, table.addresses, strict=True)
        )
        return Table(table.descriptor, table.accepts, addresses)

    def covers(self, draft: Descriptor) -> bool:
        """Return True if the proposed table `draft` is within what the player has agreed to.

        If so, this node need not ask the player again before it signs the proposal, or before it
        joins the new table once all founders have signed.
        """
        params = self.acceptable_params(draft)
        return params is not None and not self.differences(draft, params)

    def covers_as_latecomer(self, table: Descriptor) -> bool:
        """Return True if the player has agreed to join `table` once the others have founded it."""
        is_founder = any(member.identity == self.identity for member in table.members)
        params = None if is_founder else self._agreed_params(table)
        return params is not None and not self.differences(table, params)

    def _agreed_params(self, draft: Descriptor) -> GameParams | None:
        """Return the parameters of `draft` if it has the click's terms and bars the right keys."""
        terms = self.required_click.terms
        if not has_rules(draft, terms):
            return None
        params = decode_params(draft.params)
        is_agreed = (
            draft.group == self.facts.group
            and draft.version == (params.rules_version if draft.continues else NEWEST_RULES)
            and Terms(draft.name, terms.params, draft.keeps_stacks, draft.continues) == terms
            and {*self.facts.roster.removed_ids} <= {*params.barred}
        )
        return params if is_agreed else None

    def acceptable_params(self, draft: Descriptor) -> GameParams | None:
        """Return the game parameters of `draft`, or None if this node must not sign `draft`.

        `draft` is the host's proposed descriptor of a new table. Only the mandatory conditions are
        checked here. `differences` finds the deviations that the player may choose to accept.
        """
        consent, own = self.required_click.consent, self.facts.own
        terms = consent.terms
        if (own.member, consent.nonce) not in zip(draft.members, draft.nonces, strict=False):
            return None
        if (params := self._agreed_params(draft)) is None:
            return None
        votes = draft.members.index(own.member) in draft.validators
        linked = (self.peers.get(member.identity) for member in draft.members)
        founders = (own, *(peer.sender for peer in linked if peer is not None))
        is_acceptable = (
            _validate_descriptor(draft) is None
            and (votes == own.votes or _all_must_vote(draft, founders))
            and (not terms.continues or self.successor(draft) == draft)
            and not self.voiders(draft)
        )
        return params if is_acceptable else None

    def differences(self, draft: Descriptor, params: GameParams) -> list[Text]:
        """Return a sentence for each way in which `draft` differs from what the player agreed to.

        `draft` is the host's proposed table descriptor. It must have passed `acceptable_params`,
        which returns `params`. For a latecomer, it is the table that the others have founded.
        """
        screen, terms, own = self.required_click.screen, self.required_click.terms, self.facts.own
        shown = {computer.member: computer for computer in screen.computers}
        stacks, displaced = dict(screen.stacks), self._displaced_by(draft, params)
        texts = [
            Text("note_left_out", {"name": member.nickname})
            for member in shown
            if member not in draft.members and member.identity not in displaced
        ]
        is_founder = any(member.identity == own.identity for member in draft.members)
        expected = self.expected_stacks(terms, draft.members)
        signs_move = is_founder and bool(terms.continues)
        for slot, (member, stack) in enumerate(zip(draft.members, draft.stacks, strict=True)):
            name, votes = member.nickname, slot in draft.validators
            if member == own.member and votes == own.votes:
                pass
            elif member not in shown:
                if signs_move or not self.is_approved(member):
                    texts.append(Text("note_plays_too", {"name": name}))
            elif votes != shown[member].votes and not _all_must_vote(draft, shown.values()):
                texts.append(
                    Text("note_votes", {"name": name})
                    if votes
                    else Text("note_does_not_vote", {"name": name})
                )
            if stack not in {stacks.get(member.identity), expected[member.identity]}:
                texts.append(Text("note_stack", {"name": name, "stack": stack}))
        if self.required_click.signed_move not in {None, draft} and not texts:
            texts.append(Text("note_move_interrupted"))
        return texts + [
            Text("note_barred", {"name": entry.name})
            for entry in self.entries_among(params.barred)
            if entry not in screen.barred
        ]

    def _displaced_by(self, draft: Descriptor, params: GameParams) -> set[bytes]:
        """Return the keys of the click's founders that `draft` makes latecomers, as `split` would.

        A screen that lacks a founder, whose link is down, shows a latecomer in that place.
        """
        if self.fixed_host:
            return set()
        shown = self.required_click.screen.computers
        _, latecomers = self.split({c.identity: c for c in (*founders_of(draft), *shown)}.values())
        return {each.identity for each in latecomers if key_id(each.identity) not in params.barred}


def hosted_lobby(facts: Facts, host: HostFacts, click: Click | None) -> Lobby:
    """Return the lobby of a new table as its host sees it.

    A presence is ignored unless its sender is a computer that has asked for a seat with the same
    key and name.
    """
    asked, own = [Entry.of(applicant) for applicant in host.applicants], facts.own
    peers = {
        key: peer for key, peer in facts.heard.items() if Entry.of(peer.sender.member) in asked
    }
    present = Screen(
        terms=host.terms,
        computers=(own, *(peer.sender for peer in peers.values())),
        latecomers=tuple(Computer(member.as_founder()) for member in host.latecomers),
        phones=tuple(entry for entry in asked if entry.guest),
    )
    people = (own.member.nickname, *(entry.name for entry in asked))
    return Lobby(
        facts=facts, click=click, peers=peers, present=present, fixed_host=own.identity,
        closing_stacks=host.closing_stacks, people=people[:PEOPLE_MAX], devices=asked,
    )  # fmt: skip


def joined_lobby(facts: Facts, joiner: JoinerFacts, click: Click | None) -> Lobby:
    """Return the lobby of a new table as a node sees it that has followed the host's invite."""
    host = joiner.inviter
    peers = {host: facts.heard[host]} if host in facts.heard else {}
    present, devices = Screen(computers=(facts.own,)), list[Entry]()
    for hosted in peers[host].hosted if peers else ():
        devices = [*(Entry.of(computer.member) for computer in hosted.computers), *hosted.phones]
        identities = (computer.identity for computer in hosted.computers)
        latecomers = joiner.latecomers if is_full(hosted.computers) else ()
        waiting = (Computer(member.as_founder()) for member in latecomers)
        present = Screen(
            terms=hosted.terms, computers=hosted.computers,
            latecomers=without_doubles(waiting, (*devices, Entry.of(facts.own.member))),
            barred=_entries_among(facts.roster.entries, hosted.barred),
            stacks=tuple(zip(identities, hosted.stacks, strict=True)),
        )  # fmt: skip
    return Lobby(
        facts=facts, click=click, peers=peers, present=present, fixed_host=host,
        closing_stacks=joiner.closing_stacks, devices=devices,
    )  # fmt: skip


def is_full(founders: Sized) -> bool:
    """Return True if a table has no room for another founder.

    Only then does a click in somebody else's lobby cover latecomers, whom the host could invent.
    """
    return len(founders) >= MEMBERS_MAX


def without_doubles(
    latecomers: Iterable[Computer], seated: Iterable[Entry]
) -> tuple[Computer, ...]:
    """Return the latecomers that share no key or name with a seated device or an earlier one.

    A screen has only names, and approving a computer replaces its namesake on the roster.
    """
    taken, kept = list(seated), []
    for computer in latecomers:
        entry = Entry.of(computer.member)
        if not any(each.identity == entry.identity or each.has_name(entry.name) for each in taken):
            taken.append(entry)
            kept.append(computer)
    return tuple(kept)


def founders_of(draft: Descriptor) -> list[Computer]:
    """Return the founders of a table as a screen shows them, in the order of their slots."""
    return [
        Computer(member, votes=int(slot in draft.validators))
        for slot, member in enumerate(draft.members)
    ]


def has_founded_without(presence: Presence, identity: bytes) -> bool:
    """Return True if the sender is moving to a full table that `identity` has not founded."""
    for table in presence.table:
        founders = {member.identity for member in table.descriptor.members}
        return len(founders) == MEMBERS_MAX and identity not in founders
    return False


def _draft_of(host: bytes, consents: Mapping[bytes, Consent], nonce: bytes) -> Descriptor | None:
    """Return the table descriptor that `host` proposes, or None if it cannot be signed.

    `consents` holds the computers' agreements to start a table, by identity key. The descriptor
    must list the host as a member and contain `nonce`, the random number in this player's own
    current agreement.
    """
    for draft in consents[host].draft if host in consents else ():
        if nonce in draft.nonces and any(member.identity == host for member in draft.members):
            return draft
    return None


def _all_must_vote(draft: Descriptor, computers: Iterable[Computer]) -> bool:
    """Return True if none of `computers` asked to vote and `draft` makes all members validators.

    A table needs validators, so the proposed table `draft` may then override their wish.
    """
    return len(draft.validators) == len(draft.members) and not any(c.votes for c in computers)


def _entries_among(entries: Sequence[Entry], key_ids: Collection[bytes]) -> tuple[Entry, ...]:
    distinct = dict.fromkeys(entries if key_ids else ())
    return tuple(entry for entry in distinct if key_id(entry.identity) in key_ids)


# Every step checks the same keys and signatures again.
_has_signed = lru_cache(maxsize=4 * MEMBERS_MAX)(is_accepted_by)
_validate_descriptor = lru_cache(maxsize=MEMBERS_MAX)(validate_descriptor)
