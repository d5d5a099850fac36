"""Table state for the web UI: one table part that all viewers share, and a seat for each.

Neither grows with the number of players. A guest is identified by an identity key, and the owner
(the player who runs the node) by `b""`.
"""

import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import count, islice
from typing import Any, NamedTuple, TypeAlias

import msgspec
import trio
from msgspec.structs import asdict, replace
from trio.lowlevel import checkpoint

from consensus.crypto.signing import key_id
from node.clock import monotonic_ms
from node.errors import NodeEndedError
from node.game.felt import BetControl, BettingArea, Combination, bet_controls, boxes
from node.game.params import GUESTS_MAX, decode_params
from node.game.presentation import NetRange
from node.game.receipts import RollResult
from node.game.registry import presentation_of
from node.game.rules import Bet, BetKey, Bets, Board, GameRules
from node.lifecycle.node import AtTable, Node, Starting
from node.lifecycle.open_table import OpenTable
from node.replica.effects import BlockExecuted, DiceRevealed
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import Member
from node.replica.names import name_key
from node.runtime.events import VIEW_EVENTS, EventSource, StageChanged, WarningsChanged
from node.runtime.reporting import welcome_text
from node.settings.table_rules import rule_settings
from node.storage.internet import internet_notice
from node.texts import Text, Wording
from node.views.calls import StickmanCall, call_of
from node.views.crowd import RAIL_PLAYERS, Ranking, Totals, totals_of
from node.views.finale import BetToWin, Ending, finale_of
from node.views.lobby import JoinRequestView
from node.views.needs import needs_of
from node.views.restored import earlier_slots, stakes_in_play, stakes_of
from node.views.table import (
    BetView,
    PayoutView,
    PlayerView,
    RollView,
    TableView,
    TopWin,
    session_of,
)
from node.web.http.budget import NextTurn
from node.web.http.channel import Message, Piece
from node.web.state.messages import DiceMessage, TableMessage
from node.web.state.patches import BY_SLOT, Json, apply_patch, assemble, make_patch
from node.web.state.proofs import AccountProof, BlockReply, TableProofs
from node.web.state.service import ServiceStatus, founding_keys, service_status
from transport.rate_limit import TokenBucket
from transport.wakeup import next_tick

BATCH_SECONDS = 0.2
"""Longest time for which updates are batched before they are sent. A roll is sent immediately."""
LARGE_CROWD = 500
"""Beyond this many members, building and sending updates would take most of a node's time."""
DICE_FIRST_MEMBERS = LARGE_CROWD
"""Beyond this many members, the last state comes long after the first, so the dice go ahead."""
DICE_SECONDS_MAX = 0.5
"""The longest that sending the dice may hold up the states, which have the dice too."""
LARGE_BATCH_SECONDS = 0.5
"""`BATCH_SECONDS` in a large crowd."""
LARGE_STALE_SECONDS = 10
"""About how long a guest in a large crowd waits for the other players' bets."""
HEARTBEAT_SECONDS = 2
"""The longest time between two updates, and the silence after which a socket gets a heartbeat."""
DOCUMENTS_KEPT = 64
"""A viewer that is more table parts behind gets the whole document, so it keeps none alive."""
LAYOUTS_KEPT = 128
"""No client is charged for these, and one with every bet takes about 100 kB."""
BET_BYTES = 640
"""The memory that each of a seat's bets adds to its layout."""
REFRESHES_PER_SECOND = 20
"""Rate and burst of the requests for which a small table rebuilds its parts."""
NODE_STOPPED = Text("table_not_running")
RECENT_ROLLS = 24
"""Number of recent rolls sent to a browser."""
PLAYERS_PER_PAGE = 20
REQUESTS_SHOWN = 64
"""The most join requests that the owner is sent. Further ones move up as these are decided."""
KEY_BYTES = 32
ANONYMOUS = bytes(KEY_BYTES)
"""The identity key of a viewer without a seat. No member can have it."""
_MESSAGE_START, _MESSAGE_END = b'{"type":"table","patch":{', Piece(b"}}")
_OWNERS_FIELDS = (
    "pending", "offer", "offer_text", "removed_names", "next_game", "addresses", "asks_for_hall",
)  # fmt: skip
"""The fields of a `TableView` that the owner's seat replaces as they are."""

SendDice: TypeAlias = Callable[[DiceMessage], Awaitable[None]]
"""A function that sends a message to all viewers of one server."""


