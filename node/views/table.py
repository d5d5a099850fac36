"""What a player or a bot sees of the table: one plain value, made from the final state.

It crosses the control socket as JSON, so it holds only numbers, texts and tuples of them. Whoever
draws or decides needs nothing else; nobody outside the node reads the replicated state itself.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from consensus.encoding import Digest
from consensus.protocol.timing import earliest
from consensus.protocol.validators import faults_tolerated
from node.game.operations import bets_of
from node.game.players import Account
from node.game.receipts import BetResult, RollResult
from node.game.rules import Bet, BetKey, GameRules
from node.game.seat import Seat
from node.game.session import NOBODY, GameSession, Phase
from node.game.state import GameState
from node.replica.membership import Membership, offence_text
from node.replica.mempool import AnyOperation

ROLLS_SHOWN = 6
ROLLS_MISSED_MAX = 64
"""Rolls that are shown at once to who has not looked for a while."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BetView:
    """One bet on the layout. `name` is what a player types to make it, without the amount."""

    kind: int
    number: int
    name: str
    stake: int
    working: int = 0
    vig: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class PlayerView:
    """One player by index: the rack, the seat if it has one in this session, and its vote.

    `seq` is the number of its last signed action (protocol 11.8). Nobody waits for who `sits_out` (12.4).

    `missed` counts turns in a row, `offence` says what was proven of who `cheated`; who has `left`
    the table never acts.
    """

    name: str
    rack: int
    seated: bool = False
    ready: bool = False
    sits_out: bool = False
    bets: tuple[BetView, ...] = ()
    votes: bool = True
    wants_vote: bool = True
    missed: int = 0
    cheated: bool = False
    offence: str = ""
    left: bool = False
    seq: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class AskingView:
    """Somebody who asks to join. `join` is what lets them in, `approved` whether this node said yes."""

    name: str
    approvals: int
    needed: int
    approved: bool
    join: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class PaidView:
    """What a roll did to one bet of this stake: chips won (positive) or lost (negative), 0 returned.

    `moved` is the name under which the bet goes on, if it moved; its chips are still on the layout.
    """

    player: int
    name: str
    chips: int
    moved: str = ""
    stake: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class RollView:
    """A settled roll of the session with this serial number, and every bet that it decided.

    `failure` names what the rules of the game raised instead of paying: then all bets went back.
    """

    serial: int
    number: int
    dice: tuple[int, ...]
    paid: tuple[PaidView, ...] = ()
    failure: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class GameView:
    """One open game of the table. `seated` are players by index, `layout` the chips of their bets.

    `betting` says whether bets are taken now, else its dice are out.
    """

    session: int
    opener: int
    seated: tuple[int, ...]
    betting: bool
    rolls: int
    layout: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TableView:
    """A session of the table after the final block `height`, as seat `me` sees it.

    `session` is -1 while none is open, `thrower` -1 while nobody can throw. Who has the dice and not
    what it takes, `thrower_needs`, has them without `may_throw` (R2). While `thrower_open` the bets of
    others may still give them to somebody else. `board_texts` say what a player should see of `board`,
    the most important first. `betting` says whether bets are taken now (R7); `rolls` counts the settled
    ones. `layout` are the chips of all sessions' bets. `games` are all open sessions. `away` are the
    voters to whom this node has no link; without `waits_for` more of them nothing becomes final.
    `tolerated` of the voters may be away before the table stops. `no_vote_text` says why this node
    casts none, if it has a vote and does not, `clock_text` that its clock is wrong. `pending` are the
    own bets that no final block holds yet, as a player types them. `me` is -1 while the table has not
    admitted the player here; `seq` is the number of its last signed action (protocol 11.8). `doors` say
    who lets guests in with a browser, and where.

    Times are milliseconds of the table's clock, which showed `clock_ms` when this was looked at. From
    `throw_ms` on the thrower may throw whoever is ready; at `due_ms` the dice are thrown, or if `due_passes` go on
    to somebody else. Both are 0 while no timer runs.
    """

    table: str
    height: int
    state_root: str
    me: int
    tolerated: int
    players: tuple[PlayerView, ...]
    bank: int
    layout: int
    minted: int
    seq: int = 0
    session: int = -1
    betting: bool = False
    board: tuple[int, ...] = ()
    board_texts: tuple[str, ...] = ()
    thrower_needs: str = ""
    rolls: int = 0
    thrower: int = -1
    may_throw: bool = True
    thrower_open: bool = False
    last: tuple[RollView, ...] = ()
    epoch: int = 0
    asking: tuple[AskingView, ...] = ()
    games: tuple[GameView, ...] = ()
    waits_for: int = 0
    away: tuple[str, ...] = ()
    no_vote_text: str = ""
    clock_text: str = ""
    pending: tuple[str, ...] = ()
    doors: tuple[tuple[str, str], ...] = ()
    throw_ms: int = 0
    due_ms: int = 0
    due_passes: bool = False
    clock_ms: int = field(default=0, compare=False)

    @property
    def own(self) -> PlayerView:
        """The player at this node, without anything while it is none."""
        return self.players[self.me] if self.me >= 0 else PlayerView(name="", rack=0, votes=False)

    @property
    def voters(self) -> tuple[str, ...]:
        """The names of those who vote."""
        return tuple(player.name for player in self.players if player.votes)

    @property
    def own_bets(self) -> Mapping[BetKey, Bet]:
        """The own bets in the form that the rules of the game read."""
        return {
            BetKey(bet.kind, bet.number): Bet(bet.stake, 0, bet.working, bet.vig)
            for bet in self.own.bets
        }

    @property
    def chips(self) -> int:
        """Every chip in sight: racks, layout, bank. Equal to `minted`, always."""
        return self.bank + self.layout + sum(player.rack for player in self.players)


