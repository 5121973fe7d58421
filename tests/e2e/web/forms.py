"""Forms in a real browser: they act once, and only on what the user has reviewed."""

from browser import PHONE, looks_good
from harness import Api, equal
from pages import SHOTS, TYPED_1_1, Pages
from playwright.sync_api import Page, expect


def hold(api: Api, node: str, reason: str, entry_type: str = "operator_hold") -> None:
    """Adds or amends a hold under the reference CHG-7."""
    body = {"type": entry_type, "reason": reason, "reference": "CHG-7"}
    equal(api("POST", f"/v1/nodes/{node}/maintenance", body).status in (200, 201), True, f"the hold of {node}")


def reasons(api: Api, node: str) -> list[str]:
    return [entry["reason"] for entry in api.must(200, "GET", f"/v1/nodes/{node}/maintenance").json["maintenance"]]


def create_nodes(api: Api, number: int) -> list[str]:
    """Creates n1, n2 and so on, and returns their names."""
    names = [f"n{i}" for i in range(1, number + 1)]
    for name in names:
        api.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": name})
    return names


def script_errors(page: Page) -> list[str]:
    """Returns the page's complaints, without the refusals that the browser itself reports."""
    return [text for text in page.complaints if "status of 40" not in text]


def live_updates() -> None:
    """A live update changes neither an open preview nor a form in use."""
    with Pages() as demo:
        api, page = Api(demo.port, headers=TYPED_1_1), demo.open()
        create_nodes(api, 1)
        hold(api, "n1", "row C")
        page.goto("/ui/holds/release?group=CHG-7")
        page.get_by_label("Note").fill("the work is over")
        hold(api, "n1", "broken fan", "hardware_failure")
        expect(page.locator(".outdated")).to_be_visible()
        expect(page.locator("h1")).to_contain_text("Release 1 hold?")
        looks_good(page, SHOTS / "outdated")
        page.get_by_label("Note").press("Enter")
        expect(page.locator("h1")).to_have_text("Released 1 hold. 1 node stayed out of service.")
        equal(reasons(api, "n1"), ["broken fan"], "the hold that was not reviewed")

        page.goto("/ui/nodes/n1")
        page.get_by_text("Change", exact=True).click()
        page.get_by_label("New reason").fill("fan 2")
        hold(api, "n1", "fan and disk", "hardware_failure")
        expect(page.locator(".outdated")).to_be_visible()
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#notice")).to_contain_text("The hold has changed since you opened the form")
        equal(reasons(api, "n1"), ["fan and disk"], "the amended hold")
        # A form that is not in use follows the page.
        page.reload()
        hold(api, "n1", "only the disk", "hardware_failure")
        expect(page.locator("#holds")).to_contain_text("only the disk")
        page.get_by_role("button", name="Release").click()
        expect(page.locator("#notice")).to_contain_text("Released.")
        expect(page.locator("#history")).to_contain_text("Hardware failure released (CHG-7): only the disk.")
        equal(script_errors(page), [], "complaints")


def double_clicks() -> None:
    """On a slow network, a double click and a reload act once, with and without the script."""
    with Pages() as demo:
        api = Api(demo.port, headers=TYPED_1_1)
        names = create_nodes(api, 40)
        for has_script in (True, False):
            page = demo.open(java_script_enabled=has_script)
            slow = {"offline": False, "latency": 250, "downloadThroughput": -1, "uploadThroughput": -1}
            session = page.context.new_cdp_session(page)
            session.send("Network.enable")
            session.send("Network.emulateNetworkConditions", slow)
            for name in names:
                hold(api, name, "row C")
            page.goto("/ui/holds/release?group=CHG-7")
            page.get_by_role("button", name="Release 40 holds").dblclick(delay=40)
            expect(page.locator("h1")).to_have_text("Released 40 holds. 40 nodes returned to service.")
            page.reload()
            expect(page.locator("h1")).to_have_text("Released 40 holds. 40 nodes returned to service.")

            page.goto("/ui/nodes/n1")
            page.get_by_text("Add a hold", exact=True).click()
            page.get_by_label("Reason").fill("fan 2")
            page.get_by_role("button", name="Add").dblclick(delay=40)
            expect(page.locator("#notice")).to_have_text("The hold was added.")
            page.get_by_role("button", name="Release").dblclick(delay=40)
            expect(page.locator("#notice")).to_have_text("Released.")
            equal(page.complaints, [], "complaints")

        # On a fast network, the second click hits the next page.
        page = demo.open()
        hold(api, "n1", "row C")
        page.goto("/ui/nodes/n1")
        page.evaluate("document.addEventListener('submit', () => { window.wasSent = true })")
        page.get_by_role("button", name="Release").dispatch_event("click", {"detail": 2})
        equal(page.evaluate("window.wasSent"), None, "a form that only a second click has hit")
        equal(reasons(api, "n1"), ["row C"], "its hold")


