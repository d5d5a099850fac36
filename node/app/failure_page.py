"""Shows the error that ends the app in a browser, because a double-click leaves no terminal open.

The page comes from memory and not from a file: the disk may be what has failed, and a sandboxed
browser cannot read this user's temporary files.
"""

from collections.abc import Sequence
from contextlib import suppress
from html import escape

import click
import trio

from node.app.run import open_browser
from node.errors import FolderError, OperatorError, describe_error, printable_line
from node.storage.folder import choose_spare, find_spare
from node.system import LOCAL_DISK_DIR
from node.views.wording import as_sentence
from node.web.http.server import HttpRequest, Response, serve_apart
from node.web.owner import listen_on_loopback, new_token
from node.web.static_files import CONTENT_TYPES, served_page, static_response

BROWSER_TIMEOUT_SECONDS = 30
"""How long a browser may take to start and request the error page."""
STYLE_TIMEOUT_SECONDS = 1
"""How long the error page's server keeps running for the style sheet after sending the page."""
CHOICE_TIMEOUT_SECONDS = 3600
"""How long the offer of another folder stands. The program must end even if the tab is closed."""
_PAGE = """<!doctype html><html lang="en"><title>BitCraps</title><link rel="icon" href="{}">
<link rel="stylesheet" href="{}">
<main class="ended"><h1>{}</h1>{}{}</main>"""
_CHOICE = """<form method="post"><button name="use">Use that folder</button>
<button name="quit">Quit</button></form>"""
_POLICY = "Content-Security-Policy", "default-src 'self'; frame-ancestors 'none'"
"""Unlike the server's usual policy, this one allows a form."""


def _page(heading: str, texts: Sequence[str] = (), form: str = "") -> Response:
    paragraphs = "".join(f"<p>{escape(printable_line(text))}</p>" for text in texts)
    urls = served_page().urls
    body = _PAGE.format(urls["icon.svg"], urls["style.css"], heading, paragraphs, form).encode()
    return Response(200, body, CONTENT_TYPES[".html"], (_POLICY,))


async def show_failure(error: Exception) -> bool:
    """Open a page with the error and its notes, if there is a browser.

    Returns True if the data directory has failed, and the player has chosen a spare folder.
    Raises `OperatorError` if that choice cannot be stored.
    """
    if isinstance(error, click.ClickException) and isinstance(error.__context__, OperatorError):
        error = error.__context__  # A usage error includes the hint for the terminal.
    is_explained = isinstance(error, click.ClickException | OSError)
    reason = str(error) if is_explained else describe_error(error)
    texts = [as_sentence(reason), *getattr(error, "__notes__", ())]
    if not isinstance(error, FolderError) or (spare := find_spare(error.folder)) is None:
        return await _serve(texts)
    texts.append(
        f"BitCraps can use the folder {spare} from now on. You start there as a new player: if you "
        f"have played before, your key and your standings stay behind in {error.folder}."
    )
    if spare.parent == LOCAL_DISK_DIR:
        texts.append("Your computer may empty the new folder if you do not play for some weeks.")
    if is_chosen := await _serve(texts, _CHOICE):
        choose_spare(error.folder, spare)
    return is_chosen


async def _serve(texts: Sequence[str], form: str = "") -> bool:
    """Serve the page once, or until its form is answered. Return True if the answer is `use`."""
    secret_path, is_chosen = f"/{new_token()}", False

    async def respond(request: HttpRequest) -> Response:
        nonlocal is_chosen
        if request.path != secret_path:
            return static_response(request) or Response(404)
        if form and request.method != "POST":
            nursery.cancel_scope.relative_deadline = CHOICE_TIMEOUT_SECONDS
            return _page("BitCraps cannot use its folder.", texts, form)
        nursery.cancel_scope.relative_deadline = STYLE_TIMEOUT_SECONDS
        if is_chosen := request.body == b"use=":
            return _page("BitCraps is opening in a new tab.")
        return _page("BitCraps has stopped.", () if form else texts)

    with suppress(OperatorError):  # The terminal still gets the original error.
        listener = await listen_on_loopback(0, "")
        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.relative_deadline = BROWSER_TIMEOUT_SECONDS
            nursery.start_soon(serve_apart, respond, listener)
            port = listener.socket.getsockname()[1]
            if not await open_browser(f"http://127.0.0.1:{port}{secret_path}"):
                nursery.cancel_scope.cancel()
    return is_chosen
