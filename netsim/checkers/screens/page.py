"""Compares the state of one page with the truth at the height that the page shows."""

from collections import Counter
from collections.abc import Sequence
from functools import cache, lru_cache, partial

from consensus.encoding import encode
from netsim.checkers.screens.calls import CallChecker
from netsim.checkers.screens.compare import Json, by_slot, expect_fields, require
from netsim.checkers.screens.offers import Offers
from netsim.checkers.screens.record import TableRecord, payout_order
from netsim.checkers.screens.sizes import Sizes
from netsim.checkers.screens.truth import Truth
from netsim.checkers.standings import expect
from node.game.registry import outcome_name
from node.replica.membership import EndGame, OpenHall, Remove, RemoveGuests

_MOTIONS = {
    Remove: "remove",
    RemoveGuests: "remove_guests",
    EndGame: "end_game",
    OpenHall: "open_hall",
}


class PageChecker:
    """Checks the pages of one table."""

    def __init__(self, record: TableRecord, *, is_unattended: bool = False) -> None:
        """Check against `record`, which grows with the table."""
        self._record, self._is_unattended = record, is_unattended
        self._descriptor = encode(record.table.descriptor).hex()
        self._truth = lru_cache(self._compute_truth)
        self._calls = CallChecker(record)
        self._offers = cache(partial(Offers, record))

    def _compute_truth(self, height: int, session: int) -> Truth:
        require(height in self._record.states, "a block that no node has finalized")
        sessions = self._record.states[height].game.sessions
        slots = [slot for slot, each in enumerate(sessions) if each] or [-1]
        require(session in slots, f"the session {session}, which is not open")
        return Truth(self._record, height, session)

    def check(self, state: Json, key: str, node: int, node_key: str) -> Truth:
        """Check a `PageState`, and return the truth that it matches.

        Args:
            state: The state as JSON, with all patches applied.
            key: The viewer's identity key, in hexadecimal.
            node: The number of the node that has sent it.
            node_key: That node's identity key, in hexadecimal.

        Raises:
            InvariantViolationError: The message says what the page shows.
        """
        view = state["view"]
        truth = self._truth(view["height"], view["session"])
        me = truth.keys.index(key) if key in truth.keys else -1
        seq = truth.players[me]["seq"] if me >= 0 else 0
        host = truth.players[truth.keys.index(node_key)]["name"] if node_key in truth.keys else ""
        expect_fields("the seat", view, {"me": me, "seq": seq})
        expect_fields("the table", view, truth.view)
        _check_motions(view, truth)
        _check_players(state, truth, is_owner=key == node_key)
        _check_notices(view, truth)
        expect("whether there is one operator", view["has_one_operator"], self._is_unattended)
        _check_service(state, truth)
        expect_fields("the table", state, {"host": host, "descriptor": self._descriptor})
        expect_fields("the table", state, truth.page)
        expect_fields("the seat", state, truth.seat(me))
        self._offers(truth.position.game, truth.session.point).check(state, truth.bets.get(me, ()))
        self._check_rolls(view, truth, node)
        self._calls.check(state.get("call"), truth, view, node)
        self._check_proofs(state)
        return truth

    def check_dice(self, message: Json) -> None:
        """Check a `DiceMessage`. Raises `InvariantViolationError`.

        Dice that are not settled yet are compared when they are.
        """
        record, height = self._record, message["height"]
        require(0 <= height < len(record.positions), "dice of a block that no node has finalized")
        session = record.positions[height].sessions.get(message["session"])
        roll = message["serial"], message["number"]
        is_paid = roll in record.rolls and record.rolls[roll].height == height
        is_closed = session and session.closed_at and (session.serial, session.rolls + 1) == roll
        require(is_paid or is_closed, f"dice of a roll that block {height} does not close or pay")
        require(session and session.serial == message["serial"], "dice of another session")
        dice = record.early_dice.setdefault(roll, message["dice"])
        expect(f"the dice of roll {message['number']}", message["dice"], dice)

    def _check_rolls(self, view: Json, truth: Truth, node: int) -> None:
        """Check the history of the dice. It may lack the rolls of blocks that the node skipped."""
        record, serial, count = self._record, truth.session.serial, truth.session.rolls
        numbers = [roll["number"] for roll in view["recent_rolls"]]
        recent = range(1, count + 1)[-truth.sizes.rolls :]
        known = (n for n in recent if record.rolls[serial, n].height in record.executed[node])
        right = sorted({*known, *(n for n in numbers if 1 <= n <= count)})
        expect("the numbers of the last rolls", numbers, right[-truth.sizes.rolls :])
        listed = truth.holders(view["me"]) if truth.is_crowd else by_slot(view["players"])
        for roll in view["recent_rolls"]:
            _, dice, payouts, shooter = record.rolls[serial, roll["number"]]
            what = f"roll {roll['number']}"
            fields = {"serial": serial, "dice": dice, "failure": "", "shooter": shooter}
            expect_fields(what, roll, fields | {"outcome_name": outcome_name(record.rules, dice)})
            visible = [each for each in payouts if each["player"] in listed]
            expect(f"the payouts of {what}", sorted(roll["payouts"], key=payout_order), visible)
            if truth.is_crowd or roll["top_wins"]:
                _check_top_wins(roll, payouts, truth)
        if early := view.get("early_roll"):
            require(truth.session.closed_at, "dice while betting is open")
            dice = record.early_dice.setdefault((serial, count + 1), early["dice"])
            fields = {"serial": serial, "number": count + 1, "dice": dice, "payouts": []}
            expect_fields("the next roll", early, fields)

    def _check_proofs(self, state: Json) -> None:
        """Check what the proofs are about. Their signatures and hashes are the page's job."""
        if not (proof := state.get("proof")):
            return
        require(proof["rolls"], "a proof of no roll")
        for roll in proof["rolls"]:
            key = roll["session"], roll["number"]
            require(key in self._record.rolls, "the proof of a roll that was not made")
            height, dice, *_ = self._record.rolls[key]
            encoded = self._record.ledger.roll_proofs[key].hex()
            expect_fields("a proof", roll, {"height": height, "dice": dice, "proof": encoded})
            expect("the height of a proof", proof["height"], height)
        account = state.get("account_proof")
        expect("whether an account is proven", bool(account), state["view"]["me"] >= 0)
        if account:
            expect("the proven account", account["slot"], state["view"]["me"])
            require(account["height"] >= proof["height"], "the account's proof of an earlier roll")


