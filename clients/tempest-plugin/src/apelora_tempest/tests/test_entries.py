"""Adding, listing and removing entries at version 1.0."""

from functools import partial

from tempest.lib import decorators, exceptions
from tempest.lib.common.utils import data_utils

from .base import MaintenanceTest


class EntriesTest(MaintenanceTest):
    """The typed maintenance API, and the flag that follows it."""

    @decorators.attr(type="smoke")
    @decorators.idempotent_id("a9666315-8e66-4e7b-9887-1a56d4e6e0ce")
    def test_add_list_remove(self) -> None:
        self.assertEqual([], self.active())
        fields = {"type": "hardware_failure", "reason": "Disk 3", "extra": {"slot": 3}}
        entry = self.owner.add_entry(self.node, **fields)
        author = {"scope": "owner", "asserted_by": self.owner.user_id, "asserted_by_project": self.owner.project_id}
        self.assertEqual(fields | author, {name: entry[name] for name in fields | author})
        self.assertEqual({*fields, *author, "uuid", "asserted_at", "links"}, set(entry))
        self.assertEqual([entry], self.owner.list_entries(self.node)["maintenance"])
        self.assert_flag(True, "hardware_failure: Disk 3")
        self.owner.remove_entry(self.node, entry["uuid"])
        self.assertEqual([], self.active())
        self.assert_flag(False, None)

    @decorators.idempotent_id("da455022-28ef-408d-9b2e-980d7842e814")
    def test_entries_are_removed_one_at_a_time(self) -> None:
        disk = self.owner.add_entry(self.node, type="hardware_failure", reason="Disk 3")
        power = self.operator.add_entry(self.node, type="operator_hold", reason="Row C")
        self.assertEqual([disk["uuid"], power["uuid"]], self.active())
        self.assert_flag(True, "hardware_failure: Disk 3; operator_hold: Row C")
        self.operator.remove_entry(self.node, power["uuid"])
        self.assertEqual([disk["uuid"]], self.active())
        self.assert_flag(True, "hardware_failure: Disk 3")

    @decorators.idempotent_id("69a8906d-8477-48f0-b34c-893a69e56548")
    def test_remove_all(self) -> None:
        self.owner.add_entry(self.node, type="hardware_failure")
        self.lessee.add_entry(self.node, type="operator_hold")
        self.operator.remove_all_entries(self.node)
        self.assertEqual([], self.active())
        self.assert_flag(False, None)

    @decorators.idempotent_id("a082b2e2-dc35-4792-b511-6ea711b80360")
    def test_the_flag_is_listed_as_a_legacy_entry(self) -> None:
        self.operator.set_maintenance(self.node, "rebalancing rack")
        [entry] = self.operator.list_entries(self.node)["maintenance"]
        self.assertEqual(("legacy", "rebalancing rack"), (entry["type"], entry["reason"]))
        self.assert_flag(True, "rebalancing rack")

    @decorators.idempotent_id("5a24ae45-c5e6-4f6e-bb76-288f22222f32")
    def test_a_lessee_sees_the_reason_but_not_the_operator(self) -> None:
        self.operator.add_entry(self.node, type="operator_hold", reason="Row C")
        [entry] = self.lessee.list_entries(self.node)["maintenance"]
        self.assertEqual(("Row C", None, None), (entry["reason"], entry["asserted_by"], entry["asserted_by_project"]))

    @decorators.attr(type="negative")
    @decorators.idempotent_id("c73d2e92-6b57-4c2d-9a23-a589689c9ab0")
    def test_add_unknown_or_reserved_type(self) -> None:
        for name in ("no_such_type", "legacy", "fault"):
            self.assert_refused(exceptions.BadRequest, name, partial(self.operator.add_entry, self.node, type=name))

    @decorators.attr(type="negative")
    @decorators.idempotent_id("14cbac35-a83a-483d-8154-dda54b24869f")
    def test_add_duplicate(self) -> None:
        add = partial(self.owner.add_entry, self.node, type="operator_hold")
        self.assert_refused(exceptions.Conflict, add()["uuid"], add)

    @decorators.attr(type="negative")
    @decorators.idempotent_id("14e2c6d5-d425-4229-90fe-f1fe1bcfb4f8")
    def test_unknown_node(self) -> None:
        node = data_utils.rand_uuid()
        self.assert_refused(exceptions.NotFound, node, partial(self.operator.add_entry, node, type="operator_hold"))
        self.assert_refused(exceptions.NotFound, node, partial(self.operator.list_entries, node))

    @decorators.attr(type="negative")
    @decorators.idempotent_id("3ff06183-2ab9-47e8-9cf4-8f0f6cb2ba32")
    def test_remove_unknown_entry(self) -> None:
        self.operator.add_entry(self.node, type="operator_hold")
        uuid = data_utils.rand_uuid()
        self.assert_refused(exceptions.NotFound, uuid, partial(self.operator.remove_entry, self.node, uuid))

    @decorators.attr(type="negative")
    @decorators.idempotent_id("c2da517e-94f4-4bf8-b74b-76c88605c438")
    def test_remove_above_own_scope(self) -> None:
        system = self.operator.add_entry(self.node, type="hardware_failure")["uuid"]
        own = self.lessee.add_entry(self.node, type="operator_hold")["uuid"]
        self.assert_refused(exceptions.Forbidden, system, partial(self.lessee.remove_entry, self.node, system))
        self.assert_refused(exceptions.Forbidden, system, partial(self.lessee.remove_all_entries, self.node))
        self.lessee.remove_entry(self.node, own)
        self.assertEqual([system], self.active())

    @decorators.attr(type="negative")
    @decorators.idempotent_id("61b81bc5-b68c-4117-b17a-a69f1a6e278e")
    def test_older_versions_have_no_entries(self) -> None:
        older = self.client_of(self.os_system_admin, None)
        self.assertRaises(exceptions.NotFound, older.list_entries, self.node)
        self.assertRaises(exceptions.NotFound, older.add_entry, self.node, type="operator_hold")
        self.assert_flag(False, None)
