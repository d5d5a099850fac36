"""Benchmark the dice beacon: bytes received and CPU milliseconds per roll at one node.

All n members are online and act as dealers; t is the reconstruction threshold. The `receive_*`
fields give one node's incoming traffic per roll: the reveals, and its share of the dealings, each
of which lasts for 64 rolls.

`open` is the time to reconstruct a roll from t reveals and build the settlement item. `verify` is
the time to verify a settlement item with no cached state. `verify_known` is the same at a node that
has already reconstructed the roll from other holders. `matrix` is the cost of the interpolation
matrix, paid once per set of responding holders.

Times are medians of CPU time, so other load on the machine affects them little.
"""

import argparse
import json
import statistics
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from bench import print_interpreter
from consensus.beacon.block_items import CERTIFICATE_KIND, BeaconContext, DealCertificate
from consensus.beacon.reconstruction import RollReconstruction
from consensus.beacon.state import BeaconState, SettledRoll
from consensus.crypto import shamir
from consensus.crypto.signing import Domain, SigningKey, parse_envelope, sign_envelope, verify
from consensus.encoding import decode_as, digest, encode
from consensus.protocol.messages import FrameType, frame
from consensus.protocol.validators import ValidatorIndex, Validators, bitmap
from consensus.vss.dealing import (
    BATCH,
    Dealing,
    HeldShares,
    ack_payload,
    decrypt_box,
    header_hash,
    verify_plaintext,
)
from consensus.vss.reveal import RevealPayload

CHAIN = digest("chain", b"bench")
CLOSE = digest("block", b"bench")
T = TypeVar("T")


def timed(action: Callable[[], T], runs: int) -> tuple[float, T]:
    """Call `action` repeatedly and return its median CPU milliseconds and its last result."""
    durations_ms = []
    result = action()
    for _ in range(runs):
        start = time.process_time()
        result = action()
        durations_ms.append((time.process_time() - start) * 1000)
    return statistics.median(durations_ms), result


class Members:
    """Keys, dealings and dealing certificates of a table whose members are all honest."""

    def __init__(self, n: int) -> None:
        """Create `n` members, each with one dealing that all members have acknowledged."""
        signers = [SigningKey(digest("signer", bytes((i,)))) for i in range(n)]
        self.n = n
        self.signers = sorted(signers, key=lambda signer: signer.public_key)
        self.validators = Validators(
            tuple(signer.public_key for signer in self.signers), digest("lead", b"")
        )
        self.box_secrets = [digest("box", bytes((i,))) for i in range(n)]
        self.box_keys = [
            X25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()
            for secret in self.box_secrets
        ]
        self.t = self.context().t
        self.dealings = [self.deal(dealer) for dealer in range(n)]
        self.items = [self.certify(dealing) for dealing in self.dealings]

    def context(self) -> BeaconContext:
        """Return a new beacon context with an empty verification cache."""
        return BeaconContext(CHAIN, 0, self.validators, verify)

    def deal(self, dealer: int, batch: int = 0) -> Dealing:
        """Create a dealing of member `dealer`. All but the first batch have `BATCH` secrets."""
        entropy = digest("entropy", bytes((dealer,)))
        return Dealing(CHAIN, 0, dealer, batch, t=self.t, n=self.n, entropy=entropy)

    def sign_deal(self, dealing: Dealing) -> bytes:
        """Return the header of `dealing`, signed by its dealer."""
        signer = self.signers[dealing.header.dealer]
        return sign_envelope(signer, Domain.DEAL, CHAIN, encode(dealing.header))

    def ack(self, dealing: Dealing, holder: int) -> bytes:
        """Return the signed acknowledgment of `dealing` by member `holder`."""
        payload = ack_payload(dealing.header)
        return sign_envelope(self.signers[holder], Domain.ACK, CHAIN, payload)

    def certify(self, dealing: Dealing) -> bytes:
        """Return an encoded certificate for `dealing` with acknowledgments from all members."""
        holders = range(self.n)
        acks = (parse_envelope(self.ack(dealing, j)).signature for j in holders)
        return encode(
            DealCertificate(
                CERTIFICATE_KIND,
                self.sign_deal(dealing),
                bitmap(holders, self.n),
                tuple(acks),
                bitmap((), self.n),
                b"",
            )
        )

    def hold(self, dealing: Dealing, holder: int) -> HeldShares:
        """Return the verified shares of `dealing` that belong to member `holder`."""
        held = verify_plaintext(
            CHAIN, dealing.header, holder, self.n, dealing.shares_for(holder).plaintext()
        )
        assert isinstance(held, HeldShares), held
        return held

    def state_with_pending_roll(self, context: BeaconContext) -> BeaconState:
        """Return a beacon state with all dealings certified and one roll awaiting reveals."""
        state = BeaconState.genesis(context)
        for item in self.items:
            assert state.add_certificate(item) is None
        state.close(1)
        state.bind(CLOSE)
        return state

    def start_roll(self, state: BeaconState, holder: int) -> RollReconstruction:
        """Return the reconstruction state of the pending roll at member `holder`."""
        [pending] = state.pending
        dealings = [state.dealing_at(secret_ref) for secret_ref in pending.positions]
        held = [
            self.hold(self.dealings[secret_ref.dealer], holder) for secret_ref in pending.positions
        ]
        return RollReconstruction(self.context(), pending, dealings, held)


