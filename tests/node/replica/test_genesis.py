"""Validation of key files, table descriptors, invites and table files."""

from pathlib import Path

import msgspec
import pytest

from consensus.crypto.signing import Domain, key_id, parse_envelope, sign_envelope, verify
from consensus.encoding import DecodeError, decode_as, encode
from netsim.cluster.genesis import build_signed_table, member_keys
from node.errors import OperatorError
from node.game.params import (
    BARRED_MAX,
    CHIPS_MAX,
    RULES_BYTES_MAX,
    GameParams,
    encode_params,
)
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.network.invite import INVITE_PREFIX, Invite, format_invite, parse_invite
from node.replica.genesis import (
    Descriptor,
    Join,
    MemberKeys,
    ParamsBytes,
    build_descriptor,
    lobby_id_of,
    validate_descriptor,
)
from node.replica.key_binding import prove_key
from node.replica.membership import genesis_members, verify_join_request
from node.storage.keystore import create_keys, load_keys
from node.storage.table_file import (
    Accept,
    OtherVersionError,
    Table,
    is_accepted_by,
    load_table,
    member_of,
    rules_of,
    save_table,
    sign_accept,
    sign_join,
)
from node.system import is_private

KEYS = member_keys(bytes([i]) * 32 for i in range(3))
MEMBERS = [member_of(keys, f"player {i}") for i, keys in enumerate(KEYS)]
INVITE = format_invite(
    Invite(bytes(16), KEYS[0].identity.public_key, bytes(16), ("127.0.0.1:7000",))
)


def signed_table() -> Table:
    return build_signed_table(KEYS, b"params", addresses=[("127.0.0.1:7000",)] * 3)


def descriptor_error(*members: MemberKeys) -> str:
    """Return the validation error of a descriptor with these members, or "" if it is valid."""
    return validate_descriptor(build_descriptor("t", bytes(16), members, b"")) or ""


@pytest.mark.slow
@pytest.mark.parametrize("passphrase", ["", "correct horse"])
def test_key_file_is_private_and_loads_the_keys_that_were_saved(
    tmp_path: Path, passphrase: str
) -> None:
    created = create_keys(tmp_path / "identity.key", passphrase)
    assert is_private(tmp_path / "identity.key")
    assert load_keys(tmp_path / "identity.key", passphrase).master == created.master


@pytest.mark.slow
def test_key_file_overwrite_bad_passphrase_and_damage_are_errors(
    tmp_path: Path,
) -> None:
    path = tmp_path / "identity.key"
    create_keys(path, "right")
    with pytest.raises(OperatorError, match="already exists"):
        create_keys(path)
    with pytest.raises(OperatorError, match="wrong passphrase"):
        load_keys(path, "wrong")
    with pytest.raises(OperatorError, match="needs a passphrase"):
        load_keys(path)
    data = path.read_bytes()
    path.write_bytes(data[:-1] + bytes((data[-1] ^ 1,)))
    with pytest.raises(OperatorError, match="damaged"):
        load_keys(path, "right")


@pytest.mark.posix("file modes")
def test_key_file_is_created_with_mode_0600_and_gets_it_back(tmp_path: Path) -> None:
    path = tmp_path / "identity.key"
    create_keys(path)
    assert path.stat().st_mode & 0o777 == 0o600
    path.chmod(0o640)
    load_keys(path)
    assert path.stat().st_mode & 0o777 == 0o600


def test_table_file_round_trips_and_a_damaged_one_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "table.cbor"
    save_table(path, signed_table())
    assert load_table(path) == signed_table()
    data = path.read_bytes()
    path.write_bytes(data[:50] + bytes((data[50] ^ 1,)) + data[51:])
    with pytest.raises(OperatorError, match="damaged"):
        load_table(path)


def test_table_signature_from_another_member_or_for_another_table_is_rejected() -> None:
    valid = signed_table()
    swapped = Table(valid.descriptor, (valid.accepts[1], *valid.accepts[1:]), valid.addresses)
    assert valid.validate() is None
    assert "has an invalid signature" in (swapped.validate() or "")
    other = build_descriptor("saturday", bytes(16), MEMBERS, b"params")
    assert not is_accepted_by(valid.descriptor.members[0], other, valid.accepts[0])


