"""Nodes whose program has an older rules version beside its newest.

`test_rules_change.py` runs these tests in the copy of the program that has one more version.
"""

from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from netsim.cluster.genesis import build_signed_table
from node.control.requests import NextGame, StartGame
from node.game.params import decode_params, encode_params
from node.game.versions import NEWEST_RULES
from node.group.cluster import Cluster
from node.group.next_table.terms import continuing_terms, new_game_terms, with_valid_terms
from node.group.presence import Computer, Consent, Presence, Terms
from node.group.roster import Entry
from node.group.stored_tables import store_new_table
from node.network.invite import INVITE_PREFIX
from node.replica.genesis import validate_descriptor
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Player,
    continue_with,
    end_game,
    party,
    start,
    table_of,
    together,
    until_playing,
)
from tests.node.group.lobbies import KEYS
from tests.node.nodes import until

OLDER = NEWEST_RULES - 1
NEW_PARAMS = replace(PARAMS, rebuys_max=7)
OLD_PARAMS = replace(NEW_PARAMS, version=PARAMS.version - 1)
OLD_TABLE = build_signed_table(KEYS[:1], encode_params(OLD_PARAMS))


async def resume_table(*players: Player, params=OLD_PARAMS) -> None:
    """Play at a stored table of these players. All such tables have the same group."""
    ordered = sorted(players, key=lambda player: player.keys.consensus.public_key)
    table = build_signed_table(
        [player.keys for player in ordered], encode_params(params),
        nicknames=[player.name for player in ordered],
        addresses=[(str(player.config.listen),) for player in ordered],
    )  # fmt: skip
    for player in players:
        store_new_table(player.data_dir, table)
        player.node.resume(player.config, table)
    await together(*players)
    await until_playing(*players)


def versions_at(player: Player) -> set[int]:
    """Return the rules version as each part of the player's table has it."""
    runtime = table_of(player).runtime
    state = runtime.replica.final
    return {
        runtime.table.descriptor.version, state.game.params.rules_version,
        state.membership.rules_version, table_of(player).rules.params.rules_version,
    }  # fmt: skip


async def test_continue_keeps_the_rules_and_an_old_invite_leads_back(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, ben, cy = [await group.player(name) for name in ("Ann", "Ben", "Cy")]
        await resume_table(ann, ben, cy)
        await cy.go_home()
        await continue_with(ann, ben)
        assert versions_at(ann) == versions_at(ben) == {OLDER}
        await ben.go_home()
        ben.join((await ann.link()).replace(INVITE_PREFIX, f"bitcraps{OLDER}:"))
        await together(ann, ben)
        cy.join(await ann.link())
        await cy.view(lambda view: view.offer)
        await cy.control.call(NextGame())
        await together(ann, ben, cy)
        assert versions_at(ben) == versions_at(cy) == {OLDER}


@pytest.mark.parametrize("rules", [None, (), ("rebuys_max=7",)])
async def test_next_game_has_the_newest_rules_and_the_same_house_rules(
    tmp_path: Path, rules: tuple[str, ...] | None
) -> None:
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        await resume_table(ann, ben)
        old = await end_game(ann, ben)
        await ann.control.call(NextGame() if rules is None else NextGame("new", rules=rules))
        await ben.agree()
        await together(ann, ben, after=old)
        assert versions_at(ann) == versions_at(ben) == {NEWEST_RULES}
        assert decode_params(table_of(ann).runtime.table.descriptor.params).rebuys_max == 7


@pytest.mark.parametrize("host_refuses", [True, False])
async def test_invite_leads_no_new_computer_to_older_rules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host_refuses: bool
) -> None:
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        await resume_table(ann)
        if not host_refuses:
            monkeypatch.setattr("node.group.join_requests.NEWEST_RULES", OLDER)
        ben.join(await ann.link())
        if not host_refuses:
            await ann.approve("Ben")
        assert "began before an update" in await ben.error()
        assert not ben.data_dir.table_ids()
        assert len((await ann.view()).players) == (1 if host_refuses else 2)


