"""UPnP discovery and port mapping, tested against a fake router over real sockets."""

import math
import os
import tracemalloc
from pathlib import Path

import pytest
import trio

from node.network import upnp
from node.network.upnp import add_port_mapping
from tests.namespaces import run_script
from tests.node.group.lobbies import run_in_virtual_time
from tests.node.network.upnp_router import (
    LOOPBACK,
    SERVICE_XML,
    FakeUpnpRouter,
    device_description,
    running_router,
)
from transport.base import Address

pytestmark = pytest.mark.real_os("the router is found by multicast")


@pytest.mark.trio(run=run_in_virtual_time)
async def test_port_is_mapped_for_both_tcp_and_udp() -> None:
    router = FakeUpnpRouter("8.8.4.4")
    async with running_router(router):
        assert await add_port_mapping(23456, {}) == Address("8.8.4.4", 23456)
    assert router.mappings == [
        (protocol, "23456", LOOPBACK, "23456", "3600") for protocol in ("TCP", "UDP")
    ]


@pytest.mark.parametrize(
    ("code", "port", "lease"),
    [(725, "23456", "0"), (402, "23456", "0"), (718, "23457", "3600"), (729, "23457", "3600")],
)
@pytest.mark.trio(run=run_in_virtual_time)
async def test_refused_lease_or_port_gets_another_try(code: int, port: str, lease: str) -> None:
    router, protocols = FakeUpnpRouter("8.8.4.4"), ("TCP", "UDP")
    router.errors = {(protocol, 23456, 3600): code for protocol in protocols}
    async with running_router(router):
        with trio.CancelScope() as scope:
            await upnp.maintain_port_mapping(Address("10.0.0.2", 23456), lambda _: scope.cancel())
    assert router.mappings == [(each, port, LOOPBACK, "23456", lease) for each in protocols]
    assert router.deleted == [(each, port) for each in protocols]


@pytest.mark.trio(run=run_in_virtual_time)
async def test_renewal_keeps_the_external_port_until_another_computer_takes_it() -> None:
    router, created = FakeUpnpRouter("8.8.4.4"), upnp._Mappings()
    async with running_router(router):
        for taken, expected in ([65534], 65535), ([], 65535), ([65535], 65534):
            router.errors = {("UDP", port, 3600): 718 for port in taken}
            assert await add_port_mapping(65534, created) == Address("8.8.4.4", expected)
        router.errors["UDP", 65534, 3600] = 718
        assert await add_port_mapping(65534, created) is None
    assert {protocol for protocol, _ in created} == {"TCP"}


@pytest.mark.trio(run=run_in_virtual_time)
async def test_port_that_another_node_has_taken_over_is_not_kept_for_deletion() -> None:
    router, created = FakeUpnpRouter("8.8.4.4"), upnp._Mappings()
    async with running_router(router):
        await add_port_mapping(23456, created)
        router.errors = {(protocol, 23456, 3600): 718 for protocol in ("TCP", "UDP")}
        await add_port_mapping(23456, created)
    assert created.keys() == {("TCP", 23457), ("UDP", 23457)}


@pytest.mark.parametrize(
    "router",
    [
        FakeUpnpRouter("8.8.4.4", "AddPortMapping"),
        FakeUpnpRouter("100.64.3.7"),
        FakeUpnpRouter("\x1b[2Jhere"),
        FakeUpnpRouter("8.8.4.4", description="not XML"),
        FakeUpnpRouter("8.8.4.4", description=device_description() + " " * upnp.RESPONSE_BYTES_MAX),
        FakeUpnpRouter(
            "8.8.4.4",
            description=device_description().replace("?>", '?><!DOCTYPE a [<!ENTITY b "c">]>'),
        ),
        # An XML parser detects UTF-16, in which a search for the declaration finds nothing.
        FakeUpnpRouter(
            "8.8.4.4",
            description=device_description()
            .replace("?>", '?><!DOCTYPE a [<!ENTITY b "c">]>')
            .encode("utf-16-le")
            .decode(),
        ),
    ],
)
@pytest.mark.trio(run=run_in_virtual_time)
async def test_mapping_fails_if_router_refuses_is_behind_nat_or_sends_an_invalid_response(
    router: FakeUpnpRouter,
) -> None:
    async with running_router(router):
        assert await add_port_mapping(23456, {}) is None
    assert not router.mappings


