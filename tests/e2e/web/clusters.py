"""The pages of a small and of a large cluster in a real browser, with a real server, worker and target of messages."""

import contextlib
import json
import re

from browser import PHONE, Browser, looks_good
from databases import Sqlite
from harness import ROOT, Server, Work, equal, eventually
from incus_lab import Worker
from playwright.sync_api import expect
from receivers import Webhook
from simulated_site import SimulatedSite

SHOTS = ROOT / ".work" / "pages"
PUBLIC = "https://apelora.example.org"


@contextlib.contextmanager
def cluster(members, machines, spare_machines):
    """Yields the simulated site, an open page, and a webhook."""
    with contextlib.ExitStack() as stack:
        work = stack.enter_context(Work())
        site = stack.enter_context(contextlib.closing(SimulatedSite(work, members, machines)))
        site.leave_room(spare_machines)
        url = Sqlite(work).url
        server = stack.enter_context(Server(work, url, "--public-endpoint", PUBLIC))
        stack.callback(Worker(work, "worker", {**site.settings, "APELORA_DATABASE_URL": url}).start().stop)
        page = stack.enter_context(Browser()).open(f"http://127.0.0.1:{server.port}")
        eventually(lambda: server.api()("GET", "/apelora/v1/status").json["protected"] == members, 300, "protection")
        yield site, page, Webhook(stack)
        equal(page.complaints, [], "complaints")


def small_cluster():
    """An administrator adds a target, and its message leads to the incident, which says who was told and who acted."""
    with cluster(3, 4, 24) as (site, page, webhook):
        page.goto("/ui/capacity")
        # Each has 2 GiB free, and would take two machines of 256 MiB.
        expect(page.locator("h1")).to_have_text("One more failure would be handled.")
        expect(page.locator("#now")).to_contain_text("no server's use grows by more than 1.5 GiB.")
        page.get_by_role("link", name="s002", exact=True).click()
        expect(page.locator("#memory .arriving code")).to_have_count(5)
        looks_good(page, SHOTS / "capacity-3")

        page.goto("/ui/settings")
        page.get_by_text("Add a target").click()
        page.locator("#add-slack summary").click()
        page.locator("#add-slack").get_by_label("Address").fill(f"{webhook.url}/hook")
        page.get_by_role("button", name="Add the target").click()
        page.get_by_role("button", name="Send a test").click()
        expect(page.locator("#notice")).to_contain_text("The target accepted the test notification.")
        page.get_by_text("Disable HA…").click()
        page.get_by_label("Why?").fill("new switches")
        page.get_by_role("button", name="Disable HA").click()
        expect(page.locator("#protection")).to_contain_text("Disabled")
        looks_good(page, SHOTS / "settings-forms", full=False)

        site.ask("cut s003")
        link = re.search(rf"{PUBLIC}(/ui/incidents/\S+-s003)", webhook.wait_for("s003 is offline").json["text"])[1]
        page.get_by_text("Enable HA…").click()
        page.get_by_label("Why?").fill("s003 has failed")
        page.get_by_role("button", name="Enable HA").click()
        page.goto(link)
        expect(page.locator("#steps")).to_contain_text("5 instances run again on other servers.")
        looks_good(page, SHOTS / "incident-open")
        site.ask("heal s003")
        expect(page.locator("#steps")).to_contain_text("slack is notified: All clear.")
        equal(webhook.accepted[-1].json["text"].endswith(link), True, "the link of the all-clear")
        expect(page.locator("#summary")).to_contain_text(re.compile("Ended.*Notifiedslack Actedanonymous"))
        equal(json.loads(site.ask("truth"))["twice"], 0, "double runs")


def large_cluster():
    """Two of 50 servers fail at once."""
    with cluster(50, 3, 400) as (site, page, _):
        page.goto("/ui/")
        for member in ("s017", "s042"):
            site.ask(f"cut {member}")
        expect(page.locator("h1")).to_have_text(re.compile(r"^s017 and s042 are offline: .* 8 instances are down\."))
        expect(page.locator(".fleet a.failed")).to_have_count(2)
        expect(page.locator(".fleet.small li")).to_have_count(48)
        looks_good(page, SHOTS / "two-of-50")
        page.set_viewport_size(PHONE)
        expect(page.locator("#affected")).to_be_in_viewport(ratio=1)
        expect(page.locator("h1")).to_have_text(
            "s017 and s042 are fenced (BMC power-off). No instance is down. Action required, but not urgent."
        )
        page.goto("/ui/capacity?fails=s001")
        expect(page.locator(".memory li").nth(1)).to_contain_text("Takes")
        looks_good(page, SHOTS / "capacity-50")
        page.goto("/ui/incidents")
        expect(page.locator("h1")).to_have_text("2 incidents are going on.")
        page.get_by_role("link", name="Availability").click()
        expect(page.locator("h1")).to_have_text("8 instances had unplanned downtime. 2 servers are still offline.")
        looks_good(page, SHOTS / "availability-50", full=False)
