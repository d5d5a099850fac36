"""Every click that a node makes in place of its owner.

The autopilot reads the situation after each step, and gives `NextTable` the same commands that a
player would. Nobody has seen its screen, so its click approves no phone that needs an approval,
and no computer that waits at a full lobby.
"""

from collections.abc import Callable

from msgspec.structs import replace

from node.errors import OperatorError
from node.game.params import decode_params
from node.group.autopilot.facts import AutopilotFacts
from node.group.autopilot.phone_start import Occasion, StartVote
from node.group.autopilot.reasons import AutoReason
from node.group.autopilot.server import Server
from node.group.next_table.commands import Agree, Command
from node.group.next_table.facts import HostFacts, JoinerFacts, TableFacts
from node.group.next_table.lobby import Screen
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved
from node.group.next_table.terms import new_game_terms
from node.group.next_table.view import next_game_view
from node.group.presence import Terms
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import TABLE_MARK
from node.texts import Text
from node.views.lobby import PhoneStart


class Autopilot:
    """Decides when to click in one lobby or at one table.

    Attributes:
        server: The decisions of an unattended server, or None if the node has an owner.
        phone_start: What the screens show, or None unless phones could start the next table.
        continues_after_removal: The owner has just removed a validator that the table needs, and
            so wants to continue without it. The caller sets this.
    """

    def __init__(self, new_nonce: Callable[[], bytes], *, confirms: bool, is_server: bool) -> None:
        """`new_nonce` returns random bytes. With `confirms`, the node agrees to any new table."""
        self.server = Server() if is_server else None
        self.phone_start: PhoneStart | None = None
        self.continues_after_removal = False
        self._new_nonce, self._confirms = new_nonce, confirms
        self._vote: StartVote | None = None

    def step(self, now: Situation, facts: AutopilotFacts) -> Command | None:
        """Return the command to give after the step that has led from `facts` to `now`, if any."""
        if isinstance(now.state, Moved):
            self._vote = None
            return None
        match facts.role:
            case HostFacts() as host:
                for_phones = self._start_for_phones(
                    now, facts, self._lobby(facts, host), host.terms
                )
                return self._start_lobby(now, host) or for_phones
            case JoinerFacts():
                return self._confirm(now, facts)
            case TableFacts() as table:
                command = self._play_again(now, facts, table)
                return self._continue_after_removal(now, table) or command

    # A new table.

    def _start_lobby(self, now: Situation, host: HostFacts) -> Command | None:
        """Start once all seats are taken, and confirm that if the players then change."""
        screen, agreement = _without_latecomers(now.screen), now.agreement
        # A player who has named no number of seats has not agreed to whoever fills the lobby.
        starts_when_full = host.seats < MEMBERS_MAX or self._confirms
        if starts_when_full and now.click is None and len(screen.computers) >= host.seats:
            reason = AutoReason.LOBBY_FULL
        elif self._confirms and agreement.must_confirm:
            reason = AutoReason.CONFIRMS
        else:
            return None
        without = [c.identity for c in screen.computers if c.member.nickname in agreement.without]
        return Agree(screen, host.terms, without, is_proposal=True, reason=reason)

    def _confirm(self, now: Situation, facts: AutopilotFacts) -> Command | None:
        """Agree to each table with sound rules that the host proposes, for bots and scripts."""
        screen, terms = _without_latecomers(now.screen), now.screen.terms
        is_asked = now.click is None or (now.agreement.must_confirm and screen.shows_draft)
        if self._confirms and is_asked and terms and terms.params in facts.sound_params:
            return Agree(screen, terms, reason=AutoReason.CONFIRMS)
        return None

    # The next table.

    def _play_again(
        self, now: Situation, facts: AutopilotFacts, table: TableFacts
    ) -> Command | None:
        """Start another game once the phones want one, or once a server's countdown ends."""
        terms = facts.server_terms or new_game_terms(table.terms, keeps_stacks=False)
        if (server := self.server) is None:
            return self._start_for_phones(now, facts, _podium(now, facts), terms)
        server.observe(now, facts)
        occasion = server.occasion(facts) if table.membership.has_ended else None
        if self._start_for_phones(now, facts, occasion, terms) is not None:
            server.start(facts.now_ms)  # Its click has to take the cluster's nodes into account.
        return server.command(now, facts, terms)

    def _continue_after_removal(self, now: Situation, table: TableFacts) -> Command | None:
        """Continue without the removed validator, unless the screen has a warning (PROTOCOL 15.7).

        A click would leave out any member whose presence has not arrived, so this waits for them.
        """
        if now.click is not None:  # The player has pressed Continue in the meantime.
            self.continues_after_removal = False
        is_due = self.continues_after_removal and table.has_removed_needed_validator
        if not (is_due and now.chosen is None and _has_heard_all_members(now)):
            return None
        self.continues_after_removal = False
        if now.agreement.notes or now.move.is_roll_held or next_game_view(now).may_lose_bets:
            return None
        screen = replace(now.screen, phones=())  # The removed one may have let anyone in.
        return Agree(screen, table.terms, is_proposal=True, reason=AutoReason.REMOVAL)

    # Starting a game from the phones (PROTOCOL 15.4).

    def tap_start(self, start_id: str, key: bytes, signature: bytes) -> tuple[PhoneStart, bool]:
        """Count a phone's tap on Start or Again. Return what it shows, and whether that is news.

        Raises `OperatorError` as `StartVote.tap` does.
        """
        if self._vote is None:
            raise OperatorError(Text("offer_changed"))
        is_news = self._vote.tap(start_id, key, signature)
        return self._vote.view, is_news

    def _lobby(self, facts: AutopilotFacts, host: HostFacts) -> Occasion | None:
        """Return the phones that could start a lobby's game, or None if only the host can."""
        is_server = self.server is not None
        has_only_phones = all(applicant.guest for applicant in host.applicants)
        is_party = _is_party_table(facts) and not decode_params(host.terms.params).hall
        if not (is_server or (has_only_phones and is_party)):
            return None
        return Occasion(
            phones=facts.read_welcome_phones(), is_podium=False, is_automatic=is_server,
            is_wanted=True,
            due_in_ms=None if has_only_phones else 0,  # The other nodes of a cluster have no lobby.
        )  # fmt: skip

    def _start_for_phones(
        self, now: Situation, facts: AutopilotFacts, occasion: Occasion | None, terms: Terms
    ) -> Command | None:
        """Update `phone_start`, and return the click once the phones have asked for it."""
        if occasion is None or now.click is not None:
            self._vote = self.phone_start = None
            return None
        if not (facts.phones_may_start or self.server):
            self._vote, self.phone_start = None, PhoneStart()
            return None
        vote = self._vote = self._vote or StartVote(self._new_nonce(), occasion, facts.now_ms)
        vote.observe(occasion, facts.read_connected_phones(), facts.now_ms)
        self.phone_start = vote.view
        if not vote.is_due(facts.now_ms):
            return None
        screen = replace(now.screen, latecomers=(), phones=tuple(occasion.phones), new=())
        return Agree(screen, terms, is_proposal=True, reason=AutoReason.PHONES)


