"""Explain what a table is waiting for, in messages for players and developers.

The diagnosis uses only one node's state, so it may differ from what other nodes see. Causes are
checked in dependency order, where each one blocks the next, and the first that applies is reported.
"""

import enum
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from consensus.evidence import OffenceKind
from consensus.protocol.effects import VoteLogged
from consensus.protocol.messages import VoteKind
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.double_sign_guard import recovery_reports_needed
from consensus.simplex.progress import ConsensusProgress, ViewProgress
from node.game.session import Phase
from node.game.state import GameState
from node.replica.membership import OFFENCES, conviction_text, offence_text
from node.replica.status import ReplicaStatus
from node.texts import Text, as_clause, join_names, some_names
from node.views.wording import plural

CLOCK_SKEW_MS_MIN = 60_000
"""Smallest clock skew that is reported to the user. Consensus tolerates any skew (PROTOCOL 8)."""
NAMES_MAX = 3
"""The most players that a message lists as kept out. Those who have waited longest come first."""
TOO_FEW_VALIDATORS = Text("too_few_voters")


class Cause(enum.Enum):
    """The reason why a table is not producing a block right now, as seen by one node."""

    NOT_RUNNING = "not_running"
    HALTED = "halted"
    ENDED = "ended"
    VOTING_DISABLED = "voting_disabled"
    NO_SIGNING_FLOOR = "no_signing_floor"
    BEHIND = "behind"
    NETWORK = "network"
    KEPT_OUT = "kept_out"
    VOTES = "votes"
    SHARES = "shares"
    DEALINGS = "dealings"
    CONSENSUS = "consensus"
    PLAYERS = "players"


_STALLS = frozenset({Cause.KEPT_OUT, Cause.VOTES, Cause.SHARES, Cause.DEALINGS})


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """Explanation of what a table is waiting for.

    Attributes:
        cause: The category of the delay.
        slots: The members that the table is waiting for.
        player: The message for a player.
        developer: The message for a developer, with views, heights and votes.
        offenders: The members that are proven Byzantine but are still validators.
        stall: What the table needs from other computers now: one of `_STALLS`, or None.
            Unlike `cause`, it ignores problems of this node that do not hold up the table.
    """

    cause: Cause
    slots: tuple[int, ...] = ()
    player: str
    developer: str
    offenders: tuple[int, ...] = ()
    stall: Cause | None = None


def vote_text(muted: str, floor: int | None, validators: int) -> str:
    """Return why this validator is not voting and what to do, or "" if it may vote (PROTOCOL 9.2).

    Args:
        muted: The reason why voting was disabled, or "".
        floor: The signing floor, or None while the node has not yet determined it.
        validators: The size of the validator set.
    """
    if muted:
        return (
            "this node has stopped voting to avoid signing twice: another device is "
            "using its key; stop one of them and keep the directory that was used last"
        )
    if floor is not None:
        return ""
    lost = "this node has lost the record of its votes, or its data directory is a copy"
    if validators == 1:
        return f"{lost}, and no other node votes here: use the latest data directory, or continue"
    peers = plural(recovery_reports_needed(validators), "other voting node")
    return f"{lost}, so it cannot vote until it has checked with {peers} whose data is intact"


