"""Entry point of the `bitcraps` command. It imports only inside `main`, which handles Ctrl-C."""

import sys

GC_THRESHOLDS = 20_000, 3, 3
"""An update to 1,000 phones briefly holds thousands of objects. With Python's default thresholds,
that starts collections which find nothing (`bench.crowd`).
"""
SWITCH_SECONDS = 0.000_5
"""While a thread computes, the event loop waits this long after each system call. With Python's
default of 5 ms, a tap takes seconds while a thread is busy (`bench.flood`).
"""


def main() -> None:
    """Run the command line and exit with its status code.

    Refuses to run under `python -O`, because the ledger and consensus checks are assertions.
    """
    if not __debug__:
        sys.stderr.write("bitcraps: `python -O` strips the checks that keep money safe\n")
        sys.exit(2)
    try:
        from node.startup import exiting_on_interrupt

        with exiting_on_interrupt():
            _load()
        from node.cli.main import run_command

        sys.exit(run_command(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)  # `EXIT_INTERRUPTED` may not have been imported yet.


def _load() -> None:
    """Set up the interpreter, and import the command that the arguments name."""
    import gc

    from node.recording.log_routing import capture_libraries
    from node.system import use_utf8_streams
    from node.text_input import use_utf8_stdin

    use_utf8_streams()
    use_utf8_stdin()
    capture_libraries()
    # Imports create many objects and little garbage, so collections during them only cost time
    # (`bench.startup`). Freezing keeps those objects out of all later collections too.
    gc.disable()
    from node.cli.main import commands

    commands.commands.get(sys.argv[1] if sys.argv[1:] else "app")  # Imports the command's module.
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()
    sys.setswitchinterval(SWITCH_SECONDS)


if __name__ == "__main__":
    main()
