"""Schema of scenario files, which `netsim.scenario.parse` reads and validates.

A scenario may leave times and nodes to chance. `netsim.scenario.resolve` makes those choices for a
seed, and returns the resolved scenario that is stored, shrunk and replayed.
"""

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Literal, TypeAlias, get_args

import msgspec

from netsim.model.distributions import (
    US_PER_S,
    ClockJump,
    Duration,
    DurationDistribution,
    Offset,
    Window,
)
from netsim.model.nat import NatKind
from netsim.scenario.cheats import Forwards, FounderCheat, StatePart, Tactic, VotePlan
from netsim.scenario.plugin_file import PluginFile
from node.errors import OperatorError
from node.game.params import GUESTS_MAX, GameParams
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.settings.table_rules import change_params
from transport.broker.session import BROKERS_MAX

NODES_MAX = 100_000
TABLE_MAX = 64
"""Limit on validators per table. With more, a single view costs too many events to simulate."""
ACCOMPLICES_MAX = 6
"""Limit on the computers that cheaters bring to a table, because each one slows the run down."""
FAULTS_MAX = 20_000
"""Limit on the faults of one run, at all tables together. More would add no coverage."""
DRAWN_FAULTS_MAX = 10 * FAULTS_MAX
"""The most faults that a scenario's fault entries may be expected to generate.

The estimate is generous, so below this number only the faults of an actual seed decide whether a
run exceeds `FAULTS_MAX`.
"""

SCENARIO_CHARS_MAX = 4 << 20
"""Size limit of a scenario. It leaves room for tens of thousands of faults and operations."""
RULE_SETS_MAX = 256
"""Limit on the combinations of rules that a swarm can draw, because each one is validated."""
SEED_MAX = 2**63 - 1
PLAYER_PARAMS = GameParams(betting_min_ms=3_000, betting_max_ms=10_000)
"""Table parameters with short betting times, since simulated players decide faster than people.

An offline shooter keeps the dice for two rolls, and each of them waits the full `betting_max_ms`.
"""

Probability = Annotated[float, msgspec.Meta(ge=0, le=1)]
Meters = Annotated[float, msgspec.Meta(gt=0, le=100_000)]
Speed = Annotated[float, msgspec.Meta(ge=0.001, le=1_000)]
Range: TypeAlias = tuple[Probability, Probability]
PhoneCount = Annotated[int, msgspec.Meta(ge=1, le=GUESTS_MAX)]
Count = Annotated[int, msgspec.Meta(ge=0, le=1_000_000_000)]
Node = Annotated[int, msgspec.Meta(ge=0, lt=TABLE_MAX)]
Role: TypeAlias = Literal["leader", "next-leader", "shooter", "host", "decider", "sender"]
Nodes: TypeAlias = tuple[Node, ...] | Literal["random", "all", Role]
ROLES: tuple[Role, ...] = get_args(Role)
Button: TypeAlias = Literal["play-again", "continue", "offer"]
Tier: TypeAlias = Literal["core", "node", "process"]
PROCESS_NODES_MAX = 16
"""Limit on node processes in the process tier: what a laptop can run along with their proxies."""
PROCESS_DURATION_US_MAX = 2 * 3_600 * US_PER_S
"""Limit on the duration of a process-tier scenario, which runs in real time."""
Verdict: TypeAlias = Literal["ok", "violated", "unknown"]
FaultyCount: TypeAlias = Literal["f", "f+1", "max(f,1)", "quorum-1"]
SCRIPTED = "scripted"
"""The Byzantine strategy that carries out a scenario's `Cheat` faults."""