def _check_players(state: Json, truth: Truth, *, is_owner: bool) -> None:
    view = state["view"]
    players = by_slot(view["players"])
    shared = truth.listed | {motion["removes"] for motion in view["motions"]}
    requests = view["join_requests"] if is_owner else ()  # Only the owner is asked about the seat.
    claimed = (slot for request in requests for slot in request["replaces"])
    own = {view["me"]}
    if truth.is_crowd or view["me"] not in shared:
        successors = (n for n, each in enumerate(truth.players) if view["me"] in each["replaces"])
        own |= {*truth.holders(view["me"]), *successors}
    listed = sorted((shared | own | {*claimed}) - {-1})
    expect("the listed slots", sorted(players), listed)
    expect("the keys", by_slot(view["member_keys"]), {slot: truth.keys[slot] for slot in listed})
    for slot, player in players.items():
        expect_fields(truth.players[slot]["name"], player, truth.players[slot])
    needs = {str(slot): nets for slot, nets in truth.needs.items() if slot in shared}
    expect("what the leaders need", state["needs"], needs)
    sessions = [each | {"seated": sorted(each["seated"] & shared)} for each in truth.sessions]
    expect("the sessions", view["sessions"], sessions)


def _check_motions(view: Json, truth: Truth) -> None:
    membership = truth.agreed.membership
    motions = membership.open_motions(max(view["clock_ms"], truth.agreed.time_ms))
    expect("the number of motions", len(view["motions"]), len(motions))
    for shown, (motion, approvers) in zip(view["motions"], motions.items(), strict=True):
        right = {
            "kind": _MOTIONS[type(motion)],
            "removes": motion.slot if isinstance(motion, Remove) else -1,
            "approvers": list(approvers),
            "needed": membership.approvals_needed(motion),
        }
        expect_fields("a motion", shown, right)


