"""The operations that the checkers follow, numbered independently of the code under test."""

from enum import IntEnum


class Tag(IntEnum):
    """The first item of an encoded operation (PROTOCOL 11.8)."""

    CREATE = 1
    SIT = 2
    LEAVE = 3
    PLACE_BET = 4
    REDUCE = 5
    TAKE_DOWN = 6
    WORKING = 7
    READY = 8
    ROLL = 9
    PASS_DICE = 10
    TICK = 11
    FINISH = 12
    PLACE_BETS = 15
    REBUY = 16
    ADMIT = 20
    SET_VOTE = 22
    REMOVE = 23
    END_GAME = 24
    SET_LOCKED = 25
    SET_PAUSED = 26
    REPORT_ABSENT = 27
    RENEW_EPOCH = 28
