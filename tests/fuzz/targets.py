"""All fuzz targets, and the inputs with which they have found bugs."""

from pathlib import Path
from typing import Any

from tests.fuzz import (
    datagrams,
    files,
    framing,
    guests,
    invites,
    links,
    presences,
    relays,
    replica_frames,
)
from tests.fuzz.target import Target

FINDINGS = Path(__file__).parents[1] / "data" / "fuzz"
"""Has a directory for each target that has found a bug, with one input in each file."""

TARGETS: dict[str, Target[Any]] = {
    "replica-frames": replica_frames.REPLICA_FRAMES,
    "node-frames": links.NODE_FRAMES,
    "lobby-frames": links.LOBBY_FRAMES,
    "joiner-frames": links.JOINER_FRAMES,
    "presences": presences.PRESENCES,
    "link-records": framing.LINK_RECORDS,
    "ble-chunks": framing.BLE_CHUNKS,
    "udp-stream": datagrams.UDP_STREAM,
    "udp-listener": datagrams.UDP_LISTENER,
    "stun": datagrams.STUN,
    "upnp": datagrams.UPNP,
    "proxy-replies": relays.PROXY_REPLIES,
    "mqtt": relays.MQTT,
    "rendezvous": relays.RENDEZVOUS,
    "guest-http": guests.GUEST_HTTP,
    "guest-socket": guests.GUEST_SOCKET,
    "guest-gateway": guests.GUEST_GATEWAY,
    "invites": invites.INVITES,
    "names": invites.NAMES,
    "discovery": invites.DISCOVERY,
    "proofs": files.PROOFS,
    "checkpoints": files.CHECKPOINTS,
    "results": files.RESULTS,
    "stores": files.STORES,
    "bundles": files.BUNDLES,
}