def _check_notices(view: Json, truth: Truth) -> None:
    """Check what depends on the node's links and memory, as far as it must fit the ledger."""
    if view["welcome_text"]:
        stack = truth.players[view["me"]]["stack"]
        require(f" {stack:,}." in view["welcome_text"], "a welcome with another stack")
    is_finished = view.get("match") and view["match"]["is_over"]
    require(is_finished or not view["is_disputed"], "a dispute over an unfinished match")
    voters = {player["name"] for player in truth.players if player["votes"]}
    absent = [*view["offline"], *view["elsewhere"]]
    require(voters.issuperset(absent), "an absent validator that is no validator")
    shortfall = 2 * len(voters) // 3 + 1 - len(voters) + len(absent)
    expect("the missing votes", view["quorum_shortfall"], 0 if view["ended"] else max(0, shortfall))


def _check_service(state: Json, truth: Truth) -> None:
    """Check what tells a phone to stay. A node can be `cut_off` for reasons that no page shows."""
    view, voters = state["view"], sum(player["votes"] for player in truth.players)
    if view["ended"]:
        allowed = ["cut_off" if truth.agreed.membership.lacks_validators else "ended"]
    elif 2 * (len(view["offline"]) + len(view["elsewhere"])) > voters:
        allowed = ["cut_off"]
    else:
        allowed = ["waiting" if view["quorum_shortfall"] else "playing", "cut_off"]
    require(state["service"] in allowed, f"the service {state['service']} instead of {allowed[0]}")


def _check_top_wins(roll: Json, payouts: Sequence[Json], truth: Truth) -> None:
    wins = Counter[str]()
    for payout in payouts:
        wins[truth.players[payout["player"]]["name"]] += payout["chips"]
    what, shown = f"the top wins of roll {roll['number']}", roll["top_wins"]
    best = [chips for _, chips in (+wins).most_common(truth.sizes.names)]
    expect(what, [win["chips"] for win in shown], best)
    expect(f"players with {what}", [wins.pop(win["name"], 0) for win in shown], best)


def check_lobby(state: Json, hands: int, sizes: Sizes) -> None:
    """Check the numbers of a lobby in a phone's `AppState`. Raises `InvariantViolationError`."""
    if lobby := state["lobby"]:
        players, count = lobby["players"], lobby["count"]
        expect("the length of the match", lobby["hands"], hands)
        expect("the number of listed players", len(players), min(count, sizes.rail))
        computers, phones = lobby["computers"], sum(each["kind"] == "phone" for each in players)
        require(1 <= computers <= count - phones, "more computers than are in the lobby")
        expect("the number of computers that may fail", lobby["tolerated"], (computers - 1) // 3)


def check_player_list(shown: Json, truth: Truth, search: str, offset: int) -> None:
    """Check a `PlayersPage` for a search in lower case. Raises `InvariantViolationError`."""
    tables = (n for n, each in enumerate(truth.players) if each["is_table"] and not each["removed"])
    found = [n for n in (*truth.order, *tables) if search in truth.players[n]["name"].lower()]
    expect("the number of players found", shown["total"], len(found))
    ranks = [(slot, truth.seat(slot)["rank"]) for slot in found[offset:][: truth.sizes.page]]
    expect("the list of players", [(row["slot"], row["rank"]) for row in shown["players"]], ranks)
    for row in shown["players"]:
        expect_fields("a player in the list", row["player"], truth.players[row["slot"]])
