"""The files of the web UI in `static/`, served compressed and with revalidation.

A browser may store a file, but must ask whether it has changed before each use (RFC 9111 5.2.2.4).
A reload thus transfers only what has changed. An open page learns of an update from `build_id`.

The first request reads all files together, so that they are of one version. Each file is compressed
when it is first requested. Both results stay in memory.
"""

import gzip
import re
from collections.abc import Iterator, Mapping
from functools import cache
from hashlib import sha256
from importlib import resources
from importlib.resources.abc import Traversable
from pathlib import PurePosixPath

from consensus.encoding import encode
from node.errors import OperatorError
from node.replica.genesis import RULES_VERSION
from node.web.catalogs import with_fallback
from node.web.http.server import HttpRequest, Response

CONTENT_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".svg": "image/svg+xml",
}
"""The content type for each file name suffix. Files with other suffixes are not served."""


def static_response(request: HttpRequest) -> Response | None:
    """Return the response to a request for a static file, or None if its path names none.

    The status is 405 for a method other than GET and HEAD, and 304 if `If-None-Match` matches
    (RFC 9110 13.1.2). Otherwise it is 200, and the body is compressed if the client accepts gzip.
    The HTTP server leaves out the body for HEAD.
    """
    if not is_static_path(request.path):
        return None
    if request.method not in {"GET", "HEAD"}:
        return Response(405, headers=(("Allow", "GET, HEAD"),))
    name = _file_name(request.path)
    is_compressed = _accepts_gzip(request.headers.get("accept-encoding", ""))
    body, etag = _representation(name, is_compressed=is_compressed)
    headers = (("Cache-Control", "no-cache"), ("ETag", etag), ("Vary", "Accept-Encoding"))
    stored_etags = request.headers.get("if-none-match", "")
    # A tag includes its quotes, so this finds only whole tags, with or without the prefix `W/`.
    if stored_etags == "*" or etag in stored_etags:
        return Response(304, headers=headers)
    encoding = (("Content-Encoding", "gzip"),) if is_compressed else ()
    return Response(200, body, CONTENT_TYPES[PurePosixPath(name).suffix], headers + encoding)


def is_static_path(path: str) -> bool:
    """Return True if the URL path names a static file. The path `/` names `index.html`."""
    return path.startswith("/") and _file_name(path) in read_static_files()


@cache
def read_static_files() -> Mapping[str, bytes]:
    """Return the content of each static file by its relative name, such as `ui/dom.js`."""
    files = dict(_source_files())
    languages = [path.stem for path in map(PurePosixPath, files) if path.match("texts/*.json")]
    for name in (f"texts/{language}.json" for language in languages if language != "en"):
        try:
            files[name] = with_fallback(files[name], files["texts/en.json"])
        except ValueError as error:
            raise OperatorError(f"the catalog {name} is not valid JSON: {error}") from None
    body = f'<body data-build="{build_id()}" data-languages="{" ".join(languages)}">'
    return files | {"index.html": files["index.html"].replace(b"<body>", body.encode())}


@cache
def build_id() -> str:
    """Return the id of this version of the page: the rules version, "-" and a hash of its files."""
    return f"{RULES_VERSION}-{sha256(encode(_source_files())).hexdigest()[:16]}"


@cache
def _source_files() -> list[tuple[str, bytes]]:
    return sorted(_read_directory(resources.files("node.web") / "static", ""))


def _read_directory(directory: Traversable, prefix: str) -> Iterator[tuple[str, bytes]]:
    for file in directory.iterdir():
        if file.is_dir():
            yield from _read_directory(file, f"{prefix}{file.name}/")
        elif PurePosixPath(file.name).suffix in CONTENT_TYPES:
            yield prefix + file.name, file.read_bytes()


def _file_name(path: str) -> str:
    return path.removeprefix("/") or "index.html"


def _accepts_gzip(accept_encoding: str) -> bool:
    """Return True if the header lists gzip with a weight above zero (RFC 9110 12.5.3)."""
    listed = re.search(r"\bgzip\b([^,]*)", accept_encoding.lower())
    return listed is not None and not re.search(r"q=0(?!\.0*[1-9])", listed[1])


@cache
def _representation(name: str, *, is_compressed: bool) -> tuple[bytes, str]:
    """Return the body that is sent for a file, and its entity tag."""
    body = read_static_files()[name]
    if is_compressed:
        body = gzip.compress(body, mtime=0)  # A timestamp would change the tag at each start.
    return body, f'"{sha256(body).hexdigest()[:32]}"'