class ScenarioError(OperatorError):
    """A scenario is invalid or unreadable. The message starts with the location of the problem."""


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Base class of scenario sections. Unknown keys are rejected."""


class NodesSection(_Section, frozen=True):
    """The `[nodes]` section: the number of nodes, their tables, and their speed.

    Attributes:
        count: Total number of nodes at all tables.
        table_size: Nodes per table. 0 puts all nodes at one table.
        faulty: Limit on hosts per table that are Byzantine or have a disk that loses data. `f` is
            the number that the protocol tolerates: fewer than a third of the table. `max(f,1)` also
            allows one at a table of two or three. `quorum-1` is the most that have no quorum.
        newcomers: Additional hosts per table, for `join` faults, a `follower-flood` or a
            `former-house`.
        speeds: The [speeds](../netsim.md#charge-for-work) of nodes 0, 1, 2 and so on. 0.2 is five
            times slower than 1. A list that is shorter than the table is repeated. If it is empty,
            work takes no time.
        cpu: Additional processing time for each input.
        write: Latency of each disk write.
    """

    count: Annotated[int, msgspec.Meta(ge=1, le=NODES_MAX)] = 4
    table_size: Annotated[int, msgspec.Meta(ge=0, le=TABLE_MAX)] = 0
    faulty: FaultyCount | Count = "f"
    newcomers: Annotated[int, msgspec.Meta(ge=0, le=32)] = 0
    speeds: tuple[Speed, ...] = (1.0,)
    cpu: Duration = Duration(0)
    write: Duration = Duration(0)

    def speed_of(self, node: int) -> float | None:
        """Return the speed of a node, or None if its work takes no time."""
        return self.speeds[node % len(self.speeds)] if self.speeds else None


class ClocksSection(_Section, frozen=True):
    """The `[clocks]` section: each host's initial clock offset and drift.

    Attributes:
        offset: How far a host's wall clock is ahead of the true time. Each host draws its own.
        drift_ppm: Maximum drift of a host's wall and monotonic clocks, in parts per million, fast
            or slow.
    """

    offset: Offset = Offset("0s")
    drift_ppm: Annotated[int, msgspec.Meta(ge=0, le=10_000)] = 0


class TopologySection(_Section, frozen=True):
    """The `[topology]` section: one LAN, cities around the world, or moving nodes in a room.

    Attributes:
        kind: On a `lan`, only `[link]` applies. `cities` adds the delay of optical fiber between
            cities. In a `room`, nodes move and forward frames for each other, and each hop adds
            the latency and loss of `[link]`. Its nodes use the longer timers of Bluetooth links.
            A `room` needs the core tier.
        cities: For `cities`: the cities to which the nodes are assigned round-robin.
        area_m: For `room`: its length and width in meters.
        range_m: For `room`: the radio range of a node in meters.
        speed_mps: For `room`: the speed at which the nodes move, in meters per second.
    """

    kind: Literal["lan", "cities", "room"] = "lan"
    cities: tuple[str, ...] = ()
    area_m: tuple[Meters, Meters] = (12.0, 8.0)
    range_m: Meters = 9.0
    speed_mps: Annotated[float, msgspec.Meta(ge=0, le=10)] = 0.4


class LinkSection(_Section, frozen=True):
    """The `[link]` section: the behavior of every network link.

    Attributes:
        transport: The only transport that connects full nodes. With `udp` (node tier only), the
            nodes' own reliability layer must recover from loss.
        nat: The NAT type in front of each of a table's first nodes. The other nodes have no NAT.
            Needs the transport `udp`.
        latency: The one-way delay of a message.
        loss: Probability that a message is lost. On a stream, it is retransmitted instead.
        duplication: Probability that a message arrives twice in quick succession.
        replay: Probability that a message arrives again seconds later.
        reorder: Probability that a message is delayed so that later ones can overtake it.
        corruption: Probability that a message arrives with a flipped bit.
        stream: If true, core-tier links are reliable and ordered, so that loss becomes delay.
        up: Each node's upload bandwidth in bytes per second; 0 is unlimited.
        down: Each node's download bandwidth in bytes per second; 0 is unlimited.
        queue: Size in bytes of the queue in front of a bandwidth limit.
    """

    transport: Literal["tcp", "udp"] = "tcp"
    nat: tuple[NatKind, ...] = ()
    latency: DurationDistribution = DurationDistribution("uniform(5ms,20ms)")
    loss: Probability = 0.0
    duplication: Probability = 0.0
    replay: Probability = 0.0
    reorder: Probability = 0.0
    corruption: Probability = 0.0
    stream: bool = False
    up: Count = 0
    down: Count = 0
    queue: Count = 262_144


class RelaysSection(_Section, frozen=True):
    """The `[relays]` section: simulated MQTT brokers for internet play, in the node tier.

    Attributes:
        count: The number of relays. They are numbered from 0, and all nodes list them in that
            order.
        only: If true, the nodes open no direct links, like a relay-only node.
        latency: The one-way delay between a node and a relay. A message takes two of these.
        rate: Messages that a connection may publish within any second; 0 is unlimited. The relay
            drops the rest.
    """

    count: Annotated[int, msgspec.Meta(ge=0, le=BROKERS_MAX)] = 0
    only: bool = False
    latency: DurationDistribution = DurationDistribution("uniform(10ms,30ms)")
    rate: Count = 0


class TableSection(_Section, frozen=True):
    """The `[table]` section: the game, its house rules and its guests. Not in the process tier.

    Attributes:
        game: The game: `craps`, `sicbo` or an installed one.
        rules: Each entry is `NAME=VALUE`. The name is `buy_in`, `bank`, or one that
            `bitcraps rules` lists. The defaults differ from a real table's: `buy_in=10000`,
            `betting_min_ms=3000`, `betting_max_ms=10000`, and in craps wider bet limits.
        guests: The host of each guest. A guest has no node and no vote. In the core tier, it plays
            only while its host runs. In the node tier, it is a phone that scans its host's QR code,
            and fails over to other nodes. The guests are the next players after those of the nodes.
        lobby: If true, the nodes start at Home instead of at a table. The player of node 0 opens a
            lobby, and the others join it. Node tier only.
        unattended: If true, the nodes are [unattended servers](../netsim.md#simulate-a-server), and
            only the guests play. Several nodes form a cluster. Node tier only.
    """

    game: str = "craps"
    rules: tuple[str, ...] = ()
    guests: Annotated[tuple[Node, ...], msgspec.Meta(max_length=TABLE_MAX)] = ()
    lobby: bool = False
    unattended: bool = False


class WorkloadSection(_Section, frozen=True):
    """The `[workload]` section: what the simulated players do. Faulty hosts have no player.

    Attributes:
        kind: With `play`, the players bet and roll. With `bets-only`, they place and take down one
            bet, and never roll. With `idle`, they do nothing.
        players: For `play`: the behaviors of the players at nodes 0, 1, 2 and so on. A list that is
            shorter than the table is repeated. A behavior that no player would get is refused.
        think: The mean time between two decisions of a player.
        sessions: For `play`: the number of sessions that run side by side at each table.
        bets_per_s: For `bets-only`: how many bets are placed or taken down per table and second.
            More than eight for each player need a higher `kb_per_minute` in `table.rules`.
        leave_per_min: How often per minute each player leaves a seat. The player soon sits again.
        pause_per_min: How often per minute each player tries to pause the table. The players soon
            resume it.
        manage_per_min: How often per minute each player rebuys or locks the table. If set, closing
            stacks are checked too.
        roll_every: If set, `play` has a human pace: one roll in this time, and two actions by each
            player. Node tier only.
        buttons: What the players press when their screen offers it: `play-again` once a game has
            ended, `continue` at a stalled table, and `offer` to rejoin others who play at another
            table. Node tier only.
        whims: The [buttons](#buttons) that people also press at random, until healing. They need
            all three `buttons`.
        reaction: The time from a player's look at the screen to the click on a button.
    """

    kind: Literal["play", "bets-only", "idle"] = "play"
    players: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] = ("random",)
    think: Duration = Duration(400_000)
    sessions: Annotated[int, msgspec.Meta(ge=1, le=32)] = 1
    bets_per_s: Annotated[float, msgspec.Meta(gt=0, le=1_000)] = 1.0
    leave_per_min: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0
    pause_per_min: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0
    manage_per_min: Annotated[float, msgspec.Meta(ge=0, le=60)] = 0.0
    roll_every: Duration = Duration(0)
    buttons: tuple[Button, ...] = ()
    whims: tuple[str, ...] = ()
    reaction: DurationDistribution = DurationDistribution("uniform(200ms,2s)")


class LimitsSection(_Section, frozen=True):
    """The `[limits]` section: smaller limits, so that a short simulated run exceeds them.

    Attributes:
        snapshot_blocks: Blocks between two snapshots. A node that is twice as far behind starts
            state sync. 0 keeps the real limit.
        absence: The time after which a validator counts as absent. Zero keeps the real limit.
        epoch: The minimum duration of an epoch with bets. Zero keeps the real limit.
        small_buffers: Whether logs, caches, batches and chunks hold only a few items, and stores
            are pruned every few blocks.
        small_screens: Whether a page lists only a few players and rolls, so that three players are
            a crowd.
        short_leases: Whether a silent phone is pinged, and a join request that is not renewed
            expires, within a few seconds.
    """

    snapshot_blocks: Count = 0
    absence: Duration = Duration(0)
    epoch: Duration = Duration(0)
    small_buffers: bool = False
    small_screens: bool = False
    short_leases: bool = False


class Fault(_Section, tag_field="kind", frozen=True):
    """A `[[fault]]` entry: one fault, which may repeat. Its `kind` determines its other keys.

    Attributes:
        at: When the fault starts, or with `on`, when it starts to wait. It needs one of the two.
        on: The [event](#events) at which the fault starts. Core and node tiers only.
        nth: Which occurrence of the event starts the fault, counted from `at`.
        after: The delay between the event and the start of the fault.
        duration: How long the fault lasts.
        every: If set, the fault repeats at this interval, from start to start.
        until: When the fault stops repeating. The default is the time of healing.
        tables: Indexes of the affected tables. Empty means all tables.
        nodes: The affected nodes, for the kinds that have this key. `"random"` draws one node for
            each repetition. A [role](#roles) selects the node that has it when the fault starts.
    """

    at: Window = Window(0, 0)
    on: str = ""
    nth: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)] = 1
    after: DurationDistribution = DurationDistribution("0s")
    duration: DurationDistribution = msgspec.field(name="for", default=DurationDistribution("2s"))
    every: DurationDistribution | None = None
    until: Duration | None = None
    tables: tuple[Annotated[int, msgspec.Meta(ge=0)], ...] = ()

    counts_as_faulty: ClassVar[bool] = False
    """True if this fault can make a host lose votes that it signed, so the host counts as
    faulty.
    """
    spares_byzantine: ClassVar[bool] = False
    """True if the seed draws the fault's nodes or peers only from hosts that are not Byzantine."""

    @property
    def tag(self) -> str:
        """The name of this type of fault, as the key `kind` gives it in a scenario file."""
        return str(self.__struct_config__.tag)


class NodeFault(Fault, frozen=True):
    """Base class of the faults that affect the selected `nodes`, by default one random node."""

    nodes: Nodes = "random"


class DegradedLinks(Fault, tag="degraded-links", frozen=True):
    """The latency and the error rates of all links temporarily differ from those in `[link]`.

    Attributes:
        latency: The one-way delay of a message. The default is that of `[link]`.
        loss: Probability that a message is lost. On a stream, it is retransmitted instead.
        duplication: Probability that a message arrives twice in quick succession.
        replay: Probability that a message arrives again seconds later.
        reorder: Probability that a message is delayed so that later ones can overtake it.
        corruption: Probability that a message arrives with a flipped bit.
    """

    latency: DurationDistribution | None = None
    loss: Probability = 0.0
    duplication: Probability = 0.0
    replay: Probability = 0.0
    reorder: Probability = 0.0
    corruption: Probability = 0.0


class Partition(Fault, tag="partition", frozen=True):
    """A network partition: the links between groups of nodes are cut.

    Attributes:
        groups: The sides, such as `[[0, 1], [2, 3]]`. A node in no group keeps all its links. If
            empty, the groups are drawn as `split` specifies.
        split: Draw two halves, one node against the rest, three groups, or two groups of random
            sizes.
        oneway: If true, only messages from an earlier group to a later one are lost.
        shifts: How many times the groups are drawn again while the partition lasts.
        nodes: Instead of `groups`: these nodes form the first group, and all others the second.
    """

    groups: tuple[tuple[Node, ...], ...] = ()
    split: Literal["half", "one", "three", "random"] = "random"
    oneway: bool = False
    shifts: Annotated[int, msgspec.Meta(ge=0, le=50)] = 0
    nodes: tuple[Node, ...] | Role = ()


class Clog(NodeFault, tag="clog", frozen=True):
    """Incoming or outgoing traffic of some nodes is held back until the fault ends.

    Attributes:
        direction: Whether the messages that `nodes` receive (`in`) or send (`out`) are held back.
        swizzle: If true, a random set of nodes is clogged one by one and then released in a random
            order.
    """

    direction: Literal["in", "out", "both"] = "both"
    swizzle: bool = False


class BlackHole(NodeFault, tag="black-hole", frozen=True):
    """An MTU black hole: large frames are silently dropped, so the link still appears healthy.

    A stream retries a dropped segment until the fault ends or the link closes.

    Attributes:
        peers: The other ends of the affected links. Empty means all other nodes.
        direction: Whether the frames that `nodes` receive (`in`) or send (`out`) are affected.
        mtu: The largest frame that passes, in bytes.
    """

    peers: tuple[Node, ...] = ()
    direction: Literal["in", "out", "both"] = "out"
    mtu: Annotated[int, msgspec.Meta(ge=256, le=1 << 20)] = 1_280


class Reset(NodeFault, tag="reset", frozen=True):
    """All connections of some nodes are reset, and any data in flight on them is lost."""


class LatencySpike(NodeFault, tag="latency-spike", frozen=True):
    """The latency of all links of some nodes increases.

    Attributes:
        delay: The additional one-way delay.
    """

    delay: Duration = Duration(500_000)


class Distance(NodeFault, tag="distance", frozen=True):
    """Some nodes are far away for the rest of the run.

    The fault ignores its duration (the key `for`), and does not end when the other faults heal.

    Attributes:
        delay: The additional one-way delay of their links, drawn once.
    """

    delay: DurationDistribution = DurationDistribution("150ms")
    spares_byzantine: ClassVar[bool] = True


class Throttle(NodeFault, tag="throttle", frozen=True):
    """The bandwidth of some nodes is limited.

    Attributes:
        up: Upload bandwidth in bytes per second; 0 is unlimited.
        down: Download bandwidth in bytes per second; 0 is unlimited.
    """

    up: Count = 8_192
    down: Count = 8_192


class RelayFault(Fault, frozen=True):
    """Base class of faults that affect one relay.

    Attributes:
        relay: The number of the affected relay.
    """

    relay: Count = 0


class DegradedRelay(RelayFault, tag="degraded-relay", frozen=True):
    """A relay delays messages, and drops or corrupts each subscriber's copy at random.

    Attributes:
        latency: The one-way delay between a node and the relay. The default is that of `[relays]`.
        loss: Probability that a copy is dropped.
        corruption: Probability that a copy is corrupted.
    """

    latency: DurationDistribution | None = None
    loss: Probability = 0.0
    corruption: Probability = 0.0


class RelayDown(RelayFault, tag="relay-down", frozen=True):
    """A relay closes all connections and refuses new ones.

    Attributes:
        silent: If true, the relay stops responding instead.
    """

    silent: bool = False


class RelayDisconnect(RelayFault, tag="relay-disconnect", frozen=True):
    """A relay closes the connections of some nodes.

    Attributes:
        silent: If true, the connections stay open but never carry data again.
    """

    nodes: Nodes = "random"
    silent: bool = False


class Crash(NodeFault, tag="crash", frozen=True):
    """A host loses power, and restarts when the fault ends.

    Attributes:
        effects: How many more effects (writes, and in the core tier also sends) a simulated node
            performs before it loses power. The fault waits at most 500 ms for them. Its duration,
            `for`, counts from the power loss. With -1, the simulator chooses the number: 0 if the
            fault starts at a fixed time, or a fixed time after an event, and else a random one.
        keeps_unsynced: In the node tier, all that the node has written survives, as after a kill.
            Otherwise its recordings may be lost, because they are never synced.
    """

    effects: Annotated[int, msgspec.Meta(ge=-1, le=1_000)] = -1
    keeps_unsynced: bool = False


class Pause(NodeFault, tag="pause", frozen=True):
    """A node's process is suspended. Incoming messages are queued until it resumes."""


class ClosedLid(NodeFault, tag="closed-lid", frozen=True):
    """A computer sleeps: its process is suspended, and it is off the network.

    Nobody is told. Its connections stay open until one end gives up, and new ones get no answer.
    """


class LongSleep(NodeFault, tag="long-sleep", frozen=True):
    """A computer sleeps, as in `closed-lid`, through whole games. Healing waits until it wakes.

    The duration is only a limit. The fault needs another computer that runs.

    Attributes:
        games: It wakes once the others have ended this many games.
    """

    games: Annotated[int, msgspec.Meta(ge=1, le=100)] = 2


class AllQuit(NodeFault, tag="all-quit", frozen=True):
    """Everybody quits the app. The player at `nodes` soon returns, and opens the next game.

    The others start their apps when the fault ends.
    """


class LostComputer(NodeFault, tag="lost-computer", frozen=True):
    """A computer and its player leave without notice, and never come back.

    The fault ignores its duration, and never takes the last computer. In a cluster, it waits until
    every node has been at a table.
    """


class Distraction(NodeFault, tag="distraction", frozen=True):
    """The player at a computer presses nothing, whatever the screen asks."""


class GateCrasher(NodeFault, tag="gate-crasher", frozen=True):
    """A stranger's phone asks a computer for a seat that needs a click, and nobody approves it."""


class Accomplices(NodeFault, tag="accomplices", frozen=True):
    """A player brings further computers of his own, which ask for seats with his invite.

    He approves them at once. The other players may hesitate, or leave. Once such a computer has a
    seat, he switches it off for the duration of the fault. At healing, it is lost if it is off
    or `poses`, and otherwise plays like any other. A run has at most six such computers.

    Attributes:
        count: How many computers he brings.
        votes: The choices for when they ask for a vote: `at-once`, `later` when they are switched
            on again, or `never`.
        poses: Probability that they have the names of the players' tables, like `Player 0 (table)`.
        latecomers: Probability that his lobbies claim to be full, and show them as latecomers.
        probability: Probability that a seed has this fault.
    """

    count: Annotated[int, msgspec.Meta(ge=1, le=ACCOMPLICES_MAX)] = 2
    votes: Annotated[tuple[VotePlan, ...], msgspec.Meta(min_length=1)] = get_args(VotePlan)
    poses: Probability = 0.0
    latecomers: Probability = 0.0
    probability: Annotated[float, msgspec.Meta(gt=0, le=1)] = 1.0


class PhoneFault(Fault, frozen=True):
    """Base class of the faults that affect phones.

    Attributes:
        guests: The affected guests, counted from 0. `"random"` draws one for each repetition.
    """

    guests: tuple[Node, ...] | Literal["random"] = "random"


class PhoneOffline(PhoneFault, tag="phone-offline", frozen=True):
    """A phone loses its Wi-Fi. Its page keeps running."""


class PhoneReload(PhoneFault, tag="phone-reload", frozen=True):
    """A guest closes the page, and opens it again when the fault ends. The phone keeps its key."""


class PhoneReset(PhoneFault, tag="phone-reset", frozen=True):
    """As in `phone-reload`, but the phone loses its key. The guest asks for the same name."""


class LostGuest(PhoneFault, tag="lost-guest", frozen=True):
    """A guest leaves without notice, and never comes back. The fault ignores its duration."""


class SlowHost(NodeFault, tag="slow-host", frozen=True):
    """A host's processor and disk are slow.

    Attributes:
        cpu: Additional processing time for each input.
        write: Latency of each disk write.
    """

    cpu: Duration = Duration(5_000)
    write: Duration = Duration(20_000)


class ClockStep(NodeFault, tag="clock", frozen=True):
    """A host's wall clock jumps, and jumps back when the fault ends.

    Attributes:
        step: How far the clock jumps ahead. Zero freezes the clock instead.
    """

    step: ClockJump = ClockJump(0)


class DiskFull(NodeFault, tag="full", frozen=True):
    """A host's disk is full.

    The node exits at the first failed write, and restarts when the fault ends.

    Attributes:
        sync: If true, syncs fail instead of writes.
    """

    sync: bool = False


class LyingDisk(NodeFault, tag="lying-disk", frozen=True):
    """A disk acknowledges writes that are not durable. The fault ends with a power cut.

    The power cut loses a random number of the newest unsynced writes.

    Attributes:
        torn: If true, the lost writes also corrupt the store, and the node refuses to start.
    """

    torn: bool = False
    counts_as_faulty: ClassVar[bool] = True


class BitRot(NodeFault, tag="bit-rot", frozen=True):
    """A stored sector is corrupted. The node refuses to start until its data is replaced."""

    counts_as_faulty: ClassVar[bool] = True


class MisdirectedWrite(NodeFault, tag="misdirected-write", frozen=True):
    """A disk acknowledges a write but stores it over another record.

    The fault ends with a power cut, after which the node must refuse to start. Its store is then
    quarantined, and it restarts with only its signing watermark.

    Attributes:
        lost: If true, the write is stored nowhere.
    """

    lost: bool = False
    counts_as_faulty: ClassVar[bool] = True


class Wipe(NodeFault, tag="wipe", frozen=True):
    """A host loses power and its data directory. The node restarts with only its keys."""

    counts_as_faulty: ClassVar[bool] = True


class Restore(NodeFault, tag="restore", frozen=True):
    """A host loses power, and its data directory is replaced by a backup.

    Attributes:
        age: The age of the backup.
        snapshot: If true, the backup is an image of the whole machine. That includes the signing
            watermark, so the node cannot detect the rollback locally.
    """

    age: Duration = Duration(3_000_000)
    snapshot: bool = False
    counts_as_faulty: ClassVar[bool] = True


class HonestRestore(NodeFault, tag="honest-restore", frozen=True):
    """A host is restored from a backup, but does not count as faulty.

    The node detects that its data directory is a copy, so any number of nodes may be restored.
    Unlike a faulty host, this one still has a simulated player.

    Attributes:
        age: The distribution from which the backup's age is drawn, once per occurrence.
    """

    age: DurationDistribution = DurationDistribution("3s")
    spares_byzantine: ClassVar[bool] = True


class VersionChange(NodeFault, tag="version", frozen=True):
    """Version skew: nodes run a simulated newer or older protocol version for a while.

    The nodes restart when the fault starts, and again when it ends.

    Attributes:
        speaks: A `newer` version adds unknown fields to messages. An `older` one omits fields.
        changes: Fraction of messages that are sent in the other version's format.
        adds: Fraction of messages that are accompanied by a frame of an unknown type.
    """

    speaks: Literal["newer", "older"] = "newer"
    changes: Probability = 0.3
    adds: Probability = 0.3


class FaultyForwarder(NodeFault, tag="faulty-forwarder", frozen=True):
    """Full nodes send no votes or blocks, and mistreat the links that they forward for others.

    Attributes:
        behaviors: The seed draws one of these for each phase, and one or both directions. `delay`
            holds every record, `delay-large` spares pings, and `stall` holds one record in ten.
            `trickle` pauses after each record. `drop` passes nothing on, and `close` ends the link.
            `cut` drops for one delay, then closes. Handshakes pass at once, so the path looks good.
        delays: The seed draws the length of a phase's holds and pauses from one of these.
        phase: How long a phase lasts.
    """

    behaviors: Annotated[tuple[Forwards, ...], msgspec.Meta(min_length=1)] = ("delay",)
    delays: Annotated[tuple[DurationDistribution, ...], msgspec.Meta(min_length=1)] = (
        DurationDistribution("1s"),
    )
    phase: DurationDistribution = DurationDistribution("20s")


class FaultyLeader(NodeFault, tag="faulty-leader", frozen=True):
    """Full nodes misbehave in the views that they lead, and vote as usual in all others.

    Attributes:
        behavior: A `silent` leader sends no block, and a `slow` one sends it late. An `invalid`
            block has a wrong state root. An `equivocating` leader signs two different blocks, and
            a `censoring` one ignores the actions of the other players.
        delay: How long a `slow` leader holds back its block.
    """

    behavior: Literal["silent", "slow", "invalid", "equivocating", "censoring"] = "silent"
    delay: Duration = Duration(1_000_000)


class FaultyFounder(NodeFault, tag="faulty-founder", frozen=True):
    """Full nodes cheat when a game moves to a new table. They offer no results.

    Attributes:
        behavior: With `two-drafts`, a host replaces its draft once that is signed. A `forged-start`
            or `forged-checkpoint` takes 500 chips from another player. A `stale-checkpoint` is the
            table's start, and with a `hidden-settlement` the last roll seems to be pending. With a
            `withheld-share`, the node also learns the dice and keeps them to itself. With a
            `forged-move`, a sole founder offers the others a table with a valid proof, and a theft.
            With a `late-move`, a host keeps a signed table, and moves there after the next roll.
            With any other behavior, the node signs nothing.
    """

    behavior: FounderCheat = "withheld-signature"


class NewMember(Fault, tag="join", frozen=True):
    """A new member is admitted to the table, catches up, and requests to become a validator.

    Reserve its host with `newcomers` under `[nodes]`.
    """


class Departure(NodeFault, tag="leave", frozen=True):
    """A member gives up its seats and its vote. Its node keeps running.

    Attributes:
        returns: If true, the node instead stops for the duration of the fault. The member then asks
            for its vote again and plays on.
    """

    returns: bool = False


class Removal(NodeFault, tag="remove", frozen=True):
    """The validators remove a member. They submit their approvals one after another."""


class GameEnd(Fault, tag="end-game", frozen=True):
    """The validators approve the end of the game, one at a time."""


class FollowerFlood(Fault, tag="follower-flood", frozen=True):
    """All newcomers are admitted as non-validators, and flood every node with block requests."""


class FormerHouse(Fault, tag="former-house", frozen=True):
    """A sole validator gives each newcomer in turn a vote, in a certified state that is false.

    The newcomer must halt. It needs a table of one node.

    Attributes:
        parts: The part of the state that is false for each newcomer. The default is all parts, in
            a random order.
    """

    parts: tuple[StatePart, ...] = ()


class PhoneFlood(Fault, tag="phone-flood", frozen=True):
    """An attacker invents phones, which send any legal operations as fast as they may.

    The attacker has the `scripted` cheaters if the table has any, and otherwise the QR code. The
    fault is extended while the automatic roll is overdue. With this fault, the invariants
    `flood` and `step` apply to the whole run.

    Attributes:
        phones: The choices for the number of invented phones. With more than 64 guests in all, the
            table is a hall.
        actions: The choices for the number of actions after which the attacker stops, unless the
            roll is overdue. It bounds the cost of a run.
        tactics: The [tactics](../netsim.md#flood-a-table-with-phones) of the attacker. `"some"`
            draws a subset.
        aimed: If set, each wave is the one that takes longest to drain: the smallest actions at the
            highest pace, from just before the automatic roll until that roll.
    """

    phones: Annotated[tuple[PhoneCount, ...], msgspec.Meta(min_length=1)] = (60,)
    actions: Annotated[tuple[Count, ...], msgspec.Meta(min_length=1)] = (2_000,)
    tactics: tuple[Tactic, ...] | Literal["some"] = "some"
    aimed: bool = False


class Cheat(Fault, frozen=True):
    """Base class of the faults that all Byzantine hosts with the strategy `scripted` commit.

    Attributes:
        peers: The honest nodes that the cheaters treat in this way. `"one"` and `"some"` are drawn
            for each repetition.
    """

    peers: tuple[Node, ...] | Literal["all", "one", "some"] = "all"
    spares_byzantine: ClassVar[bool] = True


class FrameCheat(Cheat, frozen=True):
    """Base class of the cheats that apply to some kinds of frame.

    Attributes:
        frames: The [kinds of frame](#kinds-of-frame) that the cheat affects. `"one"` draws one
            kind at random and `"some"` draws a subset, again for each repetition of the fault.
    """

    frames: tuple[str, ...] | Literal["all", "one", "some"] = "all"


class OmitFrames(FrameCheat, tag="omit", frozen=True):
    """The `scripted` cheaters drop frames on their own links, which stay open.

    Attributes:
        direction: Whether they drop the frames that they receive (`in`) or send (`out`).
    """

    direction: Literal["in", "out", "both"] = "out"


class DelayFrames(FrameCheat, tag="delay", frozen=True):
    """Byzantine hosts with the strategy `scripted` send their frames late.

    They also serve only one block or state leaf per response.

    Attributes:
        delay: How long they hold each frame back, drawn once.
    """

    delay: DurationDistribution = DurationDistribution("50ms")


class ReplayFrames(FrameCheat, tag="replay", frozen=True):
    """The `scripted` cheaters repeat the newest frames that they received from honest nodes.

    Attributes:
        per_s: How many frames each cheater sends to each of the peers per second.
    """

    per_s: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 20


class Lie(FrameCheat, tag="lie", frozen=True):
    """The `scripted` cheaters falsify one value per frame, without signing it.

    These cheaters also keep sending STATUS messages that nobody requested. If the fault's `frames`
    key includes `action`, they falsely report the nodes in its `peers` key as absent, and ask for
    new epochs that they do not need.

    Attributes:
        values: `numbers` changes an unsigned number, such as a height or a clock. `bytes` flips a
            bit of any byte string, or drops or repeats a part of a string or a list.
        share: The probability that a selected frame is falsified.
    """

    values: Literal["numbers", "bytes"] = "numbers"
    share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 1.0


class RefuseLinks(Cheat, tag="refuse-links", frozen=True):
    """Byzantine hosts with the strategy `scripted` close their links until the fault ends."""


class Meddle(Cheat, tag="meddle", frozen=True):
    """The `scripted` cheaters play, and submit random legal operations.

    They give up and take back their votes, admit the next newcomer, report and remove `peers`,
    pause and lock the table, open sessions and ask for new epochs. They look one step ahead, and
    prefer an operation that costs an honest member its vote.

    They also keep out the actions of those `peers`, and guests of `peers`, who have no vote. They
    ignore every proposal with such an action, so its view fails if it needs their votes.

    Attributes:
        late: If true, they keep an action out only until the next roll.
    """

    late: bool = False


class Censor(Meddle, tag="censor", frozen=True):
    """Like `meddle`, but the cheaters also keep out the actions of `peers` who have a vote."""


AnyFault: TypeAlias = (
    DegradedLinks | Partition | Clog | BlackHole | Reset | LatencySpike | Throttle | Crash | Pause
    | SlowHost | ClockStep | DiskFull | LyingDisk | BitRot | MisdirectedWrite | Wipe | Restore
    | VersionChange | NewMember | Departure | Removal | GameEnd | FollowerFlood | DegradedRelay
    | RelayDown | RelayDisconnect | FaultyLeader | FaultyForwarder | Distance | HonestRestore
    | OmitFrames | DelayFrames | ReplayFrames | Lie | RefuseLinks | Meddle | Censor | PhoneFlood
    | ClosedLid | PhoneOffline | PhoneReload | Distraction | GateCrasher | FaultyFounder
    | FormerHouse | LostComputer | LostGuest | Accomplices | LongSleep | AllQuit | PhoneReset
)  # fmt: skip


class Byzantine(_Section, frozen=True):
    """A `[[byzantine]]` entry: hosts that attack the protocol.

    Attributes:
        strategy: The attack. If it is a list, one strategy is drawn for each host.
        nodes: The attackers. If empty, `count` hosts are drawn at each table.
        count: How many attackers to draw at each table.
        tables: Indexes of the affected tables. Empty means all tables.
    """

    strategy: str | Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    nodes: tuple[Node, ...] = ()
    count: FaultyCount | Annotated[int, msgspec.Meta(ge=0, le=TABLE_MAX)] = 1
    tables: tuple[Annotated[int, msgspec.Meta(ge=0)], ...] = ()

    @property
    def strategies(self) -> tuple[str, ...]:
        """The strategies from which each attacker draws one."""
        return (self.strategy,) if isinstance(self.strategy, str) else self.strategy


class ScriptedOperation(_Section, frozen=True):
    """An `[[operation]]` entry: one operation that a member submits, in the core tier.

    The operation is submitted even if the rules will reject it. It is skipped if the node is down,
    paused or faulty. A skipped operation makes the run's verdict `unknown`, unless the scenario's
    `[swarm]` section leaves out faults or attackers at random.

    Attributes:
        at: When the operation is submitted.
        node: The node whose player submits it.
        command: The operation. `open` starts a session; the others apply to the first one.
        kind: For `bet` and `take-down`: the kind of bet, such as 1 for the pass line.
        number: The number that the bet is on, such as 6 for place 6; otherwise 0.
        chips: For `bet`: the amount.
    """

    at: Duration
    node: Node
    command: Literal["open", "sit", "leave", "bet", "take-down", "ready", "roll"]
    kind: Annotated[int, msgspec.Meta(ge=0, le=255)] = 0
    number: Annotated[int, msgspec.Meta(ge=0, le=255)] = 0
    chips: Count = 0


class LivenessSection(_Section, frozen=True):
    """The `[liveness]` section: the progress required after all faults have ended.

    Attributes:
        at: When the network and hosts are healed. The default is the end of the scenario.
        within: Time allowed after healing to complete the rolls and become idle.
        rolls: Number of rolls required after healing.
        podiums: Number of matches that must have been played to their end, before or after healing.
            Node tier only.
        restart: If true, all computers lose power once all is well, and all must become well again.
            Node tier only.
        down: Number of hosts per table that crash at healing time and never restart.
        cheaters: What the `scripted` cheaters do after healing. They `continue` the cheats of that
            moment, or stay `silent` with their links open. With `random`, the seed picks one of the
            two.
        hold: If set, the current faults are extended while they keep a connected honest validator
            from getting its own blocks finalized. Later faults and healing are postponed meanwhile.
            Once one extension has lasted this long, or for 120 views, the table is healed at once.
            Core tier only.
        pace: If set, this period shows the table's usual pace, so the cheater should then be
            switched off. From then until healing, the invariant `hostage` applies. Node tier only.
    """

    at: Duration | None = None
    within: Duration = Duration(400_000_000)
    rolls: Count = 1
    podiums: Count = 0
    restart: bool = False
    down: Literal["f"] | Count = 0
    cheaters: Literal["continue", "silent", "random"] = "continue"
    hold: Duration = Duration(0)
    pace: Window | None = None


class SwarmSection(_Section, frozen=True):
    """The `[swarm]` section: settings that each seed draws at random (swarm testing).

    Attributes:
        omit_fault: Probability, for each kind of fault, that a seed omits all faults of that kind.
            It must be below 1 if the scenario has faults.
        omit_whim: Probability, for each of the `whims` under `[workload]`, that a seed omits it.
        omit_byzantine: Probability that a seed has no Byzantine hosts. In half of those seeds, f
            hosts (as many as a table tolerates) crash when the faults heal, and never restart.
        omit_limit: Probability, for each key under `[limits]`, that a seed keeps the real limit.
        loss: The range from which `loss` under `[link]` is drawn.
        duplication: The range from which `duplication` under `[link]` is drawn.
        replay: The range from which `replay` under `[link]` is drawn.
        reorder: The range from which `reorder` under `[link]` is drawn.
        corruption: The range from which `corruption` under `[link]` is drawn.
        latency: The choices for `latency` under `[link]`.
        table_sizes: The choices for the number of nodes per table.
        server_counts: The choices for the number of unattended servers that replace the drawn
            computers. 0 keeps those. Servers get at least one guest, no `join_rule`, and no fault
            that needs a player at a computer.
        speeds: The choices from which each node draws its entry in `speeds` under `[nodes]`.
        fault_mixes: The choices for the kinds of fault that a seed keeps. An empty choice leaves
            that to `omit_fault`, which must be set.
        byzantine_counts: The choices for `count` in the `[[byzantine]]` entries. A draw is limited
            to `faulty` under `[nodes]`.
        guests: Probability that a seed's newcomers are guests of node 0. It then has no `join`.
        guest_counts: The choices for the number of `guests` under `[table]`. About half of them
            have node 0 as their host, and the others draw theirs.
        players: The choices for one behavior that replaces `players` under `[workload]`.
        rules: Lists of choices. One of each list is added to `rules` under `[table]`.
    """

    omit_fault: Probability = 0.0
    omit_whim: Probability = 0.0
    omit_byzantine: Probability = 0.0
    omit_limit: Probability = 0.0
    loss: Range = (0.0, 0.0)
    duplication: Range = (0.0, 0.0)
    replay: Range = (0.0, 0.0)
    reorder: Range = (0.0, 0.0)
    corruption: Range = (0.0, 0.0)
    latency: tuple[DurationDistribution, ...] = ()
    table_sizes: tuple[Annotated[int, msgspec.Meta(ge=1, le=TABLE_MAX)], ...] = ()
    server_counts: tuple[Node, ...] = ()
    speeds: tuple[Speed, ...] = ()
    fault_mixes: tuple[tuple[str, ...], ...] = ()
    byzantine_counts: tuple[FaultyCount, ...] = ()
    guests: Probability = 0.0
    guest_counts: tuple[Node, ...] = ()
    players: tuple[str, ...] = ()
    rules: tuple[Annotated[tuple[str, ...], msgspec.Meta(min_length=1)], ...] = ()

    @property
    def omits_entries(self) -> bool:
        """True if a seed may leave out faults or attackers."""
        return bool(self.omit_fault or self.omit_byzantine)


class ExpectSection(_Section, frozen=True):
    """The `[expect]` section: minimum coverage, below which a run's verdict is `unknown`.

    Attributes:
        bets: Minimum number of settled bets, if the workload is `play`. With 0, Byzantine hosts may
            also keep guests from playing.
        rolls: Minimum number of rolls, if the workload is `play`.
        counters: Coverage counters that must not be zero: built-in ones, or those of plug-ins.
        plugins_used: Whether every strategy, behavior and invariant that the plug-ins define must
            be [used](../how-to/extend-netsim.md#check-that-your-code-ran).
    """

    bets: Count = 1
    rolls: Count = 1
    counters: tuple[str, ...] = ()
    plugins_used: bool = True


class Scenario(_Section, frozen=True):
    """A complete scenario file.

    Attributes:
        name: Identifies the scenario in the output and in the names of saved runs. It has 1 to 60
            characters, and no slash.
        format: The version of the file format.
        description: What the scenario tests.
        seed: The seed for `netsim run` if the command line gives none. Without either, the seed is
            random.
        key_label: Label from which the core tier derives chain IDs and keys. The default is `name`.
            Set it to the former name when you rename a scenario, so that every seed keeps its run.
        tier: What runs: replicas only (`core`), whole programs in one process (`node`), or one real
            process per node (`process`).
        duration: The time for which the players play and faults occur.
        signatures: What the core tier uses: fast keyed hashes (`fake`), real signatures
            (`ed25519`), or real signatures with cached results (`cached`). Other tiers reject
            this key, and always use real signatures.
        plugins: The names of the plug-in files without which the scenario must not run. Naming a
            file does not load it; only the option `--plugin` does.
    """

    name: Annotated[str, msgspec.Meta(pattern=r"^[^/\x00-\x1f\x7f-\x9f]{1,60}\Z")]
    format: Literal[1] = 1
    description: Annotated[str, msgspec.Meta(max_length=300)] = ""
    seed: Annotated[int, msgspec.Meta(ge=0, le=SEED_MAX)] | None = None
    key_label: str = ""
    tier: Tier = "core"
    duration: Duration = Duration(30_000_000)
    signatures: Literal["fake", "cached", "ed25519"] = "fake"
    plugins: tuple[PluginFile, ...] = ()
    nodes: NodesSection = NodesSection()
    clocks: ClocksSection = ClocksSection()
    topology: TopologySection = TopologySection()
    link: LinkSection = LinkSection()
    relays: RelaysSection = RelaysSection()
    table: TableSection = TableSection()
    workload: WorkloadSection = WorkloadSection()
    limits: LimitsSection = LimitsSection()
    operation: tuple[ScriptedOperation, ...] = ()
    fault: tuple[AnyFault, ...] = ()
    byzantine: tuple[Byzantine, ...] = ()
    liveness: LivenessSection = LivenessSection()
    swarm: SwarmSection = SwarmSection()
    expect: ExpectSection = ExpectSection()

    @property
    def table_size(self) -> int:
        """Number of genesis members at each table."""
        return self.nodes.table_size or self.nodes.count

    @property
    def player_count(self) -> int:
        """The most players that one table can have, including newcomers and guests."""
        return self.computer_count + len(self.table.guests)

    @property
    def computer_count(self) -> int:
        """The number of a table's hosts that can run a node. The guests' numbers follow theirs."""
        brought = sum(fault.count for fault in self.fault if isinstance(fault, Accomplices))
        return self.table_size + self.nodes.newcomers + min(brought, ACCOMPLICES_MAX)

    @property
    def host_names(self) -> list[str]:
        """The names of a table's nodes, and then of its guests, by host number."""
        nodes = range(self.computer_count)
        guests = range(len(self.table.guests))
        return [*(f"node {index}" for index in nodes), *(f"guest {index}" for index in guests)]

    @property
    def table_count(self) -> int:
        """Number of tables."""
        return self.nodes.count // self.table_size

    @property
    def f(self) -> int:
        """Number of Byzantine validators that one table tolerates."""
        return (self.table_size - 1) // 3

    @property
    def faulty_max(self) -> int:
        """Limit on hosts per table that are Byzantine or can lose votes that they signed."""
        return self.resolve_count(self.nodes.faulty)

    def strategies_at(self, table: int) -> dict[int, str]:
        """Return the strategy of each Byzantine host at a table of a resolved scenario."""
        entries = (entry for entry in self.byzantine if not entry.tables or table in entry.tables)
        return {node: str(entry.strategy) for entry in entries for node in entry.nodes}

    def resolve_count(self, count: int | str) -> int:
        """Convert a count that may be a `FaultyCount`, such as "f+1", to an integer."""
        counts = {"f": self.f, "f+1": self.f + 1, "max(f,1)": max(self.f, 1)}
        counts["quorum-1"] = self.table_size - self.f - 1
        return counts[count] if isinstance(count, str) else count

    @property
    def params(self) -> GameParams:
        """The parameters of each table. Raises `OperatorError` if `[table]` is invalid."""
        # The automatic roll must not precede that of a shooter with a human pace.
        betting_max_ms = max(PLAYER_PARAMS.betting_max_ms, 2 * self.workload.roll_every.ms)
        params = msgspec.structs.replace(
            PLAYER_PARAMS, betting_max_ms=betting_max_ms, max_sessions=self.workload.sessions
        )
        game = () if self.table.game == "craps" else (f"game={self.table.game}",)
        phones = max(self.phone_flood.phones) if self.phone_flood else 0
        hall = ("hall=1",) if phones + len(self.table.guests) > PARTY_GUESTS_MAX else ()
        return change_params(params, (*game, *hall, *self.table.rules))

    @property
    def uses_screens(self) -> bool:
        """True if the players of the node tier may have to press a button, and not only to bet."""
        has_motions = any(isinstance(fault, GameEnd | Removal) for fault in self.fault)
        return bool(self.table.lobby or self.table.guests or self.workload.buttons or has_motions)

    @property
    def phone_flood(self) -> PhoneFlood | None:
        """The scenario's `phone-flood` fault, of which it has at most one."""
        return next((fault for fault in self.fault if isinstance(fault, PhoneFlood)), None)

    @property
    def tier_note(self) -> str:
        """One line for a result, which names the tier and says what is real in it."""
        match self.tier:
            case "core":
                modeled = "signatures and transports" if self.signatures == "fake" else "transports"
                return f"core tier: only the replicas run; {modeled} are modeled"
            case "node":
                return "node tier: whole programs run; the operating system and phones are modeled"
            case "process":
                return (
                    "process tier: a seed repeats the same faults at the same times, but not the "
                    "same run; the digest covers only the faults"
                )

    @property
    def heals_at(self) -> Duration:
        """The time at which the network and all hosts are healed."""
        return self.liveness.at or self.duration


# Helpers.


def with_table_size(scenario: Scenario, size: int) -> Scenario:
    """Return the scenario with the same number of tables, each of `size` nodes."""
    count = scenario.table_count * size
    nodes = msgspec.structs.replace(scenario.nodes, count=count, table_size=size)
    return msgspec.structs.replace(scenario, nodes=nodes)


def with_rules(scenario: Scenario, rules: Sequence[str]) -> Scenario:
    """Return the scenario with further table rules. Unattended servers get no `join_rule`."""
    table, rules = scenario.table, (*scenario.table.rules, *rules)
    if table.unattended:
        rules = tuple(rule for rule in rules if not rule.startswith("join_rule="))
    return msgspec.structs.replace(scenario, table=msgspec.structs.replace(table, rules=rules))


def as_servers(scenario: Scenario, count: int) -> Scenario:
    """Return the scenario with `count` unattended servers in place of each table's computers."""
    guests = (0,) * max(len(scenario.table.guests), 1)
    table = msgspec.structs.replace(scenario.table, unattended=True, lobby=False, guests=guests)
    faults = tuple(fault for fault in scenario.fault if not isinstance(fault, OWNER_FAULTS))
    return with_table_size(msgspec.structs.replace(scenario, table=table, fault=faults), count)


OWNER_FAULTS = (Distraction, Removal, FaultyFounder, Accomplices, LongSleep, AllQuit, PhoneReset)
"""The faults that need a player at a computer."""
NETWORK_FAULTS = (DegradedLinks, Partition, Clog, BlackHole, Reset, LatencySpike, Throttle)


def listed_nodes(fault: Fault) -> tuple[int, ...]:
    """Return the nodes that a fault lists explicitly; empty for "random", "all" and roles."""
    nodes = getattr(fault, "nodes", ())
    return nodes if isinstance(nodes, tuple) else ()


def damaged_nodes(faults: Sequence[Fault]) -> list[int]:
    """Return the nodes that may lose signed votes because a fault lists them explicitly."""
    return [node for fault in faults if fault.counts_as_faulty for node in listed_nodes(fault)]


def role_of(fault: Fault) -> Role | None:
    """Return the role, such as "leader", by which a fault selects its node, or else None."""
    return next((role for role in ROLES if role == getattr(fault, "nodes", ())), None)


# Formatting.


def to_dict(value: msgspec.Struct) -> dict[str, Any]:
    """Convert a scenario or one of its sections to a JSON-serializable dict."""
    fields: dict[str, Any] = msgspec.to_builtins(value, enc_hook=str)
    return fields
