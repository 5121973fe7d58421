"""The program that `cargo install --git` made runs the demo with its pages, though its sources are gone.

The suite cargo-install installs it into .work/cargo-install.
"""

import contextlib
import html
import re
import urllib.parse
import urllib.request

import pytest
from demo import Demo
from harness import ROOT, equal, eventually

pytestmark = [pytest.mark.long, pytest.mark.story]


def get(address: str) -> tuple[str, bytes]:
    """Returns the media type and the body. Any status but success is an error."""
    with urllib.request.urlopen(urllib.request.Request(address, headers={"Accept": "text/html"}), timeout=60) as answer:
        return answer.headers.get_content_type(), answer.read()


def shows(demo: Demo, text: str) -> None:
    eventually(lambda: text in get(f"{demo.url}/ui/")[1].decode(), 300, f"the first page says {text!r}")


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    with contextlib.chdir(tmp_path_factory.mktemp("demo")), Demo(ROOT / ".work/cargo-install/bin/apelora") as demo:
        yield demo


def test_the_demos_servers_are_protected(demo: Demo) -> None:
    shows(demo, "4 of 4 servers are protected")


def test_the_pages_the_manual_and_their_files_are_served(demo: Demo) -> None:
    kinds: dict[str, str] = {}
    waiting = {"/ui/"}
    while waiting:
        path = waiting.pop()
        kinds[path], body = get(demo.url + path)
        assert body, f"{path} is empty"
        if kinds[path] == "text/html":
            for link in re.findall(r' (?:href|src)="([^"]*)"', body.decode()):
                target = urllib.parse.urlsplit(urllib.parse.urljoin(path, html.unescape(link)))
                if not target.netloc and target.path.startswith("/ui/") and target.path not in kinds:
                    waiting.add(target.path)
    manual = re.findall(r"\]\((\w[\w/-]*)\.md\)", (ROOT / "docs/SUMMARY.md").read_text())
    assert manual
    equal([page for page in manual if f"/ui/docs/{page}" not in kinds], [], "missing pages of the manual")
    equal({"text/css", "text/javascript", "image/svg+xml"} - set(kinds.values()), set(), "missing kinds of files")


def test_a_broken_server_is_switched_off(demo: Demo) -> None:
    demo.play("break", "s3")
    shows(demo, "s3 is fenced")
