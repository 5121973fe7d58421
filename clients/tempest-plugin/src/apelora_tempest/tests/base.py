"""What the tests share: users, and a new node for each test."""

from collections.abc import Callable
from typing import Any, ClassVar

from tempest import config, test
from tempest.lib.common.utils import data_utils

from ..client import MaintenanceClient

CONF = config.CONF


class MaintenanceTest(test.BaseTestCase):
    """Each test has its own ``node``, which ``owner`` owns and ``lessee`` leases."""

    credentials: ClassVar[list[str]] = ["system_admin", "system_member", "project_member", "project_alt_admin"]
    version = "1.0"
    """The version of the typed maintenance API that the tests ask for."""

    operator: MaintenanceClient
    colleague: MaintenanceClient
    """A second operator."""
    owner: MaintenanceClient
    lessee: MaintenanceClient

    @classmethod
    def skip_checks(cls) -> None:
        super().skip_checks()
        if not CONF.service_available.apelora:
            raise cls.skipException("[service_available] apelora is false")
        if cls.version not in {"1.0", CONF.apelora.max_version}:
            raise cls.skipException(f"[apelora] max_version is below {cls.version}")

    @classmethod
    def setup_credentials(cls) -> None:
        # The projects need no networks.
        cls.set_network_resources()
        super().setup_credentials()

    @classmethod
    def setup_clients(cls) -> None:
        super().setup_clients()
        cls.operator = cls.client_of(cls.os_system_admin, cls.version)
        cls.colleague = cls.client_of(cls.os_system_member, cls.version)
        cls.owner = cls.client_of(cls.os_project_member, cls.version)
        cls.lessee = cls.client_of(cls.os_project_alt_admin, cls.version)

    @staticmethod
    def client_of(manager: Any, version: str | None) -> MaintenanceClient:
        """Return a new client with these credentials."""
        client: MaintenanceClient = manager.apelora.MaintenanceClient()
        client.maintenance_version = version
        return client

    def setUp(self) -> None:
        super().setUp()
        self.node: str = self.operator.create_node(
            name=data_utils.rand_name("maintenance", prefix=CONF.resource_name_prefix),
            driver=CONF.apelora.driver,
            owner=self.owner.project_id,
            lessee=self.lessee.project_id,
        )["uuid"]
        self.addCleanup(self._delete_node)

    def _delete_node(self) -> None:
        # Some entries keep a node from being deleted.
        for uuid in self.active():
            self.operator.remove_entry(self.node, uuid, note="The test has ended")
        self.operator.delete_node(self.node)

    def active(self) -> list[str]:
        """Return the uuids of the node's entries."""
        return [entry["uuid"] for entry in self.operator.list_entries(self.node)["maintenance"]]

    def assert_flag(self, maintenance: bool, reason: str | None) -> None:
        """Check what clients see that know only the flag."""
        node = self.operator.show_node(self.node)
        self.assertEqual((maintenance, reason), (node["maintenance"], node["maintenance_reason"]))

    def assert_refused(self, error: type[Exception], words: str, request: Callable[[], object]) -> None:
        """Check that a request fails with these words, and changes no entry."""
        before = self.operator.list_entries(self.node)
        self.assertIn(words, str(self.assertRaises(error, request)))
        self.assertEqual(before, self.operator.list_entries(self.node))
