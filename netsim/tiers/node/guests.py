"""The people at the phones of the node tier: the guests, and strangers who try to get in."""

import random
from contextlib import suppress
from typing import cast

import msgspec
import trio

from netsim.checkers.decisions import Decision, Fact
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.players import Behavior
from netsim.model.distributions import US_PER_S
from netsim.model.virtual_sockets import HOST, host_at
from netsim.tiers.node import buttons
from netsim.tiers.node.browser import Json
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.live_protocol import RefusedError
from netsim.tiers.node.party import PATIENCE_SECONDS, Party
from netsim.tiers.node.phone import MovedError, Phone
from netsim.tiers.node.players import LOOK_SECONDS, Player
from netsim.tiers.node.screens import PhoneScreen, node_serving
from netsim.tiers.node.tables import ObservedTable
from node.errors import ErrorCode
from node.game.operations import Sit
from node.game.params import JoinRule
from node.game.registry import valid_rules
from node.group.admission.policy import WAITING_MAX
from node.group.admission.request_queue import Pool
from node.replica.membership import MEMBER_OPERATIONS
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.runtime.runtime import ProtocolRuntime
from node.storage.keystore import Keys
from node.views.table import PlayerView
from node.watched import Watched
from node.web.api.operations import NamedOperation, to_protocol
from node.web.api.requests import SubmitOperations
from transport.base import parse_address

UNLISTED_LOOKS_MAX = 5
"""How long a waiting phone may be unlisted. After that, it has given up a silent socket."""
STRANDED_SECONDS_MAX = 20
"""How long a phone may stay with a computer that cannot serve it, if one of its fallbacks can."""
IMPOSTOR_SECONDS_MAX = 4
"""How long a stranger asks under a guest's name, which becomes free if the guest is removed."""
ONLOOKER_SECONDS = 6
"""After this long with a podium on its screen, a phone certainly counts as connected."""
RELUCTANT_PROBABILITY = 1 / 3
"""The probability that a guest does not tap Again on a podium."""


class _Seat(msgspec.Struct, frozen=True):
    """What a `Behavior` reads of a replica, for a guest who has no action in flight."""

    final: ChainState
    player: int
    pending: tuple[()] = ()


