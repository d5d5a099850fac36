"""Peer discovery, admission and connectivity: invites, lobby, address book and mesh."""
