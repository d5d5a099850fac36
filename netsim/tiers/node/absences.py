"""The faults with which players of the node tier miss whole games, or break one off."""

import trio

from netsim.model.distributions import US_PER_S
from netsim.model.network_model import pairs_of
from netsim.model.virtual_sockets import VirtualNetwork
from netsim.scenario import schema as s
from netsim.tiers.faults import Injection
from netsim.tiers.node.party import Party
from node.watched import Watched

HOST_OFF_SECONDS = 5
"""How long after an `all-quit` the host starts the app again. That is time for all to quit."""
RESULTS_SECONDS = 2
"""How long a `long-sleep` outlasts the last game."""
LINGER_SECONDS = 30
"""How long the others stay on the results of that game, unless the faults heal."""


class Absences:
    """Carries out `long-sleep` and `all-quit`."""

    def __init__(self, party: Party, network: VirtualNetwork) -> None:
        """Prepare to disturb the computers of `party`."""
        self._party, self._network, self._log = party, network, party.tables.log
        self._sleeps = Watched(0)

    async def wait_until_awake(self) -> None:
        """Wait until no `long-sleep` is in force."""
        await self._sleeps.wait_for(lambda count: not count)

    async def sleep(self, injection: Injection, fault: s.LongSleep) -> None:
        """Let computers sleep until the others have ended `fault.games` games."""
        party, network, log = self._party, self._network, self._log
        running = [each for each in party.computers if each.is_running]
        sleepers = [each for each in running if each.index in s.listed_nodes(injection.fault)]
        if not 0 < len(sleepers) < len(running):
            return
        links = pairs_of([each.index for each in sleepers], network.model.nodes)
        network.model.block(links)
        spans = [log.start(injection, each.index) for each in sleepers]
        for each in sleepers:
            each.process.suspend(fault.duration.mean_us)
            log.count("closed_lids")
        self._sleeps.set(self._sleeps.value + 1)
        with trio.move_on_after(fault.duration.mean_us / US_PER_S):
            has_ended = trio.Event()
            log.wait_for_count("endings", fault.games, has_ended.set)
            await has_ended.wait()
            log.trace.count("games_slept_through", fault.games)
            for each in (each for each in running if each not in sleepers):
                party.distract(each.index, LINGER_SECONDS)
            await trio.sleep(RESULTS_SECONDS)
        network.heal_links(links)
        for each, span in zip(sleepers, spans, strict=True):
            log.stop(span, each.process.resume)
        self._sleeps.set(self._sleeps.value - 1)

    async def quit_all(self, injection: Injection) -> None:
        """Let everybody quit, and the fault's players return first to open the next game."""
        party, hosts = self._party, s.listed_nodes(injection.fault)
        ends_at = trio.current_time() + injection.fault.duration.mean_us / US_PER_S
        computers = [each for each in party.computers if each.is_running]
        spans = [self._log.start(injection, index) for index in hosts]
        for each in computers:
            each.is_wanted_off = True
        await trio.sleep_until(min(ends_at, trio.current_time() + HOST_OFF_SECONDS))
        for each in (each for each in computers if each.index in hosts and not party.is_healed):
            party.next_hosts.add(each.index)
            each.is_wanted_off = False
            each.restart()
        await trio.sleep_until(ends_at)
        party.next_hosts.difference_update(hosts)
        for span in spans:
            self._log.stop(span)
        for each in (each for each in computers if each.is_wanted_off):
            each.is_wanted_off = False
            each.restart()
