"""The files of the web UI: the bundle in `static/` and the catalogs in `texts/`.

The HTML includes the loader (`page/loader/`), and names each other file with a hash of its content.
A browser keeps those for good (RFC 8246), and asks only whether the HTML has changed (RFC 9111
5.2.2.4). An open page learns of an update from `build_id`.

The first request reads all files together, so that they are of one version. Each file is compressed
when it is first requested. Both results stay in memory.
"""

import fnmatch
import gzip
import json
import os
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping
from functools import cache, cached_property, lru_cache
from hashlib import sha256
from html import escape
from importlib import resources
from importlib.resources.abc import Traversable
from pathlib import Path, PurePosixPath
from string import Template

from msgspec import Struct

from consensus.encoding import encode
from node.errors import OperatorError
from node.game.versions import NEWEST_RULES
from node.storage.files import is_system_file
from node.web.catalogs import read_catalog, with_fallback
from node.web.http.server import Headers, HttpRequest, Response

CONTENT_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
"""The content type for each file name suffix. Files with other suffixes are not served."""
PAGE_VARIABLE = "BITCRAPS_PAGE"
"""Names a directory with a developer's build of the page, which is served instead of `static/`."""
_SHARED_FILES = ("main.js", "style.css", "worker.js", "icon.svg")
"""What a visit downloads in every language."""
_IMMUTABLE = "public, max-age=31536000, immutable, no-transform"


class WebPage(Struct, frozen=True):
    """The web UI as a server offers it.

    Attributes:
        files: The content of each file by its relative URL.
        urls: The relative URL of each immutable file by its name in the build.
        policy: The directives of the Content Security Policy that every server of the page needs.
    """

    files: Mapping[str, bytes]
    urls: Mapping[str, str]
    policy: str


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
    page, name = served_page(), _file_name(request.path)
    is_compressed = _accepts_gzip(request.headers.get("accept-encoding", ""))
    body, etag = _representation(page.files[name], is_compressed=is_compressed)
    headers = (*_file_headers(page, name), ("ETag", etag), ("Vary", "Accept-Encoding"))
    stored_etags = request.headers.get("if-none-match", "")
    # A tag includes its quotes, so this finds only whole tags, with or without the prefix `W/`.
    if stored_etags == "*" or etag in stored_etags:
        return Response(304, headers=headers)
    encoding = (("Content-Encoding", "gzip"),) if is_compressed else ()
    return Response(200, body, CONTENT_TYPES[PurePosixPath(name).suffix], headers + encoding)


def is_static_path(path: str) -> bool:
    """Return True if the URL path names a static file. The path `/` names `index.html`."""
    return path.startswith("/") and _file_name(path) in read_static_files()


def first_visit_paths(language: str = "en") -> tuple[str, ...]:
    """Return the URL paths that a first visit requests: `/`, and then all others at once.

    Raises `KeyError` if the language has no catalog.
    """
    urls = served_page().urls
    return ("/", *(f"/{urls[name]}" for name in (*_SHARED_FILES, f"texts/{language}.json")))


def read_static_files() -> Mapping[str, bytes]:
    """Return the content of each file that a node serves, by its relative URL."""
    return served_page().files


def served_page() -> WebPage:
    """Return the page that a node serves. Raises `OperatorError` if a catalog is not JSON."""
    return _current_build().page


def build_id() -> str:
    """Return the id of this version of the page: the rules version, "-" and a hash of its files."""
    return _current_build().id


def read_build() -> Mapping[str, bytes]:
    """Return the files of the bundle and the catalogs by their names, such as `texts/en.json`."""
    return _current_build().files


