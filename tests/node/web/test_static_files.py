"""The files of the web UI load quickly on a phone: they are compressed and revalidated."""

import gzip
from pathlib import Path

import pytest

from node.web.catalogs import with_fallback
from node.web.http.server import HttpRequest, Response
from node.web.static_files import build_id, is_static_path, static_response

STATIC = Path(__file__).parents[3] / "node/web/static"


def request_for(path: str, method: str = "GET", accepts: str = "", stored: str = "") -> HttpRequest:
    headers = {"accept-encoding": accepts, "if-none-match": stored}
    return HttpRequest(address="", method=method, path=path, query="", headers=headers, body=b"")


def fetch(path: str = "/", method: str = "GET", accepts: str = "", stored: str = "") -> Response:
    response = static_response(request_for(path, method, accepts, stored))
    assert response is not None, path
    return response


def served(file: Path) -> bytes:
    if file.suffix == ".json" and file.stem != "en":
        return with_fallback(file.read_bytes(), file.with_stem("en").read_bytes())
    languages = " ".join(catalog.stem for catalog in sorted(STATIC.glob("texts/*.json")))
    body = f'<body data-build="{build_id()}" data-languages="{languages}">'
    return file.read_bytes().replace(b"<body>", body.encode())


def test_every_static_file_is_served_compressed() -> None:
    files = [file for file in STATIC.rglob("*.*") if not file.name.startswith(".")]
    bodies = [
        fetch(f"/{file.relative_to(STATIC).as_posix()}", "GET", "gzip").body for file in files
    ]
    assert files
    assert list(map(gzip.decompress, bodies)) == list(map(served, files))


@pytest.mark.parametrize(
    ("accepts", "is_compressed"),
    [
        ("gzip, deflate, br", True), ("br;q=0, GZIP ; q=0.001", True), ("gzip, br;q=0", True),
        ("", False), ("br", False), ("gzip;q=0", False), ("gzip; q=0.000, br", False),
    ],
)  # fmt: skip
def test_file_is_compressed_only_if_gzip_is_accepted(accepts: str, *, is_compressed: bool) -> None:
    response = fetch(accepts=accepts)
    assert dict(response.headers).get("Content-Encoding") == ("gzip" if is_compressed else None)
    body = gzip.decompress(response.body) if is_compressed else response.body
    assert body == served(STATIC / "index.html")
    assert response.content_type == "text/html; charset=utf-8"


@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize("template", ["{}", "W/{}", '"other", {}', "*"])
def test_matching_etag_gets_304_with_the_same_cache_headers(method: str, template: str) -> None:
    headers = dict(fetch().headers)
    assert (headers["Cache-Control"], headers["Vary"]) == ("no-cache", "Accept-Encoding")
    response = fetch(method=method, stored=template.format(headers["ETag"]))
    assert (response.status, response.body, dict(response.headers)) == (304, b"", headers)


def test_etag_matches_no_other_file_or_encoding() -> None:
    etag = dict(fetch("/main.js").headers)["ETag"]
    assert fetch("/base.css", stored=etag).status == 200
    assert fetch("/main.js", accepts="gzip", stored=etag).status == 200


def test_file_is_compressed_once_and_without_a_timestamp() -> None:
    body = fetch(accepts="gzip").body
    assert fetch(accepts="gzip").body is body
    assert body[4:8] == bytes(4)  # MTIME (RFC 1952 2.3).


def test_other_methods_are_refused() -> None:
    assert fetch(method="POST") == Response(405, headers=(("Allow", "GET, HEAD"),))


@pytest.mark.parametrize(
    "path", ["", "main.js", "//main.js", "/lib/", "/../http.py", "/api/v1/app"]
)
def test_other_paths_are_not_static(path: str) -> None:
    assert not is_static_path(path)
    assert static_response(request_for(path)) is None


def test_page_tells_dark_reader_to_keep_the_colors_of_its_qr_codes() -> None:
    assert b'<meta name="darkreader-lock" />' in fetch().body
