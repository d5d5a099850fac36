"""Checks of a state that this node has not computed itself (PROTOCOL 10.1).

A certificate shows only that the validators of its time accepted a state. Those may have been one
cheater, who can certify anything and then hand the table over to honest computers. A state must
therefore give its makers no more power over later play than valid blocks would have given them.

What an epoch discards at its end, such as dice secrets and approvals, is checked only in the state
after that end. Any later state of an epoch is certified by validators who began with that one.

Every state that valid blocks produce passes all checks, also if they begin at a forged state that
has passed. Honest computers would otherwise be blamed for it later. Each function returns what is
false about the state, or "".
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from msgspec.structs import replace

from consensus.beacon.state import UNUSED_BATCHES_MAX, BeaconState
from consensus.crypto.signing import Verify, is_acceptable_key, key_id
from consensus.light_client import TrustedEpoch
from consensus.protocol.messages import ACTION_BYTES_MAX, BlockFlag, Header
from node.game.params import GUESTS_MAX, PLAYERS_MAX, JoinRule
from node.game.players import BURST_ALLOWANCE_MS, action_cost_ms
from node.game.rules import ordinal
from node.game.session import CROWD_MS_MAX, GameSession, Phase
from node.game.state import GameState
from node.replica.genesis import Descriptor
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX, guest_charge_ms
from node.replica.membership import (
    APPROVALS_PER_VALIDATOR,
    HALL_REQUESTS_MAX,
    MEMBER_VOTE_REQUESTS,
    OFFENCES,
    TABLE_VALIDATORS_MAX,
    TABLE_VOTE_REQUESTS,
    VALIDATORS_MIN,
    Member,
    Membership,
    Removal,
    new_member,
)
from node.replica.mempool import ACTIONS_AHEAD_MAX, OPERATIONS_PER_ACTION_MAX
from node.replica.names import validate_name
from node.replica.state import BlockPosition, ChainState

MOVES_MAX = 2**32
"""More moves than any game has. A move adds to the height, but unlike a block it takes no time."""


def check_certified(
    state: ChainState, header: Header, epoch: TrustedEpoch, next_keys: Sequence[bytes] | None = None
) -> str:
    """Check the state to which a certified header commits.

    Args:
        state: The state, whose root the caller has compared with the header.
        header: The block's header. That of a tail block stands for the seal before it.
        epoch: The proven epoch whose validators have certified the header.
        next_keys: If the block is a seal with an epoch change proof, the validators in that proof.
    """
    if not _is_at(state.position, header, epoch):
        return f"the state is not at the height, view, time or leader seed of block {header.height}"
    membership = state.membership
    if membership.epoch != epoch.epoch + state.is_sealed:
        return f"a block of epoch {epoch.epoch} has a state of epoch {membership.epoch}"
    proven = next_keys if state.is_sealed else epoch.validators.keys
    if proven is not None and _validator_keys(membership) != tuple(proven):
        return f"the state lists other validators than those of epoch {membership.epoch}"
    problem = _check_new_epoch(state, epoch) if state.is_sealed else ""
    return problem or _check_contents(state)


def check_start(state: ChainState, descriptor: Descriptor) -> str:
    """Check the state before the first block of the table that `descriptor` founds."""
    membership = state.membership
    if (state.height, membership.epoch) != (descriptor.start_height, 0):
        return f"the state is not at height {descriptor.start_height} in epoch 0"
    founders = (descriptor.members[index] for index in descriptor.validators)
    if _validator_keys(membership) != tuple(founder.consensus_key for founder in founders):
        return "the state lists other validators than the descriptor"
    return _check_nothing_is_pending(state) or _check_contents(state)


def _is_at(position: BlockPosition, header: Header, epoch: TrustedEpoch) -> bool:
    seed = epoch.validators.leader_seed
    if header.flags != BlockFlag.TAIL:
        return position == BlockPosition(
            header.height, header.view, header.time_ms, header.flags, seed
        )
    is_earlier = position.height < header.height and position.time_ms < header.time_ms
    return is_earlier and (position.flags, position.leader_seed) == (BlockFlag.SEAL, seed)


def _validator_keys(membership: Membership) -> tuple[bytes, ...]:
    return tuple(membership.members[slot].consensus_key for slot in membership.validator_slots)


def _check_new_epoch(state: ChainState, ended: TrustedEpoch) -> str:
    """Check the state after the last block of the epoch `ended` (PROTOCOL 13.2)."""
    membership, leaf = state.membership, state.membership.epoch_leaf()
    members, slots = membership.members, membership.validator_slots
    previous = sorted(old.consensus_key for member in members for old in member.previous_keys)
    if tuple(previous) != ended.validators.keys:
        return f"the state lists other validators than those of epoch {ended.epoch}"
    if len(slots) < min(VALIDATORS_MIN, ended.validators.n):
        return f"epoch {leaf.epoch} has too few validators"
    if leaf.start_ms != state.time_ms or leaf.must_renew or leaf.must_end > leaf.ended:
        return f"epoch {leaf.epoch} has a false start time, or is due to end as it starts"
    stay = all(members[slot].wants_vote and membership.may_approve(slot) for slot in slots)
    newcomers = (members[slot] for slot in slots if not members[slot].previous_keys)
    if not (stay or leaf.ended) or any(newcomer.dropped for newcomer in newcomers):
        return f"epoch {leaf.epoch} starts with a validator that is due to lose its vote"
    return _check_nothing_is_pending(state)


def _check_nothing_is_pending(state: ChainState) -> str:
    """Check that an epoch starts without anything that its own validators must have made."""
    membership = state.membership
    if state.beacon.leaves() != BeaconState.genesis(state.beacon.context).leaves():
        return f"epoch {membership.epoch} starts with dice secrets or rolls"
    has_reports = any(member.reported_absent for member in membership.members)
    if membership.approvals or membership.join_requests or has_reports:
        return f"epoch {membership.epoch} starts with approvals or reports of absence"
    return ""


def _check_contents(state: ChainState) -> str:
    """Check what holds for every state."""
    if state.height > state.time_ms + MOVES_MAX:
        return f"height {state.height} means more than one block in each millisecond"
    if (state.game.height, state.game.time_ms) != (state.height, state.time_ms):
        return "the game is at another height or time than its block"
    return next(_problems_of(state), "")


def _problems_of(state: ChainState) -> Iterator[str]:
    verify = state.beacon.context.verify
    yield from _membership_problems(state)
    yield from _key_problems(state.membership, verify)
    yield from _approval_problems(state.membership, state.time_ms, verify)
    yield from _beacon_problems(state.beacon, state.height)
    yield from _game_problems(state.game)
    yield from _restored_seat_problems(state.game, state.membership.members)


def _membership_problems(state: ChainState) -> Iterator[str]:
    membership, time_ms = state.membership, state.time_ms
    members, leaf = membership.members, membership.epoch_leaf()
    if len(members) > PLAYERS_MAX or membership.guest_count > membership.guests_max:
        yield "the table has more members than it can seat"
    if membership.removed_count != sum(member.removed for member in members):
        yield "two members have the same name"
    if leaf.ended and not state.is_sealed:
        yield "the table has ended without a seal"
    if leaf.start_ms > time_ms or not TABLE_VOTE_REQUESTS.is_reachable(leaf.vote_owed_ms, time_ms):
        yield "changes of the validators are held off for longer than the rules allow"
    for slot, member in enumerate(members):
        if member.guest and slot in membership.validator_slots:
            yield f"member {slot} is a phone with a vote"
        if not member.removed and key_id(member.identity) in state.game.params.barred:
            yield f"member {slot} is barred from the table"
        if not MEMBER_VOTE_REQUESTS.is_reachable(member.vote_owed_ms, time_ms):
            yield f"member {slot} must wait longer for a vote than the rules allow"
        if not _are_members((*member.replaces, *member.sponsor, *member.reported_absent), members):
            yield f"member {slot} refers to a member that does not exist"
        if not _is_possible(slot, members):
            yield f"member {slot} has a record that no operations can produce"
    if sum(len(member.previous_keys) for member in members) > TABLE_VALIDATORS_MAX:
        yield f"the previous epoch had more than {TABLE_VALIDATORS_MAX} validators"


def _is_possible(slot: int, members: Sequence[Member]) -> bool:
    member = members[slot]
    if not member.guest:
        return not member.replaces and member.offence in {0, *OFFENCES}
    # No seal resets a guest's record, so anything else in it would outlast the epoch.
    return _is_unchanged(replace(member, removed=0, sponsor=())) and all(
        old < slot and members[old].is_removed_guest for old in member.replaces
    )


def _are_members(slots: Sequence[int], members: Sequence[Member]) -> bool:
    return max(slots, default=0) < len(members)


def _key_problems(membership: Membership, verify: Verify) -> Iterator[str]:
    """Yield a problem for each computer that is listed with keys other than its own."""
    owners: dict[bytes, int] = {}
    for slot in membership.computer_slots:
        member = membership.members[slot]
        if not _has_own_keys(member, verify):
            yield f"member {slot} has keys that it has not signed"
        for keys in member.all_keys:
            if owners.setdefault(key_id(keys.consensus_key), slot) != slot:
                yield f"member {slot} has the consensus key of another member"


def _has_own_keys(computer: Member, verify: Verify) -> bool:
    return is_acceptable_key(computer.identity) and all(
        is_acceptable_key(keys.consensus_key) and keys.belong_to(computer.identity, verify)
        for keys in computer.all_keys
    )


def _is_unchanged(member: Member) -> bool:
    """Return True if the record has nothing but what a join request and its approval state."""
    new = new_member(member.as_founder(), votes=False, stack=member.opening_stack)
    return member == replace(new, guest=member.guest, replaces=member.replaces)


def _is_valid_applicant(applicant: Member, members: Sequence[Member], verify: Verify) -> bool:
    """Check the record in a join request, which an approval by id makes a member unverified."""
    return (
        _is_unchanged(applicant)
        and _are_members(applicant.replaces, members)
        and not validate_name("nickname", applicant.nickname)
        and (bool(applicant.guest) or _has_own_keys(applicant, verify))
    )


def _approval_problems(membership: Membership, time_ms: int, verify: Verify) -> Iterator[str]:
    members, validators = membership.members, membership.validator_slots
    approvals_max = APPROVALS_PER_VALIDATOR * len(validators)
    if (
        len(membership.join_requests) > HALL_REQUESTS_MAX
        or len(membership.approvals) > approvals_max
    ):
        yield "the table has more requests or approvals than its validators can give"
    for request in membership.join_requests:
        is_approved = request.approvers and all(slot in validators for slot in request.approvers)
        if not (is_approved and _is_valid_applicant(request.member, members, verify)):
            yield "a join request is invalid, or no validator has approved it"
    for approval in membership.approvals:
        targets = approval.motion.slots if isinstance(approval.motion, Removal) else ()
        is_given = approval.approver in validators and approval.time_ms <= time_ms
        if not (is_given and _are_members(targets, members)):
            yield f"member {approval.approver} cannot have given its approval"


def _beacon_problems(beacon: BeaconState, height: int) -> Iterator[str]:
    """Yield what would make a later block of the same epoch fail in a follower's node."""
    batches = max(map(beacon.next_batch, range(beacon.context.validators.n)))
    if beacon.next_roll > height or batches > height * UNUSED_BATCHES_MAX:
        yield "the beacon has more rolls or dealings than its blocks can hold"
    if any(roll.roll >= beacon.next_roll or roll.height > height for roll in beacon.pending):
        yield "the beacon has a roll that only a later block can close"


