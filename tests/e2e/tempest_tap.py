"""Runs clients/tempest-plugin as its README says, and reports in the Test Anything Protocol.

APELORA_TEST_KEYSTONE is the folder of a running tests/labs/keystone.sh.
"""

import configparser
import io
import pathlib
import subprocess
import sys
from typing import Any

import identity
import subunit
import testtools
from harness import Work, clean_environment

TEMPEST = pathlib.Path(sys.executable).parent / "tempest"


def run_tempest(work: pathlib.Path) -> subprocess.CompletedProcess[bytes]:
    """Makes a workspace and runs the plugin's tests. The output is a subunit stream."""
    # Tempest keeps its list of workspaces in the home folder.
    environment = clean_environment(HOME=str(work), PYTHON=sys.executable)
    cloud = work / "cloud"
    subprocess.run([TEMPEST, "init", cloud], env=environment, cwd=work, check=True, stdout=sys.stderr, timeout=300)
    assert "[apelora]" in (cloud / "etc/tempest.conf.sample").read_text(), "the sample lacks the plugin's options"
    settings = configparser.ConfigParser()
    settings.read(cloud / "etc/tempest.conf")
    admin = {"username": "admin", "password": "adminpw", "project_name": "admin", "domain_name": "Default"}
    settings["auth"] = {f"admin_{name}": value for name, value in admin.items()}
    settings["identity"] = {"uri_v3": identity.PERSONAS["url"]}
    settings["service_available"] = {"neutron": "false"}
    with open(cloud / "etc/tempest.conf", "w") as file:
        settings.write(file)
    command = [str(TEMPEST), "run", "--regex", "^apelora_tempest", "--serial", "--subunit"]
    return subprocess.run(command, env=environment, cwd=cloud, check=False, stdout=subprocess.PIPE, timeout=900)


def report(stream: bytes) -> bool:
    """Prints the results, and returns whether all tests passed. A skipped test counts as failed."""
    # The stream first announces each test with the status "exists". Its result replaces that.
    tests: dict[str, dict[str, Any]] = {}
    collector = testtools.StreamToDict(lambda test: tests.update({test["id"]: test}))
    collector.startTestRun()
    subunit.ByteStreamToStreamResult(io.BytesIO(stream), non_subunit_name="stdout").run(collector)
    collector.stopTestRun()
    for number, test in enumerate(tests.values(), 1):
        passed = test["status"] == "success"
        if not passed:
            for detail in test["details"].values():
                print(b"".join(detail.iter_bytes()).decode(errors="replace"))
        print(f"{'ok' if passed else 'not ok'} {number} - {test['id'].partition('[')[0]}")
    print(f"1..{len(tests)}")
    return {test["status"] for test in tests.values()} == {"success"}


def main() -> None:
    with Work() as work, identity.server(work) as server:
        identity.in_catalogue(server.url)
        done = run_tempest(work)
        if not report(done.stdout) or done.returncode != 0:
            sys.exit(f"tempest run did not pass; its exit code is {done.returncode}")


if __name__ == "__main__":
    main()