class PhoneGuest:
    """The person at one phone, who also checks what the phone is told.

    Attributes:
        friend: The player whose QR code the guest scans.
        phone: The guest's browser, once the guest has scanned the code.
        is_waiting: True while an action has no answer.
        refused_at: The table at which a guest server has refused to forward the last action.
    """

    def __init__(
        self, party: Party, host: int, keys: Keys, friend: Player, behavior: Behavior
    ) -> None:
        """Create the guest whose phone is `host`, and who bets as `behavior` decides."""
        self.host, self.friend, self.is_waiting = host, friend, False
        self.name, self.identity = party.tables.hosts.names[host], keys.identity.public_key
        self.phone: Phone | None = None
        self.refused_at: ObservedTable | None = None
        self._party, self._keys, self._behavior = party, keys, behavior
        self._screen = PhoneScreen(party, host)
        self._is_restoring = False
        self._is_open, self._page = Watched(True), trio.CancelScope()
        self._playing = trio.CancelScope()

    async def run(self) -> None:
        """Scan the code once it is shown, and play until cancelled.

        Raises:
            InvariantViolationError: A guest server has sent something false or private.
        """
        HOST.set(self.host)
        qr_code = await self.friend.qr_code.wait_for(bool)
        while True:
            assert qr_code is not None, "it was awaited"
            await self._is_open.wait_for(bool)
            phone = self.phone = Phone(self._keys, self.name, *qr_code, self._check_state)
            phone.browser = self._party.new_browser(self.host, qr_code[1])
            phone.codes_used = self._party.codes_used.setdefault(self.name, set())
            async with trio.open_nursery() as nursery:
                self._page = nursery.cancel_scope
                nursery.start_soon(self._screen.run, phone)
                nursery.start_soon(self._watch_service, phone)
                nursery.start_soon(self._start_games, phone)
                with trio.CancelScope() as self._playing:
                    await self._play(phone)
                qr_code = self.friend.qr_code.value
                nursery.cancel_scope.cancel()
            self.phone, self.is_waiting = None, False

    async def _play(self, phone: Phone) -> None:
        """Take turns. Return to scan a newer code, if this one has long given no seat."""
        party, qr_code, seated_at = self._party, phone.qr_code, trio.current_time()
        while True:
            await party.think(self._behavior.rng)
            if phone.document and phone.view["me"] >= 0:
                seated_at = trio.current_time()
            is_stale = qr_code != self.friend.qr_code.value
            if is_stale and trio.current_time() > seated_at + PATIENCE_SECONDS:
                return
            if party.is_playing and not party.is_distracted(self.host):
                await self._take_turn(phone)

    async def _start_games(self, phone: Phone) -> None:
        """Tap Start or Again when the screen offers it, and tell the checker who looks on."""
        party, rng = self._party, self._behavior.rng
        consents = party.tables.hosts.consents[self.friend.computer.index]
        podium, looks, is_reluctant = None, 0, False
        try:
            while True:
                await trio.sleep(LOOK_SECONDS)
                is_seated = phone.document and phone.view["me"] >= 0 and not phone.has_failed_over
                start = phone.view["next_game"].get("phone_start") if is_seated else None
                if not (start and start["id"]) or self._is_removed(phone):
                    podium = None
                    consents.onlookers.discard(self.name)
                    await self._tap_start(phone)
                    continue
                if podium != (shown := (start["id"], phone.browser.sockets_ended)):
                    podium, looks, is_reluctant = shown, 0, rng.random() < RELUCTANT_PROBABILITY
                    consents.onlookers.discard(self.name)
                if (looks := looks + 1) > ONLOOKER_SECONDS:
                    consents.onlookers.add(self.name)
                if not (is_reluctant or self.name in start["tapped"]):
                    await self._tap_again(phone, start["id"])
        finally:
            consents.onlookers.discard(self.name)

    def _is_removed(self, phone: Phone) -> bool:
        view = phone.state["view"]
        return self.name in self._party.outcasts or view["players"][view["me"]]["removed"]

    async def _tap_start(self, phone: Phone) -> None:
        start = phone.lobby.get("phone_start")
        if start and start["starter"] == self.name and self._behavior.rng.random() < buttons.OFTEN:
            codes = (term["code"] for term in phone.lobby["terms"] if isinstance(term, dict))
            keeps_stacks = "terms_stacks_kept" in codes
            await self._tap(phone, "start-by-phone", start["id"], keeps_stacks=keeps_stacks)

    async def _tap_again(self, phone: Phone, start_id: str) -> None:
        if "play-again" in self._party.scenario.workload.buttons:
            # Like the owner's Play again, this approves the phones permanently.
            decisions = self._party.tables.hosts.decisions[self.friend.computer.index]
            for name in self._party.codes_used:
                decisions.allow(Decision(Fact.APPROVED, name))
            await self._tap(phone, "again", start_id)

    async def _tap(
        self, phone: Phone, button: str, start_id: str, *, keeps_stacks: bool = False
    ) -> None:
        party = self._party
        if not party.is_distracted(self.host):
            party.note_press(self.host, button.replace("-", " ").capitalize(), button)
            consents = party.tables.hosts.consents[self.friend.computer.index]
            consents.tap(self.name, keeps_stacks=keeps_stacks)
            with suppress(RefusedError), trio.move_on_after(LOOK_SECONDS):
                await phone.tap_start(start_id)

    async def _watch_service(self, phone: Phone) -> None:
        """Check that the phone leaves a computer that cannot serve it.

        No page follows its host to another group, so the guest then scans the code again.
        """
        waited: dict[str, int] = {}  # The seconds for which each fallback has been the better one.
        left_behind = 0
        while True:
            await trio.sleep(1)
            left_behind = left_behind + 1 if self._is_in_former_group(phone) else 0
            if left_behind > PATIENCE_SECONDS:
                self._playing.cancel()
            shown = (
                phone.document and self._party.tables.by_chain[bytes.fromhex(phone.view["chain"])]
            )
            if not shown or phone.view["ended"] or self._game_at(phone.server):
                waited = {}
                continue
            better = (each for each in phone.fallbacks if self._game_at(each) == shown.game)
            waited = {address: waited.get(address, 0) + 1 for address in better}
            for address in (each for each in waited if waited[each] > STRANDED_SECONDS_MAX):
                self._fail(f"stays at {phone.server}, although only {address} can serve it")

    def _is_in_former_group(self, phone: Phone) -> bool:
        """Return True if the phone is at a fallback, and the friend plays in another group."""
        runtime = self.friend.computer.runtime
        if runtime is None or not (phone.document and phone.has_failed_over):
            return False
        return bool(phone.document["group"] != runtime.table.descriptor.group.hex())

    def _game_at(self, address: str) -> bytes:
        """Return the id of the game that the guest can play through a guest server, or b""."""
        party, index = self._party, host_at(parse_address(address).host)
        computer, is_cut = party.computers[index], {self.host, index} in map(set, party.cuts())
        runtime, member = computer.runtime, computer.member
        if is_cut or computer.process.blocked_until_us or runtime is None:
            return b""
        is_serving = member is not None and member.is_live and member.driver.group.serves_phones
        is_member = any(
            m.identity == self.identity for m in runtime.replica.final.membership.guests()
        )
        return party.tables.of(runtime).game if is_serving and is_member else b""

    def close_page(self) -> None:
        """Close the page, which forgets all but the guest's key."""
        self._is_open.set(False)
        self._page.cancel()

    def lose_key(self) -> None:
        """Give the closed page a new key, as if the browser's data had been cleared."""
        party, self._keys = self._party, Keys(self._behavior.rng.randbytes(32))
        self.identity, self._is_restoring = self._keys.identity.public_key, True
        party.tables.hosts.numbers[self.identity] = self.host
        party.reset_guests.add(self.name)
        self._screen = PhoneScreen(party, self.host)

    def open_page(self) -> None:
        """Open the page again, unless the guest has left permanently."""
        self._is_open.set(not self.is_lost)

    @property
    def is_lost(self) -> bool:
        """True once the guest has left permanently."""
        return self.host in self._party.lost_guests

    @property
    def runtime(self) -> ProtocolRuntime | None:
        """The event loop of the node from which the phone gets its state."""
        if self.phone is None or not self.phone.state:
            return None
        return self._party.computers[node_serving(self.phone)].runtime

    async def _take_turn(self, phone: Phone) -> None:
        tables, runtime = self._party.tables, self.runtime
        if runtime is None or runtime.table.chain_id.hex() != phone.state["chain"]:
            tables.trace.count("guest_outages")
            return
        if (slot := phone.state["view"]["me"]) < 0:
            return
        if self._party.has_whim("browse", buttons.SOMETIMES, self._behavior.rng):
            await self._browse(phone)
        elif operations := self._choose_whim(phone, runtime) or self._choose_bets(runtime, slot):
            self.is_waiting = True
            try:
                envelope, results = await phone.submit(operations)
            except MovedError as error:
                self.refused_at = None
                self._check_dropped(phone, error)
            except RefusedError as error:
                self.refused_at = tables.of(runtime) if error.code else None
                tables.trace.count("bets_withheld", error.code == ErrorCode.UNAPPROVED_COMPUTERS)
            else:
                self.refused_at = None
                self._check_results(tables.of(runtime), envelope, results)
                tables.trace.count("failovers", phone.has_failed_over and results[0]["height"] > 0)
            self.is_waiting = False

    def _choose_bets(self, runtime: ProtocolRuntime, slot: int) -> list[AnyOperation]:
        if not runtime.replica.final.game.sessions:
            return [Sit(0)]  # That opens one.
        self._behavior.slot = slot
        chosen = self._behavior.next_operations(cast("Replica", _Seat(runtime.replica.final, slot)))
        self._party.count_taps(chosen)
        # A node refuses to forward operations that manage the table.
        return [each for each in chosen if type(each) not in MEMBER_OPERATIONS]

    def _choose_whim(self, phone: Phone, runtime: ProtocolRuntime) -> list[AnyOperation]:
        party, rng, view = self._party, self._behavior.rng, phone.state["view"]
        own = msgspec.convert(view["players"][view["me"]], PlayerView)
        looks = party.scenario.workload.think.us / US_PER_S / LOOK_SECONDS
        for probability, press in buttons.seat_whims(own, is_shooter=view["shooter"] == view["me"]):
            if party.has_whim(press.button, probability * looks, rng):
                party.note_press(self.host, press.label, press.button)
                if press.button == "sit-out":
                    party.take_break(self.host, rng)
                operation = cast(
                    "NamedOperation", cast("SubmitOperations", press.request).operations
                )
                return [to_protocol(operation, valid_rules(runtime.replica.setup.params), 0)]
        return []

    async def _browse(self, phone: Phone) -> None:
        path = self._behavior.rng.choice(("players", "odds?bet=field", "rolls/1", "report"))
        self._party.note_press(self.host, "Browse", "browse")
        with suppress(RefusedError), trio.move_on_after(PATIENCE_SECONDS):
            await phone.browser.download(phone.server, "GET", path)

    def _check_state(self) -> None:
        assert self.phone is not None, "only a phone reports states"
        if self._page.cancel_called:  # It may have had another key.
            return
        self._screen.check(self.phone)
        view, count = self.phone.state["view"], self._party.tables.trace.count
        if self._is_restoring and view["me"] >= 0:
            own, self._is_restoring = view["players"][view["me"]], False
            count("seats_restored", bool(own["replaces"]))
            count("seats_restored_with_bets", bool(own["replaces"] and own["bets"]))

    def _check_dropped(self, phone: Phone, error: MovedError) -> None:
        if error.is_dropped and phone.document:
            table = self._party.tables.by_chain[bytes.fromhex(phone.document["chain"])]
            if any(error.envelope in body.actions for _, body, _, _ in table.blocks):
                self._fail(f"is told that a tap did not count, but table {table.number} has it")

    def _check_results(self, table: ObservedTable, envelope: bytes, results: list[Json]) -> None:
        refusals = [bool(result["refused"]) for result in results]
        if not (height := results[0]["height"]):
            if not all(refusals):
                self._fail("is told that an operation succeeded in no block")
            return
        for _, body, result, _ in table.blocks[height - 1 : height]:
            for action, (_, _, receipts) in zip(body.actions, result.actions, strict=True):
                if action == envelope and refusals == [bool(each.code) for each in receipts]:
                    return
        self._fail(f"is told a result that block {height} of table {table.number} does not have")

    def _fail(self, problem: str) -> None:
        raise InvariantViolationError(f"phone: {self.name} {problem}")


