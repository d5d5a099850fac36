"""Found a table: the one protocol for New table, Play again and Continue (PROTOCOL 15.4).

A *screen* is the proposed table as a player sees it: its rules, players and stacks. A *click* is
the player's agreement to one screen. One of the computers, the host, drafts the descriptor that
defines the new table. A node signs a draft only if it matches what the node's player agreed to, and
the host signs last. A node moves to the new table by itself only if all founders have signed the
descriptor, and its player's agreement still holds.

Clicks exist only in memory, so a node that restarts has agreed to nothing. This module does no I/O
and reads no clock. Times are monotonic, in milliseconds.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError, digest, encode
from node.game.params import (
    CHIPS_MAX,
    GUESTS_MAX,
    PEOPLE_MAX,
    GameParams,
    decode_params,
    encode_params,
)
from node.game.registry import rules_of_table, validate_params
from node.group.desk import stranger_note
from node.group.presence import LEFT_OUT_MAX, Computer, Consent, Presence, Room, Terms
from node.group.roster import Entry, Roster
from node.replica.genesis import (
    MEMBERS_MAX,
    Descriptor,
    build_descriptor,
    color_order,
    validate_descriptor,
)
from node.replica.membership import Member
from node.replica.names import name_key, validate_name
from node.results.people import People
from node.results.summary import PlayerResult
from node.storage.keystore import Keys
from node.storage.table_file import Table, is_accepted_by, sign_accept
from node.texts import Text, TextValue
from node.views.lobby import Agreement

GRACE_MS = 2_000
"""How long a node waits for a new table to start before it tells its player what is in the way.

The wait starts once all players have agreed, or once the host has drafted a table. A node may be a
block behind the host, so a draft that the node cannot sign at first may become acceptable a moment
later.
"""
SCREENS_KEPT = 32
"""How many of the latest lobby screens are kept, so that the player can still agree to them.

