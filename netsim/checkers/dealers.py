"""Derives the dealers of each roll, independently of the code under test (PROTOCOL 11.3)."""

FIRST_DEALING_SECRETS, LATER_DEALING_SECRETS = 8, 64
"""The number of secrets in a dealer's first batch of an epoch, and in each later one."""
EVERY_DEALER_MAX = 31
"""With up to this many validators, each of them contributes a secret to every roll."""


class DealerModel:
    """The unused dice secrets of one epoch, which are not valid in any other."""

    def __init__(self, validator_count: int) -> None:
        """Start an epoch that has no secrets and no rolls yet."""
        self._validator_count = validator_count
        self._secrets_left: dict[tuple[int, int], int] = {}  # by dealer and batch
        self._rolls = 0

    def add_dealing(self, dealer: int, batch: int) -> None:
        """Add the secrets of a dealing that a final block has included."""
        left = LATER_DEALING_SECRETS if batch else FIRST_DEALING_SECRETS
        self._secrets_left[dealer, batch] = left

    def consume_secrets(self) -> tuple[int, ...]:
        """Use up one secret of each dealer of the next roll, and return those dealers in order.

        They are all validators that have a secret left. At a larger table they are only a quorum
        of those, which starts one validator later with each roll.
        """
        n = self._validator_count
        dealers = sorted({dealer for (dealer, _), left in self._secrets_left.items() if left})
        if n > EVERY_DEALER_MAX:
            dealers.sort(key=lambda dealer: (dealer - self._rolls) % n)
            dealers = dealers[: n - (n - 1) // 3]
        self._rolls += 1
        for dealer in dealers:
            batches = [b for (d, b), left in self._secrets_left.items() if d == dealer and left]
            self._secrets_left[dealer, min(batches)] -= 1
        return tuple(dealers)
