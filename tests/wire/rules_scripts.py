"""Seeded scripts of operations, whose receipts and state roots are part of each rules version.

Never change a script, because that would hide a change of an older version. Add another one.
"""

import random
from collections.abc import Iterator

from consensus.encoding import Record, encode
from node.game import operations as game
from node.game.params import GameParams
from node.game.state import GameState
from node.replica import membership as motions
from node.replica.mempool import sign_action
from tests.node.replica.executions import KEYS, ExecutionHarness
from tests.node.replica.memberships import CHAIN, signed_join

PLAYERS = 5
STEPS_MS = (500, 500, 4_000, 16_000, 70_000)


def game_operation(rng: random.Random) -> Record:
    kind, number = rng.randrange(1, 16), rng.choice((0, 0, 0, 4, 6, 9))
    stake, flag = rng.choice((0, 10, 30, 60, 600)), rng.randrange(2)
    common = game.Sit(0), game.Roll(0), game.Tick(0), game.Ready(0, flag), game.SetPaused(0)
    bets = game.PlaceBet(0, 1 + flag, 0, stake), game.PlaceBet(0, kind, number, stake)
    rare = (
        game.CreateSession(1), game.Leave(0), game.Reduce(0, kind, number, 10),
        game.TakeDown(0, kind, number), game.Working(0, kind, number, flag), game.PassDice(0),
        game.Finish(0), game.Rebuy(), game.SetPaused(1),
    )  # fmt: skip
    return rng.choice(3 * common + 6 * bets + rare)


def membership_operation(rng: random.Random, buy_in: int) -> Record:
    slot, flag = rng.randrange(PLAYERS + 2), rng.randrange(2)
    _, request = signed_join(b"%d" % flag, guest=flag, name=f"new {flag}")
    admit = motions.Admit(request, buy_in, ())
    return rng.choice((
        admit, admit, admit, motions.SetVote(flag), motions.Remove(slot), motions.SetLocked(flag),
        motions.RemoveGuests.of((slot,)), motions.ReportAbsent((slot,)), motions.OpenHall(),
        motions.EndGame() if slot < 2 else motions.RenewEpoch(slot),
    ))  # fmt: skip


def play_sessions(params: GameParams) -> Iterator[bytes]:
    """Yield the receipts, payouts and roots of a game. Its dice need no beacon."""
    rng, state, time_ms = random.Random(0), GameState.genesis(params, PLAYERS), 0
    for height in range(1, 400):
        state, time_ms = state.fork(), time_ms + rng.choice(STEPS_MS)
        state.begin_block(height, time_ms, can_close=True)
        for index in range(rng.randrange(6)):
            yield encode(state.apply(rng.randrange(PLAYERS), game_operation(rng), index))
        for slot in state.end_block():
            yield encode(state.settle(slot, rng.randbytes(32)))
        yield state.leaf() + state.accounts_root() + state.sessions_root()


def play_blocks(params: GameParams, seed: int) -> Iterator[bytes]:
    """Yield the roots of blocks with motions and game operations, up to the end of the epoch."""
    rng, time_ms = random.Random(seed), 0
    node = ExecutionHarness(PLAYERS, params=params, validators=3)
    for _ in range(60):
        actions, time_ms = [], time_ms + rng.choice(STEPS_MS[:3])
        for player in rng.sample(range(PLAYERS), 2):
            operations = game_operation(rng), membership_operation(rng, params.buy_in)
            seq = node.execution.final.game.accounts[player].seq + 1
            actions.append(sign_action(KEYS[player], CHAIN, player, seq, operations))
        header, body = node.build(*actions, time_ms=time_ms)
        assert node.execute(header, body) is None
        yield header.state_root + header.receipts_root
        if node.execution.final.is_sealed:
            return


def play_restores(params: GameParams, seed: int) -> Iterator[bytes]:
    """Yield the roots of blocks in which a guest plays, and has the seat restored several times."""
    rng, node = random.Random(seed), ExecutionHarness(1, params=params)
    key, request = signed_join(b"first")
    node.apply(0, motions.Admit(request, params.buy_in, ()))
    for step in range(40):
        slot = len(node.execution.final.membership.members) - 1
        if rng.randrange(8):
            node.apply(slot, game_operation(rng), key)
        else:
            new_key, request = signed_join(b"%d" % step, name=rng.choice(("bob", "Bob", "rob")))
            if not node.apply(0, motions.Admit(request, 0, (slot,))):
                key = new_key
        yield node.execution.final.root + node.execution.final.receipts_root
