"""Address announcements: signatures, rate limits and persistence (PROTOCOL 14)."""

from pathlib import Path

import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import encode
from consensus.protocol.messages import FrameType
from node.network.address_book import (
    ANNOUNCEMENT_BURST,
    ANNOUNCEMENT_BYTES_MAX,
    ANNOUNCEMENT_INTERVAL_SECONDS,
    AddressEntry,
    PeerAddrs,
    genesis_entries,
    load_address_book,
)
from node.replica.genesis import ADDRESSES_MAX
from node.storage.keystore import Keys
from tests.node.network.address_books import (
    ANNOUNCER,
    KEYS,
    NEW_ADDRESSES,
    TABLE,
    make_announcement,
    make_book,
)


def test_address_announcement_replaces_addresses_from_table_file() -> None:
    book = make_book()
    assert book.addresses_of(ANNOUNCER) == ("127.0.0.1:7002",)
    assert book.announcements() == []
    assert book.receive_announcement(make_announcement(), now=0.0) == ANNOUNCER
    assert book.addresses_of(ANNOUNCER) == NEW_ADDRESSES
    assert book.announcements() == [bytes((FrameType.PEER_ADDRS,)) + make_announcement()]


def test_address_is_false_only_if_it_was_reported_and_the_announcement_omits_it() -> None:
    book, (reported,), invited = make_book(), TABLE.addresses[1], "192.0.2.9:7100"
    assert not book.is_false_address(ANNOUNCER, reported)
    book.prefer_addresses(ANNOUNCER, (invited,))
    book.receive_announcement(make_announcement(addresses=(reported,)), now=0.0)
    assert not book.is_false_address(ANNOUNCER, reported)
    book.receive_announcement(make_announcement(issued_ms=6), now=0.0)
    assert book.is_false_address(ANNOUNCER, reported)
    # A node with a public address does not announce the one that its invites on the LAN have.
    assert not book.is_false_address(ANNOUNCER, invited)


def test_unsigned_addresses_are_stored_only_for_members_without_an_entry() -> None:
    book, newcomer = make_book(), Keys(b"n" * 32)
    book.receive_announcement(make_announcement(), now=0.0)
    book.add_unsigned(ANNOUNCER, ("192.0.2.8:7100",))
    assert book.addresses_of(ANNOUNCER) == NEW_ADDRESSES
    book.add_unsigned(newcomer.identity.public_key, ("192.0.2.8:7100",))
    assert book.addresses_of(newcomer.identity.public_key) == ("192.0.2.8:7100",)


def test_unverified_member_number_is_dropped_when_the_chain_assigns_a_different_one() -> None:
    """If a member had two slots, the two links to it would replace each other indefinitely."""
    book = make_book()
    hints = [(bytes([i]) * 32, f"player {i}") for i in range(3, 7)]
    genesis_members = book.members
    book.set_members([*genesis_members, *hints])
    book.set_members([*genesis_members, hints[2]])
    assert book.members == (*genesis_members, hints[2], hints[1], hints[3])


def test_duplicate_and_older_address_announcements_are_ignored() -> None:
    book = make_book()
    assert book.receive_announcement(make_announcement(issued_ms=5), now=0.0) == ANNOUNCER
    for issued_ms in (5, 4):
        assert book.receive_announcement(make_announcement(issued_ms=issued_ms), now=100.0) is None
    assert book.receive_announcement(make_announcement(issued_ms=6), now=100.0) == ANNOUNCER


def test_address_announcements_over_the_rate_limit_are_delayed() -> None:
    book = make_book()
    for issued_ms in range(ANNOUNCEMENT_BURST):
        assert (
            book.receive_announcement(make_announcement(issued_ms=issued_ms), now=0.0) == ANNOUNCER
        )
    assert (
        book.receive_announcement(
            make_announcement(issued_ms=9), now=ANNOUNCEMENT_INTERVAL_SECONDS / 2
        )
        is None
    )
    assert not book.accept_delayed(ANNOUNCEMENT_INTERVAL_SECONDS / 2)
    forwarded = book.accept_delayed(ANNOUNCEMENT_INTERVAL_SECONDS)
    assert forwarded[ANNOUNCER][1:] == make_announcement(issued_ms=9)
    assert (
        book.receive_announcement(
            make_announcement(issued_ms=10), now=ANNOUNCEMENT_INTERVAL_SECONDS
        )
        is None
    )


