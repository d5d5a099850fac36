"""The lobby of a hall has room for a crowd, and does little for the phones that wait in it."""

from pathlib import Path

import pytest

from node.game.params import GameParams
from node.storage.keystore import Keys
from node.web.guests.server import HALL_BYTES, PARTY_BYTES
from tests.node.web.guest_host import hosting_lobby


@pytest.mark.parametrize("starts_as_hall", [True, False])
async def test_empty_lobby_of_a_hall_has_a_halls_memory(
    tmp_path: Path, starts_as_hall: bool
) -> None:
    params = GameParams(hall=int(starts_as_hall))
    async with hosting_lobby(tmp_path, params=params) as host, host.socket() as socket:
        lobby = (await socket.next("app"))["state"]["lobby"]
        if not starts_as_hall:
            assert (lobby["hall"], host.server.budget.bytes_max) == (False, PARTY_BYTES)
            await (await host.node.driver()).requests.decide_hall(approves=True)
            lobby = (await socket.next("app"))["state"]["lobby"]
        assert (lobby["hall"], host.server.budget.bytes_max) == (True, HALL_BYTES)


async def test_place_in_a_halls_lobby_is_renewed_only_after_a_while(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.api.live.SEATED_RENEWAL_SECONDS", 3_600)
    async with hosting_lobby(tmp_path, params=GameParams(hall=1)) as host, host.socket() as socket:
        fields = await host.join_fields(Keys(bytes(32)), "Gus")
        assert (await socket.call("join", **fields, invite=host.invite))["status"] == "seated"
        (session,) = host.server.live.applicants
        session.renew_soon()
        assert not session._owes_renewal
        monkeypatch.setattr("node.web.api.live.SEATED_RENEWAL_SECONDS", 0)
        session.renew_soon()
        assert session._owes_renewal