async def crash_gate(party: Party, player: Player, seconds: float, rng: random.Random) -> None:
    """Let a stranger's phone ask for a seat at the computer of `player`, who never approves it.

    It has a code that has been replaced, or none. Or it has the right code, and wants the seat of
    a guest, or a new one although the rules demand approval.

    Raises:
        InvariantViolationError: A lobby has seated it, or its request is lost. `NodeObserver`
            checks the seats at tables.
    """
    hosts, computer = party.tables.hosts, player.computer
    HOST.set(len(hosts.names))
    assert player.qr_code.value is not None, "the stranger has seen the address"
    (address, code), decisions = player.qr_code.value, hosts.decisions[computer.index]
    attempts = [("stranger", secret) for secret in decisions.subjects(Fact.ENDED_LINK) or [""]]
    if (runtime := computer.runtime) is not None:
        attempts += [
            (each.nickname, code) for each in runtime.replica.final.membership.guests()[:1]
        ]
        attempts += [("stranger", code)] if party.scenario.params.join_rule != JoinRule.CODE else []
    name, secret = rng.choice(attempts)
    # The right code is worth a seat in a lobby, and at a table where the name is free.
    only_at = runtime.table.chain_id.hex() if runtime and secret == code else ""
    keys = Keys(rng.randbytes(32))
    phone = Phone(keys, name, address, secret, lambda: None)
    phone.browser = party.new_browser(HOST.get(), secret)
    phone.wants_seat = lambda chain: only_at in {"", chain}
    with trio.move_on_after(seconds if name == "stranger" else min(seconds, IMPOSTOR_SECONDS_MAX)):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(phone.run)
            nursery.start_soon(_watch_request, computer, phone, keys.identity.public_key.hex())
            await phone.join_status.wait_for(lambda status: status == "seated")
            decisions.fail("gives a stranger a place in its lobby")


async def _watch_request(computer: Computer, phone: Phone, key: str) -> None:
    """Check that the player is asked for as long as a phone waits on its first socket."""
    await phone.join_status.wait_for(lambda status: status == "waiting")
    driver, unlisted_looks = computer.driver, 0
    if driver is None or all(each.key != key for each in driver.requests.pending()):
        return
    while computer.driver is driver and phone.join_status.value == "waiting":
        listed = [each.key for each in driver.requests.pending()]
        is_full = len(listed) >= WAITING_MAX[Pool.UNINVITED_PHONES]
        if is_full or phone.browser.sockets_ended or (phone.document and phone.view["ended"]):
            return
        is_excused = key in listed or computer.process.blocked_until_us
        unlisted_looks = 0 if is_excused else unlisted_looks + 1
        if unlisted_looks > UNLISTED_LOOKS_MAX:
            raise InvariantViolationError(
                f"phone: node {computer.index} no longer lists the request of a phone that waits"
            )
        await trio.sleep(LOOK_SECONDS)
