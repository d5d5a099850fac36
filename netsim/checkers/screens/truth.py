"""The right values of a page's fields at one height, computed once for all screens."""

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import product
from math import ceil, inf

from netsim.checkers.craps_reference import BUY, DONT_PASS, FIELD, LAY, PASS
from netsim.checkers.references import STAKE_FACTORS
from netsim.checkers.screens.compare import Json
from netsim.checkers.screens.forecasts import TOTALS, OpenBet, finale_gains, legal_stakes, outlook
from netsim.checkers.screens.record import TableRecord
from netsim.checkers.session_model import SessionModel
from node.game.craps.params import CrapsParams

PARTY_GUESTS = 64
_SIDES = {PASS: 1, BUY: 1, DONT_PASS: -1, LAY: -1}


def _place(slot: int, nets: Mapping[int, int]) -> int:
    return 1 + sum(net > nets[slot] for net in nets.values()) if slot in nets else 0


class Truth:
    """One session of a table after one block. The values are JSON, named as in docs/api.md.

    Attributes:
        agreed: The replicated state, for what the ledger does not model.
        bets: The open bets in the session, by player.
        players: The fields of each member.
        nets: The winnings of all who have a rank, by slot.
        order: The slots of those who count as players, the biggest winner first.
    """

    def __init__(self, record: TableRecord, height: int, slot: int) -> None:
        """Describe the session at `slot`, which is -1 if none is open."""
        self.record, self.height, self._slot, self._params = record, height, slot, record.params
        self.sizes = record.sizes
        self.position, self.agreed = record.positions[height], record.states[height]
        self.session = self.position.sessions.get(slot) or SessionModel(serial=0)
        self.bets = record.open_bets(self.position, slot) if slot >= 0 else {}
        self._agreed_session = self.agreed.game.sessions[slot] if slot >= 0 else None
        options = record.rules.options
        self._craps = options if isinstance(options, CrapsParams) else None
        self._hand = min(self.position.hand, self._params.hands)
        self._at_stake = Counter[int]()
        for session in self.position.sessions.values():
            for player, _, bet in session.bets():
                self._at_stake[player] += bet.stake + bet.vig
        keys = record.ledger.identities[: len(self.position.chips)]
        self.keys = [key.hex() for key in keys]
        self.players: list[Json] = []
        for member in range(len(keys)):  # A restored seat goes on from an earlier member's fields.
            self.players.append(self._player(member))
        self.nets = {n: each["net"] for n, each in enumerate(self.players) if each["is_ranked"]}
        present = (n for n, p in enumerate(self.players) if not (p["removed"] or p["is_table"]))
        self.order = sorted(present, key=lambda n: (n not in self.nets, -self.nets.get(n, 0)))
        self.is_crowd = len(self.order) > self.sizes.rail
        self._seats: dict[int, Json] = {}

    # Players.

    def _player(self, slot: int) -> Json:
        position, session, membership = self.position, self.session, self.agreed.membership
        member, bets = membership.members[slot], self.bets.get(slot, ())
        owned, bought_in = position.chips[slot] + self._at_stake[slot], position.bought_in[slot]
        net = owned + position.handed_over.get(slot, 0) - bought_in
        for old in member.replaces:
            net += self.players[old]["net"]
            bought_in += self.players[old]["bought_in"] - position.handed_over[old]
        firsts = (self.record.first_decided.get(each, inf) for each in self.holders(slot))
        is_decided = min(firsts) <= self.height
        is_seated = slot in session.seats and slot not in session.departed
        has_played = is_decided or position.rebuys[slot] or is_seated or bets
        may_rebuy = position.rebuys[slot] < self._params.rebuys_max or owned < self._stake(0)
        agreed = self._agreed_session
        return {
            "name": member.nickname,
            "color": self._colors[member.nickname.casefold()],
            "stack": position.chips[slot],
            "net": net,
            "bought_in": bought_in,
            "rebuy": max(0, self._params.buy_in - owned) if may_rebuy else 0,
            "is_ranked": is_decided and not member.removed,
            "is_table": member.is_table and not has_played,
            "seq": position.seqs[slot],
            "guest": slot in self.record.ledger.guests,
            "bets": [*self._bets_of(slot)],
            "seated": is_seated,
            "ready": slot in session.ready,
            "stays_ready": session.stays_ready.get(slot, False),
            "sits_out": bool(agreed and is_seated and agreed.sits_out(agreed.seat_of[slot])),
            "reserved": self.agreed.game.accounts[slot].reserved if is_seated or bets else 0,
            "votes": slot in membership.validator_slots,
            "wants_vote": bool(member.wants_vote),
            "inactive": membership.is_inactive(slot),
            "cheated": bool(member.offence),
            "removed": bool(member.removed),
            "replaces": list(member.replaces),
        }

    def holders(self, slot: int) -> set[int]:
        """Return a member and all who have had its seat before it."""
        earlier = self.agreed.membership.members[slot].replaces if slot >= 0 else ()
        return {slot}.union(*map(self.holders, earlier))

    def _bets_of(self, slot: int) -> Iterator[Json]:
        for bet in self.bets.get(slot, ()):
            key = {"kind": bet.kind, "number": bet.number}
            terms = {"stake": bet.stake, "working": bet.working, "vig": bet.vig}
            yield key | terms | {"name": self.record.bet_name(bet.kind, bet.number)}

    @cached_property
    def _colors(self) -> dict[str, int]:
        members = (member.nickname for member in self.agreed.membership.members)
        names = dict.fromkeys(map(str.casefold, (*self.record.table.descriptor.people, *members)))
        return {name: color for color, name in enumerate(names)}

    @cached_property
    def listed(self) -> set[int]:
        """The slots that every screen lists, besides the subjects of motions."""
        if not self.is_crowd and sum(each["removed"] for each in self.players) <= self.sizes.rail:
            return set(range(len(self.players)))
        rail = [slot for slot in dict.fromkeys((self._shooter, *self.order)) if slot >= 0]
        computers = (slot for slot, player in enumerate(self.players) if not player["guest"])
        return {*rail[: self.sizes.rail], *computers}

    # The table.

    @cached_property
    def page(self) -> Json:
        """The fields of the page's state that all viewers share."""
        table, membership = self.record.table, self.agreed.membership
        guests = sum(each["guest"] and not each["removed"] for each in self.players)
        return {
            "chain": table.chain_id.hex(),
            "group": table.descriptor.group.hex(),
            "game": self.record.rules.name,
            "point": self.session.point if self._craps else 0,
            "bar": self._craps.bar if self._craps else 0,
            "totals": self._totals(),
            "finale": [self._ending(total) for total in self._ending_totals],
            "party_is_full": guests >= PARTY_GUESTS and not membership.is_hall,
            "full": False,  # No simulated party fills a hall.
        }

    @cached_property
    def view(self) -> Json:
        """The fields of the table's view that all viewers share."""
        params, position, membership = self._params, self.position, self.agreed.membership
        minutes = params.minutes - position.played_ms / 60_000
        pauser = self.agreed.game.pause.paused_by
        return self._session_view() | {
            "table": self.record.table.descriptor.name,
            "game": self.record.rules.name,
            "chain": self.record.table.chain_id.hex(),
            "state_root": self.agreed.root.hex(),
            "bank": position.bank,
            "layout": self._at_stake.total(),
            "minted": params.bank + sum(position.bought_in) - sum(position.handed_over.values()),
            "buy_in": params.buy_in,
            "rake_bp": params.rake_bp,
            "rolls": self.session.rolls,
            "shooter": self._shooter,
            "may_shoot": self._shooter < 0 or self._may_shoot(self._shooter),
            "match": self._match() if params.hands else None,
            "minutes_left": max(0, ceil(minutes)) if params.minutes else None,
            "paused": position.is_paused,
            "paused_by": "" if pauser is None else self.players[pauser]["name"],
            "epoch": membership.epoch,
            "validator_slots": list(membership.validator_slots),
            "tolerated": (len(membership.validator_slots) - 1) // 3,
            "ended": membership.has_ended,
            "locked": membership.is_locked,
            "hall": membership.is_hall,
        }

    def _session_view(self) -> Json:
        params, session, agreed = self._params, self.session, self._agreed_session
        if agreed is None:
            return {"betting": False, "board": [], "due_ms": 0, "roll_allowed_ms": 0}
        is_open = not (session.closed_at or self.agreed.membership.has_ended)
        is_timed = is_open and (any(self.bets.values()) or (params.hands and session.point))
        is_due = is_timed and not self.position.is_paused
        allowed_ms = agreed.roll_allowed_ms(agreed.shooter_seat(), params)
        return {
            "betting": is_open,
            "due_ms": session.since_ms + session.window_ms(params) if is_due else 0,
            "roll_allowed_ms": allowed_ms if is_timed else 0,
            "board": list(agreed.board),
            "board_texts": list(self.record.rules.board_labels(agreed.board)),
            "bets_per_seat": params.bets_per_seat,
            "bank_spare": self.agreed.game.bank_spare(),
            "bank_share": self.agreed.game.bank_share(agreed),
        }

    @cached_property
    def sessions(self) -> list[Json]:
        """The summary of each open session, with the set of all who are seated."""
        return [
            {
                "session": slot,
                "opener": agreed.creator,
                "seated": session.seats.keys() - session.departed.keys(),
                "betting": not session.closed_at,
                "rolls": session.rolls,
                "layout": sum(bet.stake + bet.vig for _, _, bet in session.bets()),
            }
            for slot, session in sorted(self.position.sessions.items())
            if (agreed := self.agreed.game.sessions[slot])
        ]

    @cached_property
    def _shooter(self) -> int:
        """The shooter whom the ledger expects in a match, or else that of the replicated state."""
        if self.session.shooter:
            return self.session.shooter[0]
        shooter = self.agreed.game.shooter(self._slot) if self._agreed_session else None
        return -1 if shooter is None else shooter

    def _may_shoot(self, slot: int) -> bool:
        keys = self.session.seats.get(slot, {}).keys()
        return bool(self._params.hands) or self.position.game.may_shoot(self.session.point, keys)

    def _totals(self) -> Json:
        chips, sides = Counter[str](), Counter[int]()
        for slot, player in enumerate(self.players):
            for bet in player["bets"]:
                chips[bet["name"]] += bet["stake"]
                if self._craps:
                    sides[slot] += bet["stake"] * _SIDES.get(bet["kind"], 0)
        present = [self.players[slot] for slot in self.order]
        return {
            "players": len(present),
            "ready": sum(each["ready"] or each["stays_ready"] for each in present),
            "betting": sum(each["seated"] and not each["ready"] for each in present),
            "chips": dict(chips),
            "ranked": len(self.nets),
            "with_shooter": sum(sides[slot] > 0 for slot in self.order),
            "against_shooter": sum(sides[slot] < 0 for slot in self.order),
        }

    # The match (R33).

    def _stake(self, hands_ahead: int) -> int:
        hand = self._hand + hands_ahead
        if self._craps is None or not 1 <= hand <= self._params.hands:
            return 0
        return min(self._craps.line.minimum * STAKE_FACTORS[hand - 1], self._craps.line.maximum)

    def _match(self) -> Json:
        return {
            "hand": self._hand,
            "hands": self._params.hands,
            "stake": self._stake(0),
            "next_stake": self._stake(1),
            "is_over": self.position.hand > self._params.hands,
            "is_quick": self.session.is_quick,
            "ending_totals": self._ending_totals,
        }

    @property
    def _ending_totals(self) -> list[int]:
        point = self.session.point
        return sorted((point, 7)) if point and self.position.hand == self._params.hands else []

    @cached_property
    def _finale(self) -> dict[int, Counter[int]]:
        """In a finale, `nets` after each total of the next roll."""
        if not self._ending_totals:
            return {}
        after = {total: Counter(self.nets) for total in TOTALS}
        for slot in self.order:
            for bet in self.bets.get(slot, ()):
                for total, gain in finale_gains(bet).items():
                    after[total][slot] += gain
        return after

    def _ending(self, total: int) -> Json:
        nets = self._finale[total]
        best = max(nets.values(), default=0)
        names = sorted(self.players[n]["name"] for n, net in nets.items() if net == best)
        winners = {"winners": names[: self.sizes.names], "winner_count": len(names)}
        others = (slot for slot in self.order if nets.get(slot) != best)
        beyond = best - self._most_on_cards(total)
        is_safe = len(names) == 1 and all(
            self._net_with_line_bets(slot, total) < beyond for slot in others
        )
        return winners | {"total": total, "net": best, "is_out_of_reach": is_safe}

    def _net_with_line_bets(self, slot: int, total: int) -> int:
        gains = {bet.kind: finale_gains(bet)[total] for bet in self.bets.get(slot, ())}
        net: int = self.players[slot]["net"]
        return net + gains.get(PASS, 0) + max(0, gains.get(DONT_PASS, 0))

    def _most_on_cards(self, total: int) -> int:
        """Return what all bets that are still open would win on `total`, at their maximum."""
        cards = filter(None, map(legal_stakes, self._cards))
        return sum(max(0, gains[max(gains)].get(total, 0)) for gains in cards)

    @cached_property
    def _cards(self) -> list[OpenBet]:
        """The bets that a finale has, without a stake."""
        game, point, rake_bp = self.position.game, self.session.point, self._params.rake_bp
        keys = (BUY, point), (LAY, point), (FIELD, 0)
        return [OpenBet(*key, 0, 0, 0, point, rake_bp, game) for key in keys]

    def _bet_to_win(self, me: int) -> Json | None:
        """Return the smallest bet that makes a player the only winner, by trying every stake."""
        endings = {total: self._finale[total] for total in self._ending_totals}
        is_playing = me >= 0 and self.players[me]["seated"] and not self.players[me]["removed"]
        firsts = [nets for nets in endings.values() if _place(me, nets) == 1]
        if not is_playing or any([*nets.values()].count(nets[me]) == 1 for nets in firsts):
            return None
        found = []
        for (total, nets), card in product(endings.items(), self._cards):
            own = (bet for bet in self.bets.get(me, ()) if bet.kind == card.kind)
            old = next(own, card)
            won = finale_gains(old).get(total, 0)
            net: int = nets[me] if me in nets else self.players[me]["net"]
            gap = max(nets.values(), default=inf) - net
            stakes = legal_stakes(card).items()
            enough = (n for n, gains in stakes if gains.get(total, 0) - won > max(gap, 0))
            stake = next((n for n in enough if n > old.stake), 0)
            if stake and self._is_accepted(me, old, stake):
                amount, is_behind = stake - old.stake, _place(me, nets) != 1
                found.append((is_behind, amount, total != 7, card.kind == FIELD, card, total))
        if not found:
            return None
        _, amount, _, _, card, total = min(found)
        name = self.record.bet_name(card.kind, card.number)
        return {"name": name, "amount": amount, "total": total}

    def _is_accepted(self, me: int, old: OpenBet, stake: int) -> bool:
        """Return True if the stack, the seat and the bank allow raising a bet to `stake` (R29)."""
        player, amount = self.players[me], stake - old.stake
        prize = max(finale_gains(old._replace(stake=amount, rake_bp=0)).values())
        is_within_share = player["reserved"] + prize - amount <= self.view["bank_share"]
        return bool(
            amount <= player["stack"]
            and len(player["bets"]) + (not old.stake) <= self._params.bets_per_seat
            and prize <= self.view["bank_spare"]
            and (prize <= amount or is_within_share)
        )

    @cached_property
    def needs(self) -> dict[int, list[int]]:
        """The least that each total wins, for each of a match's leaders who has a bet."""
        leaders = self.order[: self.sizes.rail] if self._params.hands else ()
        bettors = (slot for slot in leaders if self.bets.get(slot))
        return {slot: [least for least, _ in outlook(self.bets[slot])] for slot in bettors}

    # One viewer.

    def seat(self, me: int) -> Json:
        """Return the fields of the page's state for the member `me`, or for -1 without a seat."""
        if me not in self._seats:
            others = (player for slot, player in enumerate(self.players) if slot != me)
            has_dice = 0 <= me == self._shooter and self.view["betting"] and not self.session.point
            self._seats[me] = {
                "rank": _place(me, self.nets),
                "places": [_place(me, nets) for nets in self._finale.values() if me >= 0],
                "bet_to_win": self._bet_to_win(me),
                "outlook": outlook(self.bets.get(me, ())) if self._craps else [],
                "has_shooter_bet": self._may_shoot(me),
                "may_pass_dice": has_dice
                and any(p["seated"] and not p["sits_out"] for p in others),
            }
        return self._seats[me]
