"""The invariants `carried` and `absent`: a move changes nothing but the validators (PROTOCOL 15.6).

The checks raise `InvariantViolationError`. After the start, the ledger takes chips from a stack
only for an action that its owner has signed.
"""

from collections.abc import Collection

from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.session_model import BetModel, SessionModel
from netsim.checkers.standings import expect
from node.game.session import GameSession, Phase
from node.replica.state import ChainState


def check_absent(start: ChainState, origin: ChainState, founders: Collection[int]) -> None:
    """Check that the absent sit out, and have lost at most their open bets since `origin`."""
    accounts = zip(origin.game.accounts, start.game.accounts, strict=False)
    for slot, (old, new) in enumerate(accounts):
        lost = old.chips - new.chips + new.bought_in - old.bought_in
        if lost > 0 and slot not in founders:
            name = origin.membership.members[slot].nickname
            raise InvariantViolationError(f"absent: {name} has lost {lost} chips that were not bet")
    for seat in (seat for each in start.game.sessions if each for seat in each.seats if seat):
        member = start.membership.members[seat.player]
        is_present = member.guest or seat.player in founders
        if not (is_present or member.removed or seat.riding or seat.sitting_out):
            raise InvariantViolationError(f"absent: the table waits for {member.nickname}")
    for session in filter(None, start.game.sessions):
        if session.phase == Phase.CLOSED or not _has_active_player(session):
            continue
        shooter = session.player_at(session.shooter_seat())
        member = start.membership.members[shooter]
        if not (member.guest or shooter in founders):
            raise InvariantViolationError(f"absent: {member.nickname} keeps the dice")


def _has_active_player(session: GameSession) -> bool:
    return any(seat and not (seat.riding or seat.sitting_out) for seat in session.seats)


def check_start(start: ChainState, ledger: AccountingChecker, origin: ChainState) -> None:
    """Compare the start of a table with the ledger after the move.

    `origin` is the state before the move, for what the ledger does not model.
    """
    game, members, right = start.game, start.membership.members, ledger.position()
    accounts = [(each.chips, each.bought_in, each.rebuys, each.seq) for each in game.accounts]
    columns = right.chips, right.bought_in, right.rebuys, right.seqs
    expect("carried: the height", start.height, ledger.height)
    expect("carried: the members", [each.identity for each in members], ledger.identities)
    expect("carried: the accounts", accounts, [*zip(*columns, strict=True)])
    expect("carried: the bank", game.bank, right.bank)
    expect("carried: the hand", game.clock.hands + 1, right.hand)
    expect("carried: the time played", game.clock.played_ms, right.played_ms)
    expect("carried: the pause", game.pause.paused_by, origin.game.pause.paused_by)
    expect("carried: the lock", start.membership.is_locked, origin.membership.is_locked)
    for slot, (new, old) in enumerate(zip(members, origin.membership.members, strict=True)):
        kept = old.nickname, old.guest, old.offence, ledger.lifecycle.is_removed(slot)
        expect("carried: a member", (new.nickname, new.guest, new.offence, new.removed), kept)
    expect("carried: the sessions", [*map(bool, game.sessions)], [*map(bool, origin.game.sessions)])
    for slot, (session, earlier) in enumerate(
        zip(game.sessions, origin.game.sessions, strict=True)
    ):
        if session and earlier:
            _check_session(session, right.sessions[slot], earlier)


def _check_session(session: GameSession, right: SessionModel, earlier: GameSession) -> None:
    seats = [seat for seat in session.seats if seat]
    bets = {
        (seat.player, tuple(key)): BetModel(bet.stake, bet.vig, bet.working)
        for seat in seats
        for key, bet in seat.bets.items()
    }
    expect("carried: the bets", bets, {(player, key): bet for player, key, bet in right.bets()})
    seated = sorted(seat.player for seat in seats if not seat.riding)
    expect("carried: the seats", seated, sorted(right.seats.keys() - right.departed.keys()))
    expect("carried: the rolls", (session.serial, session.rolls), (right.serial, right.rolls))
    expect("carried: the point", next(iter(session.board), 0), right.point)
    expect("carried: whether betting is closed", session.phase == Phase.CLOSED, right.closed_at > 0)
    if session.rolls != earlier.rolls or not session.has_shooter():
        return
    if session.is_seated(earlier.dice) and not session.sits_out(earlier.dice):
        expect("carried: the seat with the dice", session.dice, earlier.dice)
