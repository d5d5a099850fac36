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
        tests: The test files that kill their mutants, cheapest first. They must run the code in
            the test process.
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
            "consensus/simplex/coordinator.py": (),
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
            "tests/consensus/simplex/test_coordinator.py",
            "tests/consensus/simplex/test_views.py",
            "tests/consensus/test_evidence.py",
            "tests/consensus/test_light_client.py",
            "tests/consensus/protocol/test_messages.py",
            "tests/consensus/crypto/test_signing.py",
            "tests/consensus/crypto/test_merkle.py",
            "tests/consensus/crypto/test_shamir.py",
            "tests/consensus/test_known_bugs.py",
            "tests/consensus/simplex/test_timeouts.py",
            "tests/consensus/simplex/test_backoff.py",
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
            "node/replica/block_space.py": (),
            "node/replica/guest_budget.py": (),
            "node/replica/state.py": (),
            "node/replica/state_sync.py": (),
        },
        (
            "tests/node/replica/test_execution.py",
            "tests/node/replica/test_restored_seats.py",
            "tests/node/replica/test_mempool.py",
            "tests/node/replica/test_block_space.py",
            "tests/node/replica/test_membership.py",
            "tests/node/proofs/test_offences.py",
            "tests/node/replica/test_epoch_change.py",
            "tests/node/replica/test_replica.py",
            "tests/node/replica/test_own_votes.py",
            "tests/simulated/test_time_attacks.py",
            "tests/node/results/test_branches.py",
            "tests/node/results/test_evidence.py",
            "tests/simulated/test_state_sync.py",
            "tests/simulated/test_false_states.py",
        ),
    ),
    "game": Area(
        {
            "node/game/game_clock.py": (),
            "node/game/craps/match.py": (),
            "node/game/seat_sets.py": (),
            "node/game/session.py": (),
            "node/game/settlement.py": (),
            "node/game/shared_state.py": (),
            "node/game/state.py": (),
        },
        (
            "tests/node/game/test_dice.py",
            "tests/node/game/test_pause.py",
            "tests/node/game/test_game_clock.py",
            "tests/node/game/test_match.py",
            "tests/node/game/test_sitting_out.py",
            "tests/node/game/test_sessions.py",
            "tests/node/game/test_rebuy.py",
            "tests/node/game/test_edge_cases.py",
            "tests/node/game/test_treasury.py",
            "tests/node/game/test_state.py",
            "tests/node/game/test_readiness.py",
            "tests/node/results/test_evidence.py",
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
            "tests/node/replica/test_restored_seats.py",
        ),
    ),
    "results": Area(
        {
            "node/game/cash_out.py": (),
            "node/results/branches.py": (),
            "node/results/evidence.py": (),
            "node/results/result_store.py": (),
            "node/results/served_games.py": (),
            "node/results/standings.py": ("merge", "accepted"),
            "node/results/summary.py": (),
            "node/results/result_exchange.py": ("wants", "_check", "_check_timed"),
            "node/results/result_keeper.py": (),
        },
        (
            "tests/node/results/test_evidence.py",
            "tests/node/results/test_branches.py",
            "tests/node/group/test_branch_rules.py",
            "tests/node/results/test_result_store.py",
            "tests/node/results/test_served_games.py",
            "tests/node/results/test_score.py",
            "tests/node/results/test_result_exchange.py",
            "tests/node/group/test_missing_games.py",
        ),
    ),
    "admission": Area(
        {
            "node/group/admission/policy.py": (
                "receive",
                "_enqueue",
                "expire",
                "_hold",
                "_exceeds_address",
                "_is_blocked",
                "_refusal",
                "_conflict",
                "_declined_text",
                "_make_room",
                "requests",
                "approved_by_option",
                "listed",
                "approves_unasked",
                "due_approvals",
                "_table_refusal",
                "request_of",
            ),
            "node/group/peers.py": ("add", "_add", "serve", "_read", "_receive"),
            "node/group/roster.py": (
                "knows",
                "is_removed",
                "approve",
                "forget",
            ),
            "node/group/unapproved.py": (),
            "node/group/open_group.py": ("_open_session", "known_name"),
            "node/group/join_requests.py": (
                "advertisement",
                "is_invited",
                "_receive_computer",
                "_introduce",
                "_is_own_request",
            ),
            "node/group/presence_sender.py": ("send", "_visible_part", "_set_deadline"),
            "node/group/driver.py": (),
            "node/group/rules_check.py": (),
            "node/group/seat_request.py": ("add_to", "check"),
            "node/group/next_table/facts.py": ("present_members",),
            "node/group/next_table/offers.py": ("is_void",),
            "node/group/roles/removals.py": (),
            "node/group/roles/other_tables.py": (),
            "node/group/roles/table_member.py": (),
        },
        (
            "tests/node/group/test_admission.py",
            "tests/node/group/test_seats.py",
            "tests/node/group/test_next_table.py",
            "tests/node/group/test_seats_at_nodes.py",
            "tests/node/group/test_roster.py",
            "tests/node/group/test_branch_rules.py",
            "tests/node/group/test_missing_games.py",
            "tests/e2e/older_rules_cases.py",
            "tests/node/group/test_renames.py",
            "tests/node/group/test_unapproved.py",
            "tests/node/group/test_peers.py",
            "tests/node/group/test_cluster.py",
            "tests/node/group/test_cluster_by_hand.py",
            "tests/node/group/test_unattended.py",
            "tests/node/group/test_phone_start.py",
            "tests/node/group/test_ways_to_continue.py",
            "tests/node/group/test_roles.py",
            "tests/node/group/test_applicants.py",
            "tests/node/group/test_guest_admission.py",
            "tests/node/group/test_versions.py",
            "tests/node/group/test_lobby_joining.py",
            "tests/node/group/test_group.py",
            "tests/node/group/test_group_attacks.py",
            "tests/node/group/test_next_game.py",
            "tests/node/group/test_rejoining.py",
            "tests/node/group/test_returning.py",
            "tests/node/group/test_following.py",
            "tests/node/web/test_public_address.py",
            "tests/node/web/test_guest_server.py",
        ),
    ),
    "lobby": Area(
        {
            "node/group/next_table/machine.py": ("transition", "_sign", "_may_take"),
            "node/group/next_table/situation.py": ("withdrawal_reason",),
            "node/group/next_table/outgoing.py": ("presence_for", "own_consent"),
            "node/group/next_table/lobby.py": (
                "leading_terms",
                "has_lost_computer",
                "has_other_terms",
                "updated_click",
                "consents",
                "_list",
                "missing",
                "unsigned",
                "make_draft",
                "draft_to_sign",
                "signed_table",
                "acceptable_params",
                "differences",
                "hosted_lobby",
                "_draft_of",
            ),
            "node/group/next_table/lobby_screen.py": (),
            "node/group/next_table/terms.py": (
                "with_valid_terms",
                "has_rules",
                "params_for",
                "people_after",
            ),
            "node/group/presence.py": (),
            "node/group/roles/lobby_host.py": (),
            "node/group/roles/joiner.py": ("read_facts", "_adopt_relays"),
            "node/group/stored_tables.py": (),
            "node/replica/genesis.py": (),
            "node/storage/table_file.py": (),
        },
        (
            "tests/node/group/test_lobby.py",
            "tests/node/group/test_lobby_of_a_move.py",
            "tests/node/group/test_next_table.py",
            "tests/node/replica/test_genesis.py",
            "tests/node/group/test_missing_games.py",
            "tests/e2e/older_rules_cases.py",
            "tests/node/group/test_signatures.py",
            "tests/node/group/test_latecomers.py",
            "tests/node/group/test_latecomer_links.py",
            "tests/node/group/test_latecomer_attacks.py",
            "tests/node/group/test_move.py",
            "tests/node/group/test_continue.py",
            "tests/node/group/test_roles.py",
            "tests/node/group/test_lobby_joining.py",
            "tests/node/group/test_applicants.py",
            "tests/node/group/test_group_attacks.py",
            "tests/node/group/test_seats_at_nodes.py",
            "tests/node/app/test_group_places.py",
        ),
    ),
    "handshake": Area(
        {
            "node/network/address_book.py": (),
            "node/network/invite.py": ("_decode_invite", "_decode_body"),
            "node/network/mesh.py": ("_serve",),
            "node/network/peer.py": ("refuse_new_link",),
            "transport/base.py": (),
            "transport/endpoint.py": ("_handle", "_evict_half_open", "_make_room_for"),
            "transport/framing.py": (),
            "transport/link.py": (),
            "transport/noise.py": (),
            "transport/udp/connection.py": ("_receive_welcome", "_process_datagram"),
        },
        (
            "tests/transport/test_base.py",
            "tests/transport/udp/test_stun.py",
            "tests/node/replica/test_genesis.py",
            "tests/node/network/test_address_book.py",
            "tests/transport/test_framing.py",
            "tests/transport/test_link.py",
            "tests/transport/test_tcp.py",
            "tests/transport/udp/test_connection.py",
            "tests/node/network/test_mesh.py",
            "tests/node/group/test_following.py",
        ),
    ),
    "proofs": Area(
        {
            "node/proofs/audit.py": (),
            "node/proofs/bet_outcome.py": ("find",),
            "node/proofs/prover.py": (),
            "node/proofs/receipt.py": (),
            "node/proofs/replay.py": (),
            "node/proofs/verifier.py": (),
            "node/replica/epoch_change.py": (),
        },
        (
            "tests/node/proofs/test_forged_chains.py",
            "tests/node/proofs/test_forged_proofs.py",
            "tests/node/proofs/test_bet_outcome.py",
            "tests/node/proofs/test_receipt_proofs.py",
            "tests/node/proofs/test_operation_proofs.py",
            "tests/node/proofs/test_prover.py",
            "tests/node/proofs/test_moves.py",
            "tests/node/proofs/test_proofs.py",
            "tests/node/proofs/test_reader.py",
            "tests/node/proofs/test_without_rules.py",
            "tests/node/group/test_missing_games.py",
        ),
    ),
    "guests": Area(
        {
            "node/web/site/gateway.py": (
                "send_reply",
                "decrypt",
                "_handle_datagram",
                "_accept",
                "_proven_key",
                "_identify",
                "_handle_frame",
            ),
            "node/web/guests/server.py": ("viewer", "visitor", "_require_game"),
            "node/web/api/live.py": ("_handle", "_decode"),
            "node/web/api/requests.py": (),
            "node/web/guests/requests.py": (),
            "node/web/api/routes.py": ("handle_request", "_route", "check_caller"),
            "node/web/static_files.py": (),
            "node/runtime/guest_actions.py": ("forward", "on_block_executed"),
        },
        (
            "tests/node/web/test_static_files.py",
            "tests/node/web/test_gateway.py",
            "tests/node/web/test_guest_server.py",
            "tests/node/web/test_live.py",
            "tests/node/web/test_public_address.py",
            "tests/node/runtime/test_guest_actions.py",
            "tests/node/group/test_phone_start.py",
            "tests/node/web/test_dice_first.py",
            "tests/node/web/test_roll_proofs.py",
            "tests/node/analysis/test_evidence.py",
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
    "consensus/simplex/block_sync.py Fetch.is_dead_end: not self.final": (
        "a final block on a fork halts the node, so it no longer matters whether the fetch ends"
    ),
    "consensus/simplex/chain.py Chain.execute: header.parent_view != parent.view": (
        "the parent's certificate already fixes the parent's view"
    ),
    ("consensus/vss/dealing.py parse_plaintext: len(box.paths) != size * depth * DIGEST_BYTES"): (
        "shorter paths fail verification, and the excess of longer paths is never read"
    ),
    (
        "consensus/simplex/coordinator.py ConsensusCoordinator._recheck_signing_floor: "
        "guard.journal_is_complete and (not unknown_votes)"
    ): ("an optimization: if no vote may have been lost, there is nothing to recheck"),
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
    "node/results/result_exchange.py ResultSession.receive: len(frame) > CHUNK_BYTES + 16": (
        "it avoids decoding a large frame; every field of a message also has a size limit"
    ),
    "transport/broker/mqtt.py _MqttSession._send: not self._error": (
        "an optimization: the queue of a failed session is bounded like any other"
    ),
    "transport/broker/rendezvous.py Rendezvous._handle_payload: broker.accept_echo(payload)": (
        "an optimization: a node's own publish has no segment for that node"
    ),
    "node/web/api/routes.py BaseServer.check_caller: self._role is Callers.GUESTS": (
        "it only selects the words of a refusal"
    ),
    "node/web/site/gateway.py Gateway._proven_key: signature": (
        "an optimization: an empty signature also fails verification"
    ),
    "node/replica/state_sync.py StateSync.state: state.root != target.header.state_root": (
        "the next operand finds any change of the leaves, which the header's root has proved"
    ),
    "node/replica/execution.py Execution.has_work: bool(items)": (
        "an optimization: the next operand is also false for no items"
    ),
    "node/group/admission/policy.py AdmissionFacts.may_approve: self.me is not None": (
        "no validator's slot is None"
    ),
    (
        "node/group/admission/policy.py Admission._declined_text: "
        "self._declined or any((peer.declined for peer in facts.members.values()))"
    ): ("an optimization: if nobody has declined, enough validators are left to approve"),
    "node/group/admission/policy.py Admission.receive: self._declined": (
        "an optimization: an empty set has nothing to discard"
    ),
    "node/group/next_table/lobby.py Lobby.has_other_terms: bool(self.fixed_host)": (
        "only the lobby of a new table is asked, and it has a fixed host"
    ),
    (
        "node/group/next_table/lobby.py Lobby.acceptable_params: "
        "(params := self._agreed_params(draft)) is None"
    ): ("an optimization: the result is `params` or None in any case"),
    "node/group/roles/joiner.py Joiner.read_facts: host.hosted": (
        "an optimization: latecomers are read only together with the host's lobby"
    ),
    "node/group/admission/policy.py Admission._conflict: applicant.guest": (
        "the lobby of a closed table has already refused a phone"
    ),
    "node/group/join_requests.py JoinRequestHandler._introduce: runtime is None": (
        "a lobby's only member is its host, and the handshake refuses a node's own key"
    ),
    "node/group/presence_sender.py PresenceSender.send: not (peers := list(group.peers))": (
        "an optimization: without peers, nothing is sent"
    ),
    "node/group/presence_sender.py PresenceSender.send: now.facts.is_at_table": (
        "what the facts add is read only on links between members, and a lobby has none"
    ),
    "node/group/driver.py Driver._is_awaited: not isinstance(state, Moved)": (
        "it is called only after the move, which is the last state"
    ),
    "node/results/branches.py Game.takes_more_than_bets: me": (
        "without an identity, no result has such a player"
    ),
    "node/group/admission/policy.py Admission._make_room: victim": (
        "a full pool has a first request"
    ),
    "node/group/join_requests.py JoinRequestHandler.asks_for_hall: facts is not None": (
        "only a hosted lobby and a table ask, and both have facts"
    ),
    (
        "node/group/admission/policy.py Admission.approved_by_option: "
        "self.approves == Approves.NOBODY"
    ): ("an optimization: that setting covers no request"),
    "node/group/seat_request.py SeatRequest.add_to: not missing_package(answer.game)": (
        "the same answer ends the request"
    ),
    "node/group/roles/joiner.py Joiner._is_stranded: self._host is not None": (
        "it only postpones the search until the inviter has answered"
    ),
    "node/group/next_table/situation.py Situation.have_all_agreed_to_continue: click is None": (
        "the machine asks only in states that have a click"
    ),
    "node/group/next_table/terms.py params_for: bank < 0": (
        "parameters with a negative bank cannot be decoded, so their descriptor is invalid"
    ),
    "node/group/join_requests.py JoinRequestHandler.decide: facts is None": (
        "without a lobby or a table, there is no request"
    ),
    "node/group/join_requests.py JoinRequestHandler._introduce: member is None": (
        "admission has just found the member"
    ),
    (
        "node/group/join_requests.py JoinRequestHandler._introduce: "
        "not runtime.book.addresses_of(newcomer.identity)"
    ): ("the address book also keeps the addresses that it has"),
    "node/proofs/replay.py _next_epoch: isinstance(next_epoch, str)": (
        "executing the blocks has already validated every key"
    ),
}
"""Checks whose mutants no test kills, each with the reason. These mutants are not run."""


def instrument_module(path: str) -> tuple[ast.Module, list[str]]:
    """Return the instrumented syntax tree of a module in `FILTERS`, and the names of its checks."""
    return instrument(path, (ROOT / path).read_text("utf-8"), FILTERS[path])
