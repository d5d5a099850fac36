"""What the people of the node tier share: their wishes, their habits, and the record of clicks."""

import math
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec
import trio

from netsim.checkers.consent import Founding
from netsim.checkers.decisions import Decision
from netsim.model.distributions import US_PER_S
from netsim.model.lan import VirtualLan
from netsim.model.process import true_time
from netsim.scenario import schema as s
from netsim.scenario.buttons import counter_of
from netsim.tiers.node.balancer import Balancer, OutsideBrowser
from netsim.tiers.node.browser import Browser
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.links import WorkingLinks
from netsim.tiers.node.places import Place, find_places
from netsim.tiers.node.tables import ObservedTable, ObservedTables
from node.control.api import Handled
from node.game import operations as game
from node.replica.mempool import AnyOperation
from node.watched import Watched

PATIENCE_SECONDS = 20
"""How long a person waits for others to arrive or agree, before going on without them."""
BREAK_SECONDS = 12
"""The mean time for which somebody stays away after leaving a seat or a table."""
_BUTTON_OF: Mapping[type, str] = {
    game.Sit: "sit",
    game.PlaceBet: "bet",
    game.TakeDown: "take-down",
    game.Working: "call",
    game.Ready: "done-betting",
    game.Roll: "roll",
    game.PassDice: "pass-dice",
}


class Press(msgspec.Struct, frozen=True):
    """A click on a computer's screen.

    Attributes:
        button: Its name in `BUTTONS`.
        label: Its description in the trace.
        decides: What it decides for good.
        founds: The table to which it agrees.
        follows: The people with whom it asks for a seat.
        discards: Its screen says that joining them discards the player's own rolls.
        counts: The id of a table whose game may now count although it went on without the player.
        variants: The other buttons that it counts as.
    """

    button: str
    label: str
    request: Handled[Any, object]
    decides: Sequence[Decision] = ()
    founds: Founding | None = None
    follows: Sequence[str] = ()
    variants: Sequence[str] = ()
    discards: bool = False
    counts: str = ""

    @property
    def opens_lobby(self) -> bool:
        """True for New table, and for a group's Next game."""
        return "new-table" in {self.button, *self.variants}


