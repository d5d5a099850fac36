"""Let phones start a game at a computer that serves only as their table (PROTOCOL 15.4).

Once enough phones have tapped, the node clicks Start or Play again for its owner. An unattended
server also clicks at the end of a countdown (PROTOCOL 15.8).
"""

import math
from collections.abc import Collection, Sequence
from itertools import islice

import msgspec

from consensus.encoding import digest
from node.errors import ErrorCode, OperatorError
from node.group.roster import Entry
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.storage.keystore import verify_link_signature
from node.texts import Text
from node.views.lobby import PhoneStart

RECONNECT_MS = 5_000
"""How long a phone still counts as connected after its socket has gone, so that it can reload."""
PODIUM_MS = 12_000
"""The least time from the end of a match to the next. Pages take 5 s of it to reveal the winner."""
COUNTDOWN_MS = 15_000
"""How long an unattended server waits for further players once somebody wants to play."""
PODIUM_COUNTDOWN_MS = 30_000
"""How long an unattended server shows a podium to its players before their next match."""


class Occasion(msgspec.Struct, frozen=True, kw_only=True):
    """A lobby or a podium at which phones could start the next table.

    Attributes:
        phones: Those that would play without a further approval, in order of arrival.
        is_podium: False in a lobby.
        is_automatic: The server is unattended, and counts down as soon as anybody taps.
        is_wanted: A connected one of `phones` wants to play even if it has not tapped.
        due_in_ms: The time after which other nodes of the cluster want the table, or None.
    """

    phones: Sequence[Entry]
    is_podium: bool
    is_automatic: bool = False
    is_wanted: bool = False
    due_in_ms: int | None = None


def tap_digest(start_id: str) -> bytes:
    """Return what a phone signs to tap the button of the `PhoneStart` with this id."""
    return digest("start-tap", start_id.encode())


class StartVote:
    """Collects the phones' taps for as long as one `Occasion` lasts, and says when to click.

    Only `observe` does work for each phone, so a tap costs the same in a hall as at a party.
    """

    def __init__(self, nonce: bytes, occasion: Occasion, now_ms: int) -> None:
        """Start with no taps. `nonce` is random, so that a tap counts at no other occasion."""
        self._id, self._occasion, self._since_ms = nonce.hex(), occasion, now_ms
        self._seen_ms: dict[bytes, int] = {}  # For the phones that count as connected.
        self._phones: set[bytes] = set()  # The keys of the occasion's phones.
        self._tapped: set[bytes] = set()
        # The phones that decide: all that are connected, but in a lobby only the first.
        self._voters: dict[bytes, str] = {}  # Their names by key.
        self._counted: dict[bytes, str] = {}  # Those of them that have tapped.
        self._now_ms = now_ms
        self._due_ms: int | None = None  # The end of the countdown, which nothing cancels.

    def observe(self, occasion: Occasion, connected: Collection[bytes], now_ms: int) -> None:
        """Note who is there. `connected` has the identity keys of the phones with a live socket."""
        keys = self._phones = {phone.identity for phone in occasion.phones}
        seen_ms = self._seen_ms | dict.fromkeys(connected, now_ms)
        self._seen_ms = {
            key: ms for key, ms in seen_ms.items() if key in keys and now_ms < ms + RECONNECT_MS
        }
        self._occasion, self._now_ms = occasion, now_ms
        self._tapped &= keys
        present = [phone for phone in occasion.phones if phone.identity in self._seen_ms]
        voters = present if occasion.is_podium else present[:1]
        self._voters = {phone.identity: phone.name for phone in voters}
        self._counted = {key: name for key, name in self._voters.items() if key in self._tapped}
        if occasion.is_automatic and occasion.is_wanted and self._seen_ms:
            earliest_ms = self._since_ms + PODIUM_COUNTDOWN_MS if occasion.is_podium else 0
            self._count_down(max(earliest_ms, now_ms + COUNTDOWN_MS))
        if occasion.due_in_ms is not None:
            self._count_down(now_ms + occasion.due_in_ms)

    def _count_down(self, due_ms: int) -> bool:
        """Start or shorten the countdown. Return False if it already ends at least as soon."""
        if self._due_ms is not None and self._due_ms <= due_ms:
            return False
        self._due_ms = due_ms
        return True

    def tap(self, start_id: str, key: bytes, signature: bytes) -> bool:
        """Count the tap of the phone with this identity key. Return False if it changes nothing.

        At an unattended server, a phone that does not decide can still start the countdown.

        Raises:
            OperatorError: The tap is for another occasion, or is not that of a phone that decides.
        """
        occasion = self._occasion
        decides = key in (self._phones if occasion.is_podium else self._voters)
        if start_id != self._id or not (decides or occasion.is_automatic):
            raise OperatorError(Text("offer_changed"))
        if not verify_link_signature(key, tap_digest(start_id), signature):
            raise OperatorError("the tap's signature is invalid", ErrorCode.INVALID)
        is_new = decides and key not in self._tapped
        if is_new:
            self._tapped.add(key)
            if key in self._voters:
                self._counted[key] = self._voters[key]
        has_started = occasion.is_automatic and self._count_down(self._now_ms + COUNTDOWN_MS)
        return is_new or has_started

    @property
    def view(self) -> PhoneStart:
        """What all screens show."""
        remaining_ms = None if self._due_ms is None else max(0, self._due_ms - self._now_ms)
        return PhoneStart(
            id=self._id,
            starter="" if self._occasion.is_podium else next(iter(self._voters.values()), ""),
            tapped=tuple(islice(self._counted.values(), PARTY_GUESTS_MAX)),
            missing=max(0, len(self._voters) // 2 + 1 - len(self._counted)),
            is_automatic=self._occasion.is_automatic,
            seconds=None if remaining_ms is None else math.ceil(remaining_ms / 1000),
        )

    def is_due(self, now_ms: int) -> bool:
        """Return True if the node should click now."""
        has_waited = not self._occasion.is_podium or now_ms >= self._since_ms + PODIUM_MS
        has_counted_down = self._due_ms is not None and now_ms >= self._due_ms
        return has_counted_down or (has_waited and not self.view.missing)
