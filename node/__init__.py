"""A BitCraps node: game rules, replica, storage, networking and user interfaces.

The packages form layers. Each imports only packages that are listed below it, and those on one
line do not import each other.

    cli                           the `bitcraps` commands
    app, analysis                 a whole process; the explanation of recordings
    web, terminal, bots, api      the user interfaces
    control                       the requests that every user interface can make
    lifecycle                     the running program, which opens and closes tables
    group                         who plays together, and the way to the next table
    results                       who has won
    runtime                       the event loop of one table
    network, proofs, recording    links to peers; proofs of bets and rolls; logs
    storage, views, settings      files; what screens show; the rules of a new table
    replica                       the replicated state machine, which does no I/O
    game                          bets and payouts, which do no I/O either

The single modules beside them serve several layers. `docs/architecture.md` explains the design.
"""

__version__ = "0.7.0"