A `Screen` is the proposed table as the player saw it. The proposal may change before they click.
"""


class Screen(msgspec.Struct, frozen=True, kw_only=True):
    """The proposed table as it is shown to a player, who can click a button to agree to it.

    Attributes:
        terms: The terms of the game that the host or another player proposes, or None.
        computers: The computers that would start the table, sorted by identity key.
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
    phones: tuple[Entry, ...] = ()
    barred: tuple[Entry, ...] = ()
    stacks: tuple[tuple[bytes, int], ...] = ()
    shows_draft: bool = False
    other_table: bytes = b""
    new: tuple[Entry, ...] = ()
    is_game_over: bool = False

    @property
    def id(self) -> str:
        """A hash of the proposed table as it is displayed to the player.

        A client sends it with the player's agreement, which then covers only what the player saw.
        """
        named = (self.terms,) if self.terms else (), int(self.shows_draft), int(self.is_game_over)
        fields = (self.computers, self.phones, self.barred, self.stacks, self.other_table, *named)
        return digest("screen", encode((*fields, self.new)))[:16].hex()


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the lobby protocol: what a node knows of itself and its peers at one moment.

    Attributes:
        own: This computer.
        roster: The devices that its player has approved or removed.
        peers: The latest status message of each linked computer, by identity key.
        present: The players who are in the lobby or at the table. The player is shown these, unless
            the host has proposed a table that differs from what the player agreed to.
        host: The identity key of a new table's host. If it is empty, the lowest key hosts.
        closing_stacks: Each person's chips at the end of their last known table, by `name_key`.
        checkpoint: The id of the checkpoint that this node reports, if it continues a game.
        successor: Returns a draft with the origin and start that this node would sign, or None.
        voiders: Returns the identity keys of the founders who have made a table void.
        people: The players' names, in the order in which colors are assigned to them.
        may_sign: Whether the node may sign a new table. False while the old table can still play,
            and while a node that is alone is still looking for the other members.
        devices: Those that would play in a new game, and are marked if they are new.
        members: Those of an unfinished game. A table that continues it removes whom it bars.
    """

    own: Computer
    roster: Roster
    peers: Mapping[bytes, Presence]
    present: Screen
    host: bytes = b""
    closing_stacks: Mapping[str, int] = msgspec.field(default_factory=dict)
    checkpoint: bytes = b""
    successor: Callable[[Descriptor], Descriptor | None] = lambda _: None
    voiders: Callable[[Descriptor], Collection[bytes]] = lambda _: ()
    people: Sequence[str] = ()
    may_sign: bool = True
    devices: Sequence[Entry] = ()
    members: Sequence[Entry] = ()

    def entries_among(self, key_ids: Collection[bytes]) -> tuple[Entry, ...]:
        """Return the devices with these key ids that may be barred only if the player is told."""
        by_others = {*key_ids}.difference(self.roster.removed_ids)
        return _entries_among((*self.roster.entries, *self.members), by_others)

    def expected_stack(self, terms: Terms, name: str) -> int:
        """Return the chips that `name` should start with at a new table with these `terms`.

        That is the buy-in or, if stacks carry over, their last closing stack that this node knows.
        It is 0 in a continued game, whose chips are all in its start.
        """
        if terms.continues:
            return 0
        buy_in = decode_params(terms.params).buy_in
        return self.closing_stacks.get(name_key(name), buy_in) if terms.keeps_stacks else buy_in


class Click(msgspec.Struct, frozen=True):
    """The player's latest agreement to found a table.

    `screen` is what they agreed to, without the computers that they left out. `consent` is the
    message that tells the peers.
    """

    screen: Screen
    consent: Consent


class Lobby:
    """One node's part in agreeing on a new table. Call `step` whenever anything has changed.

    Attributes:
        click: The player's agreement to start a table, or None. The caller sends the `Consent` in
            it to the peers.
    """

    def __init__(self, keys: Keys, group: bytes, people: Callable[[], People] = People) -> None:
        """Start in the state in which the player has not agreed to any table."""
        self.click: Click | None = None
        self._keys, self._group, self._people = keys, group, people
        self._identity: bytes = keys.identity.public_key
        self._screens: dict[str, Screen] = {}
        self._listed: dict[bytes, Computer] = {}
        self._draft: Descriptor | None = None
        self._since_ms: int | None = None  # When everyone on the list had clicked.
        self._signed: Descriptor | None = None  # One click signs one table that continues a game.

    @property
    def founders(self) -> Collection[bytes]:
        """The identity keys of the next table's computers once all have clicked, or else none."""
        return () if self._since_ms is None else self._listed.keys()

    @property
    def signed_move(self) -> Descriptor | None:
        """The table that continues a game, while the node's consent has its signature of it."""
        return self._signed if self.click is not None and self.click.consent.accept else None

    @property
    def last_click(self) -> Click:
        """`click`, for code that runs only after the player has agreed."""
        assert self.click is not None, "only a click lists computers and has a draft"
        return self.click

    def screen(self, shown: str) -> Screen | None:
        """Return the recent `Screen` with the id `shown`, or None if it is not stored.

        A `Screen` is a proposed table as the player saw it. An empty `shown` selects the latest.
        """
        return self._screens.get(shown or next(reversed(self._screens), ""))

    def others_named(self, screen: Screen, name: str) -> list[bytes]:
        """Return the identity keys of the other computers in the lobby that use the name `name`.

        This finds the computers to exclude when the player asks to start without that person.
        """
        return [
            computer.identity
            for computer in (*screen.computers, *self._listed.values())
            if computer.identity != self._identity and Entry.of(computer.member).has_name(name)
        ]

    def press(
        self,
        screen: Screen,
        terms: Terms,
        nonce: bytes,
        *,
        without: Collection[bytes] = (),
        is_proposal: bool = False,
    ) -> None:
        """Record a click: the player's agreement to start the table that `screen` shows.

        A player can click again, for example when the host drafts a table that differs from the one
        that the player agreed to. If `screen` shows such a draft and `without` is not empty, the
        click rejects the draft. It then applies to the screen of the previous click instead.

        Args:
            screen: What the player saw.
            terms: The table's name and rules, which the player chose or was offered. The caller has
                checked the rules.
            nonce: 16 random bytes. A further click keeps the nonce of the first.
            without: The identity keys of the computers to leave out.
            is_proposal: The player chose the terms, instead of agreeing to an offer.
        """
        left_out = list(without)
        if (old := self.click) is not None:
            nonce = old.consent.nonce
            is_proposal |= bool(old.consent.is_proposal) and old.consent.terms == terms
            left_out += old.consent.left_out
            if screen.shows_draft and without:
                screen = old.screen
            elif screen.shows_draft:  # It may lack a friend.
                left_out += self._listed
        computers = [c for c in screen.computers if c.identity not in {*without} - {self._identity}]
        kept = {computer.identity for computer in computers} | {self._identity}
        left_out = [key for key in dict.fromkeys(left_out) if key not in kept][:LEFT_OUT_MAX]
        consent = Consent(terms, nonce, int(is_proposal), tuple(left_out))
        new = tuple(entry for entry in screen.new if entry.identity not in left_out)
        self.click = Click(replace(screen, computers=tuple(computers), new=new), consent)
        self._since_ms = self._signed = None

    def cancel(self) -> None:
        """Withdraw the player's agreement to found a table.

        The node will then not move to that table, even if it has already signed its descriptor.
        """
        self.click, self._draft, self._since_ms, self._listed = None, None, None, {}
        self._signed = None

    def step(self, situation: Situation, now_ms: int) -> Table | None:
        """Advance the agreement on the next table: draft and sign its descriptor when possible.

        Only a descriptor that matches what the player agreed to is signed. Return the new table
        once all its founding members have signed, otherwise None. The caller must then, in this
        order, store the roster that `roster_after` returns, store the table, send it to the peers,
        and move to it.
        """
        if self.click is not None and self._is_outdated(self.click, situation):
            self.cancel()
        if (click := self.click) is None:
            return None
        for signed in (table for peer in situation.peers.values() for table in peer.table):
            if self._covers(signed.descriptor, situation):
                table = Table(signed.descriptor, signed.accepts, signed.addresses)
                if table.validate() is None:
                    return _with_known_addresses(table, situation)
        consents = _consents(situation, click.consent.terms)
        self._listed = self._list(situation, click, consents)
        host = self._host(situation)
        is_host, is_complete = host == self._identity, not self._missing(situation)
        if is_host:
            self._draft = self._make_draft(situation, consents) if is_complete else None
        else:
            self._draft = _draft_of(host, consents, click.consent.nonce)
        draft = self._draft
        if draft is None and not is_complete:
            self._since_ms = None
        elif self._since_ms is None:
            self._since_ms = now_ms
        accept = b""
        if draft is not None and situation.may_sign and self._covers(draft, situation):
            accept = sign_accept(self._keys, draft)
            if draft.continues and not is_host:
                self._signed = draft
            if is_host and not self._unsigned(draft, situation):
                accepts = {key: consent.accept for key, consent in consents.items()}
                ordered = tuple(accepts.get(member.identity, accept) for member in draft.members)
                table = Table(draft, ordered, ((),) * len(ordered))
                return _with_known_addresses(table, situation)
        consent = replace(
            click.consent,
            draft=(draft,) if is_host and draft is not None else (),
            accept=b"" if is_host else accept,
        )
        self.click = Click(click.screen, consent)
        return None

    def roster_after(self, table: Table, roster: Roster) -> Roster:
        """Return `roster`, the devices that this player trusts, updated for the new `table`.

        The table's other founders are added, and so are the phones that the player approved when
        agreeing to the table. The devices that the table bans are removed.
        """
        founders = (m for m in table.descriptor.members if m.identity != self._identity)
        approved = roster.approve((*self.last_click.screen.phones, *map(Entry.of, founders)))
        return approved.forget(decode_params(table.descriptor.params).barred)

    # Who founds the table.

    def _is_outdated(self, click: Click, situation: Situation) -> bool:
        """Return True if the player's agreement to start a new table must be withdrawn.

        The host withdraws it if a computer that was shown when the player agreed has since
        disconnected. The other nodes withdraw it if the host has changed the terms.
        """
        if situation.host == self._identity:  # Its player may not want to start without them.
            linked = {*situation.peers, self._identity}
            return any(computer.identity not in linked for computer in click.screen.computers)
        return bool(situation.host) and situation.present.terms not in {None, click.consent.terms}

    def _list(
        self, situation: Situation, click: Click, consents: Mapping[bytes, Consent]
    ) -> dict[bytes, Computer]:
        """Return the computers with which this node expects to found a new table, by identity key.

        These are the computers that were on the screen when the player agreed to the table. Each
        one's record is taken from its latest status message, unless that gives another nickname.

        If the new table follows an earlier game, the result also includes approved computers that
        are still at the old table or have agreed to the same rules. Once a move is drafted, it no
        longer waits for one that returns, because a founder may have left the old table for good.
        """
        shown = (c for c in click.screen.computers if not situation.roster.is_removed(c.identity))
        listed = {computer.identity: computer for computer in shown}
        for key, peer in situation.peers.items():
            if key in listed and listed[key].member.nickname == peer.sender.member.nickname:
                listed[key] = peer.sender
        if not situation.host:
            agreeing = (situation.peers[key].sender for key in consents)
            added = [*situation.present.computers, *agreeing]
            if self._draft is not None and self._draft.continues:
                added = [computer for computer in added if computer.member in self._draft.members]
            for computer in added:
                if self._may_add(computer.identity, computer.member.nickname, situation):
                    listed.setdefault(computer.identity, computer)
        listed[self._identity] = situation.own
        return dict(sorted(listed.items())[:MEMBERS_MAX])

    def _may_add(self, identity: bytes, name: str, situation: Situation) -> bool:
        is_left_out = identity in self.last_click.consent.left_out
        # Founders with different rosters must find the same host. A move asks again in any case.
        is_move = bool(self.last_click.consent.terms.continues)
        return (is_move or situation.roster.knows(Entry(identity, name))) and not is_left_out

    def _host(self, situation: Situation) -> bytes:
        return situation.host or min(self._listed)

    def _missing(self, situation: Situation) -> list[bytes]:
        """Return the keys of the next table's computers that have not agreed to its terms."""
        consents = _consents(situation, self.last_click.consent.terms)
        return [key for key in self._listed if key != self._identity and key not in consents]

    def _out_of_step(self, situation: Situation) -> list[bytes]:
        """Return the other founders of a continued game that report another checkpoint."""
        if not self.last_click.consent.terms.continues:
            return []
        others = (key for key in self._listed if key != self._identity)
        return [key for key in others if situation.peers[key].checkpoint != situation.checkpoint]

    def _unsigned(self, draft: Descriptor, situation: Situation) -> list[bytes]:
        """Return the founders who have not signed `draft`, except the host and this node."""
        consents = _consents(situation, self.last_click.consent.terms)
        return [
            member.identity
            for member in draft.members
            if member.identity not in {self._identity, self._host(situation)}
            if member.identity not in consents
            or not _has_signed(member, draft, consents[member.identity].accept)
        ]

    # The descriptor.

    def _make_draft(
        self, situation: Situation, consents: Mapping[bytes, Consent]
    ) -> Descriptor | None:
        """Return a new table's descriptor for the expected founders, or None if it is invalid."""
        terms = self.last_click.consent.terms
        peers = [situation.peers[key] for key in self._listed if key != self._identity]
        computers = sorted(self._listed.values(), key=lambda computer: not computer.votes)
        nonces = {key: consent.nonce for key, consent in consents.items()}
        stacks = {c.identity: situation.expected_stack(terms, c.member.nickname) for c in computers}
        barred = {*situation.roster.removed_ids}.union(*(peer.removed for peer in peers))
        params = _params_for(terms, stacks.values(), tuple(sorted(barred)))
        if params is None or self._out_of_step(situation):
            return None
        draft = build_descriptor(
            terms.name, self.last_click.consent.nonce, [computer.member for computer in computers],
            encode_params(params), sum(computer.votes for computer in computers) or None,
            group=self._group, stacks=stacks, keeps_stacks=bool(terms.keeps_stacks),
            continues=terms.continues, people=situation.people, nonces=nonces,
        )  # fmt: skip
        complete = situation.successor(draft) if terms.continues else draft
        return None if complete is None or _validate_descriptor(complete) else complete

    def _covers(self, draft: Descriptor, situation: Situation) -> bool:
        """Return True if the proposed table `draft` is within what the player has agreed to.

        If so, this node need not ask the player again before it signs the proposal, or before it
        joins the new table once all founders have signed.
        """
        params = self._acceptable_params(draft, situation)
        return params is not None and not self._differences(draft, params, situation)

    def _acceptable_params(self, draft: Descriptor, situation: Situation) -> GameParams | None:
        """Return the game parameters of `draft`, or None if this node must not sign `draft`.

        `draft` is the host's proposed descriptor of a new table. Only the mandatory conditions are
        checked here. `_differences` finds the deviations that the player may choose to accept.
        """
        consent, own = self.last_click.consent, situation.own
        terms = consent.terms
        if (own.member, consent.nonce) not in zip(draft.members, draft.nonces, strict=False):
            return None
        if not has_rules(draft, terms):
            return None
        params = decode_params(draft.params)
        votes = draft.members.index(own.member) in draft.validators
        linked = (situation.peers.get(member.identity) for member in draft.members)
        founders = (own, *(peer.sender for peer in linked if peer is not None))
        is_acceptable = (
            _validate_descriptor(draft) is None
            and draft.group == self._group
            and Terms(draft.name, terms.params, draft.keeps_stacks, draft.continues) == terms
            and (votes == own.votes or _all_must_vote(draft, founders))
            and {*situation.roster.removed_ids} <= {*params.barred}
            and (not terms.continues or situation.successor(draft) == draft)
            and not situation.voiders(draft)
        )
        return params if is_acceptable else None

    def _differences(
        self, draft: Descriptor, params: GameParams, situation: Situation
    ) -> list[Text]:
        """Return a sentence for each way in which `draft` differs from what the player agreed to.

        `draft` is the host's proposed table descriptor. It must have passed `_acceptable_params`,
        which returns `params`.
        """
        screen, terms = self.last_click.screen, self.last_click.consent.terms
        shown = {computer.member: computer for computer in screen.computers}
        stacks = dict(screen.stacks)
        texts = [
            Text("note_left_out", {"name": member.nickname})
            for member in shown
            if member not in draft.members
        ]
        for slot, (member, stack) in enumerate(zip(draft.members, draft.stacks, strict=True)):
            name, votes = member.nickname, slot in draft.validators
            if member == situation.own.member and votes == situation.own.votes:
                pass
            elif member not in shown:
                if terms.continues or not self._may_add(member.identity, name, situation):
                    texts.append(Text("note_plays_too", {"name": name}))
            elif votes != shown[member].votes and not _all_must_vote(draft, shown.values()):
                texts.append(
                    Text("note_votes", {"name": name})
                    if votes
                    else Text("note_does_not_vote", {"name": name})
                )
            if stack not in {stacks.get(member.identity), situation.expected_stack(terms, name)}:
                texts.append(Text("note_stack", {"name": name, "stack": stack}))
        if self._signed not in {None, draft} and not texts:
            texts.append(Text("note_move_interrupted"))
        barred = situation.entries_among(params.barred)
        return texts + [
            Text("note_barred", {"name": entry.name})
            for entry in barred
            if entry not in screen.barred
        ]

    # What the player sees.

    def offer(self, situation: Situation) -> tuple[Terms, list[bytes]] | None:
        """Return the most widely accepted terms for the next table, and their supporters' keys.

        The terms are the table's name and rules. Returns None if nobody proposes any.

        Terms whose proposer has withdrawn are skipped, unless this node has agreed to them. Bots
        agree to any terms, so abandoned terms would otherwise stay on offer forever.
        """
        backers = defaultdict[Terms, list[tuple[bool, bytes]]](list)
        consents = {key: peer.consent for key, peer in situation.peers.items()}
        consents[self._identity] = () if self.click is None else (self.click.consent,)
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
            if not is_abandoned or self._identity in keys:
                return terms, keys
        return None

    def view(self, situation: Situation, now_ms: int) -> Agreement:
        """Return what the lobby shows after a `step`: who would play, and who must still agree.

        Each screen is stored under an id. The player's agreement names that id, so it applies to
        exactly what the player saw, even if the lobby has changed since.
        """
        is_late = self._since_ms is not None and now_ms >= self._since_ms + GRACE_MS
        screen, differences = self._screen(situation, is_due=is_late or bool(situation.host))
        # A device that arrives after the click is not marked, unless another click is due.
        new = self.click.screen.new if self.click and not differences else None
        screen = replace(screen, new=self._new_devices(screen, situation) if new is None else new)
        shown = screen.id
        self._screens.pop(shown, None)
        self._screens[shown] = screen
        if len(self._screens) > SCREENS_KEPT:
            del self._screens[next(iter(self._screens))]
        names = {c.identity: c.member.nickname for c in (*self._listed.values(), *screen.computers)}
        disputes = self._disputes(screen, situation)
        disputed = {key for pair in disputes for key in pair} - {self._identity}
        without = {key for by, key in disputes if (key, by) not in disputes} - {self._identity}
        waiting_for = self._waiting_for(situation, is_late=is_late, differs=bool(differences))
        left_out = () if self.click is None else self.click.consent.left_out
        # A click that leaves out the same people again would change nothing.
        is_open = bool(without.difference(left_out) if without else differences)

        def named(keys: Iterable[bytes]) -> tuple[str, ...]:
            return tuple(sorted(names[key] for key in keys if key in names))

        return Agreement(
            shown=shown,
            computers=named(computer.identity for computer in screen.computers),
            phones=tuple(phone.name for phone in screen.phones),
            notes=(*differences, *disputes.values(), *self._notes(screen, situation)),
            has_agreed=self.click is not None,
            must_confirm=self.click is not None and is_open,
            waiting_for=named(waiting_for),
            disputed=named(disputed),
            without=named(without),
        )

    def _screen(self, situation: Situation, *, is_due: bool) -> tuple[Screen, list[Text]]:
        """Return the lobby screen to show, and sentences on what changed since the player agreed.

        The host may have drafted a table that differs from the one to which the player agreed. If
        so, and `is_due` says that it is time to tell the player, the screen shows the host's draft
        and the sentences list the differences. Otherwise there are no sentences.
        """
        present, roster, draft = situation.present, situation.roster, self._draft
        params = self._acceptable_params(draft, situation) if draft and is_due else None
        if draft and params and (differences := self._differences(draft, params, situation)):
            founders = [
                Computer(member, votes=int(slot in draft.validators))
                for slot, member in enumerate(draft.members)
            ]
            stacks = zip((member.identity for member in draft.members), draft.stacks, strict=True)
            return Screen(
                terms=self.last_click.consent.terms, computers=_sorted(founders),
                barred=situation.entries_among(params.barred), stacks=tuple(stacks),
                shows_draft=True, phones=present.phones, other_table=present.other_table,
                is_game_over=present.is_game_over,
            ), differences  # fmt: skip
        computers = {computer.identity: computer for computer in present.computers}
        if self.click is not None and situation.host in {b"", self._identity}:
            left_out = self.click.consent.left_out
            computers = {} if situation.host else computers
            computers = {key: c for key, c in computers.items() if key not in left_out}
            computers |= self._listed
        kept = [c for key, c in computers.items() if not roster.is_removed(key)]
        peers = (situation.peers[c.identity] for c in kept if c.identity in situation.peers)
        removed = {removed for peer in peers for removed in peer.removed}
        barred = dict.fromkeys((*present.barred, *situation.entries_among(removed)))
        return replace(present, computers=_sorted(kept), barred=tuple(barred)), []

    def _new_devices(self, screen: Screen, situation: Situation) -> tuple[Entry, ...]:
        """Return the computers that are not approved, and the new keys under known names.

        A node that joins a lobby may lack the group's results, so it also marks unknown phones.
        """
        people, is_joining = self._people(), situation.host not in {b"", self._identity}
        computers = (Entry.of(computer.member) for computer in screen.computers)
        new = [entry for entry in computers if not situation.roster.knows(entry)] + [
            entry
            for entry in situation.devices
            if people.name_of(entry.identity, entry.name) != entry.name
            or (is_joining and entry.guest and not people.has_name(entry.name))
        ]
        return tuple(entry for entry in dict.fromkeys(new) if entry.identity != self._identity)

    def _disputes(self, screen: Screen, situation: Situation) -> dict[tuple[bytes, bytes], Text]:
        """Return a sentence for each case in which one computer refuses to play with another.

        Only refusals by the computers on `screen` count. The keys are the identity keys of the
        refusing computer and of the refused one.
        """
        names = {computer.identity: computer.member.nickname for computer in screen.computers}
        disputes = {}
        for by, peer in situation.peers.items():
            if by not in names:
                continue
            for key, name in (names | {self._identity: ""}).items():
                values: dict[str, TextValue] = {"by": names[by], "name": name}
                if key_id(key) in peer.removed:
                    disputes[by, key] = (
                        Text("note_removed", values) if name else Text("note_removed_you", values)
                    )
                elif any(key in consent.left_out for consent in peer.consent):
                    disputes[by, key] = (
                        Text("note_without", values) if name else Text("note_without_you", values)
                    )
        return disputes

    def _waiting_for(self, situation: Situation, *, is_late: bool, differs: bool) -> list[bytes]:
        """Return the identity keys of the computers that seem to hold up the next table's start.

        `is_late` is True if the other computers have had `GRACE_MS` to respond. `differs` is True
        if the proposed table differs from the one to which this node's player agreed.
        """
        if self.click is None or not self._listed:
            return []
        host = self._host(situation)
        if situation.host and host != self._identity:  # A joiner hears only from the host.
            is_refused = is_late and not (differs or self.click.consent.accept)
            return [host] if is_refused else []
        if (missing := self._missing(situation)) or not (is_late and situation.may_sign):
            return missing
        if self._draft is None and (out_of_step := self._out_of_step(situation)):
            return out_of_step
        voiders = () if self._draft is None else situation.voiders(self._draft)
        if others := [key for key in self._listed if key in voiders and key != self._identity]:
            return others
        if host == self._identity:
            if self._draft is None:
                return [key for key in _clashing(self._listed.values()) if key != host]
            return [] if differs else self._unsigned(self._draft, situation)
        if self._draft is None or not self.click.consent.accept:
            return [host]
        # If a founder is not linked, or works on another draft, the host may be the cause.
        consents = _consents(situation, self.last_click.consent.terms)
        idle = (key for key in self._unsigned(self._draft, situation) if key in self._listed)
        return [key for key in idle if not (consents[key].draft or consents[key].accept)] or [host]

    def _notes(self, screen: Screen, situation: Situation) -> list[Text]:
        """Return the warnings to show before the player agrees to start the table on `screen`.

        The warnings point out unknown computers, a table at which only some computers vote, people
        whom another player has removed, and unexpected opening stacks.
        """
        roster, texts, strangers = situation.roster, [], []
        shown = self.click.screen.computers if self.click else ()
        for computer in screen.computers:
            entry = Entry.of(computer.member)
            if computer.identity == self._identity or computer in shown or roster.knows(entry):
                continue
            if note := stranger_note(entry, roster, situation.closing_stacks):
                texts.append(Text("note_is_this", {"name": entry.name, "note": note}))
            else:
                strangers.append(entry.name)
        computers, namesakes = {Entry.of(c.member) for c in screen.computers}, list[str]()
        for entry in screen.new:
            if entry not in computers or roster.knows(entry):
                (namesakes if self._people().has_name(entry.name) else strangers).append(entry.name)
        if namesakes:
            names = tuple(sorted(namesakes))
            texts.append(Text("note_new_devices", {"names": names}))
        if strangers:
            # At a table, these may be players of the game that has just ended.
            names = tuple(sorted(strangers))
            texts.append(
                Text("note_strangers", {"names": names})
                if situation.host
                else Text("note_not_approved", {"names": names})
            )
        voters = [computer.member.nickname for computer in screen.computers if computer.votes]
        if len(voters) == 1 < len(screen.computers):
            texts.append(Text("note_house", {"name": voters[0]}))
        elif 0 < len(voters) < len(screen.computers):
            texts.append(Text("note_voters", {"names": tuple(sorted(voters))}))
        others = {entry.name for entry in screen.barred} - {
            c.member.nickname for c in screen.computers
        }
        if others and not screen.shows_draft:
            texts.append(Text("note_removed_elsewhere", {"names": tuple(sorted(others))}))
        return texts + stack_notes(screen, situation)