def parse_view(data: object) -> TableView:
    """Return the view that a control socket sent."""
    return msgspec.convert(data, TableView, strict=True)


def build_view(
    state: GameState,
    rolls: Sequence[RollResult],
    *,
    table: str,
    names: Sequence[str],
    me: int,
    state_root: Digest,
    membership: Membership | None = None,
    asking: Sequence[AskingView] = (),
    shown: int | None = None,
    since: int | None = None,
    waits_for: int = 0,
    away: Sequence[str] = (),
    no_vote_text: str = "",
    clock_text: str = "",
    pending: Sequence[AnyOperation] = (),
    doors: Sequence[tuple[str, str]] = (),
    clock_ms: int = 0,
) -> TableView:
    """Return what player `me` sees after the final block of `state`.

    `rolls` are the latest settled rolls of all sessions, oldest first. The session shown is `shown`
    while it is open, else the first in which `me` has a seat, else the first open one. Of its rolls
    the last six are shown, and those behind `since`, 64 at most. Without a `membership` everybody votes.
    """
    is_open = shown is not None and state.rules_of(shown) is not None
    slot = shown if shown is not None and is_open else _session_of(state, me)
    session, rules = None if slot < 0 else state.sessions[slot], state.rules_of(slot)
    players = tuple(
        _player(name, account, _seat_of(session, index), rules)
        for index, (name, account) in enumerate(zip(names, state.accounts, strict=True))
    )
    if membership is not None:
        players = tuple(_with_vote(p, index, membership) for index, p in enumerate(players))
    common = TableView(
        table=table,
        height=state.height,
        state_root=state_root.hex(),
        me=me,
        seq=state.accounts[me].seq if me >= 0 else 0,
        tolerated=faults_tolerated(sum(player.votes for player in players)),
        players=players,
        bank=state.bank,
        layout=state.treasury.layout,
        minted=state.minted,
        epoch=0 if membership is None else membership.epoch,
        asking=tuple(asking),
        games=tuple(games_of(state)),
        waits_for=waits_for,
        away=tuple(away),
        no_vote_text=no_vote_text,
        clock_text=clock_text,
        pending=tuple(_bet_texts(pending, state)),
        doors=tuple(doors),
        clock_ms=clock_ms,
    )
    if session is None or rules is None:
        return common
    last = tuple(_roll(roll, rules) for roll in _last(rolls, session, since))
    return _with_game(replace(common, session=slot, last=last), state, session)


def _with_game(view: TableView, state: GameState, session: GameSession) -> TableView:
    """Return the view with what all see of its session."""
    rules, thrower = session.rules, state.thrower(view.session)
    over_ms, slow_ms = session.window_over_ms(state.params), session.thrower_slow_ms(state.params)
    return replace(
        view,
        betting=session.phase in {Phase.OPEN, Phase.BETTING},
        board=session.board,
        board_texts=rules.board_texts(session.board),
        thrower_needs=rules.thrower_needs,
        rolls=session.rolls,
        thrower=-1 if thrower is None else thrower,
        may_throw=thrower is None or session.is_willing(session.seat_of[thrower]),
        thrower_open=_is_open(session),
        throw_ms=0 if over_ms is None else session.since_ms + state.params.betting_min_ms,
        due_ms=earliest(over_ms, slow_ms) or 0,
        due_passes=slow_ms is not None and slow_ms == earliest(over_ms, slow_ms),
    )


