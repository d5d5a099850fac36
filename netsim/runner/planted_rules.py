"""The rule that each planted bug must violate, so that no bug counts as found by accident."""

_BUGS_BY_RULE = {
    "G1": ("small-quorum",),
    "G5": ("final-not-restored",),
    "G6": ("state-root-unchecked",),
    "G8": ("sequence-reused",),
    "I1": ("votes-not-restored",),
    "I2": ("finalize-nullified",),
    "I3": ("certificate-not-stored",),
    "I6": ("draft-leaks-vote", "vote-sent-early"),
    "I7": ("action-not-stored", "final-not-stored"),
    "L": (
        "backoff-ends-early",
        "long-fetch-abandoned",
        "no-catch-up-help",
        "no-peer-budget",
        "no-retransmission",
        "private-address",
    ),
    "attribution": (
        "certificate-not-compared",
        "double-dealing-ignored",
        "double-vote-ignored",
        "evidence-not-proposed",
        "false-dealing-ignored",
        "false-share-ignored",
        "proposal-vote-ignored",
    ),
    "blame": (
        "honest-signature-rejected",
        "impure-execution",
        "old-snapshot-blamed",
        "shared-seat",
        "wrong-offender",
    ),
    "bounded": (
        "unbounded-actions",
        "unbounded-batches",
        "unbounded-reveals",
        "unbounded-views",
        "unsigned-votes-stored",
    ),
    "budget": ("budget-per-member", "replay-charged-to-dealer"),
    "conservation": ("bet-on-credit", "free-chip", "overpaid-win", "rebuy-miscounted"),
    "cover": ("uncovered-bet",),
    "dice": ("absent-shooter", "loaded-dice", "secret-reused", "too-few-dealers"),
    "digests": ("set-order",),
    "early-dice": ("dice-before-final", "other-early-dice"),
    "late-bet": ("late-bet",),
    "lifecycle": ("lone-motion", "sole-validator"),
    "payout": ("wrong-hardway-payout", "wrong-place-payout"),
    "rate-limit": ("no-spam-delay",),
    "reveal": ("early-reveal",),
    "stopping": ("contract-refunded", "earlier-block-counts", "roll-refunded", "roll-repeated"),
    "unfair": ("four-sided-dice", "pass-line-bias"),
    "validity": ("contract-bet-removed", "signature-unchecked"),
    "vote": ("skipped-leader-dropped",),
    "window": ("early-close", "short-window"),
}
EXPECTED_RULES = {bug: rule for rule, bugs in _BUGS_BY_RULE.items() for bug in bugs}
"""The first word of the finding for each bug.

Some bugs show only through another safeguard. A node that does not restore its votes stops voting,
which violates `L`. Nodes whose states differ reject each other's blocks, which violates `blame`.
"""
