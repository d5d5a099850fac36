"""Derives the dice from a roll's proof, independently of the code under test."""

import hashlib

from netsim.checkers.game_reference import GameReference


def tagged_hash(tag: bytes, data: bytes) -> bytes:
    """Return the protocol's hash H(tag, data)."""
    return hashlib.sha256(bytes((len(tag),)) + tag + data).digest()


def dice_from_proof(proof: bytes, serial: int, number: int, game: GameReference) -> tuple[int, ...]:
    """Compute the dice of roll `number` in session `serial` from the roll proof."""
    seed = tagged_hash(b"roll", proof)
    seed = tagged_hash(b"dice", seed + serial.to_bytes(8, "big") + number.to_bytes(8, "big"))
    if game.weights:
        ticket = int.from_bytes(seed, "big") % sum(game.weights)
        for index, weight in enumerate(game.weights):
            if (ticket := ticket - weight) < 0:
                return (index,)
    stream, sides, block = seed, list[int](), 0
    while True:
        sides += [byte % 6 + 1 for byte in stream if byte < 252]
        if len(sides) >= (count := len(game.rolls[0])):
            return tuple(sides[:count])
        block += 1
        stream = tagged_hash(game.dice_tag, seed + block.to_bytes(4, "big"))
