"""Who needs which number in a match, for the big screen."""

from functools import lru_cache

from node.game.registry import presentation_of
from node.game.rules import Bet, BetKey, Board, GameRules
from node.views.crowd import RAIL_PLAYERS, Ranking
from node.views.restored import stakes_in_play
from node.views.table import TableView


def needs_of(rules: GameRules, view: TableView) -> dict[str, tuple[int, ...]]:
    """Return, by slot, the least that each total from 2 to 12 wins on the next roll of a match.

    Of a crowd, this covers only the leaders, so its size does not grow with the table.
    """
    if not view.match:
        return {}
    ranking = Ranking(view)
    return {
        str(slot): _nets(rules, view.board, tuple(bets.items()), view.rake_bp)
        for slot in ranking.slots[:RAIL_PLAYERS]
        if slot in ranking.shown and (bets := stakes_in_play(view.players, slot))
    }


@lru_cache(maxsize=2 * RAIL_PLAYERS)  # Most updates change nobody's bets.
def _nets(
    rules: GameRules, board: Board, bets: tuple[tuple[BetKey, Bet], ...], rake_bp: int
) -> tuple[int, ...]:
    outlook = presentation_of(rules.name).outlook(rules, board, dict(bets), rake_bp)
    return tuple(net.worst for net in outlook.values())