@pytest.mark.parametrize(
    ("refused_action", "deleted"),
    [("", ["TCP", "UDP"]), ("AddPortMapping", []), ("DeletePortMapping", [])],
)
@pytest.mark.trio(run=run_in_virtual_time)
async def test_only_the_mappings_that_the_node_has_created_are_deleted_when_it_stops(
    refused_action: str, deleted: list[str]
) -> None:
    router = FakeUpnpRouter("8.8.4.4", refused_action)
    async with running_router(router):
        with trio.CancelScope() as scope:
            await upnp.maintain_port_mapping(Address("10.0.0.2", 23456), lambda _: scope.cancel())
    assert router.deleted == [(protocol, "23456") for protocol in deleted]


@pytest.mark.parametrize(
    ("protocol", "error", "reply_seconds", "deleted"),
    [
        ("TCP", 0, 0.01, ["TCP"]),
        ("UDP", 0, 0.01, ["TCP", "UDP"]),
        ("UDP", 718, 0.01, ["TCP"]),
        ("UDP", 725, 0.01, ["TCP"]),  # It does not ask again for a permanent mapping.
        ("UDP", 0, math.inf, ["TCP"]),
    ],
)
@pytest.mark.trio(run=run_in_virtual_time)
async def test_node_that_stops_during_a_request_deletes_the_mapping_if_the_router_confirms_it(
    protocol: str, error: int, reply_seconds: float, deleted: list[str]
) -> None:
    router, scope = FakeUpnpRouter("8.8.4.4"), trio.CancelScope()

    async def stop_node(request: bytes) -> None:
        if b"AddPortMapping" in request and protocol.encode() in request:
            scope.cancel()
            await trio.sleep(reply_seconds)

    router.before_reply = stop_node
    router.errors = {(protocol, 23456, 3600): error}
    async with running_router(router):
        with scope:
            await upnp.maintain_port_mapping(Address("10.0.0.2", 23456), lambda _: None)
    assert router.deleted == [(each, "23456") for each in deleted]


@pytest.mark.parametrize(
    "description",
    [
        f'<!DOCTYPE r [<!ATTLIST a b CDATA "{"x" * 60_000}">]><r>{"<a/>" * 1_000}</r>',
        f'<r xmlns="{"x" * 60_000}">{"".join(f"<a{n}/>" for n in range(1_000))}</r>',
    ],
    ids=["default attribute", "namespace"],
)
@pytest.mark.trio(run=run_in_virtual_time)
async def test_long_text_in_a_description_is_not_copied_for_each_element(description: str) -> None:
    async with running_router(FakeUpnpRouter("8.8.4.4", description=description)):
        tracemalloc.start()
        try:
            assert await add_port_mapping(23456, {}) is None
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < 100 * upnp.RESPONSE_BYTES_MAX


@pytest.mark.trio(run=run_in_virtual_time)
async def test_router_is_not_contacted_if_the_environment_disables_upnp() -> None:
    assert os.environ[upnp.DISABLE_VARIABLE], "the test suite must disable UPnP"
    router = FakeUpnpRouter("8.8.4.4")
    async with running_router(router):
        os.environ[upnp.DISABLE_VARIABLE] = "1"
        assert await add_port_mapping(23456, {}) is None
        assert await upnp.find_router() is None
    assert not router.mappings


@pytest.mark.namespace
@pytest.mark.needs("nat-routers")
@pytest.mark.parametrize("check", ["wifi", "internet"])
def test_only_internet_play_contacts_the_router_and_its_mapping_ends_with_the_table(
    tmp_path: Path, check: str
) -> None:
    run_script("tests.node.network.netns_upnp", check, tmp_path)


@pytest.mark.trio(run=run_in_virtual_time)
async def test_only_the_first_services_of_a_description_are_tried() -> None:
    broken = SERVICE_XML.replace(">/control", ">http://router:port/")
    for count, is_mapped in (upnp.SERVICES_MAX - 1, True), (upnp.SERVICES_MAX, False):
        description = device_description().replace(SERVICE_XML, broken * count + SERVICE_XML)
        async with running_router(FakeUpnpRouter("8.8.4.4", description=description)):
            assert bool(await add_port_mapping(23456, {})) == is_mapped