def _game_problems(game: GameState) -> Iterator[str]:
    pause, sessions = game.pause, [session for session in game.sessions if session is not None]
    if len(game.sessions) > game.params.max_sessions:
        yield f"the table has more than {game.params.max_sessions} sessions"
    if len({session.serial for session in sessions}) < len(sessions):
        yield "two sessions have the same serial number, and would get the same dice"
    for session in sessions:
        if not _is_reachable(session, game):
            yield f"session {session.serial} has an impossible counter, timer, shooter or bet"
        if (session.phase == Phase.OPEN) == session.needs_roll():
            yield f"session {session.serial} is in a phase that does not fit its bets"
    has_pauser = bool(pause.pausers) or not pause.manual
    distinct = {slot for slot in pause.pausers if slot < len(game.accounts)}
    if not has_pauser or len(distinct) < len(pause.pausers):
        yield "the table was paused by nobody, or twice by one member"
    if max(pause.resumed_ms, game.clock.played_ms) > game.time_ms:
        yield "a timer of the table starts in the future"
    if game.clock.hands > game.height * game.params.max_sessions:
        yield "the match has had more hands than rolls"
    if not game.is_solvent():
        yield "the bank cannot pay the bets"
    yield from _account_problems(game, sessions)


def _is_reachable(session: GameSession, game: GameState) -> bool:
    seats = [seat for seat in session.seats if seat is not None]
    times_ms = session.since_ms, session.active_ms, session.idle_ms, *(s.last_ms for s in seats)
    return (
        max(times_ms) <= game.time_ms
        and session.crowd_ms <= CROWD_MS_MAX
        and session.is_quick <= session.is_match
        and session.serial <= ordinal(game.height + 1)
        and session.rolls <= game.height
        and session.creator < len(game.accounts)
        and session.dice <= len(session.seats) <= len(game.accounts)
        and all(bet.stake for seat in seats for bet in seat.bets.values())
    )


