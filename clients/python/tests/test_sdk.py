"""The resource and the proxy of openstacksdk, and how the API is found."""

import datetime
import importlib.metadata

import openstack
import pytest
from keystoneauth1 import adapter, noauth, session
from openstack import exceptions

import apelora_client
from apelora_client import MaintenanceApi, NodeMaintenanceEntry, NotAvailable, api


def connect(url, **more):
    return openstack.connect(
        load_yaml_config=False, load_envvars=False, auth_type="none", auth={"endpoint": url}, **more
    )


def test_proxy(plain, node):
    mine = node("1")
    baremetal = connect(plain.url, vendor_hook="apelora_client:extend").baremetal
    assert isinstance(baremetal, apelora_client.Proxy)
    entry = baremetal.add_node_maintenance_entry(mine, "hardware_failure", reason="disk", extra={"slot": 3})
    assert (entry.type, entry.reason, entry.scope, entry.extra) == ("hardware_failure", "disk", "system", {"slot": 3})
    found = baremetal.get_node(mine)
    assert [one.id for one in baremetal.node_maintenance_entries(found)] == [entry.id]
    with pytest.raises(exceptions.ConflictException, match=entry.id):
        baremetal.add_node_maintenance_entry(mine, "hardware_failure")
    baremetal.remove_node_maintenance_entry(found, entry)
    baremetal.add_node_maintenance_entry(mine, "operator_hold")
    baremetal.remove_all_node_maintenance_entries(mine)
    assert baremetal.node_maintenance_entries(mine) == []


def test_references_and_windows(plain, node, monkeypatch):
    monkeypatch.setattr("apelora_client.entry.PAGE_SIZE", 2)
    nodes = [node(name) for name in "abc"]
    baremetal = connect(plain.url, vendor_hook="apelora_client:extend").baremetal
    add = baremetal.add_node_maintenance_entry
    holds = [add(name, "operator_hold", reference="SDK-1") for name in nodes]
    other = add(nodes[0], "operator_hold", reference="SDK-2", until="2020-01-01T00:00:00Z")
    assert (other.reference, other.is_overdue, other.is_planned) == ("SDK-2", True, False)
    start = datetime.datetime(2090, 1, 1, 22, tzinfo=datetime.timezone(datetime.timedelta(hours=1)))
    with pytest.raises(exceptions.BadRequestException, match="until"):
        add(nodes[0], "scheduled_window", until=start.replace(tzinfo=None))
    window = add(nodes[0], "scheduled_window", reference="SDK-1", starts_at=start, until="2090-01-02T00:00:00Z")
    [listed] = baremetal.node_maintenance_entries(nodes[0], planned=True)
    assert (listed.id, listed.is_planned) == (window.id, True)
    assert (listed.starts_at, listed.until) == ("2090-01-01T21:00:00+00:00", "2090-01-02T00:00:00+00:00")
    assert [one.node_name for one in baremetal.maintenance_entries(reference="SDK-1")] == nodes
    with pytest.raises(exceptions.InvalidRequest):
        baremetal.remove_maintenance_entries(None)
    assert {one.id for one in baremetal.remove_maintenance_entries("SDK-1")} == {one.id for one in [*holds, window]}
    assert [one.id for one in baremetal.node_maintenance_entries(nodes[0])] == [other.id]
    with pytest.raises(exceptions.NotFoundException, match="SDK-1"):
        baremetal.remove_maintenance_entries("SDK-1")


def test_a_server_with_only_version_1_0_is_refused_by_name(service):
    offer = {**ALONE, "max_version": "1.0"}
    older = service(lambda *_: (200, {}, {"name": "Apelora", "version": "0.1.0", "maintenance": offer}))
    with pytest.raises(NotAvailable, match=r"Apelora 0\.1\.0 at .* does not speak version 1\.1"):
        MaintenanceApi.find(to(older.url))


def test_resource_with_an_unchanged_connection(plain, node):
    mine = node("1")
    baremetal = connect(plain.url).baremetal
    made = NodeMaintenanceEntry.new(node_id=mine, type="operator_hold", reason="r").create(baremetal)
    [listed] = NodeMaintenanceEntry.list(baremetal, node_id=mine)
    assert (listed.id, listed.node_id, listed.asserted_by) == (made.id, mine, "noauth")
    assert NodeMaintenanceEntry.new(node_id=mine, id=made.id).fetch(baremetal).reason == "r"
    # None of these is one entry; some would mean all of them, or the node.
    for uuid in ("", ".", "..", "%2e%2e", "?", "#", "x/..", "x/../.."):
        with pytest.raises(exceptions.InvalidRequest):
            NodeMaintenanceEntry.new(node_id=mine, id=uuid).delete(baremetal)
    listed.delete(baremetal)
    assert list(NodeMaintenanceEntry.list(baremetal, node_id=mine)) == []