def clock_text(lead_ms: int, peers: int) -> str:
    """Return a warning if this computer's clock is a minute or more off its peers', else "".

    `lead_ms` is how far the local clock is ahead of most of the `peers` that were measured; it is
    negative if the clock is behind. One peer cannot show which of the two clocks is wrong.
    """
    if abs(lead_ms) < CLOCK_SKEW_MS_MIN:
        return ""
    minutes = (abs(lead_ms) + 30_000) // 60_000
    units = ((24 * 60, "day"), (60, "hour"), (1, "minute"))
    size, unit = next((size, unit) for size, unit in units if minutes >= size)
    count = (minutes + size // 2) // size
    if peers == 1:
        return (
            f"the clocks of this computer and the other one differ by {plural(count, unit)}; the "
            "game is not affected, but check the date and time settings on both"
        )
    side = "ahead of" if lead_ms > 0 else "behind"
    return (
        f"this computer's clock is {plural(count, unit)} {side} most "
        "other players' clocks; the game is not affected, but check your date and time "
        "settings"
    )


def stalling_text(names: str) -> str:
    """Return advice for a player whose links to `names` connect but then carry no data."""
    return (
        f"the network between this computer and {names} connects but then loses the data, "
        "probably because it drops large packets: allow UDP on both computers, turn off any VPN, "
        "or use another network"
    )


def explain(
    status: ReplicaStatus, stalling: Sequence[int] = (), held_up: Sequence[int] = ()
) -> Diagnosis:
    """Diagnose what a running node is waiting for, and name any proven Byzantine validators.

    `stalling` holds the slots of the members whose links connect but then stop delivering data.
    `held_up` holds those whose messages arrive late through a forwarder or a relay.
    """
    if status.final.membership.has_ended:
        advice = f"{as_clause(TOO_FEW_VALIDATORS)}: type `continue` to play on at a new table"
        return Diagnosis(
            cause=Cause.ENDED,
            player=advice if status.final.membership.lacks_validators else "the game is over",
            developer=f"the table ended with the terminal seal at height {status.final.height}",
        )
    waiting = (
        _behind(status)
        or _kept_out(status)
        or _missing_votes(status)
        or _missing_shares(status)
        or _no_quorum_connected(status)
        or _missing_dealings(status)
        or _unsettled_roll(status)
        or _consensus_in_progress(status)
        or _paused(status)
        or _waiting_for_player(status)
    )
    diagnosis = (
        _cannot_vote(status)
        or _slow_path(status, held_up, waiting)
        or _broken_path(status, stalling, waiting)
        or waiting
    )
    # The dice come first, because they can be stuck while blocks are still being finalized.
    stall = _missing_shares(status) or _missing_dealings(status) or waiting
    if stall.cause is Cause.CONSENSUS and status.has_waited_long:
        stall = replace(stall, cause=Cause.VOTES)  # A new view alone does not end a stall.
    is_stall = waiting.cause is not Cause.BEHIND and stall.cause in _STALLS
    return _with_offenders(status, replace(diagnosis, stall=stall.cause if is_stall else None))


def diagnosis_to_dict(diagnosis: Diagnosis) -> dict[str, object]:
    """Return a diagnosis as a JSON-serializable dict."""
    return {
        "cause": diagnosis.cause.value,
        "slots": list(diagnosis.slots),
        "player": diagnosis.player,
        "developer": diagnosis.developer,
        "offenders": list(diagnosis.offenders),
    }


def explain_offline(status: ReplicaStatus, own_votes: Sequence[VoteLogged]) -> Diagnosis:
    """Diagnose a node that is not running, from the state in its journal.

    `own_votes` are its stored votes above the finalized block. They are passed separately because
    `status` was built without the node's signing key.
    """
    progress, final = status.progress, status.final
    votes = ", ".join(
        f"{VoteKind(vote.kind).name.lower()} in view {vote.view}" for vote in own_votes
    )
    dice = f"; {len(final.closed)} rolls are waiting for shares" if final.closed else ""
    diagnosis = Diagnosis(
        cause=Cause.NOT_RUNNING,
        player=(
            f"this node is not running; it stopped after block {final.height}: start it "
            "with `bitcraps run` or `play`"
        ),
        developer=(
            f"not running; final height {final.height} in epoch {final.membership.epoch}, view "
            f"{progress.view}, open views {[view.view for view in progress.open]}, own votes above "
            f"the final block: {votes or 'none'}{dice}"
        ),
    )
    return _with_offenders(status, diagnosis)


def _with_offenders(status: ReplicaStatus, diagnosis: Diagnosis) -> Diagnosis:
    """Append the validators that are proven Byzantine to both messages of a diagnosis.

    Until the next epoch such a validator still counts toward quorums, but it no longer leads, so
    its views are skipped.
    """
    player, developer, offenders = [diagnosis.player], [diagnosis.developer], []
    members = status.final.membership.members
    for slot in sorted({*status.accused, *status.validator_slots}):
        name, kind = members[slot].nickname, members[slot].offence
        if kind:
            player.append(conviction_text(name, offence_text(members[slot]), votes=True))
            developer.append(
                f"{name} is convicted of {OffenceKind(kind).name}, no longer leads, and "
                "is removed at the next seal"
            )
        elif slot in status.accused:
            offence = status.accused[slot]
            player.append(f"an upcoming block will record that {name} {OFFENCES[offence]}")
            developer.append(f"evidence of {offence.name} against {name} is waiting for a block")
        else:
            continue
        offenders.append(slot)
    return replace(
        diagnosis,
        player="; ".join(player),
        developer="; ".join(developer),
        offenders=tuple(offenders),
    )


def _cannot_vote(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a node that has halted, has stopped voting, or has no signing floor yet.

    A node whose journal was lost or copied may have cast votes that the journal lacks, so it waits
    for its peers' reports to learn from which view it can vote safely.
    """
    n = len(status.validator_slots)
    player = vote_text(status.disabled_reason, status.floor, n)
    if status.halted:
        cause, player = Cause.HALTED, f"this node has halted: {status.halted}"
        developer = f"halted at height {status.final.height}: {status.halted}"
    elif status.disabled_reason:
        cause, developer = Cause.VOTING_DISABLED, f"voting disabled: {status.disabled_reason}"
    elif status.floor is None:
        cause = Cause.NO_SIGNING_FLOOR
        developer = (
            f"no signing floor: need Status from {recovery_reports_needed(n)} intact peers in "
            f"views up to {status.progress.view}, the highest view proven locally"
        )
    else:
        return None
    return Diagnosis(cause=cause, player=player, developer=developer)


def _slow_path(
    status: ReplicaStatus, held_up: Sequence[int], waiting: Diagnosis
) -> Diagnosis | None:
    """Diagnose a stall in which a third party may be holding back what the table waits for.

    It blames nobody, because the member, the third party or the network could be slow.
    """
    slots = tuple(slot for slot in waiting.slots if slot in held_up)
    if not slots or waiting.cause not in _STALLS:
        return None
    names = _names(status, slots)
    return Diagnosis(
        cause=Cause.NETWORK,
        slots=slots,
        player=(
            f"the connection to {names} runs through another computer and is slow or interrupted: "
            "if this lasts, join the same network or add a relay"
        ),
        developer=f"indirect links to {names} are held up; {waiting.developer}",
    )


def _broken_path(
    status: ReplicaStatus, stalling: Sequence[int], waiting: Diagnosis
) -> Diagnosis | None:
    """Return a diagnosis that blames links that carry no data, or None if they are not the cause.

    `stalling` holds the slots of the members behind those links. The links are the cause if they
    cut this node off from a quorum, or from a member that the diagnosis `waiting` says it waits
    for.
    """
    reachable = sum(slot not in stalling for slot in status.validator_slots)
    if reachable >= status.progress.q and not any(slot in stalling for slot in waiting.slots):
        return None
    names = _names(status, stalling)
    return Diagnosis(
        cause=Cause.NETWORK,
        slots=tuple(stalling),
        player=stalling_text(names),
        developer=f"links to {names} keep stalling; {waiting.developer}",
    )


def _behind(status: ReplicaStatus) -> Diagnosis | None:
    if status.state_sync is not None:
        height, leaves = status.state_sync
        return Diagnosis(
            cause=Cause.BEHIND,
            player=(
                f"this node is {height - status.final.height} blocks behind and is "
                "downloading the current state: please wait"
            ),
            developer=(
                f"syncing from height {status.final.height} to the state at {height}: "
                f"{leaves} leaves received and verified"
            ),
        )
    missing_block = status.progress.fetching
    if not missing_block or _lacks_quorum(status):
        return None
    return Diagnosis(
        cause=Cause.BEHIND,
        player="this node is behind the others and is downloading blocks: please wait",
        developer=(
            f"block {missing_block.hex()[:16]} is certified but missing locally; final height "
            f"{status.final.height}, view {status.progress.view}"
        ),
    )


def _lacks_quorum(status: ReplicaStatus) -> bool:
    """Return True if the table is stalled because too few validators are connected or voting.

    Missing votes in this node's current view count only after another validator has voted to
    nullify that view. Before that, this node may simply be behind: the others may have moved on to
    a later view without its knowledge.
    """
    progress = status.progress
    is_view_shared = any(index != progress.own_index for index in progress.current.nullify)
    return bool(_no_quorum_connected(status) or (is_view_shared and _missing_votes(status)))


def _kept_out(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a table that has a quorum, but keeps certain actions or the true time out.

    The message blames nobody, because a failed view does not show who made it fail.
    """
    is_held = status.kept_out or status.is_timer_stuck
    if not is_held or status.progress.fetching or _no_quorum_connected(status):
        return None
    if not status.kept_out:
        return Diagnosis(
            cause=Cause.KEPT_OUT,
            player="the time is up, but a voting computer is holding the table's clock back",
            developer=f"a timer has expired, but the final block time is {status.final.time_ms}",
        )
    names = _names(status, status.kept_out[:NAMES_MAX])
    return Diagnosis(
        cause=Cause.KEPT_OUT,
        player=(
            f"the dice wait for the moves of {names}, which a voting computer is keeping out: "
            "it is cheating, or its network is failing"
        ),
        developer=(
            f"actions of {names} are overdue in view {status.progress.view}, at final height "
            f"{status.final.height}; betting may not close without them"
        ),
    )


def _missing_votes(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a table that waits for votes, or return None if enough validators have voted.

    The votes are missing either in the current view, or to finalize the newest notarized block. If
    fewer than a quorum are connected, the disconnected validators count as missing even if they
    have voted, because further votes are needed from them.
    """
    progress, n = status.progress, len(status.validator_slots)
    if not progress.active:
        return None
    view = _stuck_view(progress, n)
    silent = tuple(index for index in view.missing_validators(n) if index != progress.own_index)
    offline = [*map(status.validator_slots.index, _offline(status, status.validator_slots))]
    if n - len(offline) < progress.q:
        silent = tuple(map(ValidatorIndex, sorted({*silent, *offline})))
    if n - len(silent) >= progress.q:
        return None
    missing = tuple(status.validator_slots[index] for index in silent)
    return Diagnosis(
        cause=Cause.VOTES,
        slots=missing,
        player=(
            f"waiting for {_names(status, missing)}: {progress.q} of {n} nodes must vote "
            f"and {n - len(silent)} "
            f"{'has' if n - len(silent) == 1 else 'have'}{_disconnected_note(status, missing)}"
            f"{_lost_votes_note(status, missing)}"
        ),
        developer=_votes_text(status, view, missing),
    )


def _lost_votes_note(status: ReplicaStatus, missing: Sequence[int]) -> str:
    """Return a clause for a diagnosis that blames missing votes on old or copied data, or "".

    A node whose data directory was restored or copied may be unable to vote safely. The clause is
    about this node if it is affected. Otherwise it names the peers that report such a directory and
    whose votes are missing. `missing` holds the slots of the validators whose votes are missing.
    """
    if status.lacks_key:
        return "; this node's data directory is too old to have its current voting key"
    if status.progress.view <= (status.floor or 0) and status.progress.own_index is None:
        return "; this node has lost the record of its votes and cannot vote safely in this round"
    slots = enumerate(status.validator_slots)
    restored = [slot for i, slot in slots if i in status.progress.restored and slot in missing]
    if not restored:
        return ""
    verb = "reports" if len(restored) == 1 else "report"
    return f"; {_names(status, restored)} {verb} a restored or copied data directory"


def _stuck_view(progress: ConsensusProgress, n: int) -> ViewProgress:
    """Return the view that is holding up consensus.

    This is normally the current view. If at most one validator has voted in it, the result is
    instead the view of the newest block that is notarized but not final, if there is such a block.
    """
    current = progress.current
    if progress.open and not current.is_nullified and len(current.missing_validators(n)) >= n - 1:
        return progress.open[-1]
    return current


def _votes_text(status: ReplicaStatus, view: ViewProgress, missing: Sequence[int]) -> str:
    names = [status.names[slot] for slot in status.validator_slots]

    def slots(indices: Sequence[int]) -> str:
        return ",".join(names[index] for index in indices) or "nobody"

    return (
        f"epoch {status.final.membership.epoch} view {view.view} of leader {names[view.leader]}: "
        f"block {'received' if view.proposed else 'missing'}, "
        f"notarize {slots(view.notarize)}, nullify {slots(view.nullify)}, finalize "
        f"{slots(view.finalize)}, need {status.progress.q}, "
        f"no {'nullify ' if view.is_nullified else ''}vote from {_names(status, missing)}"
    )


def _missing_shares(status: ReplicaStatus) -> Diagnosis | None:
    if not status.rolls:
        return None
    roll, q = status.rolls[0], status.progress.q
    missing = tuple(slot for i, slot in enumerate(status.validator_slots) if i not in roll.holders)
    return Diagnosis(
        cause=Cause.SHARES,
        slots=missing,
        player=(
            f"the roll is waiting for {_names(status, missing)}: "
            f"{q} of {len(status.validator_slots)} nodes must reveal their dice shares "
            f"and {len(roll.holders)} did{_disconnected_note(status, missing)}"
        ),
        developer=(
            f"roll {roll.roll} closed at height {roll.height}: shares from "
            f"{len(roll.holders)}, need {q}, none from {_names(status, missing)}"
        ),
    )


def _unsettled_roll(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a roll that waits for its dice, at a node that is not a validator.

    Such a node may not know whose shares are missing, so the message names nobody.
    """
    if status.progress.own_index is not None or not status.final.closed:
        return None
    player = "the roll is waiting for the dice shares of the voting nodes"
    developer = f"{len(status.final.closed)} rolls are waiting for shares"
    return Diagnosis(cause=Cause.SHARES, player=player, developer=developer)


def _missing_dealings(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a table that cannot roll because too few validators have dealt dice secrets."""
    state, q = status.final, status.progress.q
    if not state.game.needs_roll() or state.beacon.can_close() or state.beacon.pending:
        return None
    lacking = tuple(
        slot
        for i, slot in enumerate(status.validator_slots)
        if not state.beacon.inventory(i).secrets
    )
    return Diagnosis(
        cause=Cause.DEALINGS,
        slots=lacking,
        player=(
            f"the dice are being prepared: {_names(status, lacking)} still "
            f"{'has' if len(lacking) == 1 else 'have'} to contribute "
            f"randomness{_disconnected_note(status, lacking)}"
        ),
        developer=(
            f"betting cannot close: {len(status.validator_slots) - len(lacking)} usable dealers, "
            f"need {q}, no secrets from {_names(status, lacking)}"
        ),
    )


def _consensus_in_progress(status: ReplicaStatus) -> Diagnosis | None:
    if not status.progress.active:
        return None
    view, slots = status.progress.current, status.validator_slots
    missing = [slots[index] for index in view.missing_validators(len(slots))]
    return Diagnosis(
        cause=Cause.CONSENSUS,
        player="the nodes are confirming the next block: this takes a moment",
        developer=_votes_text(status, view, missing),
    )


def _no_quorum_connected(status: ReplicaStatus) -> Diagnosis | None:
    """Diagnose a node that is connected to fewer than a quorum of validators."""
    n, q = len(status.validator_slots), status.progress.q
    offline = _offline(status, status.validator_slots)
    if n - len(offline) >= q:
        return None
    connected = n - len(offline)
    return Diagnosis(
        cause=Cause.VOTES,
        slots=offline,
        player=(
            f"waiting for {_names(status, offline)}: {q} of {n} nodes must be online and "
            f"{connected} {'is' if connected == 1 else 'are'} connected"
            f"{_elsewhere_note(status, offline)}"
        ),
        developer=(
            f"{_idle_text(status)}; need {q} for the next block, "
            f"no link to {_names(status, offline)}"
        ),
    )


def pause_text(paused_by: str) -> str:
    """Return why a table is paused and how to resume it. `paused_by` is a name, or "" if none."""
    if paused_by:
        return f"the table was paused by {paused_by}: any voting player can type `resume`"
    return "the table is paused because nobody was playing: any bet or roll resumes it"


def _paused(status: ReplicaStatus) -> Diagnosis | None:
    pause = status.final.game.pause
    if not pause.is_paused:
        return None
    slots = () if pause.paused_by is None else (pause.paused_by,)
    return Diagnosis(
        cause=Cause.PLAYERS,
        slots=slots,
        player=pause_text(status.names[slots[0]] if slots else ""),
        developer=_idle_text(status),
    )


def _waiting_for_player(status: ReplicaStatus) -> Diagnosis:
    slot, turn = _turn(status.final.game, status.names)
    subject = "a player"
    if slot is not None and status.final.membership.members[slot].guest:
        subject = f"{status.names[slot]}, who plays from a browser"
    elif slot is not None and _elsewhere(status, [slot]):
        subject = f"{status.names[slot]}, who is not at this table"
    elif slot is not None and _offline(status, [slot]):
        subject = f"{status.names[slot]}, who is not connected to this node"
    return Diagnosis(
        cause=Cause.PLAYERS,
        slots=() if slot is None else (slot,),
        player=f"waiting for {subject}: {turn}",
        developer=_idle_text(status),
    )


def _idle_text(status: ReplicaStatus) -> str:
    behind = [status.names[status.validator_slots[index]] for index in status.progress.behind]
    return (
        f"idle in view {status.progress.view} at height {status.final.height}, nothing "
        f"pending; validators that are behind: {', '.join(behind) or 'nobody'}"
    )


def _turn(game: GameState, names: Sequence[str]) -> tuple[int | None, str]:
    """Return the shooter in the first open game session, and a phrase that says who acts next.

    The shooter is None if there is no open session, or if nobody is seated in it.
    """
    for slot, session in enumerate(game.sessions):
        if session is None:
            continue
        shooter = game.shooter(slot)
        if session.phase == Phase.OPEN or shooter is None:
            return shooter, "betting is open, and the dice cannot roll until someone bets"
        betting = [
            names[seat.player]
            for seat in filter(None, session.seats)
            if not (seat.ready or seat.stays_ready or seat.sitting_out or seat.riding)
            if seat.player != shooter
        ]
        others = f" (still betting: {some_names(betting)})" if betting else ""
        return shooter, f"it is {names[shooter]}'s turn to roll{others}"
    return None, "nobody is playing, and anyone can sit down"


def _names(status: ReplicaStatus, slots: Sequence[int]) -> str:
    return join_names([status.names[slot] for slot in slots]) or "nobody"


def _offline(status: ReplicaStatus, slots: Sequence[int]) -> tuple[int, ...]:
    """Return those of the members in `slots` that are known to be disconnected."""
    return tuple(slot for slot in slots if status.is_connected and not status.is_connected(slot))


def _disconnected_note(status: ReplicaStatus, slots: Sequence[int]) -> str:
    """Return a parenthesized list of the given members that are known to be disconnected."""
    offline = [slot for slot in _offline(status, slots) if not _elsewhere(status, [slot])]
    note = f" (not connected to this node: {_names(status, offline)})" if offline else ""
    return note + _elsewhere_note(status, slots)


def _elsewhere(status: ReplicaStatus, slots: Sequence[int]) -> tuple[int, ...]:
    """Return those of the members in `slots` that are linked, but not at this table."""
    return tuple(slot for slot in slots if status.is_elsewhere and status.is_elsewhere(slot))


def _elsewhere_note(status: ReplicaStatus, slots: Sequence[int]) -> str:
    elsewhere = _elsewhere(status, slots)
    return f" (at another table or in a lobby: {_names(status, elsewhere)})" if elsewhere else ""
