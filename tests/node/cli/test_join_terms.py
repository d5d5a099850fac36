"""A joining player validates the table parameters before signing, as the host does."""

import re
from pathlib import Path

import pytest

from consensus.encoding import encode
from node.game.craps.params import CrapsParams
from node.game.params import GameParams, encode_params
from node.game.registry import CRAPS, SICBO, GameChoice, encode_choice, validate_offered_params
from node.game.sicbo.params import SicboParams
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import NodeOptions
from tests.node.group.groups import party, together


def params_with(rules: bytes) -> bytes:
    return encode_params(GameParams(rules=rules))


NEGATIVE_EDGE = params_with(encode_choice(CRAPS, CrapsParams(field_12=9)))
SOUND = params_with(encode_choice(SICBO, SicboParams(pair_pay=6)))
UNATTENDED = NodeOptions(confirms=True)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        (
            NEGATIVE_EDGE,
            "field at 1:1 on 3,4,9,10,11, 2:1 on 2, 9:1 on 12 has a house edge of -13.89 %",
        ),
        (
            params_with(encode_choice(SICBO, SicboParams(double_pay=8))),
            "double 1 at 8:1 has a house edge",
        ),
        (params_with(encode_choice(CRAPS, CrapsParams(bar=3))), "bar is 3"),
        (params_with(encode(GameChoice(9))), "this version does not support game number 9"),
        (b"?", "they cannot be decoded"),
    ],
)
def test_invalid_or_unsound_table_parameters_are_rejected_with_the_reason(
    params: bytes, message: str
) -> None:
    problem = validate_offered_params(params)
    assert problem is not None
    assert message in problem


def test_default_sound_and_explicitly_allowed_unsound_parameters_are_accepted() -> None:
    assert validate_offered_params(params_with(b"")) is None
    assert validate_offered_params(SOUND) is None
    unsound = CrapsParams(field_12=9, allow_unsound=1)
    assert validate_offered_params(params_with(encode_choice(CRAPS, unsound))) is None


async def test_joining_player_refuses_rules_with_a_negative_house_edge(tmp_path: Path) -> None:
    async with party(tmp_path) as players:
        anna, ben = await players.player("anna"), await players.player("ben", options=UNATTENDED)
        ben.join(await anna.host(NewTable(name="friday", params=NEGATIVE_EDGE, seats=2)))
        assert re.match(r"cannot play with these rules: field at .* house edge", await ben.error())
        assert anna.data_dir.table_ids() == ben.data_dir.table_ids() == []


@pytest.mark.slow
async def test_joining_player_signs_sound_house_rules(tmp_path: Path) -> None:
    async with party(tmp_path) as players:
        anna, ben = await players.player("anna"), await players.player("ben", options=UNATTENDED)
        ben.join(await anna.host(NewTable(name="friday", params=SOUND, seats=2)))
        await together(anna, ben)
