"""The routing cases, which the tests of `apelora gateway` replay too."""

import json
import pathlib
import urllib.parse

import pytest
import webob

ROOT = pathlib.Path(__file__).parents[3]
CASES = json.loads((ROOT / "tests/data/beside-ironic/routing.json").read_text())


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["title"].replace(" ", "-"))
def test_case(case, door, apelora, ironic):
    ironic.flag = apelora.has_entries = case.get("flag", False)
    ironic.parent, ironic.child = case.get("parent"), case.get("child")
    ironic.is_known = case.get("ironic") != "unknown"
    apelora.mood = case.get("apelora", "willing")
    # Ironic's web server decodes the path, except for encoded slashes.
    came = webob.Request.blank("/", method=case["method"])
    path, _, came.query_string = case["path"].partition("?")
    came.path_info = "/".join(urllib.parse.unquote(part).replace("/", "%2F") for part in path.split("/"))
    if "body" in case:
        came.json = case["body"]
    asked = []
    apelora.asked = ironic.asked = asked

    answer = came.get_response(door)

    assert asked == case["asked"]
    assert answer.status_code == case.get("status", answer.status_code)
    if "status" not in case:
        assert answer.status_code < 300
    elif case["status"] in (400, 503):
        assert json.loads(answer.json["error_message"])["faultstring"]
