"""A table on loopback whose terms let clients bet without limits and without dice."""

from consensus.encoding import digest
from netsim.cluster.genesis import agreed_table, member_keys
from node.game.params import TIMER_MS_MAX, GameParams, encode_params
from node.storage.keystore import Keys
from node.storage.table_file import Table

BUY_IN = 10**9
BANK = 10**12
SESSIONS_MAX = 1_000

PARAMS = GameParams(
    buy_in=BUY_IN,
    bank=BANK,
    max_sessions=SESSIONS_MAX,
    sessions_per_player=SESSIONS_MAX,
    operations_per_block=65_536,
    betting_min_ms=3_000,
    betting_max_ms=TIMER_MS_MAX,
    thrower_ms=TIMER_MS_MAX,
    absent_ms=TIMER_MS_MAX,
)
"""Nobody rolls, and no timer does it for them."""


def make_keys(nodes: int) -> list[Keys]:
    """Return the same keys for every call, in the order of the members."""
    return member_keys(digest("bench", bytes((i,))) for i in range(nodes))


def make_table(keys: list[Keys], ports: list[int], params: GameParams = PARAMS) -> Table:
    """Return a table of these keys that all have accepted, on these ports of 127.0.0.1."""
    addresses = [(f"127.0.0.1:{port}",) for port in ports]
    return agreed_table(keys, encode_params(params), addresses=addresses)