async def test_nobody_signs_a_new_game_with_older_rules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.join_requests.NEWEST_RULES", OLDER)  # Ann lets Ben in.
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        ben.join(await ann.host(replace(PLAN, params=encode_params(OLD_PARAMS))))
        assert f"a new game needs rules version {NEWEST_RULES}" in await ben.error()
        lobby = await ann.lobby(lambda lobby: len(lobby.agreement.computers) == 1)
        with trio.move_on_after(10):
            await ann.control.call(StartGame(lobby.agreement.shown))
            await ann.view()
        assert not ann.data_dir.table_ids()


def test_proposal_of_a_new_game_with_older_rules_is_ignored() -> None:
    same = continuing_terms(OLD_TABLE.descriptor, OLD_TABLE.chain_id)
    newest = new_game_terms(same, keeps_stacks=False)
    sender = Computer(OLD_TABLE.descriptor.members[0])
    for terms, is_valid in (same, True), (newest, True), (replace(same, continues=b""), False):
        presence = Presence(sender, consent=(Consent(terms, bytes(16)),))
        assert bool(with_valid_terms(presence, same).consent) == is_valid


def test_draft_cannot_name_other_rules_than_its_parameters_have() -> None:
    old = OLD_TABLE.descriptor
    assert validate_descriptor(old) is None
    for draft in replace(old, version=NEWEST_RULES), replace(old, params=encode_params(NEW_PARAMS)):
        assert "rules version" in validate_descriptor(draft)


@pytest.mark.parametrize(("params", "is_offered"), [(NEW_PARAMS, True), (OLD_PARAMS, False)])
async def test_another_game_is_offered_only_with_the_newest_rules(
    tmp_path: Path, params, is_offered: bool
) -> None:
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        await resume_table(ann, ben, params=PARAMS)
        await ben.go_home()
        await resume_table(ben, params=params)
        await trio.sleep(15)
        heard = ann.node.group.peers.presences()[ben.keys.identity.public_key]
        assert heard.table[0].descriptor.version == params.rules_version
        assert bool((await ann.view()).offer) == is_offered


@pytest.mark.parametrize("params", [OLD_PARAMS, NEW_PARAMS], ids=["older", "newest"])
async def test_lobby_is_offered_only_with_the_newest_rules(tmp_path, params):
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        await resume_table(ann, ben)
        for one, other in (ann, ben), (ben, ann):
            known = table_of(one).group
            known.set_roster(
                known.roster.approve([Entry(other.keys.identity.public_key, other.name)])
            )
        await ann.go_home()
        await ann.host(replace(PLAN, params=encode_params(params), group=known.id))
        view = await ben.view(lambda view: view.elsewhere)
        assert bool(view.offer) == (params is NEW_PARAMS)
        if view.offer:
            await ben.control.call(NextGame(shown=view.next_game.shown))
            await start(ann, ben)
            assert versions_at(ben) == {NEWEST_RULES}


async def test_stored_game_with_older_rules_is_not_offered(tmp_path):
    async with party(tmp_path) as group:
        ann, ben = await group.player("Ann"), await group.player("Ben")
        await resume_table(ann, ben)
        old = table_of(ann).runtime.table
        for player in ann, ben:
            await player.go_home()
        await resume_table(ann, ben, params=NEW_PARAMS)
        await ann.go_home()
        ann.node.resume(ann.config, old)
        await ann.view(lambda view: view.offer)
        await ann.control.call(NextGame(action="cancel"))
        await continue_with(ann)
        driver = table_of(ben).driver
        await until(
            lambda: any(t.branch.is_live for t in driver.situation.facts.table.other_tables)
        )
        assert (await ben.view()).offer is None


def test_cluster_serves_its_stored_terms_with_the_newest_rules(tmp_path: Path) -> None:
    arguments = bytes(32), bytes(16), "https://example.org", tmp_path / "cluster.bin"
    Cluster(*arguments).set_host_choices(bytes(16), Terms("Hall", encode_params(OLD_PARAMS)), 1)
    assert Cluster(*arguments).terms == Terms("Hall", encode_params(NEW_PARAMS))
