"""Entry point of the `netsim` command. It imports only inside `main`, which handles Ctrl-C."""

import sys


def main() -> None:
    """Run the command line and exit with one of the codes that `netsim.cli` lists."""
    try:
        from node.startup import exiting_on_interrupt

        with exiting_on_interrupt():
            from netsim.cli import run_command
        sys.exit(run_command())
    except KeyboardInterrupt:
        sys.exit(130)  # `EXIT_INTERRUPTED` may not have been imported yet.


if __name__ == "__main__":
    main()
