"""The same dealing keys are used at several tables (PROTOCOL 3)."""

from consensus.vss.keys import BoxKey

DEALER, HOLDER = BoxKey(b"d" * 32), BoxKey(b"h" * 32)
CHAINS = bytes(32), bytes(31) + b"\1"


def test_dealings_of_the_same_keys_at_two_tables_are_independent_and_not_interchangeable() -> None:
    box_keys = DEALER.public_key, HOLDER.public_key
    first, second = (DEALER.deal(chain_id, 0, 0, 0, 2, box_keys) for chain_id in CHAINS)
    assert not {*first.shares_for(1).shares} & {*second.shares_for(1).shares}
    message, other = (dealing.encrypt_for(1, HOLDER.public_key, b"") for dealing in (first, second))
    assert message is not None
    assert other is not None
    assert message.ephemeral != other.ephemeral
    assert not isinstance(HOLDER.decrypt_shares(message, CHAINS[0], first.header, 1, 2), str)
    # A dealer at the second table must not get a holder to accept, and later reveal, these shares.
    for header in (first.header, second.header):
        assert isinstance(HOLDER.decrypt_shares(message, CHAINS[1], header, 1, 2), str)
