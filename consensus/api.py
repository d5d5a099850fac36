"""What a program needs to replicate its own state machine with a fixed set of validators.

Implement `Application`, and give it to one `ConsensusCoordinator` on each node. Your program
provides the rest:

- Links that authenticate the sender. They may lose, repeat and reorder frames.
- A way for each action to reach the validators, and a check that its author was allowed to send it.
- A clock, whose readings it passes in as `Now`.
- A journal that stores the records of each `Persist` effect. After a restart, pass them to
  `Recovered.of`. A validator that restarts without them can contradict its own votes.

Some names serve only as types. `Digest`, `BlockHash` and `PublicKey` are `bytes` of length 32, and
`ValidatorIndex` is an `int`. `Effect` and `LogRecord` are the unions of all effects and all journal
records. A coordinator returns only `Persist`, `Send`, `Committed`, `PeerFault` and `Halt`.
"""

from consensus.crypto.signing import PublicKey, Signer, SigningKey, is_acceptable_key, verify
from consensus.encoding import DecodeError, Digest, decode_as, digest, encode
from consensus.protocol.effects import (
    BlockLogged,
    Committed,
    Effect,
    FinalLogged,
    Halt,
    LogRecord,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
)
from consensus.protocol.messages import (
    ACTION_BYTES_MAX,
    BODY_BYTES_MAX,
    BlockHash,
    Body,
    Header,
    parse_frame,
)
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.chain import Application, BuiltBlock, Tip, genesis
from consensus.simplex.coordinator import ConsensusCoordinator

__all__ = [
    "ACTION_BYTES_MAX", "BODY_BYTES_MAX", "Application", "BlockHash", "BlockLogged", "Body",
    "BuiltBlock", "Committed", "ConsensusCoordinator", "DecodeError", "Digest", "Effect",
    "FinalLogged", "Halt", "Header", "LogRecord", "Now", "PeerFault", "Persist", "PublicKey",
    "Recovered", "Send", "Signer", "SigningKey", "Tip", "ValidatorIndex", "Validators", "decode_as",
    "digest", "encode", "genesis", "is_acceptable_key", "parse_frame", "verify",
]  # fmt: skip