def _is_open(session: GameSession) -> bool:
    """Say whether a bet of somebody else could give that seat the dice, before they are thrown (R2)."""
    holder, count = session.holder(), len(session.seats)
    if holder == NOBODY:
        return False
    order = [(session.dice + step) % count for step in range(count)]
    if session.is_willing(holder) or (session.held and holder == session.dice):
        order = order[: order.index(holder)]
    seats = (session.seats[index] for index in order if index != holder)
    return any(seat and not (seat.riding or seat.out or seat.ready) for seat in seats)


def _last(
    rolls: Sequence[RollResult], session: GameSession, since: int | None
) -> Sequence[RollResult]:
    known = session.rolls if since is None else since
    unseen = min(max(ROLLS_SHOWN, session.rolls - known), ROLLS_MISSED_MAX)
    return [roll for roll in rolls if roll.serial == session.serial][-unseen:]


def _bet_texts(operations: Sequence[AnyOperation], state: GameState) -> Iterator[str]:
    for bet in (bet for operation in operations for bet in bets_of(operation)):
        if (rules := state.rules_of(bet.session)) is not None:
            yield f"{rules.bet_name(BetKey(bet.kind, bet.number))} {bet.amount}"


def games_of(state: GameState) -> Iterator[GameView]:
    """Yield every open game of the table, lowest slot first."""
    for slot, session in enumerate(state.sessions):
        if session is not None:
            seats = (seat for seat in session.seats if seat is not None and not seat.riding)
            yield GameView(
                session=slot,
                opener=session.creator,
                seated=tuple(seat.player for seat in seats),
                betting=session.phase in {Phase.OPEN, Phase.BETTING},
                rolls=session.rolls,
                layout=session.layout,
            )


def _session_of(state: GameState, player: int) -> int:
    """Return the slot of the session to show, -1 if none is open."""
    open_slots = [slot for slot, session in enumerate(state.sessions) if session is not None]
    for slot in open_slots:
        if _seat_of(state.sessions[slot], player) is not None:
            return slot
    return open_slots[0] if open_slots else -1


def _seat_of(session: GameSession | None, player: int) -> Seat | None:
    index = None if session is None else session.seat_of.get(player)
    return None if session is None or index is None else session.seats[index]


def _player(name: str, account: Account, seat: Seat | None, rules: GameRules | None) -> PlayerView:
    player = PlayerView(name=name, rack=account.chips, seq=account.seq)
    if seat is None or rules is None:
        return player
    bets = tuple(
        BetView(
            kind=key.kind,
            number=key.number,
            name=rules.bet_name(key),
            stake=bet.stake,
            working=bet.working,
            vig=bet.vig,
        )
        for key, bet in sorted(seat.bets.items())
    )
    return replace(player, seated=not seat.riding, ready=seat.ready, sits_out=seat.out, bets=bets)


def _with_vote(player: PlayerView, slot: int, membership: Membership) -> PlayerView:
    member = membership.members[slot]
    return replace(
        player,
        votes=slot in membership.voters,
        wants_vote=bool(member.wants),
        missed=member.missed,
        cheated=bool(member.cheated),
        offence=offence_text(member),
        left=bool(member.left),
    )


def _roll(roll: RollResult, rules: GameRules) -> RollView:
    paid = tuple(_paid(roll, rules))
    return RollView(
        serial=roll.serial, number=roll.number, dice=roll.dice, paid=paid, failure=roll.failure
    )


def _paid(roll: RollResult, rules: GameRules) -> Iterator[PaidView]:
    """Yield what each bet got; then what went back because the bank could not cover it."""
    for row in roll.bets:
        yield PaidView(
            player=row.player,
            name=rules.bet_name(BetKey(row.kind, row.number)),
            chips=row.profit - row.rake - row.lost - row.vig,
            moved=_moved(row, rules),
            stake=_stake(row, rules),
        )
    for back in roll.returned:
        name = rules.bet_name(BetKey(back.kind, back.number))
        yield PaidView(player=back.player, name=name, chips=0)


def _stake(row: BetResult, rules: GameRules) -> int:
    """Return the stake that lay there: a vig beside it came back with it, or was taken."""
    if row.lost or row.left:
        return row.lost or row.left
    lay = row.returned + row.rake + row.vig - row.profit
    stake = lay - row.vig
    return stake if stake + rules.vig(BetKey(row.kind, row.number), stake) == lay else lay


def _moved(row: BetResult, rules: GameRules) -> str:
    there = BetKey(row.new_kind, row.new_number)
    if not row.left or there == (row.kind, row.number):
        return ""
    return rules.bet_name(there)
