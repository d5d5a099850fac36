"""Declines of join requests: who can turn an applicant away, and what a member can store."""

from node.admission.declines import DECLINES_MAX, Declines
from tests.node.replica.test_membership import key_of, make_membership

ME, SECOND, THIRD, FOURTH = (key_of(f"p{slot}") for slot in range(4))
APPLICANT = key_of("applicant")
DECLINE = b"\1" + APPLICANT


def test_applicant_is_refused_by_this_node_the_inviter_or_too_many_validators() -> None:
    membership, declines = make_membership(4), Declines(ME, lambda _payload: None)
    assert declines.refusal(APPLICANT, membership, needed=5) == ""
    assert declines.receive(THIRD, DECLINE)
    assert declines.refusal(APPLICANT, membership, needed=3, inviter=SECOND) == ""
    assert declines.refusal(APPLICANT, membership, 3, inviter=THIRD).startswith("p2 declined")
    assert declines.refusal(APPLICANT, membership, needed=4).startswith("p2 declined")
    declines.decline(APPLICANT)
    assert declines.refusal(APPLICANT, membership, needed=1).startswith("p0 declined")


def test_new_request_clears_repeated_declines_and_is_announced_only_if_there_were_any() -> None:
    sent: list[bytes] = []
    declines = Declines(ME, sent.append)
    for member in (SECOND, SECOND, FOURTH):
        declines.receive(member, DECLINE)
    for _ in range(2):
        declines.reopen(APPLICANT)
        assert (declines.decliners(APPLICANT), sent) == (set(), [b"\0" + APPLICANT])


def test_payload_of_an_unknown_kind_is_malformed_and_declines_nobody() -> None:
    declines = Declines(ME, lambda _payload: None)
    assert not declines.receive(SECOND, b"\2" + APPLICANT)
    assert not declines.decliners(APPLICANT)


def test_flood_of_declines_displaces_only_the_senders_own() -> None:
    declines = Declines(ME, lambda _payload: None)
    for member in (SECOND, THIRD):
        declines.receive(member, DECLINE)
    for number in range(DECLINES_MAX):
        declines.receive(SECOND, b"\1" + number.to_bytes(32))
    assert declines.decliners(APPLICANT) == {THIRD}
