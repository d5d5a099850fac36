"""The behaviors of a `faulty-forwarder`, a `faulty-founder` and the other cheaters."""

from typing import Literal, TypeAlias

Forwards = Literal["honest", "delay", "delay-large", "stall", "trickle", "drop", "close", "cut"]
FounderCheat: TypeAlias = Literal[
    "withheld-signature", "two-drafts", "forged-start", "forged-checkpoint", "stale-checkpoint",
    "hidden-settlement", "withheld-share", "forged-move", "late-move",
]  # fmt: skip
StatePart: TypeAlias = Literal[
    "epoch", "validators", "validators-without-seal", "height", "flags", "leader-seed", "secrets",
    "consensus-key", "dealing-key", "next-consensus-key", "next-dealing-key", "first-keys",
    "previous-keys", "identity", "motion", "admission", "absence-report", "wish-to-vote",
    "vote-requests", "epoch-start", "rate-limit", "sequence-number", "timers", "pause", "ledger",
]  # fmt: skip
Tactic: TypeAlias = Literal[
    "store", "call", "in-turn", "hold-dice", "equivocate", "show-some", "own-blocks", "silent",
    "repeat",
]  # fmt: skip
VotePlan: TypeAlias = Literal["at-once", "later", "never"]