def hosting_situation(
    own: Computer,
    roster: Roster,
    terms: Terms,
    applicants: Sequence[Member],
    heard: Mapping[bytes, Presence],
    *,
    closing_stacks: Mapping[str, int],
) -> Situation:
    """Return the `Situation` from which the host of a new table runs the lobby protocol.

    `applicants` have asked for a seat, in order of arrival. `heard` has each peer's latest status
    message. A message is ignored unless its sender is an applicant with the same key and name, and
    is a computer rather than a phone.
    """
    asked = [Entry.of(applicant) for applicant in applicants]
    peers = {key: peer for key, peer in heard.items() if Entry.of(peer.sender.member) in asked}
    present = Screen(
        terms=terms,
        computers=(own, *(peer.sender for peer in peers.values())),
        phones=tuple(entry for entry in asked if entry.guest),
    )
    people = (own.member.nickname, *(entry.name for entry in asked))
    return Situation(
        own=own, roster=roster, peers=peers, present=present, host=own.identity,
        closing_stacks=closing_stacks, people=people[:PEOPLE_MAX], devices=asked,
    )  # fmt: skip


def room_of(screen: Screen, situation: Situation, terms: Terms, seats: int) -> Room:
    """Return the description of a new table's lobby that its host sends to the computers in it."""
    names = [computer.member.nickname for computer in screen.computers]
    people = {*names, *(phone.name for phone in screen.phones)}
    peers = (situation.peers.get(computer.identity) for computer in screen.computers)
    removed = {key for peer in peers if peer for key in peer.removed}
    return Room(
        terms, seats, screen.computers,
        tuple(situation.expected_stack(terms, name) for name in names),
        tuple(name for name in situation.people if name in people),
        tuple(sorted(removed.union(situation.roster.removed_ids))), screen.phones[:GUESTS_MAX],
    )  # fmt: skip


