"""Test vectors that both the node and the page must satisfy."""

import json
from pathlib import Path

DATA = Path(__file__).parent / "data"
TYPED_CASES = json.loads((DATA / "typed.json").read_bytes())
NOISE_PSK_VECTOR = json.loads((DATA / "noise/noiseprotocol_nnpsk0_aesgcm.json").read_bytes())
