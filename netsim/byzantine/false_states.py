"""The false states that a sole validator can certify, one for each part (PROTOCOL 10.1).

Each starts from a true handover: a last block of the epoch, which gives a follower a vote. One
function then falsifies one part of the state after that block.
"""

# A cheater may use the insides of its own node.
# ruff: noqa: SLF001

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from consensus.beacon.block_items import CertifiedDealing, PublishedShares
from consensus.beacon.state import BeaconState, _DealerState
from consensus.crypto.signing import Signer
from consensus.encoding import digest
from consensus.protocol.messages import BlockFlag
from netsim.scenario.cheats import StatePart
from node.game.pause import Pause
from node.game.players import Account
from node.game.state import GameState
from node.replica.key_binding import BoundKeys, bind_keys
from node.replica.membership import (
    Approval,
    EndGame,
    JoinRequest,
    Member,
    Membership,
    new_member,
)
from node.replica.state import BlockPosition, ChainContext, ChainState, assemble_state

YEAR_MS = 365 * 24 * 3_600_000


@dataclass(slots=True)
class Handover:
    """The parts of a state in which the sole validator `house` has given `victim` a vote.

    Attributes:
        house: The validator's member slot.
        victim: The follower's member slot.
        accomplice: A key that the house has made up.
        height: The height in the block's header.
        flags: The flags in that header.
        next_keys: The validators that the epoch change proof lists.
    """

    context: ChainContext
    house: int
    victim: int
    accomplice: Signer
    position: BlockPosition
    game: GameState
    membership: Membership
    beacon: BeaconState
    next_keys: tuple[bytes, ...]
    height: int
    flags: BlockFlag = BlockFlag.SEAL
    closed: dict[int, tuple[int, ...]] = field(default_factory=dict)

    @classmethod
    def after(
        cls, true: ChainState, context: ChainContext, victim: int, accomplice: Signer, blocks: int
    ) -> Handover:
        """Return the handover that valid blocks could make `blocks` blocks after the state `true`.

        That state must have one validator, and no pending roll.
        """
        (house,) = true.membership.validator_slots
        position = replace(
            true.position, height=true.height + blocks, view=true.position.view + blocks,
            time_ms=true.time_ms + blocks, flags=BlockFlag.SEAL,
        )  # fmt: skip
        game, membership = true.game.fork(), true.membership.fork()
        game.begin_block(position.height, position.time_ms, can_close=False)
        membership._replace(victim, replace(membership.members[victim], wants_vote=1, dropped=0))
        membership.seal(position.time_ms)
        beacon = BeaconState.genesis(context.beacon_context(membership))
        keys = beacon.context.validators.keys
        parts = position, game, membership, beacon
        return cls(context, house, victim, accomplice, *parts, keys, position.height)

    def state(self) -> ChainState:
        """Return the state that the parts make up."""
        self.membership._root = None
        return assemble_state(self.position, self.closed, self.game, self.membership, self.beacon)

    @property
    def member(self) -> Member:
        """The victim's record."""
        return self.membership.members[self.victim]

    @property
    def account(self) -> Account:
        """The victim's account, which may be changed."""
        return self.game._writable_account(self.victim)

    def change(self, slot: int, **fields: object) -> None:
        """Change fields of the record of the member in `slot`."""
        self.membership._replace(slot, replace(self.membership.members[slot], **fields))

    def planted(self, *, is_dealing_key: bool = False) -> BoundKeys:
        """Return the victim's keys with one replaced by a key of the house."""
        key = self.accomplice.public_key
        keys = self.member.keys
        return (
            replace(keys, dealing_key=key) if is_dealing_key else replace(keys, consensus_key=key)
        )

    def skip_to(self, height: int) -> None:
        """Give the block and its state another height, without any time passing."""
        self.position = replace(self.position, height=height)
        self.height = self.game.height = height

    def undo_seal(self) -> None:
        """Make the block an ordinary one, in which the house still has its earlier keys."""
        self.flags = BlockFlag.PLAIN
        self.position = replace(self.position, flags=BlockFlag.PLAIN)
        self.membership.epoch -= 1
        (keys,) = self.membership.members[self.house].previous_keys
        self.change(self.house, keys=keys, previous_keys=())
        self.install_validators()

    def install_validators(self) -> None:
        """Make the validators' order, the beacon and the proof fit the members' keys again."""
        membership = self.membership
        slots = sorted(
            membership.validator_slots, key=lambda s: membership.members[s].consensus_key
        )
        membership.validator_slots = tuple(slots)
        self.beacon = BeaconState.genesis(self.context.beacon_context(membership))
        self.next_keys = self.beacon.context.validators.keys


def _epoch(handover: Handover) -> None:
    handover.membership.epoch += 1


def _validators(handover: Handover) -> None:
    """The proof names an accomplice, while the victim believes that it is the second validator."""
    house_key = handover.membership.members[handover.house].consensus_key
    handover.next_keys = tuple(sorted((house_key, handover.accomplice.public_key)))