def test_acceptance_with_another_payload_is_rejected() -> None:
    table = signed_table()
    envelope = sign_envelope(
        KEYS[0].identity,
        Domain.ACCEPT,
        table.chain_id,
        encode(
            Accept(bytes(32), prove_key(KEYS[0].consensus, MEMBERS[0].identity, table.chain_id))
        ),
    )
    assert not is_accepted_by(MEMBERS[0], table.descriptor, envelope)


def test_acceptance_with_the_right_payload_needs_the_members_own_signature() -> None:
    table = signed_table()
    payload = parse_envelope(sign_accept(KEYS[0], table.descriptor)).payload
    for signer in KEYS[:2]:
        envelope = sign_envelope(signer.identity, Domain.ACCEPT, table.chain_id, payload)
        assert is_accepted_by(MEMBERS[0], table.descriptor, envelope) == (signer is KEYS[0])


def test_start_file_must_have_the_hash_in_the_descriptor(tmp_path: Path) -> None:
    descriptor = msgspec.structs.replace(signed_table().descriptor, start=bytes(32))
    save_table(path := tmp_path / "table.cbor", Table(descriptor, (), (), b"another start"))
    with pytest.raises(OperatorError, match="belongs to another table"):
        load_table(path)


def test_invalid_table_is_rejected_in_a_file_with_a_valid_checksum(tmp_path: Path) -> None:
    valid, path = build_signed_table(KEYS[:1], b"params"), tmp_path / "table.cbor"

    def signed_with(**changes: object) -> Table:
        descriptor = msgspec.structs.replace(valid.descriptor, **changes)
        return Table(descriptor, (sign_accept(KEYS[0], descriptor),), valid.addresses)

    for table, match in (
        (Table(valid.descriptor, (), valid.addresses), "0 acceptances for 1 members"),
        (Table(valid.descriptor, valid.accepts, ()), "acceptances for 1 members"),
        (signed_with(name="two\nlines"), "invalid table: table name"),
        (signed_with(people=("two\nlines",)), "invalid table: nickname"),
        (signed_with(continues=b"short"), "the id of the continued game has 5 bytes"),
    ):
        save_table(path, table)
        with pytest.raises(OperatorError, match=match):
            load_table(path)
    save_table(path, signed_with(version=NEWEST_RULES + 1))
    with pytest.raises(OtherVersionError, match="update BitCraps"):
        load_table(path)


def test_table_with_unknown_house_rules_is_an_error() -> None:
    with pytest.raises(OperatorError, match="invalid house rules"):
        rules_of(build_signed_table(KEYS[:1], encode_params(GameParams(rules=b"\xff"))))


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"nickname": "two\nlines"}, "nickname"),
        ({"dealing_key": MEMBERS[0].dealing_key}, "two keys at the table are identical"),
        ({"consensus_key": MEMBERS[0].identity}, "two keys at the table are identical"),
    ],
)
def test_founder_with_an_invalid_name_or_another_founders_key_is_rejected(
    changes: dict[str, object], error: str
) -> None:
    assert error in descriptor_error(MEMBERS[0], msgspec.structs.replace(MEMBERS[1], **changes))


def test_continued_game_without_a_start_is_rejected() -> None:
    error = validate_descriptor(build_descriptor("t", bytes(16), MEMBERS, b"", continues=bytes(32)))
    assert error == "a table has an origin and a start exactly if it continues a game"


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"addresses": ()}, "neither an address nor a relay"),
        ({"rendezvous": bytes(16)}, "its relays and their secret do not match"),
        ({"addresses": ("nowhere",)}, "is not host:port"),
        ({"host": bytes(32)}, "its host key is not a valid public key"),
    ],
)
def test_invite_with_a_valid_checksum_and_an_invalid_field_is_rejected(
    changes: dict[str, object], error: str
) -> None:
    with pytest.raises(OperatorError, match=error):
        parse_invite(format_invite(msgspec.structs.replace(parse_invite(INVITE), **changes)))