def joining_situation(
    own: Computer,
    roster: Roster,
    host: bytes,
    heard: Mapping[bytes, Presence],
    *,
    closing_stacks: Mapping[str, int],
) -> Situation:
    """Return the `Situation` (the lobby protocol's input) of a node that joins `host`'s lobby.

    The caller must have validated the game settings that the host proposes.
    """
    peers = {host: heard[host]} if host in heard else {}
    present, devices = Screen(computers=(own,)), list[Entry]()
    for room in peers[host].room if peers else ():
        devices = [*(Entry.of(computer.member) for computer in room.computers), *room.phones]
        identities = (computer.identity for computer in room.computers)
        present = Screen(
            terms=room.terms, computers=room.computers,
            barred=_entries_among(roster.entries, room.barred),
            stacks=tuple(zip(identities, room.stacks, strict=True)),
        )  # fmt: skip
    return Situation(
        own=own, roster=roster, peers=peers, present=present, host=host,
        closing_stacks=closing_stacks, devices=devices,
    )  # fmt: skip


def with_valid_terms(presence: Presence, continuing: Terms, name: str = "") -> Presence:
    """Return a peer's status message, without its consent if the peer agreed to invalid terms.

    The consent is the peer's agreement to start a next table, and the terms are that table's name
    and rules. They are valid if they equal `continuing`, the terms for continuing the current game,
    or if they describe a valid new game with the same name or with `name`.
    """
    for terms in (consent.terms for consent in presence.consent):
        is_new_game = terms.name in {continuing.name, name} and validate_terms(terms) is None
        if not (is_new_game or terms == continuing):
            return replace(presence, consent=())
    return presence


