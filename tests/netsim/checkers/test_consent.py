"""The consent check accepts a table only if a click of the player covers it."""

import pytest

from netsim.checkers.consent import Consents, Founding
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.genesis import build_signed_table, member_keys
from node.replica.genesis import Descriptor


def founded_by(*names: str) -> Descriptor:
    keys = member_keys(bytes([number]) * 32 for number in range(len(names)))
    return build_signed_table(keys, nicknames=names).descriptor


@pytest.mark.parametrize(
    ("clicks", "is_covered"),
    [
        ([Founding(["Anna", "Ben"])], True),
        ([Founding(["Anna", "Ben", "Cy"]), Founding(["Anna", "Ben", "Cy"], ["Cy"])], True),
        ([], False),
        ([Founding(["Anna", "Ben", "Cy"])], False),
        ([Founding(["Anna", "Ben"], without=["Ben"])], False),
        ([Founding(["Anna", "Ben"], continues=True)], False),
        ([Founding(["Anna", "Ben"], keeps_stacks=True)], False),
    ],
)
def test_founder_needs_a_click_for_the_same_people_and_kind_of_game(
    clicks: list[Founding], is_covered: bool
) -> None:
    consents = Consents("Anna")
    for click in clicks:
        consents.found(click)
    assert consents.use(founded_by("Anna", "Ben"), present=()) is is_covered


def test_one_click_covers_only_one_table() -> None:
    consents, table = Consents("Anna"), founded_by("Anna", "Ben")
    consents.found(Founding(["Anna", "Ben"]))
    assert [consents.use(table, ()), consents.use(table, ())] == [True, False]


def test_offer_covers_a_table_of_the_named_people_but_does_not_make_a_founder() -> None:
    def is_covered(table: Descriptor, present: list[str]) -> bool:
        consents = Consents("Anna")
        consents.follow(["Ben"])
        return consents.use(table, present)

    assert is_covered(founded_by("Ben"), ["Ben"])
    assert not is_covered(founded_by("Cy"), ["Cy"])
    assert not is_covered(founded_by("Anna", "Ben"), ["Ben"])


@pytest.mark.parametrize("shown", [["Anna"], ["Anna", "Ben", "Cy"]])
def test_successor_needs_the_founders_that_the_screen_showed(shown: list[str]) -> None:
    consents = Consents("Anna")
    consents.found(Founding(shown, continues=True))
    with pytest.raises(InvariantViolationError, match="no unused click"):
        consents.sign(founded_by("Anna", "Ben"))


def test_one_click_signs_one_successor() -> None:
    consents = Consents("Anna")
    consents.found(Founding(["Anna", "Ben"], continues=True))
    consents.sign(founded_by("Anna", "Ben"))
    with pytest.raises(InvariantViolationError, match="no unused click"):
        consents.sign(founded_by("Ben", "Anna"))
