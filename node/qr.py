"""QR codes for the page and the terminal."""

from functools import lru_cache
from io import BytesIO, StringIO
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from segno import QRCode

STANDARD_BORDER = 4
"""The width of the quiet zone in ISO/IEC 18004, in modules (the squares of a code)."""
NARROW_BORDER = 2
"""The quiet zone of a link for phones, which shares the screen with the game."""
_WHITE_ON_BLACK, _RESET = "\x1b[97;40m", "\x1b[0m"


@lru_cache(maxsize=1)
def qr_rows(text: str) -> tuple[str, ...]:
    """Return the rows of a code without its border, with "1" for dark and "0" for light."""
    return tuple("".join(map(str, row)) for row in _encode(text).matrix)


@lru_cache(maxsize=3)  # The link with the invite, the one without, and the site's.
def qr_svg(text: str) -> bytes:
    """Return a code as a black-on-white SVG image that has no size of its own."""
    image = BytesIO()
    _encode(text).save(
        image, "svg", light="#fff", xmldecl=False, border=NARROW_BORDER, omitsize=True
    )
    return image.getvalue()


def qr_text(text: str, *, border: int = STANDARD_BORDER) -> str:
    """Return a code for a terminal, as lines of block characters that end with a newline.

    Each line sets its own colors, because a light terminal would otherwise invert the code.
    """
    lines = StringIO()
    _encode(text).terminal(lines, border=border, compact=True)
    return "".join(f"{_WHITE_ON_BLACK}{line}{_RESET}\n" for line in lines.getvalue().splitlines())


def _encode(text: str) -> QRCode:
    import segno  # Imported here so that the app starts faster.

    return segno.make_qr(text)
