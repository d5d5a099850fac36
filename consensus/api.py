"""What a program needs to replicate its own state machine with a fixed set of validators.

Implement `Application`, and give it to one `ConsensusCoordinator` on each node. Your program
provides the rest:

- Links that authenticate the sender. They may lose, repeat and reorder frames.
- A way for each action to reach the validators, and a check that its author was allowed to send it.
- A clock, whose readings it passes in as `Now`.
- A journal that stores the records of each `Persist` effect, which `encode_records` turns into one
  entry. After a restart, pass the `decode_records` of all entries to `Recovered.of`, and its result
  to the coordinator as `recovered`. A validator that restarts without them can contradict its own
  votes.

A node that was away fetches the blocks that it has missed from its peers. They keep all blocks in
memory for that, unless you give them `load_block`. If no peer has a block, the node reports
`FetchStalled`.

Some names serve only as types. `Digest`, `BlockHash` and `PublicKey` are `bytes` of length 32, and
`ValidatorIndex` is an `int`. `Effect` and `LogRecord` are the unions of all effects and all journal
records. A coordinator returns only `Persist`, `Send`, `Committed`, `PeerFault`, `FetchStalled` and
`Halt`.
"""

from consensus.crypto.signing import PublicKey, Signer, SigningKey, is_acceptable_key, verify
from consensus.encoding import DecodeError, Digest, decode_as, digest, encode
from consensus.protocol.effects import (
    BlockLogged,
    Committed,
    Effect,
    FetchStalled,
    FinalLogged,
    Halt,
    LogRecord,
    Now,
    PeerFault,
    Persist,
    Recovered,
    Send,
)
from consensus.protocol.journal import decode_records, encode_records
from consensus.protocol.messages import (
    ACTION_BYTES_MAX,
    BODY_BYTES_MAX,
    BlockFlag,
    BlockHash,
    Body,
    Header,
    parse_frame,
)
from consensus.protocol.validators import ValidatorIndex, Validators
from consensus.simplex.chain import Application, BuiltBlock, Tip, genesis
from consensus.simplex.coordinator import ConsensusCoordinator
from consensus.simplex.progress import ConsensusProgress, ViewProgress

__all__ = [
    "ACTION_BYTES_MAX", "BODY_BYTES_MAX", "Application", "BlockFlag", "BlockHash", "BlockLogged",
    "Body", "BuiltBlock", "Committed", "ConsensusCoordinator", "ConsensusProgress", "DecodeError",
    "Digest", "Effect", "FetchStalled", "FinalLogged", "Halt", "Header", "LogRecord", "Now",
    "PeerFault", "Persist", "PublicKey", "Recovered", "Send", "Signer", "SigningKey", "Tip",
    "ValidatorIndex", "Validators", "ViewProgress", "decode_as", "decode_records", "digest",
    "encode", "encode_records", "genesis", "is_acceptable_key", "parse_frame", "verify",
]  # fmt: skip
