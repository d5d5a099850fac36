"""Entry point of the standalone file: `bitcraps`, and what only a frozen program needs."""

from node.startup import exiting_on_interrupt

with exiting_on_interrupt():
    import multiprocessing
    import os
    import subprocess
    import sys
    import webbrowser
    from pathlib import Path

    import click

    from node.__main__ import main
    from node.cli.main import commands
    from node.system import IS_WINDOWS, is_terminal

PYTHON_ARGUMENTS = ["-P", "-m", "node"]
"""The app starts its bots with these arguments for Python, whose place this file takes."""
OPEN_LINK = "--open-link"
"""Internal: open the next argument in the browser, and exit."""


def open_link(link: str) -> None:
    """Start the browser as if this file had not changed the search path for libraries.

    Otherwise it would load our libraries instead of its own, from a folder that we delete at exit.
    The bots need that path, so this function runs in a process of its own.
    """
    os.environ.pop("LD_LIBRARY_PATH", None)
    if "LD_LIBRARY_PATH_ORIG" in os.environ:
        os.environ["LD_LIBRARY_PATH"] = os.environ.pop("LD_LIBRARY_PATH_ORIG")
    # If the browser starts this file again, that process must unpack a folder of its own.
    os.environ["PYINSTALLER_RESET_ENVIRONMENT"] = "1"
    if IS_WINDOWS:
        import ctypes

        ctypes.windll.kernel32.SetDllDirectoryW(None)
    webbrowser.open(link)


def print_licenses(context: click.Context, _option: click.Parameter, is_given: bool) -> None:
    """Handle `--licenses`."""
    if is_given:
        click.echo(Path(__file__).with_name("licenses.txt").read_bytes())
        context.exit()


def run() -> None:
    """Run a bot, a worker process, the browser or the user's command, and exit."""
    multiprocessing.freeze_support()
    if sys.argv[1:2] == [OPEN_LINK]:
        open_link(sys.argv[2])
        return
    if sys.argv[1:4] == PYTHON_ARGUMENTS:
        del sys.argv[1:4]
    webbrowser.open = lambda link: not subprocess.call([sys.executable, OPEN_LINK, link])
    click.option(
        "--licenses", is_flag=True, is_eager=True, expose_value=False, callback=print_licenses,
        help="Show the licenses of everything in this file and exit.",
    )(commands)  # fmt: skip
    try:
        main()
    except SystemExit as end:
        # After a double-click, Windows would close the window before anyone could read the error.
        if IS_WINDOWS and end.code in {1, 2} and not sys.argv[1:] and is_terminal(sys.stdin):
            click.pause("Press any key to close this window.")
        raise


run()
