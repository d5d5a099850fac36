"""A sample view of a four-player table in mid-hand, which tests vary with `replace`."""

from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.views.table import BetView, PayoutView, PlayerView, RollView, TableView

RULES = CrapsRules(CrapsParams())

ANNA = PlayerView(
    name="anna",
    stack=940,
    seated=True,
    ready=True,
    bets=(
        BetView(kind=1, number=0, name="pass", stake=10),
        BetView(kind=5, number=0, name="odds", stake=20),
        BetView(kind=9, number=8, name="place 8", stake=30, working=2),
    ),
)
BEN = PlayerView(
    name="ben",
    stack=1_005,
    net=27,
    seated=True,
    bets=(
        BetView(kind=1, number=0, name="pass", stake=10),
        BetView(kind=9, number=8, name="place 8", stake=12),
    ),
)
CARLA = PlayerView(
    name="carla",
    stack=980,
    net=-10,
    seated=True,
    bets=(BetView(kind=2, number=0, name="dont", stake=10),),
)
DMITRI = PlayerView(name="Dmitri-with-a-long-name", stack=1_000)

TABLE = TableView(
    table="friday night",
    height=214,
    state_root="5e" * 32,
    me=1,
    tolerated=1,
    players=(ANNA, BEN, CARLA, DMITRI),
    bank=9_983,
    layout=92,
    minted=14_000,
    session=0,
    betting=True,
    board=(6, *[0] * 20),
    board_texts=("puck ON 6", " 4    5   [6]   8    9    10 "),
    shooter_requirement="a pass or don't pass bet",
    rolls=17,
    shooter=0,
    recent_rolls=(
        RollView(
            serial=0,
            number=16,
            dice=(3, 4),
            payouts=(
                PayoutView(player=0, name="pass", chips=-10),
                PayoutView(player=0, name="odds", chips=-20),
                PayoutView(player=1, name="pass", chips=-10),
                PayoutView(player=2, name="dont", chips=10),
                PayoutView(player=2, name="lay", chips=12),
            ),
        ),
        RollView(serial=0, number=17, dice=(1, 5)),
    ),
)