def _account_problems(game: GameState, sessions: Sequence[GameSession]) -> Iterator[str]:
    bets = [0] * len(game.accounts)
    for session in sessions:
        for seat in filter(None, session.seats):
            bets[seat.player] += len(seat.bets)
    largest_charge_ms = max(
        action_cost_ms(ACTION_BYTES_MAX, OPERATIONS_PER_ACTION_MAX, game.params),
        guest_charge_ms(GUEST_ACTION_BYTES_MAX, GUESTS_MAX),
    )
    for slot, account in enumerate(game.accounts):
        if account.owed_ms > game.time_ms + BURST_ALLOWANCE_MS + largest_charge_ms:
            yield f"member {slot} must wait longer to act than the rate limit allows"
        if account.seq > game.height * ACTIONS_AHEAD_MAX or account.open_bets != bets[slot]:
            yield f"member {slot} has a false count of actions or bets"


def _restored_seat_problems(game: GameState, members: Sequence[Member]) -> Iterator[str]:
    """Yield what would let a forged move of a seat overflow a result, or mislead a proof."""
    seats = [seat for session in game.sessions if session for seat in session.seats if seat]
    seated = {seat.player for seat in seats}
    for slot, (member, account) in enumerate(zip(members, game.accounts, strict=True)):
        is_closed = member.is_removed_guest and not account.chips and slot not in seated
        if account.bought_in > game.minted or (account.handed_over and not is_closed):
            yield f"member {slot} cannot have received or handed over its chips"
    for seat in seats:
        holders = *seat.earlier, seat.player
        if not _are_members(holders, members) or any(
            members[new].replaces != (old,) for old, new in pairwise(holders)
        ):
            yield f"member {seat.player} has a seat that was not restored to it"


def check_descent(state: ChainState, known: ChainState) -> str:
    """Check that `state` can follow `known`, an earlier final state of the same table."""
    members, earlier = state.membership.members, known.membership.members
    if known.membership.has_ended or state.time_ms < known.time_ms:
        return f"no state can follow block {known.height} at this time"
    is_closed = known.game.params.join_rule == JoinRule.CLOSED
    if len(members) < len(earlier) or (is_closed and len(members) > len(earlier)):
        return f"the table cannot have gone from {len(earlier)} to {len(members)} members"
    for slot, (old, new) in enumerate(zip(earlier, members, strict=False)):
        if (new.as_founder(), new.guest) != (old.as_founder(), old.guest):
            return f"member {slot} has been replaced"
        if new.removed < old.removed or old.offence not in {0, new.offence}:
            return f"the removal or conviction of member {slot} has been undone"
        if state.game.accounts[slot].seq < known.game.accounts[slot].seq:
            return f"actions of member {slot} could be executed a second time"
    return ""
