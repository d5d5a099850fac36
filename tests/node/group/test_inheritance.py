"""What a group's next game takes from a table that is unreadable or has other rules."""

import re
import socket
from pathlib import Path

import pytest
from msgspec.structs import replace

from netsim.cluster.genesis import build_signed_table
from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.group.roles.lobby_host import NewTable
from node.group.stored_tables import store_new_table
from node.network.invite import INVITE_PREFIX, Invite, format_invite
from node.replica.membership import OpenHall
from node.results.result_store import ResultStore, Source
from node.results.stored_games import list_games, previous_params
from node.settings.new_table import request_for
from node.storage.config import DataDir
from node.storage.internet import InternetSettings
from node.storage.keystore import load_keys
from node.storage.player import create_player
from tests.node.group.groups import party
from tests.node.processes import usage_error
from tests.node.tables import HOST, LOOPBACK_CONFIG

PARAMS = encode_params(GameParams())


@pytest.mark.posix("Windows reports a path below a file as missing")
async def test_unreadable_table_is_not_taken_as_consent_to_show_the_address(tmp_path: Path) -> None:
    async with party(tmp_path) as friends:
        (anna,) = await friends.table("anna")
        await anna.go_home()
        (game,) = list_games(anna.data_dir, anna.node.results)
        (root := anna.data_dir.require_current().root).rename(tmp_path / "moved")
        (marker,) = anna.data_dir.results.glob("*.direct")
        marker.unlink()  # Version 0.6.0 wrote none.
        root.touch()  # Unlike a mode, this also stops the superuser.
        plan = NewTable(name="Friday", params=PARAMS, group=game.group, previous=game.chain_id)
        with pytest.raises(OperatorError, match=re.escape(f"rename the folder {root}")):
            anna.node.join(anna.config, Invite(game.group, bytes(32), b"", (f"{HOST}:1",)))
        with pytest.raises(OperatorError, match=re.escape(f"rename the folder {root}")):
            anna.node.host(anna.config, plan)
        root.rename(tmp_path / "renamed")
        assert await anna.host(plan)


@pytest.mark.process
def test_hidden_player_does_not_dial_a_host_who_has_updated(tmp_path: Path) -> None:
    create_player(anna := DataDir(tmp_path), LOOPBACK_CONFIG)
    table = build_signed_table([keys := load_keys(anna.identity)], PARAMS)
    hidden = InternetSettings((f"ws://{HOST}:1",), (), "", bytes(16), relay_only=1)
    store_new_table(anna, table, internet=hidden)
    with socket.create_server((HOST, 0)) as host:
        addresses = (f"{HOST}:{host.getsockname()[1]}",)
        invite = Invite(table.descriptor.group, keys.identity.public_key, b"", addresses)
        link = format_invite(invite).replace(INVITE_PREFIX, f"bitcraps{NEWEST_RULES + 1}:")
        assert "you need to update" in usage_error("join", "--data", tmp_path, link)
        host.settimeout(0)
        with pytest.raises(BlockingIOError):
            host.accept()


async def test_hall_that_a_motion_opened_is_inherited_as_a_rule(tmp_path: Path) -> None:
    async with party(tmp_path) as friends:
        (anna,) = await friends.table("anna")
        await anna.control.submit((OpenHall(),))
        await anna.go_home()
        (game,) = list_games(anna.data_dir, results := anna.node.results)
    params = previous_params(game, results)
    assert params is not None
    assert request_for(params).rules["hall"] == "1"


async def test_parameters_are_inherited_only_under_known_rules(tmp_path: Path) -> None:
    async with party(tmp_path) as friends:
        (anna,) = await friends.table("anna")
        await anna.go_home()
        (game,) = list_games(anna.data_dir, results := anna.node.results)
    game, result = replace(game, table=None), results.get(game.chain_id)
    assert result is not None
    assert previous_params(game, results) is not None
    summary = replace(result.summary, rules_version=KNOWN_RULES[0] - 1)
    older = ResultStore(tmp_path / "older", anna.keys.identity.public_key)
    assert older.add(replace(result, summary=summary), Source.OWN)
    assert previous_params(game, older) is None
