"""Write this node's result of its table to the result store.

The result is written at start-up, after each roll or buy-in, every minute if it has changed, as
soon as the table ends or stalls, and when the node stops. It follows the journal closely, because
a program with other rules cannot recompute it after a crash.
"""

import logging
from collections.abc import Callable

import msgspec
import trio
from msgspec.structs import replace

from consensus.crypto.signing import key_id, verify
from consensus.encoding import DecodeError, encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import Committed, Recovered, SealLogged
from node.errors import OperatorError
from node.proofs.replay import RefutedError, StoredChain, finality_of
from node.replica.loss_limit import offered_chips
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.results.evidence import (
    build_evidence,
    find_conflict,
    merge_result,
    read_evidence,
    result_of,
)
from node.results.result_exchange import ResultExchange
from node.results.result_store import ResultStore, Source
from node.results.summary import EVIDENCE_BYTES_MAX, Follows, Result, Status, Summary, result_at
from node.storage.store import Store
from node.storage.table_file import Table
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

WRITE_INTERVAL_SECONDS = 60
PAUSE_SECONDS_PER_MEMBER = 0.02
"""The least time from one write to that for the next roll. A crowd's result is slow to compute."""


def is_stored(results: ResultStore, chain_id: bytes, height: int) -> bool:
    """Return True if this node has stored the game result that it computed at block `height`.

    A result that still has an unsettled roll does not count.
    """
    own = results.own(chain_id)
    return (
        own is not None
        and own.summary.height == height
        and own.summary.status != Status.ROLL_PENDING
    )


def _rolls_and_buy_ins(state: ChainState) -> tuple[list[int], list[int]]:
    rolls = [session.rolls for session in state.game.sessions if session]
    return rolls, [account.bought_in for account in state.game.accounts]


class _Draft(msgspec.Struct, frozen=True):
    """The inputs from which a table's result is computed and written.

    Attributes:
        state: The state after a final block.
        evidence: The proof of `state`. It is empty if the journal cannot prove that state yet.
        stored: The best verified result on disk for that block or an earlier one. It is merged into
            the new result.
        best: The best verified result on disk for any block, even a later one.
        floor: The chips that the local player has neither bet nor offered to bet.
    """

    state: ChainState
    evidence: bytes
    stored: Result | None
    best: Result | None
    floor: int