@dataclass(slots=True, kw_only=True)
class Party:
    """What the people of a run know and want together, as friends in one room would.

    Attributes:
        cuts: Returns the pairs of hosts between which the network is cut now.
        lan: The local network.
        wires: The working links between the computers.
        balancer: The load balancer, if the computers are unattended servers.
        public_link: The address and the secret in such servers' link, once one has printed it.
        cluster_invite: The invite that the host of their cluster has printed first, or "".
        links: The latest invite on each computer's screen, by node number.
        codes_used: The secrets with which each guest has asked for a seat, by nickname.
        lost_guests: The host numbers of the guests who have left permanently.
        is_playing: False once the players should stop betting, so that the table becomes idle.
        is_healed: True once the faults have ended. The people then only want to play together.
        ending: The tables whose game the players want to end.
        unwelcome: The nicknames of those whom the others want to remove.
        outcasts: The nicknames of all who have ever been unwelcome.
        cheaters: For the name of each computer that a cheater has brought, his own node.
        decider: The node whose player has made the latest lasting decision.
        next_hosts: The nodes whose players want to leave their game, and open the group's next.
        awaited: The nodes that have yet to be offered their group's lobby or table, after healing.
        reset_guests: The nicknames of the guests whose phones have lost a key.
    """

    scenario: s.Scenario
    tables: ObservedTables
    computers: Sequence[Computer]
    cuts: Callable[[], Sequence[tuple[int, int]]]
    lan: VirtualLan
    wires: WorkingLinks
    balancer: Balancer | None = None
    public_link: Watched[tuple[str, str] | None] = field(default_factory=lambda: Watched(None))
    cluster_invite: Watched[str] = field(default_factory=lambda: Watched(""))
    links: dict[int, str] = field(default_factory=dict)
    codes_used: dict[str, set[str]] = field(default_factory=dict)
    lost_guests: set[int] = field(default_factory=set)
    is_playing: bool = True
    is_healed: bool = False
    ending: list[ObservedTable] = field(default_factory=list)
    unwelcome: list[str] = field(default_factory=list)
    outcasts: list[str] = field(default_factory=list)
    cheaters: dict[str, int] = field(default_factory=dict)
    decider: int | None = None
    next_hosts: set[int] = field(default_factory=set)
    awaited: list[int] = field(default_factory=list)
    reset_guests: set[str] = field(default_factory=set)
    _breaks: dict[int, float] = field(default_factory=dict)

    @property
    def whims(self) -> Sequence[str]:
        """The buttons that people may now press for no reason."""
        return () if self.is_healed else self.scenario.workload.whims

    @property
    def has_owners(self) -> bool:
        """True if somebody looks at the screen of each computer."""
        return self.scenario.uses_screens and not self.scenario.table.unattended

    @property
    def expected_computers(self) -> list[Computer]:
        """The computers that are not lost, and whose players have never been unwelcome."""
        return [each for each in self.computers if not (each.is_lost or each.name in self.outcasts)]

    def is_out_of_reach(self, host: int) -> bool:
        """Return True for a lost computer, a lost guest, or a guest whose friend is lost."""
        computer_of = (*range(len(self.computers)), *self.scenario.table.guests)
        return host in self.lost_guests or self.computers[computer_of[host]].is_lost

    def places(self) -> list[Place]:
        """Return the lobbies and tables at which the groups are now."""
        return find_places(self.tables, self.computers)

    def belongs_at(self, computer: Computer, place: Place) -> bool:
        """Return True if a member of the group of `place` needs no link to get there.

        A computer there has seen the member at a table, and has a link or a LAN in common with it.
        """
        own, tables = computer.index, self.tables
        if computer.name in self.outcasts or tables.hosts.decisions[own].group != place.group:
            return False
        played = (each for each in tables if each.group == place.group and own in each.visitors)
        company = {host for each in played for host in each.visitors if each.is_known_to(own, host)}
        return any(
            self.lan.is_shared_by(own, each.index) or self.wires.connects(own, each.index)
            for each in place.contacts
            if each.index in company and each.name not in self.outcasts
        )

    def new_browser(self, host: int, code: str) -> Browser:
        """Return a browser for the phone `host`, which has a link with the secret `code`."""
        return Browser() if self.balancer is None else OutsideBrowser(self.balancer, host, code)

    def has_whim(self, button: str, probability: float, rng: random.Random) -> bool:
        """Draw whether a person who sees `button` presses it for no reason."""
        return button in self.whims and rng.random() < probability

    def turn_against(self, name: str) -> None:
        """Let the others want to remove a person."""
        if name not in self.unwelcome:
            self.unwelcome.append(name)
            self.outcasts.append(name)

    def distract(self, host: int, seconds: float) -> None:
        """Let the person at `host` press nothing for a while, at most until healing."""
        self._breaks[host] = max(self._breaks.get(host, 0), true_time() + seconds)

    def take_break(self, host: int, rng: random.Random) -> None:
        """Distract a person who has just left, for a random time."""
        self.distract(host, rng.expovariate(1 / BREAK_SECONDS))

    def is_distracted(self, host: int) -> bool:
        """Return True if the person at `host` presses nothing now."""
        return not self.is_healed and true_time() < self._breaks.get(host, 0)

    async def think(self, rng: random.Random) -> None:
        """Wait until a player's next decision about bets, or forever if the workload is idle."""
        workload = self.scenario.workload
        seconds = workload.think.us / US_PER_S * (0.5 + rng.random())
        await trio.sleep(math.inf if workload.kind == "idle" else seconds)

    def note_press(self, host: int, label: str, *buttons: str) -> None:
        """Trace and count a click."""
        self.tables.trace.note(self.tables.now_ms(), host, "press", label)
        for button in buttons:
            self.tables.log.count(counter_of(button))

    def count_taps(self, operations: Iterable[AnyOperation]) -> None:
        """Count the operations of a `Behavior` as clicks."""
        for button in filter(None, (_BUTTON_OF.get(type(each)) for each in operations)):
            self.tables.log.count(counter_of(button))