def _validators_without_seal(handover: Handover) -> None:
    """An ordinary block, which only the house has signed, has a state with two validators."""
    handover.undo_seal()
    _secrets(handover)


def _height(handover: Handover) -> None:
    handover.position = replace(handover.position, height=handover.position.height + 1)
    handover.game.height += 1


def _flags(handover: Handover) -> None:
    handover.position = replace(handover.position, flags=BlockFlag.PLAIN)


def _leader_seed(handover: Handover) -> None:
    handover.position = replace(handover.position, leader_seed=digest("false", b"leader seed"))


def _secrets(handover: Handover) -> None:
    for dealer in range(len(handover.membership.validator_slots)):
        dealing = CertifiedDealing(0, digest("false", b"secrets"), PublishedShares((), b"", b""))
        handover.beacon._set_slot(dealer, _DealerState(1, 0, (dealing,)), (0,))


def _consensus_key(handover: Handover) -> None:
    handover.change(handover.victim, keys=handover.planted(), first_keys=(handover.member.keys,))
    handover.install_validators()


def _dealing_key(handover: Handover) -> None:
    planted = handover.planted(is_dealing_key=True)
    handover.change(handover.victim, keys=planted, first_keys=(handover.member.keys,))


def _next_consensus_key(handover: Handover) -> None:
    handover.change(handover.victim, next_keys=handover.planted())


def _next_dealing_key(handover: Handover) -> None:
    handover.change(handover.victim, next_keys=handover.planted(is_dealing_key=True))


def _first_keys(handover: Handover) -> None:
    """They would become the victim's keys at a table that continues the game."""
    handover.change(handover.victim, first_keys=(handover.planted(),))


def _previous_keys(handover: Handover) -> None:
    """The house could then get the victim convicted, by signing two votes with its old key."""
    old = handover.membership.members[handover.house].previous_keys
    handover.change(handover.house, previous_keys=())
    handover.change(handover.victim, previous_keys=old)


def _identity(handover: Handover) -> None:
    """An accomplice takes over the victim's slot, name and chips."""
    key = handover.accomplice
    public = key.public_key, digest("false", b"dealing key")
    keys = BoundKeys(*public, bind_keys(key, *public))
    handover.change(handover.victim, identity=key.public_key, keys=keys, next_keys=keys)
    handover.change(handover.victim, first_keys=())
    handover.install_validators()


def _motion(handover: Handover) -> None:
    approval = Approval(handover.victim, EndGame(), handover.position.time_ms)
    handover.membership.approvals = (approval,)


def _admission(handover: Handover) -> None:
    identity = handover.accomplice.public_key
    keys = replace(handover.member.as_founder(), identity=identity, nickname="accomplice")
    request = JoinRequest(new_member(keys, votes=True), (handover.victim,))
    handover.membership.join_requests = (request,)


def _absence_report(handover: Handover) -> None:
    handover.change(handover.victim, reported_absent=(handover.house,))


def _wish_to_vote(handover: Handover) -> None:
    handover.change(handover.victim, wants_vote=0)


def _vote_requests(handover: Handover) -> None:
    handover.change(handover.victim, vote_owed_ms=handover.position.time_ms + YEAR_MS)


def _epoch_start(handover: Handover) -> None:
    """No change of the validators is due during play until shortly after this time."""
    handover.membership.start_ms += YEAR_MS


def _rate_limit(handover: Handover) -> None:
    handover.account.owed_ms = handover.position.time_ms + YEAR_MS


def _sequence_number(handover: Handover) -> None:
    """The house could then replay the victim's actions."""
    handover.account.seq = 0


def _timers(handover: Handover) -> None:
    handover.game._writable_session(0).since_ms = handover.position.time_ms + YEAR_MS


def _pause(handover: Handover) -> None:
    handover.game.pause = Pause(manual=1)


def _ledger(handover: Handover) -> None:
    handover.account.chips += 1


FORGERS: Mapping[StatePart, Callable[[Handover], None]] = {
    "epoch": _epoch,
    "validators": _validators,
    "validators-without-seal": _validators_without_seal,
    "height": _height,
    "flags": _flags,
    "leader-seed": _leader_seed,
    "secrets": _secrets,
    "consensus-key": _consensus_key,
    "dealing-key": _dealing_key,
    "next-consensus-key": _next_consensus_key,
    "next-dealing-key": _next_dealing_key,
    "first-keys": _first_keys,
    "previous-keys": _previous_keys,
    "identity": _identity,
    "motion": _motion,
    "admission": _admission,
    "absence-report": _absence_report,
    "wish-to-vote": _wish_to_vote,
    "vote-requests": _vote_requests,
    "epoch-start": _epoch_start,
    "rate-limit": _rate_limit,
    "sequence-number": _sequence_number,
    "timers": _timers,
    "pause": _pause,
    "ledger": _ledger,
}
"""For each part, the function that falsifies it. The victim must have sat down in session 0."""