class PageState(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the web UI needs to draw the table for one viewer.

    Attributes:
        host: The name of the player who runs the node.
        chain: The table id in hexadecimal. Every signature covers it.
        descriptor: The table's descriptor in hexadecimal, whose hash is the table id. A guest's
            page takes the limits and the first validators from it.
        group: The group id in hexadecimal. A guest has one key for each group.
        service: The `Service.status` of the node.
        founding_keys: The name and first consensus key, in hexadecimal, of this table's founders
            and other computers. A page trusts no others as the founders of a fallback's table.
        terms: The table's rules as `Label: value`. A page compares them with the last game's.
        term_texts: The message for each of `terms` that a page can translate.
        view: The table from the viewer's seat. In a crowd, it lists only some players, and only
            the viewer's payouts. A list by slot that has gaps is sent as an object.
        totals: The sums over all players.
        rank: The viewer's place by net winnings, from 1; or 0 unless they are ranked.
        outlook: At craps, what the viewer's bets win on each total of the next roll, from 2 to 12.
        game: The name of the game played at the table.
        point: The point, or 0 if the puck is off or the game has no puck.
        bar: The total on which Don't Pass and Don't Come push, or 0 if the game is not craps.
        betting_areas: Each bet on the layout, with its limits or the reason why it is closed.
        combinations: The bets of several parts such as the horn, with an empty seat's limits.
        call: In a match, the remark on the last roll that every screen shows, if there is one.
        needs: In a match, what each total from 2 to 12 wins for up to 16 leaders, by slot.
        finale: Who would win on each total with which the next roll would end the match.
        places: Before such a roll, the viewer's place after each total from 2 to 12, or 0 for none.
        bet_to_win: If the viewer wins alone on no total in `finale`, a bet that changes that.
        bet_controls: For each of the viewer's bets, whether it can be taken down or called off.
        may_pass_dice: True if the viewer is the shooter and may pass the dice now.
        has_shooter_bet: True if the viewer's bets would allow them to roll.
        guest_address: The `host:port` of this node's guest server, or its public address with
            `https://`, or "" if it is not running.
        guest_networks: For the owner, the address on each interface at which that server listens.
        guest_invite: The secret in the guests' QR code. It is "" for every viewer but the owner.
        site_link: The https link for phones, or "" without a site. Only the owner gets it.
        internet_notice: For the owner, which servers internet play uses, or "" if it is off.
        warnings: For the owner, the node's warnings as complete sentences.
        copy_warning: The warning which says that another computer has the owner's keys, or "".
        full: True if the table has `GUESTS_MAX` guests.
        party_is_full: True if the table seats no further guest unless it becomes a hall.
        node_error: Why the node has no table, or "". If set, the other fields are the last known
            values.
        proof: Proof of the latest roll and of the finality of its block.
        account_proof: Proof of the viewer's account after that block.
    """

    host: str
    chain: str
    descriptor: str = ""
    group: str = ""
    service: ServiceStatus = "playing"
    founding_keys: tuple[tuple[str, str], ...] = ()
    terms: tuple[str, ...] = ()
    term_texts: dict[str, Text] = {}
    view: TableView
    totals: Totals = msgspec.field(default_factory=Totals)
    rank: int = 0
    outlook: tuple[NetRange, ...] = ()
    game: str
    point: int
    bar: int = 0
    betting_areas: tuple[BettingArea, ...]
    combinations: tuple[Combination, ...] = ()
    call: StickmanCall | None = None
    needs: dict[str, tuple[int, ...]] = msgspec.field(default_factory=dict)
    finale: tuple[Ending, ...] = ()
    places: tuple[int, ...] = ()
    bet_to_win: BetToWin | None = None
    bet_controls: tuple[BetControl, ...] = ()
    may_pass_dice: bool = False
    has_shooter_bet: bool = False
    guest_address: str = ""
    guest_networks: dict[str, str] = msgspec.field(default_factory=dict)
    guest_invite: str = ""
    site_link: str = ""
    internet_notice: Wording = ""
    warnings: tuple[Wording, ...] = ()
    copy_warning: Wording = ""
    full: bool = False
    party_is_full: bool = False
    node_error: Wording = ""
    proof: BlockReply | None = None
    account_proof: AccountProof | None = None


class RankedPlayer(msgspec.Struct, frozen=True):
    """A player with their place by net winnings, from 1; or 0 if they are not ranked."""

    slot: int
    rank: int
    player: PlayerView


class PlayersPage(msgspec.Struct, frozen=True):
    """Up to 20 of the `total` players who match a search, by rank."""

    total: int
    players: tuple[RankedPlayer, ...]


def _controls(rules: GameRules, board: Board, bets: Bets) -> tuple[BetControl, ...]:
    off = presentation_of(rules.name).bets_off(rules, board, bets)
    return tuple(bet_controls(rules, board, bets, off))


@lru_cache(maxsize=16)  # The board changes only with a roll.
def _layout(
    rules: GameRules, board: Board, own_bets: tuple[tuple[BetKey, Bet], ...]
) -> tuple[tuple[BettingArea, ...], tuple[Combination, ...]]:
    bets, presentation = dict(own_bets), presentation_of(rules.name)
    areas = tuple(boxes(rules, board, bets, presentation.box_labels(rules, board, bets)))
    return areas, tuple(presentation.combinations(board, bets, areas))


@lru_cache(maxsize=LAYOUTS_KEPT)  # Many seats have the same bets, and Ready changes none.
def _seat_layout(
    rules: GameRules, board: Board, own_bets: tuple[BetView, ...], rake_bp: int, *, is_match: bool
) -> Json:
    """Return what a seat's bets change: its controls, its outlook, and their areas and odds."""
    bets, (empty, _) = stakes_of(own_bets), _layout(rules, board, ())
    names, positions = {*map(rules.bet_name, bets)}, {area.name: n for n, area in enumerate(empty)}
    presentation = presentation_of(rules.name)
    shown = presentation.box_labels(rules, board, bets)
    labels = (label for label in shown if label.key in bets or label.flat in names)
    outlook = presentation.outlook(rules, board, bets, rake_bp)
    areas = {}
    for area in boxes(rules, board, bets, labels):
        position = positions.setdefault(area.name, len(positions))
        shared = asdict(empty[position]) if position < len(empty) else {}
        areas[str(position)] = make_patch(shared, asdict(area))
    return {
        "betting_areas": msgspec.to_builtins(areas),
        "bet_controls": msgspec.to_builtins(_controls(rules, board, bets)),
        "outlook": msgspec.to_builtins(tuple(outlook.values())),
        "has_shooter_bet": is_match or rules.may_shoot(board, bets),
    }


@lru_cache(maxsize=4 * RECENT_ROLLS)
def _roll_document(roll: RollView) -> Json:
    """Return a roll for all documents to share, which saves memory and comparisons."""
    document: Json = msgspec.to_builtins(roll)
    return document


@lru_cache(maxsize=16)
def _areas_document(areas: tuple[BettingArea, ...]) -> Json:
    return {str(position): msgspec.to_builtins(area) for position, area in enumerate(areas)}


def _payouts_of(roll: RollView, slots: Sequence[int]) -> Sequence[PayoutView]:
    """Return the payouts of a seat's members. Those of a single member are not copied."""
    if len(slots) == 1:
        return roll.payouts_by_player.get(slots[0], ())
    lists = [*filter(None, map(roll.payouts_by_player.get, slots))]
    return lists[0] if len(lists) == 1 else [paid for each in lists for paid in each]


def _may_pass_dice(rules: GameRules, view: TableView, me: int) -> bool:
    if not (0 <= me == view.shooter and view.betting and rules.may_pass_dice(view.board)):
        return False
    return any(p.seated and not p.sits_out for slot, p in enumerate(view.players) if slot != me)


def game_page_state(rules: GameRules, view: TableView) -> PageState:
    """Return the web page's state, as far as it follows from the game's rules and `view`.

    Fields that only the node knows, such as `host`, are left empty.
    """
    rules, presentation = view.current_rules(rules), presentation_of(rules.name)
    board, bets = view.board or rules.opening_board(), view.own_bets
    areas, combination_bets = _layout(rules, board, tuple(bets.items()))
    finale = finale_of(rules, view)
    ending_totals = view.match.ending_totals if view.match else ()
    return PageState(
        host="",
        chain=view.chain,
        view=view,
        totals=totals_of(view),
        outlook=tuple(presentation.outlook(rules, board, bets, view.rake_bp).values()),
        game=rules.name,
        point=presentation.point(board),
        bar=presentation.bar(rules),
        betting_areas=areas,
        combinations=combination_bets,
        call=call_of(view),
        needs=needs_of(rules, view),
        bet_controls=_controls(rules, board, bets),
        finale=tuple(map(finale.ending, ending_totals)) if finale else (),
        places=finale.places(view.me) if finale and view.me >= 0 else (),
        bet_to_win=finale.bet_to_win(view, view.me) if finale and view.me >= 0 else None,
        may_pass_dice=_may_pass_dice(rules, view, view.me),
        has_shooter_bet=bool(view.match) or rules.may_shoot(board, bets),
    )


def _headline(state: PageState) -> object:
    """Return the node's service, and its view without what each bet or arrival changes."""
    return state.service, replace(
        state.view, height=0, state_root="", clock_ms=0, players=(), member_keys=(), connections=(),
        bank=0, layout=0, minted=0, bank_spare=0, bank_share=0, sessions=(), recent_rolls=(),
    )  # fmt: skip


def _has_dice(table: OpenTable, roll: DiceRevealed | RollResult) -> bool:
    """Return True if `table` has rolled these dice. An event may be from the table before it."""
    known: list[DiceRevealed | RollResult] = [*table.runtime.replica.early_dice.by_session.values()]
    known += reversed(table.runtime.rolls)
    return bool(roll.dice) and any(
        (each.serial, each.number, each.dice) == (roll.serial, roll.number, roll.dice)
        for each in known
    )


def _is_small(members: Iterable[Member]) -> bool:
    """Return True if at most `RAIL_PLAYERS` members are not removed, without counting a crowd."""
    present = (member for member in members if not member.removed)
    return next(islice(present, RAIL_PLAYERS, None), None) is None


class _Document(dict[str, Any]):
    """A JSON object to which a weak reference can be made."""


class TablePart:
    """One session after one update: what all of its viewers get, and the source of their seats.

    Attributes:
        state: What a viewer without a seat would see if all players were listed.
        ranking: The order of those players.
        document: The part of `state` that is sent, in the form of docs/api.md.
        version: Tells `document` from that of every other part.
    """

    def __init__(self, rules: GameRules, state: PageState, version: int) -> None:
        """Reduce `state` to a document whose size does not depend on the number of players."""
        self._rules, self.state, self.version = state.view.current_rules(rules), state, version
        view = state.view
        self.ranking = Ranking(view)
        self._finale = finale_of(self._rules, view)
        self._rolls = {str(roll.number): roll for roll in view.recent_rolls[-RECENT_ROLLS:]}
        self._patches: dict[int, Piece | None] = {}
        shown = set(self.ranking.shown)
        sessions = [replace(s, seated=tuple(sorted(shown & {*s.seated}))) for s in view.sessions]
        shared = dict.fromkeys((*BY_SLOT, "recent_rolls")) | {"sessions": sessions}
        keyed = {"view": asdict(view) | shared}
        self.document = _Document(
            msgspec.to_builtins(asdict(state) | keyed | {"betting_areas": ()})
        )
        self.document["betting_areas"] = _areas_document(state.betting_areas)
        self.document["view"] |= self.listing(self.ranking.shown)
        self.document["view"]["recent_rolls"] = {
            number: _roll_document(self._shared_roll(roll)) for number, roll in self._rolls.items()
        }

    def _shared_roll(self, roll: RollView) -> RollView:
        players, shown = self.state.view.players, self.ranking.shown
        if self.ranking.is_crowd:
            wins = (TopWin(players[slot].name, chips) for slot, chips in roll.winners)
            return replace(roll, payouts=(), top_wins=tuple(wins))
        if len(shown) == len(players):
            return roll
        payouts = (paid for slot in shown for paid in roll.payouts_by_player.get(slot, ()))
        return replace(roll, payouts=tuple(payouts))

    def roll_for(self, roll: RollView, slot: int) -> RollView:
        """Return any roll of the game with the payouts that the player at `slot` is sent."""
        shared = self._shared_roll(roll)
        if slot >= 0 and (self.ranking.is_crowd or slot not in self.ranking.shown):
            return replace(shared, payouts=tuple(roll.payouts_by_player.get(slot, ())))
        return shared

    def listing(self, slots: Sequence[int]) -> Json:
        """Return the view's lists by slot, with the entries for `slots` only.

        The players' bets stay records, because each document and seat would otherwise keep a copy.
        """
        view, players, keys, connections = self.state.view, {}, {}, {}
        for slot in slots:
            name = str(slot)
            players[name] = asdict(view.players[slot])
            keys[name], connections[name] = view.member_keys[slot], view.connections[slot]
        return {"players": players, "member_keys": keys, "connections": connections}

    @cached_property
    def _successors(self) -> dict[int, tuple[int]]:
        return {old: (new,) for new, p in enumerate(self.state.view.players) for old in p.replaces}

    def places(self, slot: int) -> tuple[int, ...]:
        """Return the `PageState.places` of the player at `slot`."""
        return self._finale.places(slot) if self._finale else ()

    def bet_to_win(self, slot: int) -> BetToWin | None:
        """Return the `PageState.bet_to_win` of the player at `slot`."""
        return self._finale.bet_to_win(self.state.view, slot) if self._finale else None

    def bets_to_win(self) -> dict[bytes, Json]:
        """Return each `bet_to_win` that there is, as a seat has it, by identity key."""
        keys = self.state.view.member_keys if self._finale else ()
        bets = ((key, self.bet_to_win(slot)) for slot, key in enumerate(keys))
        return {bytes.fromhex(key): msgspec.to_builtins(bet) for key, bet in bets if bet}

    def seat(self, slot: int) -> Json:
        """Return the patch that makes `document` the table as the player at `slot` sees it."""
        rules, view = self._rules, replace(self.state.view, me=slot)
        board, player = view.board or rules.opening_board(), view.own
        own: Json = {"me": slot, "seq": player.seq}
        if self.ranking.is_crowd or slot not in self.ranking.shown:
            held = slot, *earlier_slots(view.players, slot)
            own |= self.listing((*held, *self._successors.get(slot, ())))
            # The payouts stay records, because each viewer would otherwise keep its own copy.
            own["recent_rolls"] = {
                number: {"payouts": payouts}
                for number, roll in self._rolls.items()
                if (payouts := _payouts_of(roll, held))
            }
        layout = _seat_layout(rules, board, player.bets, view.rake_bp, is_match=bool(view.match))
        if player.replaces:
            stakes = stakes_in_play(view.players, slot)
            nets = presentation_of(rules.name).outlook(rules, board, stakes, view.rake_bp)
            layout = layout | {"outlook": msgspec.to_builtins(tuple(nets.values()))}
        return layout | {
            "view": own,
            "rank": self.ranking.rank(slot),
            "places": self.places(slot),
            "bet_to_win": msgspec.to_builtins(self.bet_to_win(slot)),
            "may_pass_dice": _may_pass_dice(rules, view, slot),
        }

    def patch_from(self, version: int, document: Json) -> Piece | None:
        """Return the start of a `TableMessage` with the changes since an earlier part, if any.

        It is encoded once for all who have that part. Its `patch` is not closed yet.
        """
        if version not in self._patches:
            fields = msgspec.json.encode(make_patch(document, self.document))[1:-1]
            self._patches[version] = Piece(_MESSAGE_START + fields) if fields else None
        return self._patches[version]

    @cached_property
    def _listed(self) -> list[int]:
        """The slots by rank. A table has no rank, but it is listed so that it can be removed."""
        players = self.state.view.players
        tables = (s for s in self.ranking.shown if players[s].is_table and not players[s].removed)
        return [*self.ranking.slots, *tables]

    @cached_property
    def _name_keys(self) -> list[tuple[str, int]]:
        return [(name_key(self.state.view.players[slot].name), slot) for slot in self._listed]

    def players(self, search: str, offset: int) -> PlayersPage:
        """Return the players whose names contain `search`, without the first `offset`."""
        players, slots = self.state.view.players, self._listed
        if key := name_key(search):
            slots = [slot for name, slot in self._name_keys if key in name]
        page = slots[offset : offset + PLAYERS_PER_PAGE]
        ranked = (RankedPlayer(slot, self.ranking.rank(slot), players[slot]) for slot in page)
        return PlayersPage(len(slots), tuple(ranked))


class NextRoll(NamedTuple):
    """The roll `number` of the session in the slot `session`, at the table with the id `chain`."""

    chain: str
    session: int
    number: int


class Viewer(msgspec.Struct):
    """The encoder of one live socket's `TableMessage`s, with what it has sent.

    Attributes:
        member: A guest's identity key, or `b""` for the owner.
        table: Returns the `TablePart.document` with this `version`, unless that is forgotten.
        basis: The values from which `seat` was computed.
        proof_basis: Those from which its `account_proof` was computed.
        place: Changes when the viewer gains or loses a seat, or the node changes tables.
        own_roll: The next roll, if the last state has shown a guest that they are the shooter.
    """

    member: bytes = b""
    version: int = -1
    table: Callable[[], Json | None] = lambda: None
    seat: Json = {}
    basis: object = None
    proof_basis: object = None
    place: object = None
    own_roll: NextRoll | None = None

    @property
    def seat_bytes(self) -> int:
        """The memory that the seat's bets take."""
        return BET_BYTES * len(self.seat.get("bet_controls", ()))

    def advance(self, part: TablePart, seat: Json) -> Message:
        """Return the message that brings the viewer to `part` and `seat`, or () if none is due."""
        document, end = self.table(), _MESSAGE_END.text
        if document is None:
            key = b"" if self.member == ANONYMOUS else self.member.hex().encode()
            self.version, self.seat, end = -1, {}, b'},"reset":true,"key":"%b"}' % key
        shared, before = part.patch_from(self.version, document or {}), self.seat
        self.version, self.table, self.seat = part.version, weakref.ref(part.document), seat
        if seat == before:
            return (shared, _MESSAGE_END) if shared else ()
        own = b'"seat":' + msgspec.json.encode(make_patch(before, seat)) + end
        return (shared, Piece(b"," + own)) if shared else (Piece(_MESSAGE_START + own),)


class _Watcher(NamedTuple):
    """One socket that follows a feed. Several can claim the same member, even without its key."""

    viewer: Viewer
    send_dice: SendDice | None


@lru_cache(maxsize=2)
def _terms(
    encoded_params: bytes, rules: GameRules, *, is_hall: bool
) -> tuple[tuple[str, ...], dict[str, Text]]:
    # A hall that a motion has opened is a rule of the next table, and must not look new there.
    terms = rule_settings(replace(decode_params(encoded_params), hall=int(is_hall)), rules)
    return tuple(map(str, terms)), {str(term): term for term in terms if isinstance(term, Text)}


class TableFeed:
    """Follows a node's events, and produces the `PageState` updates of all of its viewers.

    Attributes:
        node: The node.
        guest_address: The address of the node's guest server, or "" if it is not running.
        guest_networks: The `local_networks` on which that server listens.
    """

    def __init__(self, node: Node) -> None:
        """Create the feed. Its subscribers get updates while `run` is running."""
        self.node = node
        self.guest_address = ""
        self.guest_networks: dict[str, str] = {}
        self._proofs: TableProofs | None = None
        self._updated = trio.Event()
        self._update_timer = trio.CancelScope()
        self._documents = deque[Json](maxlen=DOCUMENTS_KEPT)
        self._versions = count()
        self._refreshes = TokenBucket(REFRESHES_PER_SECOND, REFRESHES_PER_SECOND)
        # These two are built on demand, and kept until the next update.
        self._parts: dict[tuple[OpenTable, int], TablePart] = {}  # By session.
        self._requests: dict[str, JoinRequestView] | None = None
        self._watchers: dict[bytes, dict[Callable[[], None], _Watcher]] = {}  # By member.
        self._sent_dice: dict[int, tuple[str, int, int]] = {}  # The last roll, by session slot.
        self._woken_at: dict[bytes, float] = {}  # For the members in `_watchers`.
        self._headline: object = None  # As of the last heartbeat.
        self._actors: list[int] = []  # The slots that have acted since the last update.
        self._member_count = 0  # As of the last update.
        self._broadcast_at = 0.0  # From this time, an update goes to the whole of a crowd.

    @property
    def public_url(self) -> str:
        """The group's public address, or "". With one, no viewer's state has a local address."""
        return "" if self.node.group is None else self.node.group.public_url

    @property
    def shown_address(self) -> str:
        """The address in the QR code, or "" if the guest server is not running."""
        return self.guest_address and (self.public_url or self.guest_address)

    def discard_parts(self) -> None:
        """Build the next state anew, because the last one has what viewers may no longer see."""
        self._parts = {}

    @property
    def guest_invite(self) -> str:
        """The secret in the guests' QR code, or "" if the node hosts no guests."""
        group = self.node.group
        return group.phone_secret.hex() if group is not None and group.serves_phones else ""

    @property
    def site_link(self) -> str:
        """The https link with which phones reach this node, or "" if they cannot use a site."""
        if (table := self.node.table) is None or table.group.roster.declines_phones:
            return ""
        group = table.group
        if group.public_url and self.guest_address:
            return ""
        return group.remote_link

    def proofs(self, table: OpenTable) -> TableProofs:
        """Return the source of block and roll proofs for `table`, creating it on first use."""
        if self._proofs is None or self._proofs.table is not table:
            self._proofs = TableProofs(table)
        return self._proofs

    async def run(self) -> None:
        """Publish the node's changes to the subscribers, until cancelled or the node stops."""
        with self.node.events.subscribe(*VIEW_EVENTS, BlockExecuted, WarningsChanged) as events:
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._publish_updates)
                    with suppress(NodeEndedError):
                        await self._follow(events)
                    nursery.cancel_scope.cancel()
            finally:
                self._updated.set()
                self._wake([*self._watchers])

    async def _follow(self, events: EventSource) -> None:
        while True:
            event = await events.receive()
            match event:
                case BlockExecuted(result=result):
                    self._actors += (slot for slot, _, _ in result.actions)
                    for roll in result.rolls:
                        await self._send_dice(roll, result.height)
                    if result.rolls:
                        self._broadcast_now()
                case DiceRevealed() if self._member_count > DICE_FIRST_MEMBERS:
                    await self._send_dice(event, event.height)
                    self._schedule_update()  # The payouts follow soon, and then go to everybody.
                case DiceRevealed() | StageChanged():
                    self._broadcast_now()
                case _:
                    self._schedule_update()

    async def _send_dice(self, roll: DiceRevealed | RollResult, height: int) -> None:
        """Send a large crowd the dice of a roll, unless they have been sent."""
        table = self.node.table
        if self._member_count <= DICE_FIRST_MEMBERS or table is None or not _has_dice(table, roll):
            return
        chain = table.runtime.table.chain_id.hex()
        if self._sent_dice.get(roll.session) == (chain, roll.serial, roll.number):
            return
        self._sent_dice[roll.session] = chain, roll.serial, roll.number
        message = DiceMessage(chain, height, roll.session, roll.serial, roll.number, roll.dice)
        watchers = (watcher for each in self._watchers.values() for watcher in each.values())
        senders = {watcher.send_dice: None for watcher in watchers if watcher.send_dice}
        with trio.move_on_after(DICE_SECONDS_MAX):
            for send in senders:
                await send(message)

    def _broadcast_now(self) -> None:
        self._broadcast_at, self._headline = 0, None
        self._update_timer.deadline = trio.current_time()

    def _schedule_update(self) -> None:
        """Schedule an update for the end of a batch, at the latest."""
        seconds = LARGE_BATCH_SECONDS if self._member_count > LARGE_CROWD else BATCH_SECONDS
        deadline = trio.current_time() + seconds
        self._update_timer.deadline = min(self._update_timer.deadline, deadline)

    async def _publish_updates(self) -> None:
        while True:
            with self._update_timer:
                await trio.sleep_forever()
            # The subscribers' next view covers all earlier events.
            self._update_timer = trio.CancelScope(deadline=next_tick(HEARTBEAT_SECONDS))
            self._parts, self._requests = {}, None
            if self._watchers and (table := self.node.table) is not None:
                self._part(table, -1)  # Otherwise, the first viewer would pay for all.
            self._wake(self._pop_audience())
            updated, self._updated = self._updated, trio.Event()
            updated.set()

    def _pop_audience(self) -> list[bytes]:
        """Return who gets this update: in a crowd, most viewers wait for the next heartbeat."""
        table = self.node.table
        members = table.runtime.replica.final.membership.members if table else ()
        slots = *self._actors, *range(self._member_count, len(members))
        is_due = trio.current_time() >= self._broadcast_at
        self._actors, self._member_count = [], len(members)
        self._broadcast_at = next_tick(HEARTBEAT_SECONDS)
        if _is_small(members):
            return [*self._watchers]
        actors = [b"", *(members[slot].identity for slot in slots if slot < len(members))]
        return [*actors, *self._heartbeat_audience()] if is_due else actors

    def _heartbeat_audience(self) -> list[bytes]:
        """Return everybody, or only some if a large crowd has done nothing but bet.

        Those are the viewers who are stale, and those whose bet to win has changed.
        """
        if self._member_count > LARGE_CROWD and self._watchers and (table := self.node.table):
            sessions = table.runtime.replica.final.game.sessions
            part = self._part(table, -1)
            before, self._headline = self._headline, _headline(part.state)
            if before == self._headline and sum(map(bool, sessions)) <= 1:
                since = trio.current_time() - LARGE_STALE_SECONDS + HEARTBEAT_SECONDS / 2
                can_end = part.state.view.match and part.state.view.match.ending_totals
                stale = [member for member, at in self._woken_at.items() if at < since]
                return stale + self._with_new_bet_to_win(part) if can_end else stale
        return [*self._watchers]

    def _with_new_bet_to_win(self, part: TablePart) -> list[bytes]:
        """Return the members with a socket that was not sent their current bet to win."""
        bets = part.bets_to_win()
        return [
            member
            for member, watchers in self._watchers.items()
            for watcher in watchers.values()
            if watcher.viewer.seat.get("bet_to_win") != bets.get(member)
        ]

    def _wake(self, viewers: Iterable[bytes]) -> None:
        now = trio.current_time()
        for member in viewers:
            for wake in self._watchers.get(member, ()):
                self._woken_at[member] = now
                wake()

    def watch(
        self, viewer: Viewer, wake: Callable[[], None], send_dice: SendDice | None = None
    ) -> None:
        """Call `wake` whenever `next_message` may have news for `viewer`, until `unwatch`.

        In a large crowd, `send_dice` is called once for each roll, however many watchers share it.
        """
        self._watchers.setdefault(viewer.member, {})[wake] = _Watcher(viewer, send_dice)
        self._woken_at.setdefault(viewer.member, trio.current_time())

    def unwatch(self, member: bytes, wake: Callable[[], None]) -> None:
        """Undo `watch`."""
        del self._watchers[member][wake]
        if not self._watchers[member]:
            del self._watchers[member], self._woken_at[member]

    async def refresh(self) -> None:
        """Discard the parts, which may be older than what a caller has seen elsewhere.

        In a crowd or a flood this waits for the next update, so that all requests share its work.
        """
        if self._member_count > RAIL_PLAYERS or self._refreshes.take(1, monotonic_ms()):
            self._schedule_update()
            await self._updated.wait()
        else:
            self._parts, self._requests = {}, None

    async def page_state(self, member: bytes = b"", next_turn: NextTurn = checkpoint) -> Json:
        """Return the `PageState` for a guest's identity key, or for the owner if it is `b""`.

        `next_turn` is awaited before the state is built.

        Raises:
            NoTableError: The node is at no table.
        """
        await self.refresh()
        await self.node.at_table()
        await next_turn()
        part, seat = self._look(await self.node.at_table(), Viewer(member))
        return assemble(part.document | {"seat": seat})

    async def players(self, search: str, offset: int) -> PlayersPage:
        """Return a page of players as of the last update. Raises `NoTableError` at no table."""
        return self._part(await self.node.at_table(), -1).players(search, offset)

    def roll_for(self, table: OpenTable, roll: RollView, slot: int) -> RollView:
        """Return `TablePart.roll_for`, as of the last update."""
        return self._part(table, -1).roll_for(roll, slot)

    async def guest_servers(self) -> tuple[tuple[str, str], ...]:
        """Return the view's `guest_servers` as of the last update. Raises `NoTableError`."""
        return self._part(await self.node.at_table(), -1).state.view.guest_servers

    def _part(self, table: OpenTable, slot: int) -> TablePart:
        """Return the part for the session of the player at `slot`, which is -1 without a seat."""
        session = session_of(table.runtime.replica.final.game, slot)
        if (table, session) not in self._parts:
            state = self._state_of(table, table.view(max(0, session), since=0, member=ANONYMOUS))
            self._parts[table, session] = TablePart(table.rules, state, next(self._versions))
            self._documents.append(self._parts[table, session].document)
        return self._parts[table, session]

    def _state_of(self, table: OpenTable, view: TableView) -> PageState:
        runtime, proofs = table.runtime, self.proofs(table)
        descriptor, own_slot = runtime.table.descriptor, runtime.replica.player
        guests = runtime.replica.final.membership.guest_count
        if self.public_url:
            view = replace(view, guest_servers=())
        terms, term_texts = _terms(descriptor.params, table.rules, is_hall=view.hall)
        return replace(
            game_page_state(table.rules, view),
            host=""
            if own_slot is None or own_slot >= len(view.players)
            else view.players[own_slot].name,
            descriptor=proofs.descriptor,
            group=descriptor.group.hex(),
            service=service_status(table),
            founding_keys=founding_keys(table),
            terms=terms,
            term_texts=term_texts,
            guest_address=self.shown_address,
            full=guests >= GUESTS_MAX,
            party_is_full=guests >= PARTY_GUESTS_MAX and not view.hall,
            proof=proofs.latest,
        )

    def _look(self, table: OpenTable, viewer: Viewer) -> tuple[TablePart, Json]:
        """Return the viewer's part and seat. Its last seat is kept if that is still valid."""
        replica, member = table.runtime.replica, viewer.member
        slot = replica.final.membership.slot_of(key_id(member)) if member else replica.player
        part = self._part(table, -1 if slot is None else slot)
        view = part.state.view
        is_shooter = member and slot == view.shooter
        viewer.own_roll = NextRoll(view.chain, view.session, view.rolls + 1) if is_shooter else None
        if slot is None or slot >= len(view.players):
            viewer.basis, viewer.place = None, view.chain
            return part, self._applicants_seat(table, member) if member else self._private(
                table, part
            )
        if not member:
            return part, apply_patch(
                self._seat(table, part, slot, viewer), self._private(table, part)
            )
        viewer.place = view.chain, slot, view.players[slot].removed
        basis = (
            view.players[slot], part.ranking.rank(slot), _may_pass_dice(table.rules, view, slot),
            view.chain, view.session, view.rolls, view.board, view.ended,
            part.ranking.is_crowd, part.state.proof, slot in part.ranking.shown, part.places(slot),
            part.bet_to_win(slot),
        )  # fmt: skip
        is_valid, viewer.basis = basis == viewer.basis, basis
        return part, viewer.seat if is_valid else self._seat(table, part, slot, viewer)

    def _seat(self, table: OpenTable, part: TablePart, slot: int, viewer: Viewer) -> Json:
        seat = part.seat(slot)
        seat["view"]["welcome_text"] = welcome_text(table.runtime, slot)
        before, viewer.proof_basis = viewer.proof_basis, (slot, part.state.proof)
        if before == viewer.proof_basis and "account_proof" in viewer.seat:
            seat["account_proof"] = viewer.seat["account_proof"]  # Only a roll changes it.
        elif proof := self.proofs(table).account_proof(slot):
            seat["account_proof"] = asdict(proof)
        return seat

    def _applicants_seat(self, table: OpenTable, member: bytes) -> Json:
        if self._requests is None:
            self._requests = table.public_requests()
        request = self._requests.get(member.hex())
        return {"view": {"join_requests": msgspec.to_builtins([request] if request else [])}}

    def _private(self, table: OpenTable, part: TablePart) -> Json:
        """Return the patch with all that only the owner may see."""
        view = table.view()
        requests = sorted(view.join_requests, key=lambda each: each.approved)[:REQUESTS_SHOWN]
        known = len(part.state.view.players)
        named = part.listing([slot for each in requests for slot in each.replaces if slot < known])
        own = {name: value for name in _OWNERS_FIELDS if (value := getattr(view, name))}
        patch: Json = msgspec.to_builtins({
            "view": own | named | {"join_requests": requests},
            "guest_networks": {} if self.public_url else self.guest_networks,
            "guest_invite": self.guest_invite,
            "site_link": self.site_link,
            "internet_notice": internet_notice(table.group.internet, is_host=False),
            "warnings": self.node.notices.warnings,
            "copy_warning": self.node.notices.copy_warning,
        })  # fmt: skip
        return patch

    def next_message(self, viewer: Viewer) -> Message:
        """Return the `TableMessage` that brings `viewer` up to the last update, or ()."""
        if (table := self.node.table) is not None:
            return viewer.advance(*self._look(table, viewer))
        is_moving = isinstance(self.node.stage.value, Starting | AtTable)
        if is_moving or not viewer.seat or "node_error" in viewer.seat:
            return ()
        error = {"node_error": msgspec.to_builtins(NODE_STOPPED)}
        viewer.seat, viewer.basis = viewer.seat | error, None
        return (Piece(msgspec.json.encode(TableMessage({"seat": error}))),)
