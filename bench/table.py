"""Keys and parameters of a loopback benchmark table with high limits and no automatic rolls."""

from consensus.encoding import digest
from netsim.cluster.genesis import build_signed_table, member_keys
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits
from node.game.params import KB_PER_MINUTE_MAX, TIMER_MS_MAX, GameParams, encode_params
from node.game.registry import CRAPS, encode_choice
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
    kb_per_minute=KB_PER_MINUTE_MAX,
    betting_min_ms=3_000,
    betting_max_ms=TIMER_MS_MAX,
    absent_ms=TIMER_MS_MAX,
    rules=encode_choice(CRAPS, CrapsParams(number=StakeLimits(1, 10_000))),
)
"""Game parameters with all timeouts at their maximum, so that no timer triggers a roll."""


def make_keys(nodes: int) -> list[Keys]:
    """Return deterministic keys for `nodes` members, in member order."""
    return member_keys(digest("bench", bytes((i,))) for i in range(nodes))


def make_table(keys: list[Keys], ports: list[int], params: GameParams = PARAMS) -> Table:
    """Return a table that all `keys` have signed, with members on `ports` of 127.0.0.1."""
    addresses = [(f"127.0.0.1:{port}",) for port in ports]
    return build_signed_table(keys, encode_params(params), addresses=addresses)
