"""The agreement on the next game, among nodes on a simulated network in virtual time."""

import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace as with_fields
from itertools import combinations

import pytest
from msgspec.structs import replace

from consensus.encoding import decode_as, encode
from node.errors import OperatorError
from node.game.craps.params import CrapsParams
from node.game.params import CHIPS_MAX, GameParams, decode_params, encode_params
from node.game.registry import rules_of_table
from node.group.next_game import (
    ALONE_DELAY_MS,
    FRAME_BYTES_MAX,
    FRAMES_BURST,
    NEXT_GAME_FRAME,
    SIGNATURE_LIFETIME_MS,
    Consent,
    Founder,
    NextGameAgreement,
    Situation,
    Terms,
    founded_frame,
    next_descriptor,
    same_terms,
    validate_terms,
)
from node.group.summary import PlayerResult
from node.replica.genesis import MEMBERS_MAX, Descriptor, rebuys_used, validate_descriptor
from node.settings.table_rules import change_params, changed_settings, describe_params, parse_params
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_accept
from tests.node.tables import make_table

pytestmark = pytest.mark.simulation

STEP_MS = 100
PARAMS = GameParams()
ANNA, BEN, CARLA, DAVE = range(4)
KEYS = [Keys(bytes([seed + 1]) * 32) for seed in range(MEMBERS_MAX + 2)]
KEYS.sort(key=lambda keys: keys.identity.public_key)
IDS: list[bytes] = [keys.identity.public_key for keys in KEYS]
NAMES = {identity: f"player{index}" for index, identity in enumerate(IDS)}
STACKS = {identity: 9_000 + index for index, identity in enumerate(IDS)}
OLD = make_table(3, [0, 0, 0], params=encode_params(PARAMS))[0]
SAME, FRESH = same_terms(OLD), Terms(0, OLD.descriptor.params)


def entry(node: int) -> Founder:
    return Founder(member_of(KEYS[node], NAMES[IDS[node]]), (f"127.0.0.1:{7000 + node}",), 1, b"")


def players_with(stacks: Mapping[bytes, int]) -> list[PlayerResult]:
    return [PlayerResult(key, NAMES[key], 0, 0, PARAMS.buy_in, n) for key, n in stacks.items()]


def consent_frame(sender: Founder, terms: Terms = SAME, **fields: object) -> bytes:
    return bytes([NEXT_GAME_FRAME]) + encode(replace(Consent(terms, 1, sender, (), ()), **fields))


