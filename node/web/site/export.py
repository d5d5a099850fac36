"""The guest page as a static site, through which phones join over the internet.

The site has a node's page with the add-on `page/site/`, in one folder for each API version. It
reaches a node only through a relay, and loads no code from it. `docs/threat-model.md` says who is
trusted.
"""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from node.errors import OperatorError
from node.network.site_link import API_VERSION
from node.storage.files import exists
from node.web.static_files import assemble_page, read_build

_HEAD = """<html lang="en" data-site>
  <meta http-equiv="Content-Security-Policy" content="{policy}" />
  <meta name="referrer" content="no-referrer" />
  <link rel="manifest" href="manifest.json" />"""
"""Has the Content Security Policy of the static site.

A static server sends no such header, so the policy goes into a `meta` tag. A `meta` tag cannot stop
other sites from showing the page in a frame, so the page refuses to open a table in a frame.
"""
_MANIFEST = {
    "name": "BitCraps",
    # Without `start_url`, the icon opens the table's link. With "standalone", iOS would give the
    # icon its own storage, which lacks the guest's key.
    "display": "minimal-ui",
    "background_color": "#0a3021",
}


def write_site(directory: Path) -> Path:
    """Write the guest page into a new folder of `directory`, and return that folder.

    The folder appears complete or not at all. If it already has this page, nothing changes.

    Raises:
        OperatorError: The folder exists with other contents.
        OSError: The files cannot be written.
    """
    files = _site_files()
    folder = directory / API_VERSION
    if exists(folder, follow_symlinks=False):
        if all(_has_content(folder / name, content) for name, content in files.items()):
            return folder
        raise OperatorError(
            f"{folder} already exists with other contents: delete it, or choose another directory"
        )
    directory.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=directory) as temporary:
        staged = Path(temporary, API_VERSION)
        for name, content in files.items():
            (staged / name).parent.mkdir(parents=True, exist_ok=True)
            (staged / name).write_bytes(content)
        staged.rename(folder)
    return folder


def _site_files() -> dict[str, bytes]:
    build = read_build()
    page = assemble_page({**build, "main.js": build["site.js"]})
    head = _HEAD.format(policy=f"{page.policy}; manifest-src 'self'; connect-src 'self' wss:")
    icon = {"src": page.urls["icon.svg"], "sizes": "any", "type": "image/svg+xml"}
    return {
        **page.files,
        "index.html": page.files["index.html"].replace(b'<html lang="en">', head.encode()),
        "manifest.json": json.dumps(_MANIFEST | {"icons": [icon]}).encode(),
    }


def _has_content(path: Path, content: bytes) -> bool:
    return path.is_file() and path.read_bytes() == content
