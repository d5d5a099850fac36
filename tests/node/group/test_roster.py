"""A player's list of approved and removed devices (PROTOCOL 15.1)."""

from pathlib import Path

import pytest

from consensus.crypto.signing import key_id
from node.errors import OperatorError
from node.group.roster import (
    ENTRIES_MAX,
    NOTED_MAX,
    REMOVED_MAX,
    Entry,
    Roster,
    load_roster,
    save_roster,
)


def device(number: int, name: str = "", *, guest: int = 0) -> Entry:
    return Entry(number.to_bytes(32), name or f"player {number}", guest)


BOB, GINA = device(1, "Bob"), device(2, "Gina", guest=1)


@pytest.mark.parametrize(
    ("entry", "is_known"),
    [
        (BOB, True),
        (device(1, "B0B"), True),
        (device(1, "Mal"), False),
        (device(1, "Bob", guest=1), False),
        (device(2, "Gina"), False),
        (device(3, "Bob"), False),
    ],
)
def test_an_approval_is_for_one_key_name_and_role(entry: Entry, is_known: bool) -> None:
    roster = Roster().approve([BOB, GINA])
    assert roster.knows(entry) == is_known


def test_only_an_approved_phone_is_a_known_phone() -> None:
    roster = Roster().approve([BOB, GINA])
    devices = BOB, GINA, device(3, guest=1)
    assert [each for each in devices if roster.has_phone(each.identity)] == [GINA]


@pytest.mark.parametrize(
    ("new", "kept"),
    [
        (device(3, "bob"), (GINA,)),
        (device(1, "Rob"), (GINA,)),
        (device(2, "Gina"), (BOB,)),
        (device(3, "Bob", guest=1), (BOB, GINA)),
        (device(3, "Gina", guest=1), (BOB, GINA)),
        (device(3, "Gina"), (BOB, GINA)),
    ],
)
def test_a_key_has_one_entry_and_a_name_one_computer(new: Entry, kept: tuple[Entry, ...]) -> None:
    assert Roster().approve([BOB, GINA, new]).entries == (*kept, new)
    assert Roster((BOB, GINA)).approve([new]).entries == (*kept, new)


def test_computer_that_has_changed_its_name_stays_when_another_takes_the_old_one() -> None:
    both = device(1, "Rob"), device(3, "Bob")
    assert Roster((BOB,)).approve(both).entries == both


def test_removed_key_is_not_approved_until_it_is_let_back_and_is_then_a_stranger() -> None:
    roster = Roster().approve([BOB, GINA]).remove([BOB]).approve([device(1, "Rob", guest=1)])
    assert (roster.entries, roster.removed_ids) == ((GINA,), (key_id(BOB.identity),))
    assert roster.let_back("Gina") == roster
    assert roster.let_back("BOB") == Roster((GINA,))
    assert roster.let_back("Bob").approve([BOB]).knows(BOB)


def test_key_that_a_table_removes_is_forgotten_but_not_marked() -> None:
    assert Roster((BOB, GINA)).forget([key_id(BOB.identity)]) == Roster((GINA,))


def test_the_most_recent_removals_are_kept() -> None:
    first, second, *others = (device(number) for number in range(REMOVED_MAX))
    roster = Roster().remove([first, second, *others]).remove([first]).remove([device(99)])
    assert roster.removed == (*others, first, device(99))


def test_full_roster_drops_the_oldest_phone_before_any_computer() -> None:
    phones = [device(number, guest=1) for number in range(10, 9 + ENTRIES_MAX)]
    roster = Roster((BOB, *phones)).approve([phones[0], GINA])
    assert roster.entries == (BOB, *phones[2:], phones[0], GINA)
    computers = [device(number) for number in range(10, 10 + ENTRIES_MAX)]
    assert Roster(tuple(computers)).approve([BOB]).entries == (*computers[1:], BOB)


def test_largest_roster_is_stored_and_a_damaged_one_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "results" / "group.roster"
    assert load_roster(path) == Roster()
    entries = tuple(device(number, "\U0001f3b2" * 24) for number in range(ENTRIES_MAX))
    noted = (bytes(8),) * NOTED_MAX
    save_roster(path, roster := Roster(entries, entries[:REMOVED_MAX], bytes(16), 1, noted))
    assert load_roster(path) == roster
    path.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(OperatorError, match="the list of this group's people is damaged"):
        load_roster(path)
