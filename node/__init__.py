"""A BitCraps node: game rules, replica, storage, networking and user interfaces."""

__version__ = "0.5.0"
