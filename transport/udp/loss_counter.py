"""Counts the scattered losses of a UDP stream, for diagnosis. An outage is not counted."""

from transport.base import PacketCounts

OUTAGE_PACKETS = 10
"""This many lost packets in a row are an outage. At 50 % loss, one gap in 500 is as long."""
OUTAGE_SECONDS = 1.5
"""So is a wait of this length for a response."""
OUTAGE_ECHO_PACKETS = 160
"""After this many packets, an outage adds under 2 % to the loss rate that the peer reports."""


class LossCounter:
    """Counts gaps in the peer's packet numbers, and adds up the loss rate that the peer reports."""

    def __init__(self) -> None:
        """Start with no packets."""
        self._sent = self._expected = self._expected_lost = self._packets_to_skip = 0
        self._sent_lost = 0.0

    @property
    def counts(self) -> PacketCounts:
        """The totals so far."""
        return PacketCounts(self._sent, int(self._sent_lost), self._expected, self._expected_lost)

    def on_report(self, loss_rate: float, sent: int, waited_seconds: float) -> None:
        """Count the packets `sent` since the peer's previous report of its `loss_rate`."""
        if waited_seconds >= OUTAGE_SECONDS:
            self._packets_to_skip = OUTAGE_ECHO_PACKETS
        elif self._packets_to_skip > 0:
            self._packets_to_skip -= sent
        else:
            self._sent += sent
            self._sent_lost += sent * loss_rate

    def on_packet(self, advance: int) -> None:
        """Count a new packet whose number exceeds the highest earlier one by `advance`."""
        if advance < 0:
            self._expected_lost = max(0, self._expected_lost - 1)
        elif advance <= OUTAGE_PACKETS:
            self._expected += advance
            self._expected_lost += advance - 1
