"""Planted bugs in what a node syncs, recovers after a crash, and downloads after an outage."""

import sqlite3
from pathlib import Path
from types import ModuleType
from typing import Any

from consensus.protocol.effects import SharesLogged, VoteLogged
from consensus.protocol.messages import FrameType, VoteKind, frame
from consensus.simplex import recovery
from consensus.simplex.views import OwnVote
from netsim.runner.patcher import Patcher
from node import system
from node.replica import state_check, state_sync
from node.replica.effects import partition_effects
from node.runtime import runtime
from node.storage import files, journal, store, wal, watermark
from node.storage.sqlite_connection import open_writer
from tests.planted.declaration import bug


def _forget(patcher: Patcher, module: ModuleType, function: str) -> None:
    """Remove one module's calls of a function of `node.system`."""

    class ForgetfulSystem:
        def __getattr__(self, name: str) -> Any:
            return (lambda _target: None) if name == function else getattr(system, name)

    patcher.patch(module, "system", ForgetfulSystem())


@bug("log-not-synced", rule="durable", scenario="nodes", seeds=1)
def _log_not_synced(patcher: Patcher) -> None:
    """The write-ahead log is never synced."""
    _forget(patcher, wal, "sync_data")


@bug("watermark-not-synced", rule="durable", scenario="nodes", seeds=1)
def _watermark_not_synced(patcher: Patcher) -> None:
    """The signing watermark is never synced."""
    _forget(patcher, watermark, "sync")


@bug("renamed-unsynced", rule="durable", scenario="nodes", seeds=1)
def _renamed_unsynced(patcher: Patcher) -> None:
    """A file replaces another without being synced."""
    _forget(patcher, files, "sync")


@bug("directory-not-synced", rule="durable", scenario="nodes", seeds=1)
def _directory_not_synced(patcher: Patcher) -> None:
    """A directory is not synced after a rename."""
    _forget(patcher, files, "sync_directory")


@bug("commits-not-synced", rule="durable", scenario="nodes", seeds=1)
def _commits_not_synced(patcher: Patcher) -> None:
    """SQLite does not sync its commits."""

    def open_unsynced(path: Path) -> sqlite3.Connection:
        db = open_writer(path)
        db.execute("PRAGMA synchronous = OFF")
        return db

    patcher.patch(store, "open_writer", open_unsynced)


@bug("logged-votes-skipped", rule="durable", scenario="nodes", seeds=10)
def _logged_votes_skipped(patcher: Patcher) -> None:
    """Recovery skips the votes in the write-ahead log."""
    decode = journal.decode_records
    patcher.patch(
        journal,
        "decode_records",
        lambda entry: [each for each in decode(entry) if not isinstance(each, VoteLogged)],
    )


@bug("shares-not-stored", rule="durable", scenario="nodes", seeds=3)
def _shares_not_stored(patcher: Patcher) -> None:
    """The journal drops the shares that a node has acknowledged."""
    drop = journal._drop_obsolete
    patcher.patch(
        journal,
        "_drop_obsolete",
        lambda records: [each for each in drop(records) if not isinstance(each, SharesLogged)],
    )


@bug("runtime-sends-first", rule="I6", scenario="nodes", seeds=1)
def _runtime_sends_first(patcher: Patcher) -> None:
    """The event loop sends a step's frames before it writes."""
    patcher.patch(
        runtime,
        "partition_effects",
        lambda effects: partition_effects(sorted(effects, key=lambda e: hasattr(e, "records"))),
    )


@bug("own-nullify-uncounted", rule="recovery", scenario="blackout", seeds=100)
def _own_nullify_uncounted(patcher: Patcher) -> None:
    """A restarted node resends its nullify vote, but does not count it."""
    restore = recovery._restore_vote

    def restore_uncounted(chain: Any, views: Any, record: Any, me: Any) -> None:
        if record.kind != VoteKind.NULLIFY:
            restore(chain, views, record, me)
            return
        vote = OwnVote(record.digest, frame(FrameType.VOTE, record.envelope))
        views.get_or_create(record.view).record_own_vote(VoteKind.NULLIFY, vote)
        views.view = max(views.view, record.view)

    patcher.patch(recovery, "_restore_vote", restore_uncounted)


@bug("leaves-unchecked", rule="agreement", scenario="forgery", seeds=20)
def _leaves_unchecked(patcher: Patcher) -> None:
    """State sync believes a peer's leaves."""
    patcher.patch(state_sync, "verify_proof", lambda *_args: True)


@bug("state-unchecked", rule="false-state", scenario="former-house", seeds=1)
def _state_unchecked(patcher: Patcher) -> None:
    """State sync adopts any state that the validators have certified."""
    patcher.patch(state_sync, "check_certified", lambda *_: "")


@bug("epoch-start-unchecked", rule="false-state", scenario="former-house", seeds=1)
def _epoch_start_unchecked(patcher: Patcher) -> None:
    """An epoch may start with dice secrets and approvals."""
    patcher.patch(state_check, "_check_nothing_is_pending", lambda _state: "")


@bug("keys-unchecked", rule="false-state", scenario="former-house", seeds=1)
def _keys_unchecked(patcher: Patcher) -> None:
    """A downloaded state may list any keys for a computer."""
    patcher.patch(state_check, "_has_own_keys", lambda *_: True)
