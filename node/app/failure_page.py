"""Shows the error that ends the app in a browser, because a double-click leaves no terminal open.

The page comes from memory and not from a file: the disk may be what has failed, and a sandboxed
browser cannot read this user's temporary files.
"""

from contextlib import suppress
from html import escape

import click
import trio

from node.app.run import open_browser
from node.errors import OperatorError, describe_error, printable_line
from node.views.wording import as_sentence
from node.web.http import HttpRequest, HttpServer, Response
from node.web.server import listen_on_loopback, new_token
from node.web.static_files import CONTENT_TYPES, static_response

BROWSER_TIMEOUT_SECONDS = 30
"""How long a browser may take to start and request the error page."""
STYLE_TIMEOUT_SECONDS = 1
"""How long the error page's server keeps running for the style sheet after sending the page."""
_PAGE = """<!doctype html><html lang="en"><title>BitCraps</title><link rel="icon" href="icon.svg">
<link rel="stylesheet" href="base.css">
<main class="ended"><h1>BitCraps has stopped.</h1>{}</main>"""


async def show_failure(error: Exception) -> None:
    """Open a page with the error and its notes, if there is a browser, and serve it once."""
    if isinstance(error, click.ClickException) and isinstance(error.__context__, OperatorError):
        error = error.__context__  # A usage error includes the hint for the terminal.
    is_explained = isinstance(error, click.ClickException | OSError)
    reason = str(error) if is_explained else describe_error(error)
    texts = (as_sentence(reason), *getattr(error, "__notes__", ()))
    page = _PAGE.format("".join(f"<p>{escape(printable_line(text))}</p>" for text in texts))
    secret_path = f"/{new_token()}"

    async def respond(request: HttpRequest) -> Response:
        if request.path != secret_path:
            return static_response(request) or Response(404)
        nursery.cancel_scope.relative_deadline = STYLE_TIMEOUT_SECONDS
        return Response(200, page.encode(), CONTENT_TYPES[".html"])

    with suppress(OperatorError):  # The terminal still gets the original error.
        listener = await listen_on_loopback(0, "")
        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.relative_deadline = BROWSER_TIMEOUT_SECONDS
            server = HttpServer(respond)
            nursery.start_soon(trio.serve_listeners, server.handle, [listener])
            port = listener.socket.getsockname()[1]
            if not await open_browser(f"http://127.0.0.1:{port}{secret_path}"):
                nursery.cancel_scope.cancel()