def questions() -> None:
    """The pages ask before a hold is replaced or another user's is released, and report each node."""
    with Pages() as demo:
        api, page = Api(demo.port, headers=TYPED_1_1), demo.open()
        create_nodes(api, 3)
        hold(api, "n1", "row C")
        page.goto("/ui/holds/add?node=n11")
        looks_good(page, SHOTS / "mistyped")
        page.goto("/ui/holds/add?node=n1&node=n2&node=n3")
        page.get_by_label("Reason").fill("row D")
        page.get_by_label("Reference").fill("CHG-7")
        api.must(204, "DELETE", "/v1/nodes/n2")
        expect(page.locator(".outdated")).to_be_visible()
        page.get_by_role("button", name="Add the hold").click()
        expect(page.locator("h1")).to_have_text("1 of 3 nodes got the hold. 2 refused.")
        expect(page.locator("#report tbody th")).to_have_text(["n1", "n2", "n3"])
        looks_good(page, SHOTS / "added")
        page.get_by_label("Replace the reason").check()
        page.get_by_role("button", name="Add the hold").click()
        expect(page.locator("h1")).to_have_text("1 node got the hold.")
        equal(reasons(api, "n1"), ["row D"], "the replaced hold")

        page.goto("/ui/nodes/n1")
        page.get_by_text("Add a hold", exact=True).click()
        page.get_by_label("Reason", exact=True).fill("row E")
        page.get_by_label("Reference").fill("CHG-7")
        page.get_by_role("button", name="Add").click()
        expect(page.locator("#existing")).to_contain_text("row D")
        looks_good(page, SHOTS / "replace")

        page.goto("/ui/nodes/rack2-n2")
        row = page.locator("#holds tr", has_text="CHG-2188")
        row.get_by_text("Release", exact=True).click()
        row.get_by_label("Yes, end it").check()
        looks_good(page, SHOTS / "foreign")
        row.get_by_role("button").click()
        expect(page.locator("#notice")).to_contain_text("Released.")
        page.goto("/ui/holds/release?all=true")
        looks_good(page, SHOTS / "release-foreign")
        equal(script_errors(page), [], "complaints")


def notices() -> None:
    """The notice of a success goes, and the text around a refused form follows the cluster."""
    with Pages() as demo:
        demo.wait_until_protected()
        api, page = demo.api(), demo.open()
        page.goto("/ui/settings")
        page.get_by_text("Disable HA…").click()
        page.get_by_label("Why?").fill("new rack")
        page.get_by_role("button", name="Disable HA").click()
        expect(page.locator("#notice")).to_have_text("You disabled HA.")
        api.must(200, "POST", "/apelora/v1/enable", {})
        expect(page.locator("#protection .state")).to_have_text("Enabled")
        expect(page.locator("#notice")).to_be_hidden()

        page.goto("/ui/servers/s4")
        page.get_by_text("Begin work on s4").click()
        reason = page.get_by_label("What work are you doing?")
        reason.fill("--")
        page.get_by_role("button", name="Begin").click()
        expect(page.locator("#notice")).to_contain_text("Describe the work")
        expect(page.locator("#work-safety")).to_contain_text("No other server is out of service")
        reason.fill("new disk")
        demo.play("break", "s1")
        expect(page.locator("#work-safety")).to_contain_text("Warning")
        expect(page.locator("#work-safety")).not_to_contain_text("No other server is out of service")
        # This advice is outside the safety check, and only for a server that runs.
        expect(page.locator("#begin-work")).to_contain_text("--evacuate")
        demo.play("break", "s4")
        expect(page.locator("#begin-work")).not_to_contain_text("--evacuate")
        expect(reason).to_have_value("new disk")
        expect(reason).to_be_focused()
        equal(script_errors(page), [], "complaints")


def targets() -> None:
    """A target's form keeps its values, and names the field that is wrong."""
    with Pages() as demo:
        page = demo.open()
        page.goto("/ui/settings")
        page.get_by_text("Add a target").click()
        form = page.locator("#add-email")
        form.locator("summary").click()
        form.get_by_label("Name").fill("Ops Team")
        form.get_by_label("Recipients").fill("nobody")
        invalid = "fields => fields.map(field => field.name)"
        equal(form.locator("input:invalid").evaluate_all(invalid), ["address", "name"], "what the browser refuses")
        form.get_by_label("Name").fill("ops-team_1")
        form.get_by_label("Address", exact=True).fill("smtps://127.0.0.1:9")
        form.get_by_role("button").click()
        expect(page.locator("#notice")).to_contain_text("Check “Recipients”")
        expect(form.get_by_label("Recipients")).to_be_focused()
        with page.expect_response(lambda response: response.request.resource_type == "fetch"):
            demo.hold("rack1-n2")
        looks_good(page, SHOTS / "target-refused")
        expect(form.get_by_label("Name")).to_have_value("ops-team_1")
        equal(script_errors(page), [], "complaints")


def lists() -> None:
    """All nodes of a search are chosen with one box, and an export is a file."""
    with Pages() as demo:
        api, page = Api(demo.port, headers=TYPED_1_1), demo.open()
        for name in create_nodes(api, 30):
            hold(api, name, "row C")
        page.goto("/ui/nodes?text=chg-7")
        page.get_by_label("Select all").check()
        page.get_by_label("n2", exact=True).uncheck()
        expect(page.get_by_label("Select all")).to_have_js_property("indeterminate", True)
        looks_good(page, SHOTS / "nodes-chosen", full=False)
        page.set_viewport_size(PHONE)
        button = page.get_by_role("button", name="Add a hold to the chosen")
        for row in (page.locator("tbody tr").first, page.locator("tbody tr").last):
            row.scroll_into_view_if_needed()
            expect(button).to_be_in_viewport(ratio=1)
        button.click()
        expect(page.locator("h1")).to_have_text("Take 29 nodes out of service?")

        page.goto("/ui/audit?reference=chg-7")
        with page.expect_download() as download:
            page.get_by_role("link", name="as JSON").click()
        equal(download.value.suggested_filename, "audit.json", "the export")
        equal(script_errors(page), [], "complaints")


CASES = [
    ("forms during live updates", live_updates),
    ("double clicks and reloads", double_clicks),
    ("questions and reports of forms", questions),
    ("notices and refused forms during live updates", notices),
    ("the form of a notification target", targets),
    ("choosing all nodes, and exports", lists),
]