def continuing_terms(descriptor: Descriptor, chain_id: bytes, *, is_hall: bool = False) -> Terms:
    """Return the terms for continuing a table's game at a new table, under the same rules.

    Pass `is_hall=True` if the validators have made the table a hall. The new one starts as a hall.
    """
    params = decode_params(descriptor.params)
    params = replace(params, barred=(), hall=params.hall | is_hall)
    game = descriptor.continues or chain_id
    return Terms(descriptor.name, encode_params(params), descriptor.keeps_stacks, game)


def has_rules(descriptor: Descriptor, terms: Terms) -> bool:
    """Return True if the table in `descriptor` has the game parameters that `terms` specify.

    Some values may differ, because they are filled in only when the table is created: the keys that
    may not join, and the bank if it had to be reduced to keep the total of chips within its limit.
    """
    try:
        params = decode_params(descriptor.params)
    except DecodeError:
        return False
    return params == _params_for(terms, descriptor.stacks, params.barred)


def people_after(descriptor: Descriptor, players: Iterable[PlayerResult]) -> list[str]:
    """Return the players' names in an order that keeps their display colors at the next table.

    `descriptor` and `players` are those of the table that is being left.
    """
    # The result can come from a state that a sole founder has forged, with any names in it.
    names = (player.name for player in players if validate_name("name", player.name) is None)
    return list(color_order(descriptor, names).values())


