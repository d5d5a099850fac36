"""The web UI stays small enough to load quickly on a phone."""

from pathlib import Path

STATIC = Path(__file__).parents[3] / "node/web/static"
BYTES_MAX = 400_000


def test_static_files_fit_in_the_size_budget() -> None:
    assert sum(file.stat().st_size for file in STATIC.rglob("*") if file.is_file()) <= BYTES_MAX
