"""What a stranger needs to check one bet or one roll, and how it is checked (PROTOCOL 9).

A bundle holds the table's terms, which the table's id is the hash of, and from there every step: the
voters of each epoch, the headers that a quorum made final, and of those blocks only the leaves that
matter, each with its path. The payouts are worked out anew from the rules in the terms and the bets
that lay on the layout when betting closed; the dice from the secrets that all dealers had committed
to before. No byte of it is believed: change one and nothing is proved.
How a bet ended is in `node/proofs/bet_outcome.py`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

import msgspec

from consensus.beacon.block_items import BeaconContext, Settle
from consensus.beacon.state import RollsLeaf
from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import PublicKey, Verify
from consensus.encoding import DecodeError, Record, Uint, decode_as, digest
from consensus.light_client import FinalHeader, Trusted, check_final, trust_genesis
from consensus.protocol.messages import Header, block_hash
from node.game.operations import bets_of
from node.game.params import GameParams, decode_params, validate_params
from node.game.receipts import DONE, BetResult, RollResult
from node.game.registry import load_games
from node.game.rules import BetKey, GameRules
from node.game.session import GameSession, parse_session, seats_root_of
from node.game.treasury import bet_result
from node.proofs.bet_outcome import BetName, BetTrail, ProvedGame, ProvedRoll
from node.proofs.receipt import OperationPart, read_receipt
from node.proofs.replay import MissingError, RefutedError
from node.replica.epoch_change import EpochChange, Leaf, follow
from node.replica.genesis import Descriptor, chain_id_of
from node.replica.membership import Member
from node.replica.names import validate_name
from node.replica.state import StateRoots, chain_digest, chain_parts
from node.storage.table_file import Table

MAGIC = b"bitcraps proof 4\n"
BUNDLE_BYTES_MAX = 8 << 20
EPOCHS_MAX = 4_096
ROLLS_MAX = 64
"""Rolls that one bet goes through with something done to it: most have one, a come bet two."""

_IMPOSSIBLE = (AssertionError, ArithmeticError, LookupError)
"""What the rules raise about a state that their own moves never lead to. Whoever makes up a table has
all its keys, and can sign any."""


class GamePart(Record, frozen=True):
    """One game as it stood behind a block: its leaf, empty if it had ended, and all its seats."""

    block: FinalHeader
    roots: StateRoots
    session: Leaf
    seats: tuple[bytes, ...]


class RollPart(Record, frozen=True):
    """A roll: the game and the dealings when betting closed, the opened secrets, the result.

    Of the state behind the closing block there are also the chain leaf and the leaf of the rolls;
    the item and the result are in `settle`.
    """

    closed: GamePart
    chain: bytes
    dealings: Leaf
    settle: FinalHeader
    item: Leaf
    result: Leaf


class Bundle(Record, frozen=True):
    """A whole proof.

    `bet` is the operation that placed the bet, or several: `part` is which of them, from 0 on.
    `down` shows the game behind the block in which a bet came down, and in front of that behind the
    block before, unless the operation or the last of the rolls is of the same block.
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    epochs: Annotated[tuple[EpochChange, ...], msgspec.Meta(max_length=EPOCHS_MAX)]
    bet: Annotated[tuple[OperationPart, ...], msgspec.Meta(max_length=1)]
    part: Uint
    rolls: Annotated[tuple[RollPart, ...], msgspec.Meta(max_length=ROLLS_MAX)]
    down: Annotated[tuple[GamePart, ...], msgspec.Meta(max_length=2)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvedBet:
    """The chips that an operation put on a bet, and how that bet ended.

    `stake` is all that lay on it at the end, `end` the height of the block with the roll that
    decided it, or in which it came down. Then `is_down`, and no roll decided it.
    """

    name: BetName
    player: str
    key: BetKey
    amount: int
    stake: int
    rows: tuple[BetResult, ...]
    end: int
    is_down: bool

    @property
    def chips(self) -> int:
        """What the bet won (positive) or lost, all vig and rake counted."""
        return sum(row.profit - row.rake - row.lost - row.vig for row in self.rows)


@dataclass(frozen=True, slots=True, kw_only=True)
class Proved:
    """What a bundle proves about which table.

    `times_ms` has the agreed time of each block that is shown, by height.
    """

    table: Table
    rules: GameRules
    epochs: int
    times_ms: Mapping[int, int]
    rolls: tuple[ProvedRoll, ...]
    bet: ProvedBet | None


def check_bundle(data: bytes, verify: Verify) -> Proved:
    """Return what a bundle proves.

    Raises:
        RefutedError: Something in it is wrong.
        MissingError: It is no bundle, or not all of one.
    """
    if not data.startswith(MAGIC):
        raise MissingError("this is no proof of BitCraps, or one of another version than 4")
    try:
        bundle = decode_as(data[len(MAGIC) :], Bundle)
    except DecodeError as error:
        raise MissingError(f"the proof is cut off or damaged: {error}") from None
    try:
        return _Check(bundle, verify).all()
    except DecodeError as error:
        raise RefutedError(f"a part of the proof does not parse: {error}") from None
    except _IMPOSSIBLE as error:
        what = f"{type(error).__name__}: {error}"
        raise MissingError(
            f"the proof shows a state that the rules lead nowhere to: {what}"
        ) from None


def read_terms(descriptor: Descriptor) -> tuple[GameParams, Mapping[int, GameRules]]:
    """Return the terms of a table and its rules; `MissingError` if this version knows no such."""
    try:
        params = decode_params(descriptor.params)
    except DecodeError as error:
        raise MissingError(f"the terms of the table cannot be read: {error}") from None
    rules = load_games(params.rules)
    if isinstance(rules, str):
        raise MissingError(f"the rules of the table cannot be read: {rules}")
    if problem := validate_params(params, len(descriptor.members)):
        raise RefutedError(f"the table: {problem}")
    return params, rules


class _Check:
    """One bundle being checked; every method raises `RefutedError` or `DecodeError`."""

    def __init__(self, bundle: Bundle, verify: Verify) -> None:
        self._bundle = bundle
        self._verify = verify
        self._chain_id = chain_id_of(bundle.descriptor)
        self._params, self._rules = read_terms(bundle.descriptor)
        self._times_ms: dict[int, int] = {}

    def all(self) -> Proved:
        bundle = self._bundle
        table = Table(bundle.descriptor, bundle.accepts, ((),) * len(bundle.descriptor.members))
        if problem := table.problem():
            raise RefutedError(f"the table: {problem}")
        self._epochs = self._prove_epochs()
        rolls = tuple(self._roll(part) for part in bundle.rolls)
        bet = self._bet(bundle.bet[0], rolls) if bundle.bet else None
        if bet is None and (len(rolls) != 1 or bundle.down):
            raise RefutedError("no bet, and not just one roll")
        return Proved(
            table=table,
            rules=next(iter(self._rules.values())),
            epochs=len(self._epochs),
            times_ms=self._times_ms,
            rolls=rolls,
            bet=bet,
        )

    # Epochs and blocks.

    def _prove_epochs(self) -> list[Trusted]:
        descriptor = self._bundle.descriptor
        keys = sorted(descriptor.members[slot].consensus_key for slot in descriptor.validators)
        trusted = trust_genesis(self._chain_id, keys)
        assert isinstance(trusted, Trusted), "a table without a problem has voters"
        epochs = [trusted]
        for step in self._bundle.epochs:
            following = follow(epochs[-1], step, self._verify)
            if isinstance(following, str):
                raise RefutedError(following)
            epochs.append(following[0])
        return epochs

    def _final(self, proof: FinalHeader) -> tuple[Trusted, Header]:
        epoch = decode_as(proof.header, Header).epoch
        if epoch >= len(self._epochs):
            raise RefutedError(f"a block of epoch {epoch}, whose voters are not proved")
        header = check_final(self._epochs[epoch], proof, self._verify)
        if isinstance(header, str):
            raise RefutedError(header)
        self._times_ms[header.height] = header.time_ms
        return self._epochs[epoch], header

    # Games and rolls.

    def _game(self, part: GamePart) -> tuple[Trusted, ProvedGame]:
        """Return a game as it was behind a block, with the epoch of the block."""
        trusted, header = self._final(part.block)
        where, leaf = f"block {header.height}", part.session.content
        if part.roots.root() != header.state_root:
            raise RefutedError(f"the table is not that under the state root of {where}")
        if not part.session.is_under(part.roots.sessions):
            raise RefutedError(f"the game is not under the state root of {where}")
        session = None
        if leaf:
            if merkle_root(part.seats) != seats_root_of(leaf):
                raise RefutedError(f"the seats are not those of the game in {where}")
            session = parse_session(self._rules, leaf, part.seats)
        return trusted, ProvedGame(height=header.height, slot=part.session.index, session=session)

    def _roll(self, part: RollPart) -> ProvedRoll:
        trusted, game = self._game(part.closed)
        epoch, settle = self._final(part.settle)
        if epoch is not trusted or settle.height <= game.height:
            raise RefutedError(f"block {settle.height} does not settle what {game.height} closed")
        seed = self._seed(part, trusted, settle)
        if not part.result.is_under(settle.receipts_root):
            raise RefutedError(f"the result is not under the receipts of block {settle.height}")
        result = decode_as(part.result.content, RollResult)
        assert game.session is not None, "a game that waits for a roll is there"
        self._compare(game.slot, game.session, seed, result)
        return ProvedRoll(height=settle.height, result=result, game=game)

    def _seed(self, part: RollPart, trusted: Trusted, settle: Header) -> bytes:
        """Return the seed of the roll that betting closed for, from the secrets that `settle` opens."""
        roots, close = part.closed.roots, part.closed.block.header
        if chain_digest(part.chain) != roots.chain or not part.dealings.is_under(roots.beacon):
            raise RefutedError("the dealings are not those of the table when betting closed")
        _, closed, _ = chain_parts(part.chain)
        context = BeaconContext(self._chain_id, trusted.epoch, trusted.validators, self._verify)
        rolls = decode_as(part.dealings.content, RollsLeaf)
        if not part.item.content.startswith(b"s") or not part.item.is_under(settle.body_hash):
            raise RefutedError(f"the opened secrets are not in block {settle.height}")
        opened = decode_as(part.item.content[1:], Settle)
        settled = rolls.open_newest(context, block_hash(close), opened)
        if isinstance(settled, str):
            raise RefutedError(f"the dice: {settled}")
        games = dict(closed).get(settled.roll, ())
        if part.closed.session.index not in games:
            raise RefutedError("another roll was fixed for this game")
        return settled.seed

    def _compare(self, slot: int, session: GameSession, seed: bytes, result: RollResult) -> None:
        """Hold a result against the dice and the pays that the rules give.

        Of a roll that the rules failed to pay there are none; that they did fail, the voters say.
        """
        rules, number = session.rules, session.rolls + 1
        place = (result.session, result.serial, result.number, result.board_before)
        if place != (slot, session.serial, number, session.board):
            raise RefutedError("the result is of another roll")
        if result.failure and not result.bets:
            return
        what = session.serial.to_bytes(8, "big") + number.to_bytes(8, "big")
        outcome, dice = rules.outcome(digest("dice", seed + what))
        if (result.outcome, result.dice) != (outcome, dice):
            raise RefutedError(f"the dice are {dice} by their proof, not {result.dice}")
        rows = tuple(
            bet_result(seat.player, row, self._params.rake_bp)
            for seat in session.seats
            if seat is not None
            for row in rules.settle(session.board, seat.bets, outcome)
        )
        if rows != result.bets or result.board != rules.advance(session.board, outcome)[0]:
            raise RefutedError(f"the pays of roll {number} are not those of the rules")

    # A bet.

    def _bet(self, part: OperationPart, rolls: Sequence[ProvedRoll]) -> ProvedBet:
        """Follow the chips of an operation from roll to roll, to the end of their bet."""
        _, header = self._final(part.block)
        member = self._member(part, header)
        found = read_receipt(part, header, PublicKey(member.identity), self._verify)
        bets, at = bets_of(found.operation), self._bundle.part
        name = BetName(found.height, found.index, at if len(bets) > 1 else None)
        if at >= len(bets):
            raise RefutedError(f"the operation {name.text} places no such bet")
        placed = bets[at]
        if found.receipt != DONE:
            raise RefutedError(
                f"the table refused the bet {name.text} with code {found.receipt.code}"
            )
        trail = BetTrail(part.player, placed, name)
        for roll in rolls:
            trail.follow(roll)
        trail.end([self._game(each)[1] for each in self._bundle.down])
        return ProvedBet(
            name=name,
            player=member.nickname,
            key=BetKey(placed.kind, placed.number),
            amount=placed.amount,
            stake=trail.stake,
            rows=tuple(trail.rows),
            end=trail.height,
            is_down=not trail.is_decided,
        )

    def _member(self, part: OperationPart, header: Header) -> Member:
        founders = self._bundle.descriptor.members
        if not part.identity:
            if part.player >= len(founders):
                raise RefutedError(f"nothing proves who player {part.player} is")
            founder = founders[part.player]
            return Member(founder.identity, founder.nickname, *(bytes(32),) * 4)
        [proof] = part.identity
        if why := proof.why_not_under(header):
            raise RefutedError(f"the player: {why}")
        if len(proof.leaves) != 1 or proof.leaves[0].index != part.player:
            raise RefutedError(f"nothing proves who player {part.player} is")
        member = decode_as(proof.leaves[0].content, Member)
        if problem := validate_name("nickname", member.nickname):
            raise RefutedError(f"the player: {problem}")
        return member
