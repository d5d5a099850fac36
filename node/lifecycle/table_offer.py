"""The message with which a node offers a seat at its table over a group link (PROTOCOL 14.5)."""

from typing import Annotated

import msgspec

from consensus.encoding import DecodeError, Record, Uint, decode_as, encode
from node.game.options import Bit
from node.network.frames import ServiceFrame
from node.replica.genesis import ADDRESSES_MAX, MEMBERS_MAX, AddressText, Text
from node.replica.names import validate_name
from node.storage.table_file import validate_addresses
from node.views.wording import join_names

OFFER_BYTES_MAX = 4096


class TableOffer(Record, frozen=True):
    """An offer to join the table whose chain id the sender named in the link's handshake.

    Attributes:
        names: The nicknames of the players whose computers are at that table now.
        house: The nickname of the table's only validator, or "" if it has several.
        stack: The recipient's opening stack, according to the sender's results.
        is_open: 0 if the table is locked or closed, and would refuse the recipient.
        addresses: The addresses at which the sender accepts the join request.
    """

    names: Annotated[tuple[Text, ...], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]
    house: Annotated[str, msgspec.Meta(max_length=96)]
    stack: Uint
    is_open: Bit
    addresses: Annotated[
        tuple[AddressText, ...], msgspec.Meta(min_length=1, max_length=ADDRESSES_MAX)
    ]


def offer_frame(offer: TableOffer | None) -> bytes:
    """Return the frame that makes an offer, or that withdraws it."""
    return bytes((ServiceFrame.TABLE_OFFER,)) + (b"" if offer is None else encode(offer))


def parse_offer(frame: bytes) -> TableOffer | None:
    """Decode the result of `offer_frame`. Raises `DecodeError` if it is invalid."""
    if len(frame) == 1:
        return None
    if len(frame) > OFFER_BYTES_MAX:
        raise DecodeError(f"the offer has {len(frame)} bytes; the limit is {OFFER_BYTES_MAX}")
    offer = decode_as(frame[1:], TableOffer)
    for name in (*offer.names, offer.house or offer.names[0]):
        if problem := validate_name("nickname", name) or validate_addresses(offer.addresses):
            raise DecodeError(problem)
    return offer


def offer_text(offer: TableOffer) -> str:
    """Return the sentences that tell the recipient about an offer."""
    names = join_names(offer.names)
    if not offer.is_open:
        return f"{names} continued without you, but that table admits nobody now."
    text = (
        f"{names} continued without you. Type `continue` to rejoin with your stack of "
        f"{offer.stack:,}."
    )
    if offer.house:
        text += f" Only {offer.house}'s computer votes there, so {offer.house} is the house."
    return text