class ResultKeeper:
    """Keeps the stored result of one of this node's tables up to date."""

    def __init__(
        self,
        results: ResultStore,
        table: Table,
        store: Store,
        replica: Callable[[], Replica],
        load_own_shares: Callable[[], Recovered],
        *,
        newest_block: Callable[[], Committed | None] = lambda: None,
        is_running: bool = False,
    ) -> None:
        """Prepare to save a table's result. Nothing is written until `write_now` or `run`.

        Args:
            results: The store of the player's game results, to which this one is written.
            table: The table.
            store: The table's journal.
            replica: Returns the table's replica, which need not be started.
            load_own_shares: Returns this node's decrypted dice shares and its records of each
                epoch's last block. It may be called in any thread.
            newest_block: Returns `ProtocolRuntime.newest_block`, if the table is running.
            is_running: The node is at this table now, so its new blocks follow the other games.
        """
        self._newest_block, self._is_running = newest_block, is_running
        self._results, self._table, self._store = results, table, store
        self._replica, self._load_own_shares = replica, load_own_shares
        self._identity = replica().setup.identity.public_key
        self._written: object = None
        if is_stored(results, table.chain_id, replica().final.height):
            self._written = self._version()

    def write_now(self) -> Summary:
        """Store the table's result as of the newest final block, and return the best summary.

        The best summary is the one that the standings use. It comes from a peer's result if that
        has a later block, or more of the secret shares that decide a pending roll.

        Raises:
            OperatorError: The journal cannot be read, or the result cannot be written.
        """
        if (version := self._version()) != self._written:
            draft = self._draft()
            self._save(*self._complete(draft), draft.floor, version)
        best = self._results.counting(self._table.chain_id)
        assert best is not None, "the store accepts every result of this node's own tables"
        return best.summary

    async def run(self, exchange: ResultExchange, is_blocked: Callable[[], bool]) -> None:
        """Save the table's game result whenever it is due, until cancelled.

        Write errors are only logged.

        Args:
            exchange: Offers the result to peers.
            is_blocked: Returns True if the table has ended, or waits for something other than its
                players and the normal course of consensus.
        """
        final, written_at = self._replica().final, trio.current_time()
        height, written = final.height, _rolls_and_buy_ins(final)
        while True:
            await wait_for_tick()
            final = self._replica().final
            is_stalled = final.height == height and (bool(final.closed) or is_blocked())
            height, played = final.height, _rolls_and_buy_ins(final)
            pause = PAUSE_SECONDS_PER_MEMBER * len(final.game.accounts)
            due = written_at + (WRITE_INTERVAL_SECONDS if played == written else pause)
            if is_stalled or trio.current_time() >= due:
                written, written_at = played, trio.current_time()
                await self._write_in_background()
                exchange.announce()

    async def _write_in_background(self) -> None:
        """Like `write_now`, but value the bets in a worker thread, because that can be slow."""
        if (version := self._version()) == self._written:
            return
        try:
            draft = self._draft()
            outcome = await trio.to_thread.run_sync(self._complete, draft, abandon_on_cancel=True)
            if self._stored(draft.state) == draft.stored:  # Otherwise it is merged again later.
                self._save(*outcome, draft.floor, version)
        except OperatorError as error:
            log.warning("result not written reason=%s", error)

    def _version(self) -> object:
        """Return a value that changes whenever this node's result does."""
        replica = self._replica()
        return replica.final.height, replica.known_shares(), replica.pending

    def _draft(self) -> _Draft:
        replica, store = self._replica(), self._store
        state, seals = replica.final, store.all_records(SealLogged)
        newest, has_block = self._newest_block(), state.height > self._table.descriptor.start_height
        if newest is not None and newest.height == state.height and newest.certificate:
            block: FinalHeader | None = FinalHeader(encode(newest.header), (), newest.certificate)
        else:
            chain = StoredChain.of(store, seals)
            block = finality_of(chain, state.height) if has_block else None
        evidence = b""
        if block is not None or not has_block:
            evidence = build_evidence(self._table, state, block, seals, replica.known_shares())
        slot, floor = state.membership.slot_of(key_id(self._identity)), 0
        if slot is not None:
            offered = offered_chips(state.game, replica.pending)
            floor = max(0, state.game.accounts[slot].chips - offered)
        best = self._results.verified(self._table.chain_id)
        return _Draft(state, evidence, self._stored(state), best, floor)

    def _stored(self, state: ChainState) -> Result | None:
        """Return this table's best stored, verified game result that is no newer than `state`.

        The caller merges that result with `state`, and stores the outcome as this node's own
        result. A result from a later block is ignored, because this node has not reached that
        block.
        """
        return self._results.verified(self._table.chain_id, state.height)

    def _complete(self, draft: _Draft) -> tuple[Result, str]:
        """Compute a table's result from the final state in `draft`, and merge in the stored result.

        If `draft` has no usable proof of that state, the result has only the summary of the
        players' chips, and no evidence.

        Returns:
            The result, and an error message if this node's chain contradicts a stored result,
            otherwise "".
        """
        state, stored = draft.state, draft.stored
        try:
            proved = read_evidence(draft.evidence, verify, is_trusted=True)
        except (DecodeError, RefutedError) as error:
            if draft.evidence:
                log.warning("result has no evidence height=%d reason=%s", state.height, error)
            else:
                reason = "the node is catching up, and has no certificate for this block yet"
                log.info("result has no evidence height=%d reason=%s", state.height, reason)
            own = result_at(self._table.descriptor, state)
            return stored if stored and stored.summary == own.summary else own, ""
        if stored is not None and stored.summary.height < state.height and not state.closed:
            stored = None  # It has nothing to add.
        merged = merge_result(proved, stored, self._identity, self._load_own_shares)
        result, conflict = (result_of(proved), merged) if isinstance(merged, str) else (merged, "")
        if (best := draft.best) and best.evidence and best.summary.height > state.height:
            later = read_evidence(best.evidence, verify, is_trusted=True)
            conflict = conflict or find_conflict(proved, later)
        if len(result.evidence) > EVIDENCE_BYTES_MAX:
            reason = f"it has {len(result.evidence)} bytes; the limit is {EVIDENCE_BYTES_MAX}"
            log.warning("result has no evidence height=%d reason=%s", state.height, reason)
            result = replace(result, evidence=b"")
        return result, conflict

    def _save(self, result: Result, conflict: str, floor: int, version: object) -> None:
        result = replace(result, follows=self._follows(result.summary))
        if conflict:
            log.error("a peer's result is not on this node's chain reason=%s", conflict)
            self._results.discard(self._table.chain_id)
        self._results.add(result, Source.OWN, floor=floor)
        self._written = version

    def _follows(self, summary: Summary) -> Follows:
        """Return the games that a new result follows. Only a new block changes them."""
        own = self._results.own(summary.chain_id)
        if self._is_running and (own is None or summary.height > own.summary.height):
            order = self._results.tally(summary.group).order
            return order.followed_by(summary.game, summary.height)
        return own.result.follows if own else ()