def measure(n: int, runs: int) -> dict[str, object]:
    """Measure the bytes and CPU milliseconds per roll for `n` members."""
    members = Members(n)
    t = members.t
    context = members.context()
    state = members.state_with_pending_roll(context)
    dealers_per_roll = len(state.pending[0].positions)
    rolls = [members.start_roll(state, holder) for holder in range(n)]
    envelopes = [
        sign_envelope(members.signers[j], Domain.REVEAL, CHAIN, rolls[j].payload())
        for j in range(n)
    ]
    reveal_ms, _ = timed(
        lambda: sign_envelope(members.signers[0], Domain.REVEAL, CHAIN, rolls[0].payload()), runs
    )

    def reconstruct(first: int) -> RollReconstruction:
        """Reconstruct the roll at the last member from t - 1 reveals, starting at `first`."""
        roll = fresh.pop()
        roll.start()
        for j in range(first, first + t - 1):
            envelope = parse_envelope(envelopes[j])
            reveal = decode_as(envelope.payload, RevealPayload)
            assert roll.check(reveal) is None
            roll.add_reveal(ValidatorIndex(j), reveal, envelope)
        return roll

    fresh = [members.start_roll(state, n - 1) for _ in range(runs + 2)]
    open_ms, opened = timed(lambda: reconstruct(0), runs)
    item = opened.item
    assert item is not None, "t reveals must reconstruct the roll"
    other_item = reconstruct(min(1, n - t)).item
    assert other_item is not None, "any other t reveals must reconstruct it too"

    def settle(base_state: BeaconState, settle_item: bytes) -> SettledRoll:
        settled = base_state.fork().settle(settle_item)
        assert isinstance(settled, SettledRoll), settled
        return settled

    uncached_states = [members.state_with_pending_roll(members.context()) for _ in range(runs + 1)]
    verify_ms, _ = timed(lambda: settle(uncached_states.pop(), other_item), runs)
    settle(state, item)
    known_ms, _ = timed(lambda: settle(state, other_item), runs)
    holders = tuple(range(n - t, n))

    def make_matrix() -> object:
        shamir._matrix.cache_clear()  # noqa: SLF001  (measure the uncached cost)
        return shamir.recover(holders, [1] * t, n)

    matrix_ms, _ = timed(make_matrix, runs)
    return {
        "n": n,
        "t": t,
        "dealers_per_roll": dealers_per_roll,
        "bytes": traffic_bytes(members, dealers_per_roll, len(envelopes[0]), item),
        "ms": {
            "reveal": round(reveal_ms, 3),
            "open": round(open_ms, 3),
            "verify": round(verify_ms, 3),
            "verify_known": round(known_ms, 3),
            "matrix": round(matrix_ms, 3),
        }
        | dealing_ms(members, dealers_per_roll, runs),
    }


def traffic_bytes(
    members: Members, dealers_per_roll: int, reveal: int, item: bytes
) -> dict[str, object]:
    """Return the message sizes and the bytes that one node receives per roll."""
    n = members.n
    dealing = members.deal(0, batch=1)
    deal = members.sign_deal(dealing)
    message = dealing.encrypt_for(n - 1, members.box_keys[n - 1], deal)
    assert message is not None
    box = len(frame(FrameType.DEAL, message))
    ack = len(members.ack(dealing, 0)) + 1
    certificate = len(members.items[0])
    setup = ((n - 1) * (box + ack) + n * certificate) * dealers_per_roll // (n * BATCH)
    return {
        "reveal": reveal + 1,
        "receive_reveals": (n - 1) * (reveal + 1),
        "receive_setup": setup,
        "settle": len(item),
        "box": box,
        "certificate": certificate,
    }


def dealing_ms(members: Members, dealers_per_roll: int, runs: int) -> dict[str, float]:
    """Return one node's CPU milliseconds per roll for creating and verifying dealings."""
    n = members.n
    per_roll = dealers_per_roll / (n * BATCH)

    def encrypt_all() -> None:
        dealing = members.deal(0, batch=1)
        deal = members.sign_deal(dealing)
        for holder in range(1, n):
            dealing.encrypt_for(holder, members.box_keys[holder], deal)

    dealing = members.deal(0, batch=1)
    message = dealing.encrypt_for(n - 1, members.box_keys[n - 1], members.sign_deal(dealing))
    assert message is not None

    def hold() -> None:
        text = decrypt_box(
            message, header_hash(encode(dealing.header)), n - 1, members.box_secrets[n - 1]
        )
        assert text is not None
        assert isinstance(verify_plaintext(CHAIN, dealing.header, n - 1, n, text), HeldShares)

    def certify() -> None:
        assert not isinstance(members.context().check_certificate(members.items[0]), str)

    fewer_runs = max(3, runs // 10)
    return {
        "deal": round(timed(encrypt_all, fewer_runs)[0] * per_roll, 3),
        "hold": round(timed(hold, fewer_runs)[0] * n * per_roll, 3),
        "certificates": round(timed(certify, fewer_runs)[0] * n * per_roll, 3),
    }


def format_results(results: Sequence[dict[str, object]]) -> str:
    """Format the results as text, with one paragraph per table size."""
    return "\n\n".join(
        "\n".join(f"{name}: {value}" for name, value in result.items()) for result in results
    )


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(description="Measure the cost of one dice roll.")
    parser.add_argument("--members", type=int, nargs="+", default=[4, 16, 64], metavar="N")
    parser.add_argument("--runs", type=int, default=30, help="repetitions (default: 30)")
    parser.add_argument("--json", action="store_true", help="print one JSON array")
    arguments = parser.parse_args()
    results = [measure(n, arguments.runs) for n in arguments.members]
    print(json.dumps(results, indent=2) if arguments.json else format_results(results))


if __name__ == "__main__":
    print_interpreter()
    main()