@lru_cache(maxsize=2 * MEMBERS_MAX)
def validate_terms(terms: Terms) -> str | None:
    """Return why a new game cannot have these terms, or None. House edges are not checked."""
    try:
        params = decode_params(terms.params)
    except DecodeError as error:
        return f"they cannot be decoded: {error}"
    if terms.continues or params.barred:
        return "they continue another game"
    if params.buy_in < 1:
        return "the buy-in must be at least 1, or nobody could bet"
    rules = rules_of_table(params.rules)
    return rules if isinstance(rules, str) else validate_params(params, 1)


def stack_notes(screen: Screen, situation: Situation) -> list[Text]:
    """Return a warning if the lobby proposes other opening stacks than this node expects.

    The node computes the expected stacks from the buy-in or from its stored results of earlier
    games. The list is empty if there is nothing to warn about.
    """
    if (terms := screen.terms) is None or not screen.stacks:
        return []
    stacks, wrong = dict(screen.stacks), []
    for member in (computer.member for computer in screen.computers):
        expected = situation.expected_stack(terms, member.nickname)
        if (stack := stacks.get(member.identity, expected)) != expected:
            wrong.append(
                Text(
                    "note_expected_stack",
                    {"name": member.nickname, "expected": expected, "stack": stack},
                )
            )
    if wrong and terms.keeps_stacks and not situation.closing_stacks:
        return [Text("note_stacks_unknown")]
    return [Text("note_stacks_differ", {"stacks": tuple(wrong)})] if wrong else []