def assemble_page(build: Mapping[str, bytes]) -> WebPage:
    """Return the page for files like those of `read_build`.

    Raises `OperatorError` if a catalog is not JSON.
    """
    catalogs = dict(_complete_catalogs(build))
    immutable = {name: build[name] for name in _SHARED_FILES} | catalogs
    urls = {name: _hashed_name(name, body) for name, body in immutable.items()}
    contents = {
        "files": {name: {"url": urls[name], "bytes": len(immutable[name])} for name in urls},
        "connecting": {
            PurePosixPath(name).stem: _connecting_text(body) for name, body in catalogs.items()
        },
    }
    html = Template(build["index.html"].decode()).substitute(
        build=build_id(),
        contents=escape(json.dumps(contents)),
        icon=urls["icon.svg"],
        style=build["loader.css"].decode(),
        loader=build["loader.js"].decode(),
    )
    policy = (
        f"default-src 'none'; script-src 'self' {_sources(build['loader.js'], build['main.js'])}; "
        f"style-src {_sources(build['loader.css'], build['style.css'])}; worker-src blob:; "
        "img-src 'self' data:; base-uri 'none'; form-action 'none'"
    )
    # Only a build for tests has folders of modules.
    modules = {name: body for name, body in build.items() if "/" in name and name not in catalogs}
    files = {urls[name]: body for name, body in immutable.items()}
    files["licenses.txt"] = build["licenses.txt"]
    return WebPage({"index.html": html.encode()} | files | modules, urls, policy)


def _complete_catalogs(build: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for name in fnmatch.filter(build, "texts/*.json"):
        try:
            yield name, with_fallback(build[name], build["texts/en.json"])
        except ValueError as error:
            raise OperatorError(f"the catalog {name} is not valid JSON: {error}") from None


def _connecting_text(catalog: bytes) -> str:
    messages = read_catalog(catalog)
    return messages.get("document.connecting") or messages["fallback.document.connecting"]


def _hashed_name(name: str, body: bytes) -> str:
    stem, _, suffix = name.rpartition(".")
    return f"{stem}.{sha256(body).hexdigest()[:16]}.{suffix}"


def _sources(*bodies: bytes) -> str:
    """Return the sources of a Content Security Policy that allow elements with these contents."""
    return " ".join(f"'sha256-{b64encode(sha256(body).digest()).decode()}'" for body in bodies)


def _file_headers(page: WebPage, name: str) -> Headers:
    if name in page.urls.values():
        return (("Cache-Control", _IMMUTABLE),)
    policy = f"{page.policy}; connect-src 'self'; frame-src 'self'; frame-ancestors 'none'"
    return ("Cache-Control", "no-cache, no-transform"), ("Content-Security-Policy", policy)


class _Build(Struct, frozen=True, dict=True):
    files: Mapping[str, bytes]

    @cached_property
    def id(self) -> str:
        return f"{NEWEST_RULES}-{sha256(encode(list(self.files.items()))).hexdigest()[:16]}"

    @cached_property
    def page(self) -> WebPage:
        return assemble_page(self.files)


def _current_build() -> _Build:
    """Return the shipped build, or the latest one in the directory of `PAGE_VARIABLE`."""
    directory = os.environ.get(PAGE_VARIABLE)
    built = Path(directory).glob("*.*") if directory else ()
    return _load_build(directory, tuple(path.stat().st_mtime_ns for path in built))


@lru_cache(maxsize=1)
def _load_build(directory: str | None, _change_times: tuple[int, ...]) -> _Build:
    package = resources.files("node.web")
    bundle = _read_directory(Path(directory) if directory else package / "static", "")
    return _Build(dict(sorted((*bundle, *_read_directory(package / "texts", "texts/")))))


def _read_directory(directory: Traversable, prefix: str) -> Iterator[tuple[str, bytes]]:
    for file in (each for each in directory.iterdir() if not is_system_file(each.name)):
        if file.is_dir():
            yield from _read_directory(file, f"{prefix}{file.name}/")
        elif PurePosixPath(file.name).suffix in CONTENT_TYPES:
            # A browser hashes the loader without the carriage returns of a Windows checkout.
            yield prefix + file.name, file.read_bytes().replace(b"\r\n", b"\n")


def _file_name(path: str) -> str:
    return path.removeprefix("/") or "index.html"


def _accepts_gzip(accept_encoding: str) -> bool:
    """Return True if the header lists gzip with a weight above zero (RFC 9110 12.5.3)."""
    listed = re.search(r"\bgzip\b([^,]*)", accept_encoding.lower())
    return listed is not None and not re.search(r"q=0(?!\.0*[1-9])", listed[1])


@cache
def _representation(body: bytes, *, is_compressed: bool) -> tuple[bytes, str]:
    """Return the body that is sent for a file, and its entity tag."""
    if is_compressed:
        body = gzip.compress(body, mtime=0)  # A timestamp would change the tag at each start.
    return body, f'"{sha256(body).hexdigest()[:32]}"'
