"""The files of the web UI load quickly on a phone: they are compressed and cached."""

import gzip
import os
from hashlib import sha256
from pathlib import Path

import pytest

from node.web.http.server import HttpRequest, Response
from node.web.static_files import (
    PAGE_VARIABLE,
    assemble_page,
    first_visit_paths,
    is_static_path,
    read_build,
    read_static_files,
    served_page,
    static_response,
)


def request_for(path: str, method: str = "GET", accepts: str = "", stored: str = "") -> HttpRequest:
    headers = {"accept-encoding": accepts, "if-none-match": stored}
    return HttpRequest(address="", method=method, path=path, query="", headers=headers, body=b"")


def fetch(path: str = "/", method: str = "GET", accepts: str = "", stored: str = "") -> Response:
    response = static_response(request_for(path, method, accepts, stored))
    assert response is not None, path
    return response


def test_every_static_file_is_served_compressed() -> None:
    files = read_static_files()
    assert {name: gzip.decompress(fetch(f"/{name}", "GET", "gzip").body) for name in files} == files


def test_all_that_the_html_loads_is_immutable_and_named_by_its_content() -> None:
    for name in read_static_files().keys() - {"index.html", "licenses.txt"}:
        response = fetch(f"/{name}")
        assert sha256(response.body).hexdigest()[:16] in name
        assert "max-age=31536000, immutable" in dict(response.headers)["Cache-Control"]


def test_new_catalog_needs_no_build_and_falls_back_to_english() -> None:
    page = assemble_page({**read_build(), "texts/fr.json": b"{}"})
    assert b"it tries again by itself." in page.files[page.urls["texts/fr.json"]]
    assert page.files["index.html"].count(b"it tries again by itself.") == 2


def test_node_serves_no_code_of_the_static_site() -> None:
    for mark in b"Noise_", b"guest-link/psk", b"last link", b'"mqtt"':
        assert mark in read_build()["site.js"]
        assert [name for name, body in read_static_files().items() if mark in body] == []


def test_developers_build_is_served_after_each_change_and_without_carriage_returns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shipped = served_page()
    for name, body in read_build().items():
        if "/" not in name:
            (tmp_path / name).write_bytes(body.replace(b"\n", b"\r\n"))
    monkeypatch.setenv(PAGE_VARIABLE, str(tmp_path))
    assert served_page() == shipped
    (tmp_path / "main.js").write_bytes(b"changed")
    os.utime(tmp_path / "main.js", (1e9, 1e9))  # The clock may not have advanced.
    assert fetch(f"/{served_page().urls['main.js']}").body == b"changed"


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
    assert body == read_static_files()["index.html"]
    assert response.content_type == "text/html; charset=utf-8"


@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize("template", ["{}", "W/{}", '"other", {}', "*"])
def test_matching_etag_gets_304_with_the_same_cache_headers(method: str, template: str) -> None:
    headers = dict(fetch().headers)
    assert (headers["Cache-Control"], headers["Vary"]) == (
        "no-cache, no-transform",
        "Accept-Encoding",
    )
    response = fetch(method=method, stored=template.format(headers["ETag"]))
    assert (response.status, response.body, dict(response.headers)) == (304, b"", headers)


def test_etag_matches_no_other_file_or_encoding() -> None:
    etag = dict(fetch("/").headers)["ETag"]
    assert fetch(first_visit_paths()[1], stored=etag).status == 200
    assert fetch("/", accepts="gzip", stored=etag).status == 200


def test_file_is_compressed_once_and_without_a_timestamp() -> None:
    body = fetch(accepts="gzip").body
    assert fetch(accepts="gzip").body is body
    assert body[4:8] == bytes(4)  # MTIME (RFC 1952 2.3).


def test_other_methods_are_refused() -> None:
    assert fetch(method="POST") == Response(405, headers=(("Allow", "GET, HEAD"),))


@pytest.mark.parametrize(
    "path",
    [
        "",
        "index.html",
        "//index.html",
        "/main.js",
        "/site.js",
        "/lib/",
        "/../http.py",
        "/api/v1/app",
    ],
)
def test_other_paths_are_not_static(path: str) -> None:
    assert not is_static_path(path)
    assert static_response(request_for(path)) is None


def test_page_tells_dark_reader_to_keep_the_colors_of_its_qr_codes() -> None:
    assert b'<meta name="darkreader-lock" />' in fetch().body