@pytest.mark.parametrize(
    ("version", "advice"),
    [
        (KNOWN_RULES[0] - 1, "ask the host to update BitCraps, and to send you a new invite"),
        (NEWEST_RULES + 1, "you need to update BitCraps"),
    ],
)
def test_invite_for_other_rules_says_who_must_update(version: int, advice: str) -> None:
    with pytest.raises(OperatorError, match=advice):
        parse_invite(INVITE.replace(INVITE_PREFIX, f"bitcraps{version}:"))


def test_link_for_phones_is_recognized_as_no_invite() -> None:
    with pytest.raises(OperatorError, match="this link is for phones"):
        parse_invite("http://192.0.2.7:7777/#invite=00")


def test_table_descriptor_with_duplicate_unsorted_or_badly_named_members_is_rejected() -> None:
    same_nickname = member_of(KEYS[1], "Player 0")
    assert "nickname" in descriptor_error(MEMBERS[0], same_nickname)
    assert "are identical" in descriptor_error(MEMBERS[0], member_of(KEYS[0], "other"))
    descriptor = signed_table().descriptor
    unsorted = msgspec.structs.replace(descriptor, members=descriptor.members[::-1])
    assert "not sorted" in (validate_descriptor(unsorted) or "")
    for name in ("", " x", "a\x1b[2J", "x" * 25):
        with pytest.raises(OperatorError):
            member_of(KEYS[0], name)


@pytest.mark.parametrize("field", ["identity", "consensus_key"])
def test_member_key_with_a_low_order_component_is_rejected(field: str) -> None:
    # Signatures by this key verify here (see the signing test vectors), but other verifiers may
    # reject them.
    mixed_order_key = bytes.fromhex(
        "cdb267ce40c5cd45306fa5d2f29731459387dbf9eb933b7bd5aed9a765b88d4d"
    )
    member = msgspec.structs.replace(MEMBERS[1], **{field: mixed_order_key})
    assert "has an invalid Ed25519 key" in descriptor_error(MEMBERS[0], member)


