"""A BitCraps node: game rules, replica, storage, networking and user interfaces."""
