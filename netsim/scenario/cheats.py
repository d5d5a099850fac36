"""The behaviors of a `faulty-forwarder`, a `faulty-founder` and a `phone-flood`."""

from typing import Literal, TypeAlias

Forwards = Literal["honest", "delay", "delay-large", "stall", "trickle", "drop", "close", "cut"]
FounderCheat: TypeAlias = Literal[
    "withheld-signature", "two-drafts", "forged-start", "forged-checkpoint", "stale-checkpoint",
    "hidden-settlement", "withheld-share", "forged-move",
]  # fmt: skip
Tactic: TypeAlias = Literal[
    "store", "call", "in-turn", "hold-dice", "equivocate", "show-some", "own-blocks", "silent",
    "repeat",
]  # fmt: skip
