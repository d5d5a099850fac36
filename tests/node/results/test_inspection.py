"""`find_inconsistency` compares summaries of several nodes and describes the first difference."""

import pytest
from msgspec.structs import replace

from node.results.inspection import NodeSummary, SettledRoll, common_height, find_inconsistency

ROLLS = tuple(
    SettledRoll(session=0, number=n, height=3 * n, dice=(n, 6), proof=bytes([n]) * 8)
    for n in (1, 2, 3)
)
SUMMARY = NodeSummary(
    height=10,
    roots={8: "4d" * 32, 9: "51" * 32, 10: "5e" * 32},
    rolls=ROLLS,
    chips={"anna": 990, "ben": 1_000},
    bank=4_995,
    layout=15,
    minted=7_000,
)
OTHER_DICE = replace(ROLLS[1], dice=(1, 1))
OTHER_PROOF = replace(ROLLS[1], proof=b"other")


def test_equal_summaries_are_consistent() -> None:
    assert find_inconsistency({"anna": SUMMARY, "ben": SUMMARY, "carla": SUMMARY}, 3) is None
    assert find_inconsistency({"anna": SUMMARY}, 2) is None


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (replace(SUMMARY, height=7, roots={7: "00"}), "anna is at block 10, ben at block 7"),
        (replace(SUMMARY, roots={10: "6f" * 32}), f"has state root {'5e' * 32}, ben {'6f' * 32}"),
        (
            replace(SUMMARY, height=9, roots={9: "6f" * 32}),
            f"at block 9 anna has state root {'51' * 32}",
        ),
        (
            replace(SUMMARY, rolls=(ROLLS[0], OTHER_DICE, ROLLS[2])),
            "is 2 6 (block 6, proof 02020202…)",
        ),
        (replace(SUMMARY, rolls=(ROLLS[0], OTHER_PROOF, ROLLS[2])), "proof 6f746865…) at ben"),
        (replace(SUMMARY, rolls=ROLLS[:2]), "at block 10 anna has 3 settled rolls, ben 2"),
        (replace(SUMMARY, bank=4_994), "ben counts 6,999 chips; 7,000 were minted"),
    ],
)
def test_first_difference_is_described_with_the_names_of_the_nodes(
    other: NodeSummary, expected: str
) -> None:
    assert expected in (find_inconsistency({"anna": SUMMARY, "ben": other}, 3) or "")
    assert "carla" in (
        find_inconsistency({"anna": SUMMARY, "ben": SUMMARY, "carla": other}, 3) or ""
    )


def test_nodes_at_different_heights_are_compared_at_their_common_height() -> None:
    later = SettledRoll(session=0, number=4, height=11, dice=(1, 1), proof=b"later")
    ahead = replace(SUMMARY, height=11, roots={10: "5e" * 32, 11: "6f" * 32}, rolls=(*ROLLS, later))
    assert find_inconsistency({"anna": ahead, "ben": SUMMARY}, 3) is None
    assert common_height({"anna": ahead, "ben": SUMMARY}) == 10
    message = find_inconsistency({"anna": ahead, "ben": SUMMARY}, 4)
    assert message == "ben has 3 of 4 settled rolls at block 10"


def test_fewer_settled_rolls_than_required_is_an_inconsistency() -> None:
    assert find_inconsistency({"anna": SUMMARY}, 4) == "anna has 3 of 4 settled rolls at block 10"
