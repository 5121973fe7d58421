"""What version 1.1 adds: references, legal holds and windows."""

import datetime
from functools import partial

from tempest.lib import decorators, exceptions

from .base import MaintenanceTest


def in_days(days: int) -> str:
    """Return a time as the API writes it."""
    return (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)).isoformat(timespec="seconds")


class HoldsTest(MaintenanceTest):
    """Holds of several operators on one node."""

    version = "1.1"

    @decorators.idempotent_id("444a63e8-2757-4d18-965b-8fb32ac4f8ac")
    def test_each_reference_is_a_hold_of_its_own(self) -> None:
        first = self.operator.add_entry(self.node, type="operator_hold", reference="CHG-1", reason="power")
        second = self.colleague.add_entry(self.node, type="operator_hold", reference="CHG-2")
        amended = self.operator.amend_entry(self.node, type="operator_hold", reference="CHG-1", reason="Row C")
        self.assertEqual({**first, "reason": "Row C"}, amended)
        self.operator.remove_entry(self.node, first["uuid"])
        self.assertEqual([second], self.colleague.list_entries(self.node)["maintenance"])

    @decorators.idempotent_id("031e13ba-1176-4f62-862d-ad394d4453f6")
    def test_each_operator_has_a_power_lock(self) -> None:
        first = self.operator.add_entry(self.node, type="power_lock")["uuid"]
        second = self.colleague.add_entry(self.node, type="power_lock")["uuid"]
        self.operator.remove_entry(self.node, first)
        self.assertEqual([second], self.active())

    @decorators.idempotent_id("95656283-b8ed-413c-bf4c-30c624a273bc")
    def test_plan_and_cancel_a_window(self) -> None:
        times = {"from": in_days(1), "until": in_days(2)}
        window = self.operator.add_entry(self.node, type="scheduled_window", **times)
        self.assertEqual((True, times), (window["planned"], window["extra"]))
        self.assertEqual([window], self.operator.list_entries(self.node, planned="true")["maintenance"])
        self.assertEqual([], self.active())
        self.assert_flag(False, None)
        self.operator.remove_entry(self.node, window["uuid"])
        self.assertEqual([], self.operator.list_entries(self.node, planned="true")["maintenance"])

    @decorators.idempotent_id("154dcfba-f28b-4fdd-8e88-db039079686f")
    def test_a_legal_hold_hides_its_text_and_needs_a_note(self) -> None:
        uuid = self.operator.add_entry(self.node, type="legal_hold", reference="CASE-7", reason="Subpoena")["uuid"]
        [seen] = self.lessee.list_entries(self.node)["maintenance"]
        self.assertEqual(("legal_hold", None, ""), (seen["type"], seen["reason"], seen["reference"]))
        self.assert_refused(exceptions.Forbidden, "note", partial(self.operator.remove_entry, self.node, uuid))
        self.operator.remove_entry(self.node, uuid, note="The case is closed")
        self.assert_flag(False, None)

    @decorators.attr(type="negative")
    @decorators.idempotent_id("2acb2b3a-6979-4917-924d-6489ef000620")
    def test_a_hold_with_a_reference_is_protected(self) -> None:
        hold = {"type": "operator_hold", "reference": "CHG-1"}
        uuid = self.operator.add_entry(self.node, **hold)["uuid"]
        self.assert_refused(exceptions.Conflict, uuid, partial(self.colleague.add_entry, self.node, **hold))
        self.assert_refused(exceptions.Forbidden, uuid, partial(self.operator.remove_all_entries, self.node))
        self.assert_refused(exceptions.Forbidden, uuid, partial(self.operator.delete_node, self.node))

    @decorators.attr(type="negative")
    @decorators.idempotent_id("91291e9b-8241-456c-b99c-515b29535d81")
    def test_only_operators_give_a_reference(self) -> None:
        add = partial(self.owner.add_entry, self.node, type="operator_hold", reference="CHG-1")
        self.assert_refused(exceptions.Forbidden, "reference", add)

    @decorators.attr(type="negative")
    @decorators.idempotent_id("a0c03cf4-2174-402d-bbcb-10e28de6172a")
    def test_invalid_fields(self) -> None:
        for field, fields in [
            ("reference", {"type": "operator_hold", "reference": "CHG\n1"}),
            ("reference", {"type": "legal_hold"}),
            ("until", {"type": "scheduled_window"}),
            ("until", {"type": "scheduled_window", "from": in_days(2), "until": in_days(1)}),
            ("until", {"type": "scheduled_window", "until": in_days(1).removesuffix("+00:00")}),
        ]:
            self.assert_refused(exceptions.BadRequest, field, partial(self.operator.add_entry, self.node, **fields))