def test_it_is_released_with_the_server(plain):
    about = plain.api().must(200, "GET", "/apelora/v1").json
    assert importlib.metadata.version("apelora-client") == about["version"]


def to(url):
    """An adapter as python-ironicclient has it."""
    return adapter.Adapter(session.Session(auth=noauth.NoAuth()), endpoint_override=url)


ALONE = {"microversion": "1.116", "service_type": "baremetal-maintenance", "min_version": "1.0", "max_version": "1.1"}
RANGE = {"X-OpenStack-Ironic-API-Minimum-Version": "1.1", "X-OpenStack-Ironic-API-Maximum-Version": "1.109"}
LATEST = {"openstack-api-version": "baremetal-maintenance 1.1"}


@pytest.mark.parametrize(
    ("maintenance", "sent"),
    [
        pytest.param(ALONE, LATEST, id="alone"),
        pytest.param({**ALONE, "microversion": None}, LATEST, id="beside an Ironic"),
        pytest.param({**ALONE, "max_version": "1.7"}, LATEST, id="newer"),
    ],
)
@pytest.mark.parametrize("prefix", ["", "/baremetal"])
def test_where_the_api_is(maintenance, sent, prefix, service):
    def answer(_method, path, _headers):
        if path == f"{prefix}/apelora/v1":
            return 200, {}, {"name": "Apelora", "version": "0.1.0", "maintenance": maintenance}
        return 200, {}, {"maintenance": []}

    door = service(answer)
    found = MaintenanceApi.find(to(f"{door.url}{prefix}/v1"))
    assert list(NodeMaintenanceEntry.list(found, node_id="n1")) == []
    _, path, headers = door.requests[-1]
    assert path == f"{prefix}/v1/nodes/n1/maintenance"
    assert sent.items() <= headers.items()


@pytest.mark.parametrize(
    ("about", "words"),
    [
        pytest.param((404, {}, {"error_message": ""}), "highest API version is 1.109", id="an Ironic"),
        pytest.param((200, {}, "<html>"), "not an Apelora", id="something else"),
        pytest.param(
            (200, {}, {"name": "Apelora", "version": "0.1.0", "maintenance": None}), "Apelora 0.1.0 at", id="pinned"
        ),
        pytest.param(
            (
                200,
                {},
                {
                    "name": "Apelora",
                    "version": "9.0",
                    "maintenance": {**ALONE, "microversion": None, "min_version": "2.0"},
                },
            ),
            "use the apelora-client of that release",
            id="a later version",
        ),
    ],
)
def test_a_service_without_the_api_is_named(about, words, service):
    other = service(lambda _method, path, _headers: about if path == "/apelora/v1" else (200, RANGE, {}))
    with pytest.raises(NotAvailable, match=words) as refusal:
        MaintenanceApi.find(to(other.url))
    assert other.url in str(refusal.value) and "\n" not in str(refusal.value)


@pytest.mark.parametrize(
    ("status", "headers", "text", "tries"),
    [
        pytest.param(409, {}, "Node n1 is locked by host c1, please retry after the current operation.", 5, id="lock"),
        pytest.param(409, {}, "already exists", 1, id="duplicate"),
        pytest.param(503, {"Retry-After": "2"}, "busy", 5, id="busy"),
        pytest.param(503, {}, "a proxy", 1, id="proxy"),
    ],
)
def test_what_is_tried_again(status, headers, text, tries, service, monkeypatch):
    monkeypatch.setattr(api, "RETRY_PAUSE", 0)

    def answer(_method, path, _headers):
        if path == "/apelora/v1":
            return 200, {}, {"name": "Apelora", "version": "0.1.0", "maintenance": ALONE}
        return status, headers, {"error_message": {"faultstring": text}}

    busy = service(answer)
    found = MaintenanceApi.find(to(busy.url))
    busy.requests.clear()
    with pytest.raises(exceptions.HttpException, match=text):
        NodeMaintenanceEntry.new(node_id="n1", type="operator_hold").create(found)
    assert len(busy.requests) == tries
