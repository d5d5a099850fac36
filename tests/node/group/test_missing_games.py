"""Without the package of a game, a computer takes no seat, and says what to install."""

import pytest
import trio
from msgspec.structs import replace

from consensus.encoding import decode_as, encode
from consensus.protocol.effects import NOTHING_RECOVERED
from netsim.cluster.genesis import build_signed_table
from node.errors import OperatorError
from node.game.params import encode_params
from node.group.presence import Answer, Computer, Consent, Presence, Terms, game_digest
from node.group.rules_check import RulesCheck, missing_next_game
from node.network.invite import parse_invite
from node.proofs.replay import MissingError, read_table_params
from node.results.evidence import ResultEvidence
from node.results.result_exchange import ResultExchange
from node.results.result_store import ResultStore, Source
from node.settings.table_rules import parse_params
from node.storage.table_file import MissingGameError, load_table, member_of, save_table
from tests.english import english
from tests.game_packages import WHEEL, installed, write_package
from tests.node.group.groups import PLAN, party, start, together
from tests.node.group.hostile_hosts import TERMS, hostile_host
from tests.node.group.lobbies import KEYS, visit
from tests.node.results.stalled_tables import ResultTable

pytestmark = pytest.mark.slow

INSTALL = "This table needs the game wheel 1.0, which is not installed"


@pytest.fixture
def package(tmp_path):
    return write_package(tmp_path / "packages", "wheel", WHEEL)


@pytest.fixture
def wheel(package):
    """The parameters of a table with that package, which is not installed during the test."""
    with installed(package):
        return parse_params("wheel", ())[0]


async def test_lobby_is_left(tmp_path, wheel):
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.peer.send(hosted=(host.room(terms=Terms("Friday", encode_params(wheel))),))
        await host.error()
        assert english(host.bob.node.stage.value.error.wording).startswith(INSTALL)


async def test_request_for_a_seat_ends_without_claiming_the_game(tmp_path, wheel):
    async with hostile_host(tmp_path) as host:
        await host.accept()
        await host.peer.send(answer=(Answer(game=wheel.rules),))
        await host.error()
        assert english(host.bob.node.stage.value.error.wording).startswith(INSTALL)
        await host.peer.closed.wait()
        assert not host.peer.latest.value.has_game


async def test_applicant_keeps_confirming_a_game_that_it_has(tmp_path, package, wheel):
    with installed(package):
        async with hostile_host(tmp_path) as host:
            await host.accept()
            await host.peer.send(answer=(Answer(game=wheel.rules),))
            await host.peer.hear(lambda presence: presence.has_game)
            await host.peer.send(answer=(Answer(needed=2),))
            await trio.sleep(2)
            assert host.peer.latest.value.has_game == game_digest(wheel.rules)


async def test_table_shows_a_request_only_once_the_applicant_has_the_game(tmp_path, package, wheel):
    with installed(package):
        async with party(tmp_path) as group:
            ann, ben = await group.player("Ann"), await group.player("Ben")
            await ann.host(replace(PLAN, params=encode_params(wheel)))
            await start(ann)
            invite = parse_invite(await ann.link())
            peer = await visit(group.nursery, invite, "Cy")
            await peer.ask(invite)
            assert peer.latest.value.answer == (Answer(game=wheel.rules),)
            assert not (await ann.view()).join_requests
            ben.join(await ann.link())
            await ann.approve("Ben")
            await together(ann, ben)


async def test_proposed_rules_are_refused_with_the_name_of_the_package(wheel):
    with pytest.raises(OperatorError) as refusal:
        await RulesCheck((), lambda: None).require_sound(encode_params(wheel))
    assert english(refusal.value.wording).startswith(INSTALL)


def test_warning_names_the_proposer_and_the_missing_package(wheel):
    def warning(terms):
        consent = Consent(terms, bytes(16))
        return missing_next_game(
            [Presence(Computer(member_of(KEYS[0], "Ann")), consent=(consent,))]
        )

    assert warning(TERMS) == ""
    text = english(warning(Terms("Friday", encode_params(wheel))))
    assert text.startswith("Ann proposes")
    assert INSTALL in text


def test_stored_table_is_read_but_neither_opened_nor_replayed(tmp_path, wheel):
    table = build_signed_table(KEYS[:1], encode_params(wheel))
    save_table(path := tmp_path / "table.bin", table)
    assert load_table(path, needs_rules=False) == table
    with pytest.raises(MissingGameError):
        load_table(path)
    with pytest.raises(MissingError, match=r"the package of wheel, exactly as in version 1\.0"):
        read_table_params(table.descriptor)


@pytest.mark.simulation
async def test_result_of_a_peer_is_kept_unverified(tmp_path, wheel):
    table = ResultTable(2)
    table.play(1, 120_000)
    result = table.result(0)
    evidence = decode_as(result.evidence, ResultEvidence)
    descriptor = replace(evidence.descriptor, params=encode_params(wheel))
    result = replace(result, evidence=encode(replace(evidence, descriptor=descriptor)))
    store = ResultStore(tmp_path / "results", bytes(32))
    exchange = ResultExchange(store, result.summary.group, bytes(32), lambda _: NOTHING_RECOVERED)
    await exchange.accept(table.identity_of(0), table.chain_id, encode(result))
    assert store.best(table.chain_id).source == Source.UNVERIFIED
