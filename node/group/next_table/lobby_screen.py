"""What a player sees of a lobby: who would play, and who must still agree (PROTOCOL 15.4)."""

from collections import Counter
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.game.params import GUESTS_MAX
from node.group.next_table.facts import HostFacts
from node.group.next_table.lobby import Lobby, Screen, founders_of, is_full, without_doubles
from node.group.presence import Computer, LobbyDescription
from node.group.roster import Entry, stranger_note
from node.replica.names import name_key
from node.texts import Text, TextValue
from node.views.lobby import Agreement
from node.views.unapproved import unapproved_warning

GRACE_MS = 2_000
"""How long a node waits for a new table to start before it tells its player what is in the way.

The wait starts once all players have agreed, or once the host has drafted a table. A node may be a
block behind the host, so a draft that the node cannot sign at first may become acceptable a moment
later.
"""


def is_overdue(lobby: Lobby) -> bool:
    """Return True if the other computers have had `GRACE_MS` to found the table."""
    since_ms = None if lobby.click is None else lobby.click.since_ms
    return since_ms is not None and lobby.facts.now_ms >= since_ms + GRACE_MS


def show_lobby(lobby: Lobby, *, has_signed: bool) -> tuple[Screen, Agreement]:
    """Return the screen to which the player can agree, and its description for a user interface.

    `has_signed` is True while this node's consent has its signature of the host's draft.
    """
    click, own, is_late = lobby.click, lobby.identity, is_overdue(lobby)
    screen, differences = _screen(lobby, is_due=is_late or bool(lobby.fixed_host))
    changes = differences or _unapproved_founders(lobby, screen)
    # A device that arrives after the click is not marked, unless another click is due.
    has_changed = bool(changes) or _has_further_latecomers(lobby, screen)
    new = click.screen.new if click and not has_changed else _new_devices(lobby, screen)
    screen = replace(screen, new=new)
    listed = () if click is None else click.listed.values()
    names = {c.identity: c.member.nickname for c in (*listed, *screen.all_computers)}
    disputes = _disputes(lobby, screen)
    disputed = {key for pair in disputes for key in pair} - {own}
    without = {key for by, key in disputes if (key, by) not in disputes} - {own}
    waiting_for = _waiting_for(
        lobby, is_late=is_late, differs=bool(differences), has_signed=has_signed
    )
    left_out = () if click is None else click.consent.left_out
    # A click that leaves out the same people again would change nothing.
    is_open = bool(without.difference(left_out)) if without else has_changed

    must_confirm = click is not None and is_open
    if must_confirm and changes and _awaits_founders(lobby, screen):
        changes = [*changes, Text("note_latecomer_confirms")]
    notes = *_notes(lobby, screen), *_latecomer_notes(lobby, screen, must_confirm=must_confirm)

    def named(keys: Iterable[bytes]) -> tuple[str, ...]:
        return tuple(sorted(names[key] for key in keys if key in names))

    return screen, Agreement(
        shown=screen.id,
        computers=named(computer.identity for computer in screen.computers),
        phones=tuple(phone.name for phone in screen.phones),
        notes=(*changes, *disputes.values(), *notes),
        has_agreed=click is not None,
        must_confirm=must_confirm,
        waiting_for=named(waiting_for),
        disputed=named(disputed),
        without=named(without),
    )


def describe_lobby(lobby: Lobby, screen: Screen, host: HostFacts) -> LobbyDescription:
    """Return what the host of a new table, who sees `screen`, tells the computers in its lobby."""
    names = [computer.member.nickname for computer in screen.computers]
    people = {*names, *(phone.name for phone in screen.phones)}
    peers = (lobby.peers.get(computer.identity) for computer in screen.computers)
    removed = {key for peer in peers if peer for key in peer.removed}
    stacks = lobby.expected_stacks(host.terms, (computer.member for computer in screen.computers))
    return LobbyDescription(
        host.terms, host.seats, screen.computers,
        tuple(stacks[computer.identity] for computer in screen.computers),
        tuple(name for name in lobby.people if name in people),
        tuple(sorted(removed.union(lobby.facts.roster.removed_ids))), screen.phones[:GUESTS_MAX],
    )  # fmt: skip


