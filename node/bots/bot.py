"""Turn-taking logic that turns a betting strategy into a bot's next commands.

A bot takes a seat, bets once before each roll, signals `ready`, and rolls when it is the shooter.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from node.bots.strategies import shooter_command
from node.bots.strategies.moves import Move, Strategy
from node.control.commands import Play, parse_line
from node.game.felt import nearest_amount
from node.game.operations import Operation, bets_of
from node.game.rules import Bet, BetKey, GameRules
from node.replica.membership import MemberOperation
from node.views.table import TableView


def next_moves(
    strategy: Strategy,
    view: TableView,
    rules: GameRules,
    rolls_at_last_bet: int,
    *,
    wait_for_ready: bool = True,
) -> tuple[Move, ...]:
    """Return the bot's next moves, or an empty tuple if it has to wait.

    Args:
        strategy: Chooses the bets.
        view: The table as the bot sees it.
        rules: The rules of the table's game.
        rolls_at_last_bet: The number of settled rolls when the bot last bet. It bets once between
            rolls, whatever the result, so a rejected bet is not retried in a loop.
        wait_for_ready: If true, a shooter waits for the other players; if false, it tries to roll.
    """
    if view.me < 0 or view.own.removed or view.ended:
        return ()
    if view.session < 0 or not view.own.seated:
        return ("sit",)
    if not view.betting:
        return ()
    if rolls_at_last_bet < view.rolls:
        moves = _with_shooter_bet(tuple(fit_to_limits(strategy(view), view, rules)), view, rules)
        needs_rebuy = view.match and view.own.stack < view.match.stake and view.own.rebuy
        return ("rebuy", *moves, "ready") if needs_rebuy else (*moves, "ready")
    if view.shooter != view.me or view.paused_by or view.awaits_arrivals:
        return ()
    not_ready = [player for player in view.players if player.seated and not player.ready]
    must_wait = not view.is_quick and any(player.is_awaited for player in not_ready)
    may_roll = not not_ready or (view.clock_ms >= view.roll_allowed_ms and not must_wait)
    return ("roll",) if may_roll or not wait_for_ready else ()


def _with_shooter_bet(
    moves: tuple[Move, ...], view: TableView, rules: GameRules
) -> tuple[Move, ...]:
    """Return `moves`, preceded by a bet that entitles the bot to roll if it needs one.

    It needs one if it is the shooter, and neither its current bets nor `moves` allow it to roll. In
    a match, a bet of any player will do.
    """
    bets = dict(view.own_bets)
    for operation in operations_of(moves, view, rules):
        for bet in bets_of(operation):
            bets.setdefault(BetKey(bet.kind, bet.number), Bet(bet.amount, 0))
    if view.shooter != view.me or (view.match and view.layout) or rules.may_shoot(view.board, bets):
        return moves
    return (*fit_to_limits([shooter_command(rules)], view, rules), *moves)


def fit_to_limits(moves: Sequence[Move], view: TableView, rules: GameRules) -> Iterator[Operation]:
    """Yield `moves`, with each bet command replaced by bets within the table's current limits.

    A bet that the table would refuse even then is left out.
    """
    current = view.current_rules(rules)
    for move in moves:
        for operation in operations_of([move], view, rules):
            bets = bets_of(operation) if isinstance(move, str) else ()
            if not bets:
                yield operation
            for bet in bets:
                key = BetKey(bet.kind, bet.number)
                if amount := nearest_amount(current, view.board, view.own_bets, key, bet.amount):
                    yield replace(bet, amount=amount)


def operations_of(
    moves: Sequence[Move], view: TableView, rules: GameRules
) -> tuple[Operation, ...]:
    """Convert moves to game operations, dropping commands that are not valid right now."""
    operations: list[Operation] = []
    for move in moves:
        if not isinstance(move, str):
            operations.append(move)
        elif isinstance(command := parse_line(move, view, rules), Play):
            operations += [
                operation
                for operation in command.operations
                if not isinstance(operation, MemberOperation)
            ]
    return tuple(operations)
