"""The plot in `docs/performance.md` is drawn from the table above it."""

import math
import re
from collections.abc import Iterator, Mapping

from tests.node.processes import ROOT

ROW = re.compile(r"^\| ([\d,]+)( at Colyseus)? \| ([\d.]+) kB \| ([\d.]+) ms \|", re.MULTILINE)
TITLES = ("kB received per phone and roll", "ms of CPU time per phone and roll")
PANEL_WIDTH, HEIGHT, AXIS_Y, PLOT_HEIGHT = 360, 250, 200, 135
OUR_COLOR, PEER_COLOR = "#17663f", "#a34a00"


def draw_panel(title: str, ours: Mapping[int, float], peer: float) -> Iterator[str]:
    """Yield the SVG elements for one cost. The peer's figure is that of the largest crowd."""

    def position(phones: int, cost: float) -> tuple[int, int]:
        share = math.log(phones / min(ours), max(ours) / min(ours))
        return round(50 + 250 * share), round(AXIS_Y - PLOT_HEIGHT * cost / max(ours.values()))

    def mark(x: int, y: int, label: str, color: str) -> Iterator[str]:
        yield f'<circle cx="{x}" cy="{y}" r="4" fill="{color}"/>'
        yield f'<text x="{x}" y="{y - 8}" fill="{color}">{label}</text>'

    points = " ".join("{},{}".format(*position(*point)) for point in ours.items())
    yield f'<text x="175" y="24" font-weight="bold">{title}</text>'
    yield f'<text x="175" y="{AXIS_Y + 38}">phones at the table</text>'
    yield f'<path d="M25 {AXIS_Y}H325" stroke="gray"/>'
    yield f'<polyline points="{points}" fill="none" stroke="{OUR_COLOR}" stroke-width="2"/>'
    for phones, cost in ours.items():
        x, y = position(phones, cost)
        yield from mark(x, y, f"{cost:g}", OUR_COLOR)
        yield f'<text x="{x}" y="{AXIS_Y + 18}">{phones:,}</text>'
    yield from mark(*position(max(ours), peer), f"Colyseus {peer:g}", PEER_COLOR)


def draw(page: str) -> Iterator[str]:
    *rows, peer = ROW.findall(page)
    yield (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{2 * PANEL_WIDTH}" height="{HEIGHT}" '
        'font-family="sans-serif" font-size="12" text-anchor="middle">'
    )
    yield '<rect width="100%" height="100%" fill="white"/>'
    for panel, title in enumerate(TITLES):
        ours = {int(row[0].replace(",", "")): float(row[2 + panel]) for row in rows}
        yield f'<g transform="translate({panel * PANEL_WIDTH})">'
        yield from draw_panel(title, ours, float(peer[2 + panel]))
        yield "</g>"
    yield "</svg>\n"


def test_plot_shows_the_figures_of_the_table(rewrite: bool) -> None:
    plot = "\n".join(draw((ROOT / "docs/performance.md").read_text("utf-8")))
    path = ROOT / "docs/pictures/crowd.svg"
    if rewrite:
        path.write_bytes(plot.encode())
    assert path.read_text("utf-8") == plot, "run `make generated`"