def test_address_announcement_from_unknown_member_is_ignored_without_a_fault() -> None:
    non_member = Keys(b"s" * 32)
    book = make_book()
    before = book.entries()
    assert book.receive_announcement(make_announcement(non_member), now=0.0) is None
    assert book.entries() == before


def test_address_announcement_with_any_flipped_bit_is_not_accepted() -> None:
    book, valid = make_book(), make_announcement()
    for bit in range(8 * len(valid)):
        corrupted = bytearray(valid)
        corrupted[bit // 8] ^= 1 << bit % 8
        assert book.receive_announcement(bytes(corrupted), now=0.0) != ANNOUNCER
    assert book.addresses_of(ANNOUNCER) == ("127.0.0.1:7002",)


@pytest.mark.parametrize(
    ("body", "expected_error"),
    [
        (b"\x00", "malformed address announcement"),
        (make_announcement(chain_id=bytes(32)), "signature does not verify"),
        (
            make_announcement(addresses=["[fe80::1%\x1b[2J]:7100"]),
            "no IPv6 address in its brackets",
        ),
        (make_announcement(addresses=["[fe80::1%\0]:7100"]), "no IPv6 address in its brackets"),
        (make_announcement(addresses=["192.0.2.7:00000000099999"]), "a port of 0 to 65535"),
    ],
)
def test_invalid_address_announcement_returns_an_error_message(
    body: bytes, expected_error: str
) -> None:
    assert expected_error in str(make_book().receive_announcement(body, now=0.0))


def test_guest_server_address_is_announced_and_withdrawn_after_a_restart(tmp_path: Path) -> None:
    local_book, remote_book = make_book(tmp_path / "peers.bin"), make_book()
    addresses, guest_address = ("127.0.0.1:7002",), "192.0.2.7:7777"
    local_book.guest_address = guest_address
    frame = local_book.update_own_addresses(KEYS[1].identity, addresses, now_ms=5)
    assert local_book.update_own_addresses(KEYS[1].identity, addresses, now_ms=6) == b""
    assert remote_book.receive_announcement(frame[1:], now=0.0) == ANNOUNCER
    assert (
        remote_book.guest_address_of(ANNOUNCER)
        == local_book.guest_address_of(ANNOUNCER)
        == guest_address
    )
    reloaded = load_address_book(tmp_path / "peers.bin", TABLE)
    assert reloaded.guest_address_of(ANNOUNCER) == guest_address
    assert (
        remote_book.receive_announcement(
            reloaded.update_own_addresses(KEYS[1].identity, addresses, now_ms=7)[1:], now=0.0
        )
        == ANNOUNCER
    )
    assert remote_book.guest_address_of(ANNOUNCER) == reloaded.guest_address_of(ANNOUNCER) == ""


@pytest.mark.parametrize(
    "guest_address",
    ["192.0.2.7", "192.0.2.7:0", "192.0.2.7:65536", "192.0.2.7:07", "192.0.2.07:7", "a.test:7777",
     "1.2.3.4:7 http://a", " 1.2.3.4:7", "fd00::1:7", "[fd00::01]:7", "[1.2.3.4]:7",
     "[fe80::1%a b;]:7", "[::ffff:102:304]:7", "[::ffff:1.2.3.4]:7"],
)  # fmt: skip
def test_announced_guest_server_address_must_be_canonical_ip_and_port(guest_address: str) -> None:
    """Any other form could be used to direct a guest's browser to an unintended site."""
    assert "invalid guest server address" in str(
        make_book().receive_announcement(make_announcement(guest_address=guest_address), now=0.0)
    )


def test_largest_possible_address_announcement_fits_the_size_limit() -> None:
    longest = tuple(f"{'a' * 64}:{60_000 + i}" for i in range(8))
    payload = encode(PeerAddrs(2**63 - 1, longest, "255.255.255.255:65535"))
    body = sign_envelope(KEYS[0].identity, Domain.PEER_ADDRS, TABLE.chain_id, payload)
    assert len(body) <= ANNOUNCEMENT_BYTES_MAX
    assert make_book().receive_announcement(body, now=0.0) == KEYS[0].identity.public_key


def test_node_announces_only_address_changes_and_with_increasing_timestamps() -> None:
    book = make_book()
    book.announce(KEYS[0].identity, NEW_ADDRESSES, now_ms=50)
    first = book.announcements()
    book.announce(KEYS[0].identity, NEW_ADDRESSES, now_ms=60)
    assert book.announcements() == first
    book.announce(KEYS[0].identity, ("127.0.0.1:7001",), now_ms=10)  # The clock was set back.
    (second,) = book.announcements()
    assert make_book().receive_announcement(second[1:], now=0.0) == KEYS[0].identity.public_key
    other = make_book()
    assert other.receive_announcement(first[0][1:], now=0.0)
    assert other.receive_announcement(second[1:], now=100.0)


def test_address_change_is_announced_once_and_lists_old_addresses_after_new_ones() -> None:
    book, signer = make_book(), KEYS[1].identity
    assert book.update_own_addresses(signer, ("127.0.0.1:7002",), now_ms=5) == b""
    frame = book.update_own_addresses(signer, NEW_ADDRESSES, now_ms=5)
    assert book.addresses_of(ANNOUNCER) == (*NEW_ADDRESSES, "127.0.0.1:7002")
    assert book.update_own_addresses(signer, NEW_ADDRESSES, now_ms=6) == b""
    other = make_book()
    assert other.receive_announcement(frame[1:], now=0.0) == ANNOUNCER
    assert other.addresses_of(ANNOUNCER) == book.addresses_of(ANNOUNCER)
    # The member returns to its previous address.
    book.update_own_addresses(signer, ("127.0.0.1:7002",), now_ms=6)
    assert book.addresses_of(ANNOUNCER) == ("127.0.0.1:7002", *NEW_ADDRESSES)
    for port in range(7010, 7030):
        book.update_own_addresses(signer, (f"192.0.2.7:{port}",), now_ms=7)
    assert book.addresses_of(ANNOUNCER)[0] == "192.0.2.7:7029"
    assert len(book.addresses_of(ANNOUNCER)) == ADDRESSES_MAX


def test_address_book_is_reloaded_after_restart_and_rebuilt_if_damaged(tmp_path: Path) -> None:
    path = tmp_path / "peers.bin"
    original = load_address_book(path, TABLE)
    assert original.entries() == genesis_entries(TABLE)
    original.receive_announcement(make_announcement(), now=0.0)
    newcomer = (Keys(b"n" * 32).identity.public_key, "newcomer")
    original.set_members([*original.members, newcomer])
    original.add_unsigned(newcomer[0], NEW_ADDRESSES)
    reloaded = load_address_book(path, TABLE)
    assert reloaded.entries() == original.entries()
    assert reloaded.entries()[3] == AddressEntry(*newcomer, NEW_ADDRESSES)
    assert reloaded.has_announced(ANNOUNCER)
    assert not reloaded.has_announced(newcomer[0])
    path.write_bytes(path.read_bytes()[:-1])
    assert load_address_book(path, TABLE).entries() == genesis_entries(TABLE)


def test_unverified_member_numbers_are_kept_until_the_chain_assigns_those_numbers() -> None:
    hints = [(f"{i}".encode() * 32, f"hint {i}") for i in (3, 4)]
    book = make_book()
    genesis_members = book.members
    book.set_members([*genesis_members, *hints])
    book.set_members(genesis_members)
    assert book.members[3:] == tuple(hints)
    book.set_members([*genesis_members, (b"x" * 32, "other")])
    assert book.members[3:] == ((b"x" * 32, "other"), hints[1])


def test_oversized_announcement_is_not_decoded_and_a_stranger_has_announced_nothing() -> None:
    book, body = make_book(), bytes(ANNOUNCEMENT_BYTES_MAX + 1)
    assert str(len(body)) in str(book.receive_announcement(body, now=0.0))
    assert not book.has_announced(bytes(32))


@pytest.mark.parametrize("restarts", [False, True])
def test_invite_does_not_make_old_announcements_new(tmp_path: Path, restarts: bool) -> None:
    book, invited = make_book(tmp_path / "peers.bin"), ("192.0.2.9:7100",)
    book.receive_announcement(make_announcement(), now=0.0)
    book.prefer_addresses(ANNOUNCER, invited)
    if restarts:
        book = load_address_book(tmp_path / "peers.bin", TABLE)
    for issued_ms in range(ANNOUNCEMENT_BURST):
        assert book.receive_announcement(make_announcement(issued_ms=issued_ms), now=0.0) is None
    assert book.addresses_of(ANNOUNCER) == (*invited, *NEW_ADDRESSES)
    assert not book.has_announced(ANNOUNCER)
    for outcome in (ANNOUNCER, None):
        assert book.receive_announcement(make_announcement(), now=0.0) == outcome
    assert (book.addresses_of(ANNOUNCER), book.has_announced(ANNOUNCER)) == (NEW_ADDRESSES, True)