def _sorted(computers: Iterable[Computer]) -> tuple[Computer, ...]:
    """Sort computers by identity key, keep the first `MEMBERS_MAX`, and drop their addresses."""
    ordered = sorted(computers, key=lambda computer: computer.identity)[:MEMBERS_MAX]
    return tuple(replace(computer, addresses=()) for computer in ordered)


def _consents(situation: Situation, terms: Terms) -> dict[bytes, Consent]:
    peers = situation.peers.items()
    return {key: c for key, peer in peers for c in peer.consent if c.terms == terms}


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


def _clashing(computers: Collection[Computer]) -> list[bytes]:
    """Return the computers that share a name or a key with another one (PROTOCOL 15)."""
    values = {}
    for member in (computer.member for computer in computers):
        keys = key_id(member.identity), key_id(member.consensus_key), member.dealing_key
        values[member.identity] = name_key(member.nickname), *keys
    uses = Counter(value for own in values.values() for value in own)
    return [key for key, own in values.items() if any(uses[value] > 1 for value in own)]


def _params_for(
    terms: Terms, stacks: Collection[int], barred: tuple[bytes, ...]
) -> GameParams | None:
    """Return the game parameters of a new table, or None if they would be invalid.

    They are the parameters in `terms`, with the barred keys filled in. The bank is reduced if it
    and the opening `stacks` together would exceed `CHIPS_MAX`.
    """
    params = decode_params(terms.params)
    bank = min(params.bank, CHIPS_MAX - sum(stacks))
    params = replace(params, bank=bank, barred=barred)
    return None if bank < 0 or validate_params(params, len(stacks)) else params


def _with_known_addresses(table: Table, situation: Situation) -> Table:
    """Return `table` with each founder's addresses replaced by those that it reported itself.

    The reported addresses are preferred because those in a table file are not signed. A founder
    that has reported nothing to this node keeps its addresses from `table`.
    """
    computers = (*(peer.sender for peer in situation.peers.values()), situation.own)
    known = {computer.identity: computer.addresses for computer in computers}
    addresses = tuple(
        known.get(member.identity, received)
        for member, received in zip(table.descriptor.members, table.addresses, strict=True)
    )
    return Table(table.descriptor, table.accepts, addresses)


# Every step checks the same keys and signatures again.
_has_signed = lru_cache(maxsize=4 * MEMBERS_MAX)(is_accepted_by)
_validate_descriptor = lru_cache(maxsize=MEMBERS_MAX)(validate_descriptor)
