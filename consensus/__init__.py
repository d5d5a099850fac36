"""Simplex BFT consensus, the randomness beacon and their wire format.

This package is sans-IO: it does not read a clock, draw random numbers or open a socket.
"""
