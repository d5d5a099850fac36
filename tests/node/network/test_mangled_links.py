"""A computer accepts a link in every form in which mail programs and messengers deliver it."""

import pytest

from node.errors import OperatorError
from node.network.invite import INVITE_PREFIX, OtherRulesError, format_invite, parse_invite
from tests.node.network.mangled_links import (
    CASES,
    INVITE,
    PHONE_LINKS,
    SITE_LINK,
    WIFI_LINK,
    WRAPPERS,
)


@pytest.mark.parametrize("case", CASES | WRAPPERS)
def test_mangled_link_gives_its_invite_and_a_damaged_one_says_so(case: str) -> None:
    mangle = (CASES | WRAPPERS)[case]
    for link in WIFI_LINK, SITE_LINK, format_invite(INVITE):
        assert parse_invite(mangle(link)) == INVITE
        with pytest.raises(OperatorError, match="is damaged: copy the whole link again"):
            parse_invite(mangle(link[:-20] + "x" * 20))
        with pytest.raises(OtherRulesError):
            parse_invite(mangle(link.replace(INVITE_PREFIX, "bitcraps1:")))


@pytest.mark.parametrize("link", PHONE_LINKS)
def test_link_from_a_qr_code_is_refused_as_one_for_phones(link: str) -> None:
    with pytest.raises(OperatorError, match="this link is for phones"):
        parse_invite(link)
