"""A cheater's further computers, which run the real app and ask for seats with his invite."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple, override
from unittest.mock import patch

import trio
from msgspec.structs import replace

from netsim.checkers.consent import person_of
from netsim.checkers.decisions import Decision, Fact
from netsim.cluster.players import Behavior
from netsim.model.virtual_sockets import HOST
from netsim.scenario import schema as s
from netsim.scenario.cheats import VotePlan
from netsim.tiers.faults import Injection
from netsim.tiers.node import buttons
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.party import Party, Press
from netsim.tiers.node.players import LOOK_SECONDS, Player
from node.app import requests as app
from node.group.admission import policy
from node.group.admission.policy import AdmissionFacts
from node.group.admission.request_queue import PendingRequest, Pool, Waiting
from node.group.roles.lobby_host import LobbyHost
from node.lifecycle.node import NodeOptions
from node.replica.names import TABLE_MARK, validate_name
from node.storage import config
from node.storage.internet import InternetOptions
from node.web.state.app_state import AppState

_LAST_ARRIVALS = 1 << 32
"""Added to the position of a join request, so that the honest players get a lobby's seats."""


class Plan(NamedTuple):
    """What the cheater intends with one computer.

    Attributes:
        fault: The index of the fault that brings it.
        name: Its name in the checkers. It differs from a player's only in case if it `poses`.
        votes: When it asks for a vote.
        poses: Its nickname says that it is a player's table.
        is_late: The cheater's lobbies have no room for it.
    """

    fault: int
    name: str
    votes: VotePlan
    poses: bool
    is_late: bool


def draw_plans(injections: Sequence[Injection], rng: random.Random) -> list[Plan]:
    """Return the plan for each computer that these faults bring, up to `ACCOMPLICES_MAX`."""
    plans: list[Plan] = []
    for injection in injections:
        if isinstance(fault := injection.fault, s.Accomplices):
            votes, poses = rng.choice(fault.votes), rng.random() < fault.poses
            is_late = rng.random() < fault.latecomers
            for number in range(len(plans), len(plans) + fault.count):
                name = f"Player {number}" if poses else f"accomplice {number}"
                plans.append(Plan(injection.index, name, votes, poses, is_late))
    return plans[: s.ACCOMPLICES_MAX]


class Accomplice(Player):
    """The cheater at one of his further computers. It counts as lost while it is not in use."""

    def __init__(self, party: Party, computer: Computer, behavior: Behavior, plan: Plan) -> None:
        """Create the player of a computer that is off."""
        super().__init__(party, computer, behavior)
        self.plan, self._is_brought = plan, trio.Event()
        self._wants_vote = plan.votes == "at-once"
        self._nickname += TABLE_MARK if plan.poses else ""
        computer.is_lost = True

    async def bring(self, cheater: int, off_seconds: float, crash: Callable[[], None]) -> None:
        """Start the app. Once it has a seat, `crash` it, and start it again after `off_seconds`."""
        party, computer = self._party, self.computer
        party.cheaters[computer.name], computer.is_lost = cheater, False
        self._is_brought.set()
        while not ((runtime := computer.runtime) and runtime.replica.player is not None):  # noqa: ASYNC110
            await trio.sleep(LOOK_SECONDS)
        party.tables.trace.count("accomplices_seated")
        if party.is_healed:
            return
        self._wants_vote = self.plan.votes != "never"
        crash()
        await trio.sleep(off_seconds)
        computer.restart()

    @property
    def stays(self) -> bool:
        """Whether it plays on after healing. A false name could keep its owner from a table."""
        return self.computer.is_running and not self.plan.poses

    @override
    async def set_up(self) -> None:
        """Wait until the cheater brings this computer."""
        await self._is_brought.wait()

    @override
    def _options(self, internet: InternetOptions) -> NodeOptions:
        self._watch.decisions.record(Decision(Fact.NO_VOTE, holds=not self._wants_vote))
        return replace(super()._options(internet), votes=self._wants_vote)

    @override
    def _draw_whim(self, whims: buttons.Whims, among: int = 1) -> Press | None:
        return None

    @override
    def _choose_at_home(self, screen: AppState) -> Press | None:
        party = self._party
        cheater = party.cheaters[self.computer.name]
        if screen.groups or not (link := party.links.get(cheater)) or party.is_healed:
            return super()._choose_at_home(screen)
        request = app.JoinTable(self._nickname, link)
        return self._join("join", party.computers[cheater].name, request)


@contextmanager
def modified_programs(party: Party, accomplices: Sequence[Accomplice]) -> Iterator[None]:
    """Let the cheaters' programs pose as tables and invent latecomers, within this context."""
    validate = config.validate_person_name  # type: ignore[attr-defined]
    read_facts = LobbyHost.admission_facts

    def allow_table_mark(label: str, name: str) -> str | None:
        is_modified = any(each.computer.index == HOST.get(None) for each in accomplices)
        return (validate_name if is_modified else validate)(label, name)

    def claim_to_be_full(lobby: LobbyHost) -> AdmissionFacts:
        liars = (party.cheaters.get(each.plan.name) for each in accomplices if each.plan.is_late)
        if party.is_healed or HOST.get() not in liars:
            return read_facts(lobby)
        return replace(read_facts(lobby), seats=party.scenario.table_size)

    def queue_own_last(
        request: PendingRequest, source: str, expires_ms: int, pool: Pool, arrival: int
    ) -> Waiting:
        late = (each.plan.name for each in accomplices if each.plan.is_late)
        if person_of(request.applicant.nickname) in late:
            arrival |= _LAST_ARRIVALS
        return Waiting(request, source, expires_ms, pool, arrival)

    with (
        patch.object(policy, "Waiting", queue_own_last),
        patch.object(config, "validate_person_name", allow_table_mark),
        patch.object(LobbyHost, "admission_facts", claim_to_be_full),
    ):
        yield
