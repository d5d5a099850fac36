"""Who is asked to a table looks at its house rules before signing, as its host had to."""

import pytest

from consensus.encoding import encode
from node.cli.table_options import validate_terms
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.params import GameParams, encode_params
from node.game.registry import CRAPS, SICBO, Choice, encode_choice
from node.game.sicbo.params import SicboParams
from tests.node.network.lobbies import lobby


def terms(rules: bytes) -> bytes:
    return encode_params(GameParams(rules=rules))


GENEROUS = terms(encode_choice(CRAPS, CrapsParams(field_12=9)))
FAIR = terms(encode_choice(SICBO, SicboParams(pair_pay=6)))


@pytest.mark.parametrize(
    ("params", "sentence"),
    [
        (GENEROUS, "field at 1:1 on 3,4,9,10,11, 2:1 on 2, 9:1 on 12 has a house edge of -13.89 %"),
        (
            terms(encode_choice(SICBO, SicboParams(double_pay=8))),
            "double 1 at 8:1 has a house edge",
        ),
        (terms(encode_choice(CRAPS, CrapsParams(bar=3))), "bar is 3"),
        (terms(encode(Choice(9))), "this version knows no game number 9"),
        (b"?", "they cannot be read"),
    ],
)
def test_terms_that_nobody_should_sign_are_named(params: bytes, sentence: str) -> None:
    problem = validate_terms(params)
    assert problem is not None
    assert sentence in problem


def test_usual_and_sound_terms_are_signed() -> None:
    assert validate_terms(terms(b"")) is None
    assert validate_terms(FAIR) is None
    unsound = CrapsParams(field_12=9, allow_unsound=1)
    assert validate_terms(terms(encode_choice(CRAPS, unsound))) is None


async def test_a_guest_does_not_sign_a_table_that_pays_its_players() -> None:
    async with lobby(2, GENEROUS) as hosted:
        with pytest.raises(OperatorError, match=r"the terms of 'friday': field at .* house edge"):
            await hosted.sit(1, problem=validate_terms)
        assert hosted.tables == []
        await hosted.sit(2)  # who does not look


async def test_a_guest_signs_house_rules_that_are_sound() -> None:
    async with lobby(2, FAIR) as hosted:
        await hosted.sit(1, problem=validate_terms)