def _without_latecomers(screen: Screen) -> Screen:
    """Return a new table's screen on which a click neither approves nor recognizes a latecomer."""
    late = {computer.identity for computer in screen.latecomers}
    new = tuple(entry for entry in screen.new if entry.identity not in late)
    return replace(screen, latecomers=(), new=new)


def _podium(now: Situation, facts: AutopilotFacts) -> Occasion | None:
    """Return the phones that could start the next match, or None if only the owner can.

    A next match would undo the owner's End game or lock.
    """
    table, membership = facts.table, facts.table.membership
    if not (membership.has_ended and table.is_match_finished) or membership.is_locked:
        return None
    computers = sum(not membership.is_removed(slot) for slot in membership.computer_slots)
    is_sole = computers == 1 and not (now.lobby.peers or now.offers.open or now.chosen)
    if not (is_sole and _is_party_table(facts)) or membership.is_hall:
        return None
    return Occasion(phones=facts.read_welcome_phones(), is_podium=True)


def _is_party_table(facts: AutopilotFacts) -> bool:
    """Return True if this computer serves only as a table, and only its Wi-Fi can reach it."""
    return facts.own.member.nickname.endswith(TABLE_MARK) and not facts.is_public


def _has_heard_all_members(now: Situation) -> bool:
    """Return True if every linked member, except removed ones, has sent its presence."""
    return all(
        link.presence is not None or now.facts.roster.is_removed(link.identity)
        for link in now.facts.links
        if link.is_member
    )