def test_flipping_any_bit_of_the_table_descriptor_invalidates_a_members_signature() -> None:
    valid = signed_table()
    data = encode(valid.descriptor)
    for bit in range(8 * len(data)):
        altered = bytearray(data)
        altered[bit // 8] ^= 1 << bit % 8
        try:
            descriptor = decode_as(bytes(altered), Descriptor)
        except DecodeError:
            continue
        assert not is_accepted_by(valid.descriptor.members[0], descriptor, valid.accepts[0])


def test_join_request_is_valid_only_for_the_lobby_it_was_signed_for() -> None:
    lobby_id = lobby_id_of(bytes(16))
    envelope = sign_join(KEYS[0], lobby_id, Join(MEMBERS[0]))
    assert verify_join_request(envelope, lobby_id, verify) is not None
    for other in (lobby_id_of(bytes([1]) * 16), signed_table().chain_id):
        assert verify_join_request(envelope, other, verify) is None


@pytest.mark.parametrize(
    "template",
    [
        "<{}>",
        '"{}"',
        "\u201e{}\u201c",
        "`{}`",
        "Join: {}.",
        "{}, says Anna",
        "(see {})",
        "{}\n\n{}",
        "{:.90} \u2026 no, all of it: {}",
        "\ufeff{}\u200b",
    ],
)
def test_invite_is_extracted_from_surrounding_text_quotes_and_line_breaks(template: str) -> None:
    mixed_case = INVITE.replace("bitcraps", "BitCraps")
    for invite in (INVITE, mixed_case, f" {INVITE[:50]}\n{INVITE[50:]}\n"):
        text = template.format(invite, invite)
        for quoted in (text, "> " + text.replace("\n", "\n> "), ">> " + text.replace("\n", "\n>>")):
            assert format_invite(parse_invite(quoted)) == INVITE


def test_missing_damaged_truncated_or_ambiguous_invite_gives_a_specific_error() -> None:
    with pytest.raises(OperatorError, match="is not an invite: paste the host's whole link"):
        parse_invite("hello")
    other = format_invite(msgspec.structs.replace(parse_invite(INVITE), secret=bytes([1]) * 16))
    with pytest.raises(OperatorError, match="contains 2 different invites"):
        parse_invite(f"{INVITE} or {other}")
    with pytest.raises(OperatorError, match="cut off"):
        parse_invite(INVITE[:40] + "!" + INVITE[41:])
    for garbage in ("hellohello", "AAAA", "AAAAA", "_" * 300, "A" * 300):
        with pytest.raises(OperatorError, match="is damaged: copy the whole link again"):
            parse_invite(INVITE_PREFIX + garbage)
    for end in range(len(INVITE_PREFIX), len(INVITE)):
        with pytest.raises(OperatorError, match="cut off"):
            parse_invite(INVITE[:end])
    for index in range(len(INVITE_PREFIX), len(INVITE)):
        with pytest.raises(OperatorError):
            parse_invite(
                INVITE[:index] + ("A" if INVITE[index] != "A" else "B") + INVITE[index + 1 :]
            )


@pytest.mark.parametrize("validators", [(0, 0), (1, 0), (0, 3), (2, 4)])
def test_table_descriptor_with_duplicate_unsorted_or_unknown_validator_slots_is_rejected(
    validators: tuple[int, ...],
) -> None:
    valid = build_descriptor("t", bytes(16), MEMBERS, b"")
    invalid = msgspec.structs.replace(valid, validators=validators)
    assert (
        validate_descriptor(invalid)
        == "the validators must be distinct member slots in ascending order"
    )


def test_first_members_to_join_become_the_genesis_validators() -> None:
    for validator_count in (1, 2, 3):
        descriptor = build_descriptor("t", bytes(16), MEMBERS, b"", validator_count)
        assert validate_descriptor(descriptor) is None
        validator_names = {descriptor.members[slot].nickname for slot in descriptor.validators}
        assert validator_names == {f"player {i}" for i in range(validator_count)}
        keys = Table(descriptor, (), ()).validators().keys
        assert set(keys) == {member.consensus_key for member in MEMBERS[:validator_count]}


def test_descriptor_with_a_barred_founder_is_rejected() -> None:
    params = encode_params(GameParams(barred=(key_id(MEMBERS[2].identity),)))
    assert validate_descriptor(build_descriptor("t", bytes(16), MEMBERS[:2], params)) is None
    invalid = build_descriptor("t", bytes(16), MEMBERS, params)
    assert validate_descriptor(invalid) == "player 2 is barred from the table"


@pytest.mark.parametrize("count", [0, 2, 4])
def test_descriptor_without_one_nonce_for_each_founder_is_rejected(count: int) -> None:
    invalid = msgspec.structs.replace(signed_table().descriptor, nonces=(bytes(16),) * count)
    assert validate_descriptor(invalid) == f"{count} nonces for 3 members"


def test_descriptor_gives_the_buy_in_to_members_without_a_stack_and_limits_the_total() -> None:
    def build(stack: int) -> Descriptor:
        params = encode_params(GameParams(buy_in=50, bank=100))
        return build_descriptor(
            "t", bytes(16), MEMBERS[:2], params, stacks={MEMBERS[1].identity: stack}
        )

    stacks = {member.nickname: member.opening_stack for member in genesis_members(build(7))}
    assert stacks == {"player 0": 50, "player 1": 7}
    assert validate_descriptor(build(CHIPS_MAX - 150)) is None
    assert "chips in total" in (validate_descriptor(build(CHIPS_MAX - 149)) or "")


def test_founder_cannot_use_the_consensus_key_of_an_absent_player() -> None:
    for owner, is_valid in ((MEMBERS[0], True), (MEMBERS[1], False)):
        founder = msgspec.structs.replace(MEMBERS[0], consensus_key=owner.consensus_key)
        descriptor = build_descriptor("friday", bytes(16), [founder], b"")
        assert is_accepted_by(founder, descriptor, sign_accept(KEYS[0], descriptor)) == is_valid


def test_descriptor_has_room_for_the_largest_parameters() -> None:
    params = GameParams(
        rules=bytes(RULES_BYTES_MAX),
        barred=(bytes(8),) * BARRED_MAX,
    )
    assert decode_as(msgspec.convert(encode_params(params), ParamsBytes), GameParams) == params
