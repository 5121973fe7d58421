"""The program that `cargo install --git` made runs the demo with its pages, though its sources are gone.

cargo_install.py PROGRAM
"""

import html
import re
import sys
import urllib.parse
import urllib.request

from demo import Demo
from harness import ROOT, equal, eventually, report


def get(address: str) -> tuple[str, bytes]:
    """Returns the media type and the body. Any status but success is an error."""
    with urllib.request.urlopen(urllib.request.Request(address, headers={"Accept": "text/html"}), timeout=60) as answer:
        return answer.headers.get_content_type(), answer.read()


def main(program: str) -> None:
    with Demo(program) as demo:

        def shows(text: str) -> None:
            eventually(lambda: text in get(f"{demo.url}/ui/")[1].decode(), 300, f"the first page says {text!r}")

        def everything_linked_is_served() -> None:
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
            equal(
                {"text/css", "text/javascript", "image/svg+xml"} - set(kinds.values()), set(), "missing kinds of files"
            )

        def a_failure_is_handled() -> None:
            demo.play("break", "s3")
            shows("s3 is off")

        report(
            [
                ("the demo's servers are protected", lambda: shows("4 of 4 servers are protected")),
                ("the pages, the manual and their files are served", everything_linked_is_served),
                ("a broken server is switched off", a_failure_is_handled),
            ]
        )


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