class Network:
    """Nodes at a stopped table. Frames take one step, and a node that has moved is unlinked."""

    def __init__(self, size: int) -> None:
        self.now_ms = 0
        self.nodes = [NextGameAgreement(OLD, KEYS[node], 0) for node in range(size)]
        self.links = {frozenset(pair) for pair in combinations(range(size), 2)}
        self.stacks = [dict(STACKS) for _ in range(size)]
        self.computers = dict(NAMES)
        self.is_stopped = True
        self.is_lost: Callable[[int, int], bool] = lambda _sender, _receiver: False
        self.injected: list[tuple[int, bytes]] = []
        """Frames that a Byzantine node sends to its neighbors in every step."""
        self.run(STEP_MS)

    def neighbors(self, node: int) -> list[int]:
        return [other for other in range(len(self.nodes)) if {node, other} in self.links]

    def unlink(self, node: int) -> None:
        self.links = {link for link in self.links if node not in link}

    def type_continue(self, *nodes: int, terms: Terms = SAME) -> None:
        for node in nodes:
            self.nodes[node].consent(terms, is_proposal=True)

    def run(self, duration_ms: int) -> None:
        for _ in range(duration_ms // STEP_MS):
            self.now_ms += STEP_MS
            sent = list(self.injected)
            active = [index for index, node in enumerate(self.nodes) if node.founded is None]
            for index in active:
                node = self.nodes[index]
                situation = Situation(
                    is_stopped=self.is_stopped, computers=self.computers,
                    players=players_with(self.stacks[index]),
                    linked=frozenset(IDS[other] for other in self.neighbors(index)),
                )  # fmt: skip
                frame = node.step(situation, entry(index), self.now_ms)
                if frame := founded_frame(node.founded) if node.founded else frame:
                    sent.append((index, frame))
            for sender, frame in sent:
                for receiver in self.neighbors(sender):
                    if not self.is_lost(sender, receiver):
                        assert self.nodes[receiver].receive(IDS[sender], frame, self.now_ms)
            for index in active:
                if self.nodes[index].founded:
                    self.unlink(index)

    def table_of(self, *nodes: int) -> Table:
        """Assert that exactly `nodes` have moved, to one table that they founded, and return it."""
        assert self.moved == list(nodes)
        (table,) = {self.nodes[node].founded for node in nodes}
        assert table is not None
        assert table.validate() is None
        assert {member.identity for member in table.descriptor.members} == {IDS[n] for n in nodes}
        return table

    @property
    def moved(self) -> list[int]:
        return [index for index, node in enumerate(self.nodes) if node.founded]


def opening_stacks(table: Table) -> dict[bytes, int]:
    descriptor = table.descriptor
    return dict(zip((m.identity for m in descriptor.members), descriptor.stacks, strict=True))


def stacks_of(nodes: Iterable[int]) -> dict[bytes, int]:
    return {IDS[node]: STACKS[IDS[node]] for node in nodes}


def test_table_is_founded_within_a_second_of_the_last_consent_and_not_before() -> None:
    network = Network(3)
    network.type_continue(ANNA, BEN)
    network.run(60_000)
    assert network.moved == []
    assert network.nodes[ANNA].waiting_for == (IDS[CARLA],)
    offer = network.nodes[CARLA].offer
    assert offer is not None
    assert (offer.terms, offer.supporters) == (SAME, (IDS[ANNA], IDS[BEN]))
    network.type_continue(CARLA)
    network.run(1_000)
    table = network.table_of(ANNA, BEN, CARLA)
    assert opening_stacks(table) == stacks_of((ANNA, BEN, CARLA))
    assert (table.descriptor.group, table.descriptor.keeps_stacks) == (OLD.descriptor.group, 1)


def test_start_by_one_player_leaves_out_the_idle_one_who_does_not_move() -> None:
    network = Network(3)
    network.type_continue(ANNA, BEN)
    network.run(1_000)
    network.nodes[BEN].start(network.now_ms)
    network.run(10_000)
    network.table_of(ANNA, BEN)


def test_tie_between_terms_shows_everyone_the_same_offer() -> None:
    network = Network(2)
    network.type_continue(ANNA, terms=FRESH)
    network.type_continue(BEN)
    network.run(5_000)
    assert network.moved == []
    assert [node.offer and node.offer.terms for node in network.nodes] == [FRESH, FRESH]
    network.nodes[BEN].consent(FRESH, is_proposal=False)
    network.run(1_000)
    assert set(network.table_of(ANNA, BEN).descriptor.stacks) == {PARAMS.buy_in}


def test_changed_proposal_outranks_bots_that_agreed_to_the_old_one() -> None:
    network = Network(3)
    network.type_continue(CARLA, terms=FRESH)
    for bot in (ANNA, BEN):
        network.nodes[bot].consent(SAME, is_proposal=False)
    network.run(1_000)
    assert [node.offer and node.offer.terms for node in network.nodes] == [FRESH] * 3


def test_node_that_is_a_block_behind_signs_only_after_catching_up() -> None:
    network = Network(2)
    network.stacks[BEN][IDS[BEN]] += 10
    network.type_continue(ANNA, BEN)
    network.run(5_000)
    assert network.moved == []
    network.stacks[BEN] = STACKS
    network.run(1_000)
    assert opening_stacks(network.table_of(ANNA, BEN)) == stacks_of((ANNA, BEN))


def test_member_that_lies_about_stacks_is_named_and_left_out_by_start() -> None:
    network = Network(3)
    network.stacks[ANNA][IDS[ANNA]] = 1_000_000
    network.type_continue(ANNA, BEN, CARLA)
    network.run(500)
    network.nodes[BEN].start(network.now_ms)  # Too early to tell a liar from a slow node.
    network.run(5_000)
    assert (network.moved, network.nodes[BEN].waiting_for) == ([], (IDS[ANNA],))
    network.nodes[BEN].start(network.now_ms)
    network.run(2_000)
    assert opening_stacks(network.table_of(BEN, CARLA)) == stacks_of((BEN, CARLA))


def test_member_cannot_evict_a_founder_that_signs() -> None:
    network = Network(3)
    network.injected = [(ANNA, consent_frame(entry(ANNA), excluded=(IDS[CARLA],)))]
    network.type_continue(CARLA)
    network.run(500)
    network.type_continue(BEN)
    network.run(5_000)
    network.nodes[BEN].start(network.now_ms)
    network.run(2_000)
    network.table_of(BEN, CARLA)


@pytest.mark.parametrize(
    "forged",
    [
        replace(entry(ANNA).member, dealing_key=entry(BEN).member.dealing_key),
        replace(entry(ANNA).member, nickname="somebody"),
    ],
    ids=["copied key", "other name"],
)
def test_entry_with_a_copied_key_or_another_name_is_not_a_consent(forged: object) -> None:
    network = Network(2)
    network.injected = [(ANNA, consent_frame(replace(entry(ANNA), member=forged)))]
    network.type_continue(BEN)
    network.run(500)
    assert network.nodes[BEN].waiting_for == (IDS[ANNA],)


def test_founders_go_on_when_one_dies_but_nobody_is_left_alone_unasked() -> None:
    network = Network(3)
    network.type_continue(BEN, CARLA)
    network.run(1_000)
    network.unlink(ANNA)
    network.run(1_000)
    network.table_of(BEN, CARLA)

    network = Network(2)
    network.type_continue(BEN)
    network.unlink(ANNA)
    network.run(60_000)
    assert (network.moved, network.nodes[BEN].is_left_alone) == ([], True)
    network.nodes[BEN].start(network.now_ms)
    network.run(STEP_MS)
    network.table_of(BEN)


def test_node_without_links_first_gives_the_others_time_to_appear() -> None:
    network = Network(1)
    network.type_continue(ANNA)
    network.run(ALONE_DELAY_MS - 2 * STEP_MS)
    assert network.moved == []
    network.run(STEP_MS)
    network.table_of(ANNA)


def test_returning_quorum_withdraws_every_consent() -> None:
    network = Network(2)
    network.type_continue(ANNA)
    network.run(1_000)
    network.is_stopped = False
    network.run(5_000)
    network.is_stopped = True
    assert network.nodes[BEN].offer is None
    network.type_continue(BEN)
    network.run(5_000)
    assert network.moved == []


def test_computers_without_a_link_between_them_found_one_table() -> None:
    network = Network(3)
    network.links.remove(frozenset((ANNA, CARLA)))
    network.type_continue(ANNA, BEN, CARLA)
    network.run(1_000)
    network.table_of(ANNA, BEN, CARLA)


@pytest.mark.slow
def test_more_computers_than_a_descriptor_holds_found_with_the_lowest_keys() -> None:
    network = Network(MEMBERS_MAX + 2)
    network.type_continue(*range(MEMBERS_MAX + 2))
    network.run(4 * STEP_MS)
    network.table_of(*range(MEMBERS_MAX))


@pytest.mark.parametrize("seed", range(5))
def test_lost_frames_never_split_the_founders(seed: int) -> None:
    network, rng = Network(4), random.Random(seed)
    network.is_lost = lambda _sender, _receiver: rng.random() < 0.3
    network.type_continue(ANNA, BEN, CARLA, DAVE)
    while not network.moved:
        network.run(STEP_MS)
    table = network.nodes[network.moved[0]].founded
    assert table is not None
    for _ in range(100):
        for node in network.nodes:  # The new table greets its founders over group links.
            node.receive(IDS[network.moved[0]], founded_frame(table), network.now_ms)
        network.run(STEP_MS)
    network.table_of(ANNA, BEN, CARLA, DAVE)


def ben_misses_the_table(terms: Terms = SAME) -> tuple[Network, Table]:
    """Return a network in which Ben has signed and Anna has moved, and Anna's table."""
    network = Network(2)
    network.type_continue(ANNA, terms=terms)
    network.run(STEP_MS)
    network.is_lost = lambda sender, _receiver: sender == ANNA
    network.type_continue(BEN, terms=terms)
    network.run(1_000)
    table = network.nodes[ANNA].founded
    assert table is not None
    assert network.moved == [ANNA]
    return network, table


def follows(network: Network, table: Table, node: int = BEN) -> bool:
    assert network.nodes[node].receive(IDS[ANNA], founded_frame(table), network.now_ms)
    network.run(STEP_MS)
    return network.nodes[node].founded == table


def test_founder_that_missed_the_table_and_restarted_follows_when_it_arrives() -> None:
    network, table = ben_misses_the_table()
    network.nodes[BEN] = NextGameAgreement(OLD, KEYS[BEN], network.now_ms)
    assert follows(network, table)


def test_sender_of_a_table_cannot_change_the_addresses_of_other_founders() -> None:
    network = Network(3)
    network.is_lost = lambda sender, _receiver: sender == ANNA
    network.type_continue(ANNA, BEN, CARLA)
    assert network.nodes[BEN].receive(IDS[ANNA], consent_frame(entry(ANNA)), network.now_ms)
    founders = {IDS[node]: entry(node) for node in (ANNA, BEN, CARLA)}
    descriptor = next_descriptor(OLD, SAME, founders, players_with(STACKS))
    assert descriptor is not None
    order = [IDS.index(member.identity) for member in descriptor.members]
    accepts = tuple(sign_accept(KEYS[node], descriptor) for node in order)
    network.run(STEP_MS)
    follows(network, Table(descriptor, accepts, ((),) * 3))
    expected = Table(descriptor, accepts, tuple(entry(node).addresses for node in order))
    assert network.nodes[BEN].founded == expected


def test_fresh_signature_binds_although_the_quorum_has_returned() -> None:
    network, table = ben_misses_the_table()
    network.is_stopped = False
    assert follows(network, table)


def test_table_is_not_followed_once_one_of_its_founders_is_removed() -> None:
    network, table = ben_misses_the_table()
    del network.computers[IDS[ANNA]]
    assert not follows(network, table)


@pytest.mark.parametrize("terms", [SAME, FRESH], ids=["same stacks", "fresh stacks"])
def test_old_signature_is_worthless_once_the_game_has_gone_on(terms: Terms) -> None:
    network, table = ben_misses_the_table(terms)
    network.is_stopped = False
    network.run(SIGNATURE_LIFETIME_MS)
    assert not follows(network, table)
    network.is_stopped = True
    network.stacks[BEN][IDS[ANNA]] -= 1
    assert not follows(network, table)


def test_table_is_not_followed_unless_complete_signed_here_and_next_after_this_one() -> None:
    network, table = ben_misses_the_table()
    own = sign_accept(KEYS[BEN], table.descriptor)
    assert not follows(network, with_fields(table, accepts=(own, own)))
    network.nodes[BEN] = NextGameAgreement(OLD, KEYS[CARLA], network.now_ms)
    assert not follows(network, table)
    other, _, _ = make_table(2, [0, 0], params=OLD.descriptor.params)
    network.nodes[BEN] = NextGameAgreement(other, KEYS[BEN], network.now_ms)
    assert not follows(network, table)


def test_thousand_offers_leave_one_and_are_not_decoded_beyond_the_burst() -> None:
    network = Network(2)
    ben = network.nodes[BEN]
    terms = [Terms(0, encode_params(replace(PARAMS, buy_in=n + 1))) for n in range(1_000)]
    for proposal in terms:
        assert ben.receive(IDS[ANNA], consent_frame(entry(ANNA), proposal), network.now_ms)
    network.run(STEP_MS)
    assert ben.offer is not None
    assert (ben.offer.terms, network.moved) == (terms[FRAMES_BURST - 1], [])


@pytest.mark.parametrize(
    "frame",
    [
        bytes([NEXT_GAME_FRAME]),
        consent_frame(entry(CARLA)),
        consent_frame(replace(entry(ANNA), addresses=("nowhere",))),
        consent_frame(entry(ANNA), neighbors=(replace(entry(CARLA), addresses=("nowhere",)),)),
        consent_frame(
            replace(entry(ANNA), member=replace(entry(ANNA).member, consensus_key=bytes(32)))
        ),
        bytes([NEXT_GAME_FRAME]) * (FRAME_BYTES_MAX + 1),
    ],
    ids=["empty", "other sender", "address", "neighbor", "key", "size"],
)
def test_malformed_frame_is_reported(frame: bytes) -> None:
    assert not Network(2).nodes[BEN].receive(IDS[ANNA], frame, 0)


@pytest.mark.parametrize(
    "params",
    [
        b"\x00",
        encode_params(replace(PARAMS, buy_in=0)),
        encode_params(replace(PARAMS, buy_in=CHIPS_MAX)),
        encode_params(replace(PARAMS, rules=b"\xff")),
    ],
    ids=["undecodable", "no buy-in", "too many chips", "rules"],
)
def test_invalid_terms_are_never_offered(params: bytes) -> None:
    assert validate_terms(OLD, Terms(0, params))
    network = Network(2)
    network.injected = [(ANNA, consent_frame(entry(ANNA), Terms(0, params)))]
    network.run(500)
    assert network.nodes[BEN].offer is None


@pytest.mark.parametrize(("votes", "validators"), [((0, 1), {BEN}), ((0, 0), {ANNA, BEN})])
def test_validators_are_the_founders_that_want_a_vote_or_else_all(
    votes: tuple[int, int], validators: set[int]
) -> None:
    founders = {IDS[node]: replace(entry(node), votes=votes[node]) for node in (ANNA, BEN)}
    descriptor = next_descriptor(OLD, SAME, founders, players_with(STACKS))
    assert descriptor is not None
    members = descriptor.members
    assert {IDS.index(members[slot].identity) for slot in descriptor.validators} == validators


@pytest.mark.parametrize(
    ("changes", "settings"),
    [
        ([], []),
        (["bar=2", "bank=5000000"], ["Bank: 5,000,000", "Don't Pass bars: Aces"]),
        (["crapless=0"], ["Crapless: No"]),
        (["game=sicbo"], ["Game: sicbo"]),
    ],
)
def test_proposal_lists_only_the_changes_in_the_words_of_the_new_table_form(
    changes: list[str], settings: list[str]
) -> None:
    old = parse_params("craps", ["rake_bp=5", "crapless=1"])[0]
    assert changed_settings(old, change_params(old, changes)) == settings


def test_changed_rules_keep_the_others_and_another_game_drops_the_house_rules() -> None:
    def described(params: GameParams) -> str:
        rules = rules_of_table(params.rules)
        assert not isinstance(rules, str)
        return describe_params(params, rules)

    first = parse_params("craps", ["rake_bp=5", "crapless=1"])[0]
    second = change_params(first, ["buy_in=500"])
    assert described(second) == "craps, bank 1,000,000, buy-in 500, rake_bp=5, crapless=1"
    third = change_params(second, ["game=sicbo", "rake_bp=7"])
    assert described(third) == "sicbo, bank 1,000,000, buy-in 500, rake_bp=7"
    with pytest.raises(OperatorError, match="unknown game 'poker'"):
        change_params(PARAMS, ["game=poker"])


@pytest.mark.parametrize(
    ("changes", "limits"),
    [
        (["buy_in=500"], (5, 500)),
        (["buy_in=1"], (1, 500)),
        (["buy_in=1", "buy_in=50000"], (5, 500)),
        (["buy_in=500", "field=1-2000", "buy_in=600"], (1, 2_000)),
    ],
)
def test_default_minimum_bet_is_at_most_the_buy_in(
    changes: list[str], limits: tuple[int, int]
) -> None:
    params, _ = parse_params("craps", ())
    for change in changes:
        params = change_params(params, [change])
    rules = rules_of_table(params.rules)
    assert not isinstance(rules, str)
    assert isinstance(rules.options, CrapsParams)
    assert (rules.options.field.minimum, rules.options.field.maximum) == limits


def test_forged_names_and_rebuys_in_a_result_do_not_spoil_the_next_descriptor() -> None:
    """A sole founder can sign a later state, whose result counts if the player loses nothing."""
    founder = entry(ANNA)
    players = [
        PlayerResult(founder.member.identity, founder.member.nickname, 0, 0, 10, 10, rebuys=10**6),
        PlayerResult(bytes(32), "x" * 90, 1, 0, 10, 10),
        PlayerResult(bytes([1] * 32), "two\nlines", 1, 0, 10, 10),
    ]
    descriptor = next_descriptor(OLD, SAME, {founder.member.identity: founder}, players)
    assert descriptor is not None
    assert validate_descriptor(decode_as(encode(descriptor), Descriptor)) is None
    params = decode_params(descriptor.params)
    assert rebuys_used(params, founder.member.nickname) == params.rebuys_max
