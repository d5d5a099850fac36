"""The rate at which one connection may publish to a broker. Brokers silently drop the excess."""

from transport.broker.session import BrokerUrl
from transport.rate_limit import TokenBucket

PUBLISHES_PER_SECOND, PUBLISH_BURST = 16, 7
"""This allows at most 24 messages in any second, because some brokers allow only 25."""
SLOW_BROKERS = {"broker.emqx.io": 7}
"""The messages per second for hosts with a lower limit. They get no bursts.

Users of broker.emqx.io report that it drops messages above 8 to 10 a second.
"""


def publish_limit(url: BrokerUrl) -> TokenBucket:
    """Return a rate limiter for one connection. Await its `pace` between any two messages."""
    if per_second := SLOW_BROKERS.get(url.host):
        return TokenBucket(per_second, 0)
    return TokenBucket(PUBLISHES_PER_SECOND, PUBLISH_BURST)
