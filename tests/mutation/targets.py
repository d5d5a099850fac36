"""The modules to mutate, their tests, and the mutants that no test has to kill."""

import ast
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from tests.mutation.checks import instrument

ROOT = Path(__file__).parents[2]


class Area(NamedTuple):
    """Related modules that validate input from other nodes or from players.

    Attributes:
        modules: The path of each module, with the names of its filters (see `checks`).
        tests: The test files that kill their mutants. They must run the code in the test process.
    """

    modules: Mapping[str, tuple[str, ...]]
    tests: tuple[str, ...]


AREAS = {
    "consensus": Area(
        {
            "consensus/beacon/participant.py": (),
            "consensus/beacon/block_items.py": (),
            "consensus/beacon/reconstruction.py": (),
            "consensus/beacon/state.py": (),
            "consensus/simplex/chain.py": (),
            "consensus/vss/dealing.py": (),
            "consensus/simplex/engine.py": (),
            "consensus/evidence.py": (),
            "consensus/light_client.py": (),
            "consensus/crypto/merkle.py": (),
            "consensus/protocol/messages.py": (),
            "consensus/crypto/shamir.py": (),
            "consensus/crypto/signing.py": (),
            "consensus/simplex/block_sync.py": (),
            "consensus/simplex/views.py": (),
            "consensus/simplex/votes.py": (),
        },
        (
            "tests/consensus/simplex/test_engine.py",
            "tests/consensus/simplex/test_views.py",
            "tests/consensus/test_evidence.py",
            "tests/consensus/test_light_client.py",
            "tests/consensus/protocol/test_messages.py",
            "tests/consensus/crypto/test_signing.py",
            "tests/consensus/crypto/test_merkle.py",
            "tests/consensus/crypto/test_shamir.py",
            "tests/consensus/test_known_bugs.py",
            "tests/consensus/simplex/test_timeouts.py",
            "tests/consensus/simplex/test_block_sync.py",
            "tests/consensus/simplex/test_double_sign_guard.py",
            "tests/consensus/simplex/test_faulty_leaders.py",
            "tests/consensus/test_edge_cases.py",
            "tests/consensus/vss/test_dealing.py",
            "tests/consensus/beacon/test_invalid_messages.py",
            "tests/consensus/beacon/test_participant.py",
            "tests/consensus/beacon/test_state.py",
            "tests/consensus/beacon/test_attacks.py",
            "tests/consensus/simplex/test_invalid_messages.py",
            "tests/node/proofs/test_offences.py",
        ),
    ),
    "replica": Area(
        {
            "node/replica/execution.py": (),
            "node/replica/mempool.py": (),
            "node/replica/state.py": (),
            "node/replica/state_sync.py": (),
        },
        (
            "tests/node/replica/test_execution.py",
            "tests/node/replica/test_mempool.py",
            "tests/node/replica/test_membership.py",
            "tests/node/proofs/test_offences.py",
            "tests/node/replica/test_epoch_change.py",
            "tests/node/replica/test_replica.py",
            "tests/node/replica/test_own_votes.py",
            "tests/simulated/test_state_sync.py",
        ),
    ),
    "game": Area(
        {
            "node/game/session.py": (),
            "node/game/shared_state.py": (),
            "node/game/state.py": (),
        },
        (
            "tests/node/game/test_dice.py",
            "tests/node/game/test_pause.py",
            "tests/node/game/test_game_clock.py",
            "tests/node/game/test_sitting_out.py",
            "tests/node/game/test_sessions.py",
            "tests/node/game/test_rebuy.py",
            "tests/node/game/test_edge_cases.py",
            "tests/node/game/test_craps_table.py",
            "tests/node/game/test_treasury.py",
            "tests/node/game/test_state.py",
        ),
    ),
    "moderation": Area(
        {
            "node/replica/membership.py": (),
            "node/replica/names.py": (),
        },
        (
            "tests/node/replica/test_membership.py",
            "tests/node/replica/test_names.py",
            "tests/node/replica/test_execution.py",
            "tests/node/replica/test_epoch_change.py",
        ),
    ),
    "results": Area(
        {
            "node/game/cash_out.py": (),
            "node/group/evidence.py": (),
            "node/group/result_store.py": (),
            "node/group/standings.py": ("merge", "counted"),
            "node/group/summary.py": (),
            "node/lifecycle/result_exchange.py": ("wants", "_check", "_check_timed"),
            "node/lifecycle/result_keeper.py": (),
        },
        (
            "tests/node/group/test_evidence.py",
            "tests/node/group/test_result_store.py",
            "tests/node/lifecycle/test_result_exchange.py",
            "tests/node/game/test_cash_out.py",
        ),
    ),
    "admission": Area(
        {
            "node/admission/desk.py": ("expire", "requests", "unattended", "due_approvals"),
            "node/admission/lobby.py": (),
            "node/admission/peers.py": (),
            "node/admission/presence.py": (),
            "node/admission/roster.py": ("approve",),
            "node/lifecycle/group.py": (),
            "node/lifecycle/table_place.py": (),
            "node/network/group_links.py": (),
        },
        (
            "tests/node/admission/test_desk.py",
            "tests/node/admission/test_lobby.py",
            "tests/node/admission/test_applicants.py",
            "tests/node/admission/test_peers.py",
            "tests/node/lifecycle/test_group.py",
            "tests/node/lifecycle/test_trust.py",
            "tests/node/lifecycle/test_next_game.py",
            "tests/node/lifecycle/test_rejoining.py",
        ),
    ),
    "guests": Area(
        {
            "node/web/guest_gateway.py": (
                "send_reply",
                "decrypt",
                "_receive",
                "_accept",
                "_proven_key",
                "_address",
                "_handle_frame",
            ),
            "node/web/guests.py": ("viewer", "visitor"),
            "node/web/requests.py": (),
            "node/web/routes.py": ("handle_request", "_route"),
            "node/runtime/guest_actions.py": ("forward", "on_block_executed"),
        },
        (
            "tests/node/web/test_gateway.py",
            "tests/node/web/test_guest_server.py",
            "tests/node/web/test_waiting_list.py",
            "tests/node/runtime/test_guest_actions.py",
        ),
    ),
    "relay": Area(
        {
            "node/network/forwarding.py": ("deliver", "handle_frame"),
            "node/storage/internet.py": (),
            "transport/broker/envelope.py": ("decrypt", "is_authentic"),
            "transport/broker/mqtt.py": ("feed", "_handle_packet", "_send"),
            "transport/broker/rendezvous.py": (
                "_handle_payload",
                "_is_for_me",
                "_stream_for_request",
                "_make_room_for",
            ),
            "transport/broker/session.py": (),
            "transport/broker/stream.py": (
                "_accept_acknowledgment",
                "_accept_data",
                "handle_segment",
            ),
            "transport/udp/stun.py": (
                "response_transaction",
                "parse_mapped_address",
                "_decode_address",
            ),
        },
        (
            "tests/transport/broker/test_stream.py",
            "tests/transport/udp/test_stun.py",
            "tests/node/storage/test_internet.py",
            "tests/transport/broker/test_rendezvous.py",
            "tests/transport/broker/test_mqtt.py",
            "tests/node/network/test_forwarding_frames.py",
        ),
    ),
}
FILTERS = {path: names for area in AREAS.values() for path, names in area.modules.items()}
"""The modules of all areas, with their filters."""
REASONS: Mapping[str, str] = {
    "consensus/beacon/participant.py Beacon._is_upcoming: state.is_faulty(dealer)": (
        "no block accepts a deal certificate from a faulty dealer"
    ),
    "consensus/beacon/reconstruction.py _Secret.needs_paths: self.opening is None": (
        "an optimization: it avoids requests for a secret that is already opened"
    ),
    "consensus/simplex/chain.py Chain.execute: header.parent_view != parent.view": (
        "the parent's certificate already fixes the parent's view"
    ),
    ("consensus/vss/dealing.py parse_plaintext: len(box.paths) != size * depth * DIGEST_BYTES"): (
        "shorter paths fail verification, and the excess of longer paths is never read"
    ),
    (
        "consensus/simplex/engine.py Engine._recheck_signing_floor: "
        "guard.journal_is_complete and (not unknown_votes)"
    ): ("an optimization: if no vote may have been lost, there is nothing to recheck"),
    (
        "consensus/simplex/engine.py Engine._check_proposal: "
        "header.epoch != self._vote_verifier.epoch"
    ): ("proposals from other epochs are dropped earlier"),
    "consensus/protocol/messages.py parse_frame: record is None": (
        "a frame type without a schema also fails to parse"
    ),
    "consensus/crypto/signing.py verify: len(key) != 32": (
        "libsodium reads past the end of a shorter key, and those bytes verify no signature"
    ),
    (
        "consensus/simplex/views.py Views._is_by_leader: "
        "envelope.kid != self._validators.kids[leader]"
    ): ("the signature is verified with the leader's key anyway"),
    "consensus/simplex/views.py Views._is_by_leader: envelope.payload != payload": (
        "the signature is verified over the expected payload anyway"
    ),
    "consensus/simplex/views.py Views._proves: FINALIZE in kinds": (
        "the view number already distinguishes the two cases"
    ),
    "consensus/simplex/views.py Views._proves: block_digest == self.final.hash": (
        "the view number already distinguishes the two cases"
    ),
    "consensus/simplex/views.py Views.must_nullify: view_state is None": (
        "the next operand covers the same case"
    ),
    "consensus/simplex/views.py Views.must_nullify: statement.count > f": (
        "an optimization: the code after it verifies the same number of votes individually"
    ),
    "consensus/simplex/views.py Views.certify_quorums: not self._with_quorum": (
        "an optimization: it skips an empty list"
    ),
    (
        "node/replica/membership.py Membership.validate_applicant: len(self.members) >= PLAYERS_MAX"
    ): ("the ledger has the same limit and is checked first"),
    "node/game/session.py GameSession.has_shooter: self.dice < len(self.seats)": (
        "if any player has a bet, some seat holds the dice"
    ),
    "node/game/state.py GameState._seat_for_change: index is None": (
        "a player without a seat index has no seat either"
    ),
    "node/game/state.py GameState._seat_for_change: seat is None": (
        "a player without a seat has no seat index either"
    ),
    "node/game/state.py GameState._tick: due_ms is not None and due_ms > self.time_ms": (
        "an optimization: each timer repeats this check"
    ),
    "node/lifecycle/result_exchange.py ResultSession.receive: len(frame) > CHUNK_BYTES + 16": (
        "it avoids decoding a large frame; every field of a message also has a size limit"
    ),
    "transport/broker/mqtt.py _MqttSession._send: not self._error": (
        "an optimization: the queue of a failed session is bounded like any other"
    ),
    "transport/broker/rendezvous.py Rendezvous._handle_payload: broker.accept_echo(payload)": (
        "an optimization: a node's own publish has no segment for that node"
    ),
    "node/web/guest_gateway.py Gateway._proven_key: signature": (
        "an optimization: an empty signature also fails verification"
    ),
    "node/replica/execution.py Execution.has_work: bool(items)": (
        "an optimization: the next operand is also false for no items"
    ),
}
"""Checks whose mutants no test kills, each with the reason. These mutants are not run."""


def instrument_module(path: str) -> tuple[ast.Module, list[str]]:
    """Return the instrumented syntax tree of a module in `FILTERS`, and the names of its checks."""
    return instrument(path, (ROOT / path).read_text("utf-8"), FILTERS[path])