def _screen(lobby: Lobby, *, is_due: bool) -> tuple[Screen, list[Text]]:
    """Return the lobby screen to show, and sentences on what changed since the player agreed.

    The host may have drafted a table that differs from the one to which the player agreed. If
    so, and `is_due` says that it is time to tell the player, the screen shows the host's draft
    and the sentences list the differences. Otherwise there are no sentences.
    """
    click, present, roster = lobby.click, lobby.present, lobby.facts.roster
    draft = click.draft if click and is_due else None
    params = lobby.acceptable_params(draft) if draft else None
    if draft and params and (differences := lobby.differences(draft, params)):
        stacks = zip((member.identity for member in draft.members), draft.stacks, strict=True)
        latecomers = (present if lobby.fixed_host else lobby.required_click.screen).latecomers
        if lobby.fixed_host not in {b"", lobby.identity} and not is_full(draft.members):
            latecomers = ()
        wanted = (each for each in latecomers if not roster.is_removed(each.identity))
        return Screen(
            terms=lobby.required_click.terms,
            computers=tuple(sorted(founders_of(draft), key=lambda computer: computer.identity)),
            latecomers=without_doubles(wanted, map(Entry.of, draft.members)),
            barred=lobby.entries_among(params.barred), stacks=tuple(stacks),
            shows_draft=True, phones=present.phones, other_table=present.other_table,
            is_game_over=present.is_game_over,
        ), differences  # fmt: skip
    if click is not None and lobby.fixed_host == lobby.identity:  # Start has fixed the list.
        present = replace(present, computers=(), latecomers=click.screen.latecomers)
    computers = {computer.identity: computer for computer in present.all_computers}
    if click is not None and lobby.fixed_host in {b"", lobby.identity}:
        computers = {key: c for key, c in computers.items() if key not in click.consent.left_out}
        computers |= click.listed
    kept = [c for key, c in computers.items() if not roster.is_removed(key)]
    peers = (lobby.peers[c.identity] for c in kept if c.identity in lobby.peers)
    removed = {removed for peer in peers for removed in peer.removed}
    barred = dict.fromkeys((*present.barred, *lobby.entries_among(removed)))
    return lobby.seating(replace(present, barred=tuple(barred)), kept), []


def _awaits_founders(lobby: Lobby, screen: Screen) -> bool:
    """Return True if this node is a latecomer, and no table is on offer yet."""
    is_latecomer = any(computer.identity == lobby.identity for computer in screen.latecomers)
    return is_latecomer and not screen.other_table


def _unapproved_founders(lobby: Lobby, screen: Screen) -> list[Text]:
    """Return a sentence for each founder that a latecomer would not follow without another click.

    A founder learns of these from the host's draft, which a latecomer does not get to sign.
    """
    if lobby.click is None or not _awaits_founders(lobby, screen):
        return []
    shown = {computer.member for computer in lobby.click.screen.computers}
    return [
        Text("note_plays_too", {"name": computer.member.nickname})
        for computer in screen.computers
        if computer.member not in shown and not lobby.is_approved(computer.member)
    ]


def _has_further_latecomers(lobby: Lobby, screen: Screen) -> bool:
    """Return True if a new table's lobby has latecomers that only another click would approve.

    The table does not wait for that click.
    """
    if lobby.click is None or not lobby.fixed_host:
        return False
    further = {*screen.latecomers}.difference(lobby.click.screen.latecomers)
    return not all(lobby.facts.roster.knows(Entry.of(each.member)) for each in further)


def _new_devices(lobby: Lobby, screen: Screen) -> tuple[Entry, ...]:
    """Return the computers that are not approved, and the new keys under known names.

    A node that joins a lobby may lack the group's results, so it also marks unknown phones.
    """
    people, is_joining = lobby.facts.people, lobby.fixed_host not in {b"", lobby.identity}

    def is_unknown(entry: Entry) -> bool:
        return not (people.has_name(entry.name) or people.has_row(entry.identity))

    computers = (Entry.of(computer.member) for computer in screen.all_computers)
    new = [entry for entry in computers if not lobby.facts.roster.knows(entry)] + [
        entry
        for entry in lobby.devices
        if people.name_of(entry.identity, entry.name) != entry.name
        or (is_joining and entry.guest and is_unknown(entry))
    ]
    return tuple(entry for entry in dict.fromkeys(new) if entry.identity != lobby.identity)


def _disputes(lobby: Lobby, screen: Screen) -> dict[tuple[bytes, bytes], Text]:
    """Return a sentence for each case in which one computer refuses to play with another.

    Only refusals by the computers on `screen` count. The keys are the identity keys of the
    refusing computer and of the refused one.
    """
    names = {computer.identity: computer.member.nickname for computer in screen.all_computers}
    disputes = {}
    for by, peer in lobby.peers.items():
        if by not in names:
            continue
        for key, name in (names | {lobby.identity: ""}).items():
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


def _waiting_for(lobby: Lobby, *, is_late: bool, differs: bool, has_signed: bool) -> list[bytes]:
    """Return the identity keys of the computers that seem to hold up the next table's start.

    `is_late` is True if the other computers have had `GRACE_MS` to respond. `differs` is True
    if the proposed table differs from the one to which this node's player agreed.
    """
    if (click := lobby.click) is None:
        return []
    host, draft = lobby.drafter, click.draft
    if lobby.fixed_host and not lobby.is_drafter:  # A joiner hears only from the host.
        is_refused = is_late and not (differs or has_signed)
        return [host] if is_refused else []
    is_latecomer = not (lobby.is_founder or differs)
    if (missing := lobby.missing()) or not (is_late and lobby.may_sign):
        return [key for key in missing if not (is_latecomer and key in lobby.gone_ahead)]
    if is_latecomer and lobby.consents[host].draft:  # The founders sign among themselves.
        return _idle(lobby, click.listed) or [host]
    if draft is None and (out_of_step := lobby.out_of_step()):
        return out_of_step
    voiders = () if draft is None else lobby.voiders(draft)
    if others := [key for key in click.listed if key in voiders and key != lobby.identity]:
        return others
    if lobby.is_drafter:
        if draft is None:
            return [key for key in _clashing(click.listed.values()) if key != host]
        return [] if differs else lobby.unsigned(draft)
    if draft is None or not has_signed:
        return [host]
    # If a founder is not linked, or works on another draft, the host may be the cause.
    return _idle(lobby, (key for key in lobby.unsigned(draft) if key in click.listed)) or [host]


