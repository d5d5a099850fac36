"""The files that earlier releases have written. `tests/e2e/freeze.py` adds those of a release.

The archive of a release contains:

- `finished/NAME`: the data directories of a casino game. Anna and Ben founded it, and Carla became
  a validator after roll 1. She left after roll 2, and the others continued at a second table.
- `unfinished/NAME`: those of a match with a point and bets up. Anna's app was killed, and Ben's was
  stopped. `unfinished/phone.json` is the local storage of Cleo's phone.
- `lobby/Anna`, with an open lobby, and `encrypted/Anna`, whose key has a passphrase.
- `proofs` and `bundle.zip`, which are from the finished game.
- `netsim/run`, `netsim/sweep` and `netsim/failed`, a sweep with a violation. Each has one folder.

The other folders of `FROZEN` are single data directories, of releases up to 0.6.0.
"""

import json
import tarfile
from pathlib import Path

from node.group.roster import load_roster
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.keystore import load_keys
from tests.harness.ports import free_ports
from tests.node.processes import read_files
from tests.node.web.apps import State

FROZEN = Path(__file__).parent / "data/frozen"
SAMPLES = FROZEN / "samples"
ARCHIVE = "files.tar.xz"
EXPECTED_FILE = "expected.json"
"""What the release itself has reported about its files."""
PHONE_FILE = "phone.json"
"""The local storage of Cleo's browser."""
PASSPHRASE = "sample"
RELEASES = sorted(path.parent.name for path in SAMPLES.glob(f"*/{ARCHIVE}"))


def unpack(release: str | Path, root: Path) -> State:
    """Extract the files of a release, such as "0.6.0", to `root`. Return their expected values."""
    with tarfile.open(SAMPLES / release / ARCHIVE) as archive:
        archive.extractall(root, filter="data")
    return json.loads((SAMPLES / release / EXPECTED_FILE).read_bytes())


def lasting_facts(root: Path, standings: State) -> State:
    """Return what must survive an update. Its shape is that of the frozen files, so it is fixed."""
    data_dir, group = DataDir(root), standings["group"]
    roster = load_roster(data_dir.roster(bytes.fromhex(group["id"])))
    return {
        "identity": load_keys(data_dir.identity).identity.public_key.hex(),
        "roster": {entry.identity.hex(): entry.name for entry in roster.entries},
        "group": [group["id"], group["name"], group["games"]],
        "stacks": {row["name"]: row["stack"] for row in standings["game"]["players"]},
        "nets": {row["name"]: row["net"] for row in standings["history"]["players"]},
    }


def thaw(frozen: Path, root: Path) -> None:
    """Copy a frozen directory to `root`, and give it a port for guests."""
    for path, content in read_files(frozen).items():
        write_file(root / path.relative_to(frozen), content, replace=False)  # Git loses the mode.
    update_app_settings(DataDir(root), guest_port=free_ports(1)[0])
