"""Real nodes serve a full hall of phones, from the lobby to the second game."""

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.crypto.signing import Domain, SigningKey, sign_envelope, verify
from consensus.encoding import digest, encode
from node.control.requests import GetStandings, NextGame
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Ready, Sit
from node.game.params import GUESTS_MAX, encode_params
from node.group.admission.policy import HALL_ARRIVALS_MAX
from node.group.admission.request_queue import PendingRequest
from node.group.roles.lobby_host import NewTable
from node.proofs.audit import chain_of_store
from node.proofs.lineage import Lineage
from node.proofs.prover import Prover
from node.proofs.verifier import check_bundle
from node.replica import replica, state_sync
from node.replica.genesis import Join, MemberKeys
from node.replica.mempool import sign_action
from node.results.standings_text import standings_csv
from node.settings.defaults import BANK_MIN
from node.storage.journal import open_for_reading
from node.storage.table_file import load_table
from tests.node.group import groups
from tests.node.group.groups import PARAMS, Player, end_game, party, start, table_of, together

pytestmark = pytest.mark.slow

HALL = NewTable(name="Fair", params=encode_params(replace(PARAMS, hall=1, bank=BANK_MIN)))
BETS = Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 25), Ready(0)


class Phones:
    """The phones of a hall, with the longest names and an address for every ten."""

    def __init__(self, host: Player, count: int) -> None:
        self._host = host
        self._keys = [SigningKey(digest("phone", n.to_bytes(4))) for n in range(count)]

    async def ask(self, number: int) -> None:
        """Ask for a seat, and expect no refusal."""
        driver, key = await self._host.node.driver(), self._keys[number]
        facts, public = driver.group.admission_facts(), key.public_key
        assert facts is not None
        member = MemberKeys(public, public, public, chr(0x20000 + number) * 24)
        join = sign_envelope(key, Domain.JOIN, facts.chain_id, encode(Join(member, guest=1)))
        address = f"10.0.{number // 1_000}.{number % 100}"
        outcome = driver.requests.receive_phone(join, address, driver.group.secret, withdraws=False)
        assert isinstance(outcome, PendingRequest), outcome

    async def seat(self) -> None:
        """Seat all phones. Each asks once, and must find a place in the queue."""
        runtime, admission = table_of(self._host).runtime, table_of(self._host).group.admission
        for first in range(0, len(self._keys), HALL_ARRIVALS_MAX):
            numbers = range(first, min(first + HALL_ARRIVALS_MAX, len(self._keys)))
            for number in numbers:
                await self.ask(number)
            while runtime.replica.final.membership.guest_count < numbers.stop:
                await runtime.members_changed.changed.wait()
            table_of(self._host).driver.step()
            assert not admission.waiting

    async def tap(self, seq: int, operations: Sequence[Operation]) -> None:
        """Send one action for each phone, and expect no refusal."""
        runtime = table_of(self._host).runtime

        async def send(key: SigningKey) -> None:
            action = sign_action(key, runtime.table.chain_id, 0, seq, operations)
            _, receipts = await runtime.forward(action.envelope)
            assert not any(receipt.code for receipt in receipts), receipts

        async with trio.open_nursery() as nursery:
            for key in self._keys:
                nursery.start_soon(send, key)
                await trio.lowlevel.checkpoint()


async def play_a_roll(host: Player, phones: Phones) -> None:
    await host.control.submit(BETS)
    await phones.tap(1, BETS)
    await groups.roll(host)
    await host.view(lambda view: view.rolls)


def check_proof_of_roll(host: Player) -> None:
    table_dir = host.data_dir.require_current()
    table = load_table(table_dir.table)
    with closing(open_for_reading(table_dir.root)) as store:
        proof = Prover(Lineage(table, chain_of_store(store), verify)).prove_roll(1, None)
    assert len(check_bundle(proof, verify).rolls[0].result.bets) > GUESTS_MAX


# Bob must get the state within one turn of state sync. Between turns, he would execute the blocks.
@pytest.mark.fast_network
async def test_full_hall_plays_restarts_takes_a_late_computer_and_plays_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(groups, "TIMEOUT_SECONDS", 600)
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", 80)
    monkeypatch.setattr(replica, "SNAPSHOT_BLOCKS", 40)
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        link, phones = await ann.host(HALL), Phones(ann, GUESTS_MAX)
        for number in range(GUESTS_MAX):
            await phones.ask(number)
        await ann.lobby(lambda lobby: len(lobby.players) == 1 + GUESTS_MAX)
        bob.join(link)
        await bob.lobby()
        await bob.go_home()
        await start(ann)
        await phones.seat()
        assert table_of(ann).runtime.replica.final.height < 100
        await play_a_roll(ann, phones)

        await ann.go_home()
        check_proof_of_roll(ann)
        ann.node.resume(ann.config, load_table(ann.data_dir.require_current().table))
        assert len((await ann.view()).recent_rolls[0].payouts) > GUESTS_MAX

        bob.join(await ann.link())
        await ann.approve("Bob")
        await ann.view(lambda view: len(view.validator_slots) == 2)
        assert table_of(bob).runtime.counters.history.gaps, "it has executed every block"

        ended = await end_game(ann, bob)
        await ann.control.call(NextGame("new"))
        await bob.agree()
        await together(ann, bob, after=ended)
        for player in ann, bob:
            result = table_of(player).group.results.verified(bytes.fromhex(ended))
            assert result is not None
            assert (len(result.summary.players), bool(result.evidence)) == (2 + GUESTS_MAX, True)
        report = await bob.control.call(GetStandings())
        assert len(standings_csv(report).splitlines()) > GUESTS_MAX
        await phones.ask(GUESTS_MAX - 1)
        await bob.view(lambda view: len(view.players) == 3)


async def test_phones_that_keep_their_stacks_are_approved_many_at_a_time(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        bob.join(await ann.host(HALL))
        await start(ann, bob)
        phones = Phones(ann, 500)
        await phones.seat()
        await bob.control.submit((Sit(0), Ready(0)))
        await play_a_roll(ann, phones)
        ended = await end_game(ann, bob)
        await ann.control.call(NextGame("new", keep_stacks=True))
        await bob.agree()
        await together(ann, bob, after=ended)
        await phones.seat()
        final = table_of(ann).runtime.replica.final
        assert final.height < 50
        assert PARAMS.buy_in not in {guest.opening_stack for guest in final.membership.guests()}