def _idle(lobby: Lobby, founders: Iterable[bytes]) -> list[bytes]:
    """Return those of `founders`, who have all agreed, that send neither draft nor signature."""
    consents = lobby.consents
    return [key for key in founders if not (consents[key].draft or consents[key].accept)]


def _notes(lobby: Lobby, screen: Screen) -> list[Text]:
    """Return the warnings to show before the player agrees to start the table on `screen`.

    The warnings point out unknown computers, a table at which only some computers vote, people
    removed by another player, and unexpected opening stacks.
    """
    roster, people, texts, strangers = lobby.facts.roster, lobby.facts.people, [], []
    shown = lobby.click.screen.all_computers if lobby.click else ()
    unapproved = list[str]()
    for computer in screen.all_computers:
        entry = Entry.of(computer.member)
        if computer.identity == lobby.identity or computer in shown or roster.knows(entry):
            continue
        unapproved.append(entry.name)
        if note := stranger_note(entry, roster, lobby.closing_stacks):
            texts.append(Text("note_is_this", {"name": entry.name, "note": note}))
        elif lobby.fixed_host:
            strangers.append(entry.name)
    if unapproved and not lobby.fixed_host:
        texts.append(unapproved_warning(sorted(unapproved)))
    computers, namesakes = {Entry.of(c.member) for c in screen.all_computers}, list[str]()
    for entry in screen.new:
        if entry not in computers or roster.knows(entry):
            (namesakes if people.has_name(entry.name) else strangers).append(entry.name)
    if namesakes:
        names = tuple(sorted(namesakes))
        texts.append(Text("note_new_devices", {"names": names}))
    if strangers:
        texts.append(Text("note_strangers", {"names": tuple(sorted(strangers))}))
    voters = [computer.member.nickname for computer in screen.computers if computer.votes]
    if len(voters) == 1 < len(screen.computers):
        texts.append(Text("note_house", {"name": voters[0]}))
    elif 0 < len(voters) < len(screen.computers):
        texts.append(Text("note_voters", {"names": tuple(sorted(voters))}))
    others = {entry.name for entry in screen.barred} - {
        c.member.nickname for c in screen.all_computers
    }
    if others and not screen.shows_draft:
        texts.append(Text("note_removed_elsewhere", {"names": tuple(sorted(others))}))
    return texts + stack_notes(lobby, screen)


def _latecomer_notes(lobby: Lobby, screen: Screen, *, must_confirm: bool) -> list[Text]:
    """Return who joins only after the start, and what that means for this player."""
    if not screen.latecomers:
        return []
    names = tuple(sorted(computer.member.nickname for computer in screen.latecomers))
    texts = [Text("note_latecomers", {"names": names})]
    if _awaits_founders(lobby, screen) and not must_confirm:
        texts.append(Text("note_you_are_latecomer"))
    return texts


def stack_notes(lobby: Lobby, screen: Screen) -> list[Text]:
    """Return a warning if `screen` has other opening stacks than this node expects.

    The node computes the expected stacks from the buy-in or from its stored results of earlier
    games. The list is empty if there is nothing to warn about.
    """
    if (terms := screen.terms) is None or not screen.stacks:
        return []
    stacks, wrong = dict(screen.stacks), []
    members = [computer.member for computer in screen.computers]
    expected_stacks = lobby.expected_stacks(terms, members)
    for member in members:
        expected = expected_stacks[member.identity]
        if (stack := stacks.get(member.identity, expected)) != expected:
            wrong.append(
                Text(
                    "note_expected_stack",
                    {"name": member.nickname, "expected": expected, "stack": stack},
                )
            )
    if wrong and terms.keeps_stacks and not lobby.closing_stacks:
        return [Text("note_stacks_unknown")]
    return [Text("note_stacks_differ", {"stacks": tuple(wrong)})] if wrong else []


def _clashing(computers: Collection[Computer]) -> list[bytes]:
    """Return the computers that share a name or a key with another one (PROTOCOL 15)."""
    values = {}
    for member in (computer.member for computer in computers):
        keys = key_id(member.identity), key_id(member.consensus_key), member.dealing_key
        values[member.identity] = name_key(member.nickname), *keys
    uses = Counter(value for own in values.values() for value in own)
    return [key for key, own in values.items() if any(uses[value] > 1 for value in own)]
