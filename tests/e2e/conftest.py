"""The option --long, the build, and the labs that several areas use. See docs/contributing.md."""

import contextlib
import os
import pathlib
import signal
import subprocess
import tempfile

import pytest

# Failed assertions show their values in the labs and scenarios too, not only in test_*.py.
HERE = pathlib.Path(__file__).parent
pytest.register_assert_rewrite(*{path.stem for path in HERE.iterdir()} - {"conftest", "stories"})

import identity  # noqa: E402
from databases import MariaDb, Postgres, Sqlite  # noqa: E402
from harness import APELORA, ROOT  # noqa: E402

ENGINES = {"sqlite": Sqlite, "postgres": Postgres, "mariadb": MariaDb}
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def pytest_addoption(parser):
    parser.addoption("--long", action="store_true", help="run the long tests too, and the others in their long form")


def interrupt(*_):
    """Ends the run. Further signals, which pytest-xdist sends to a busy worker, must not stop the removal of a lab."""
    for number in SIGNALS:
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    for number in SIGNALS:
        signal.signal(number, interrupt)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    # scripts/test has built already. With -n, the controller builds, and does not know the tests yet.
    is_built = "SUITE" in os.environ or "PYTEST_XDIST_WORKER" in os.environ
    option = session.config.option
    if is_built or option.collectonly or not (session.items or option.numprocesses):
        return
    if subprocess.call(["cargo", "build", "--workspace", "--locked", "--bins", "--examples"], cwd=ROOT) != 0:
        pytest.exit("the binaries under test do not build")


def pytest_runtest_setup(item):
    if item.get_closest_marker("long") and not item.config.getoption("long"):
        pytest.skip("a long test: add --long")


def pytest_terminal_summary(terminalreporter, exitstatus):
    if exitstatus == pytest.ExitCode.TESTS_FAILED and "SUITE" not in os.environ:
        terminalreporter.line("If a lab lacks a program, `scripts/test --prepare SUITE` installs it.")


@pytest.fixture(scope="session")
def is_long(pytestconfig):
    return pytestconfig.getoption("long")


@pytest.fixture
def work(tmp_path, request):
    """A directory for the test's logs, which is kept if the test fails."""
    failures = request.session.testsfailed
    yield tmp_path
    if request.session.testsfailed > failures:
        print(f"The logs are in {tmp_path}")


@pytest.fixture
def stack(work):
    """Ends what the test has started."""
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def root():
    """Skips a lab that this user or machine cannot create."""
    if subprocess.call(["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "true"]) != 0:
        pytest.skip("no right to make network namespaces or loop devices")


@contextlib.contextmanager
def lab_server(script):
    """Runs a server of tests/labs, and yields its directory. That is in /tmp, which the server's user can enter."""
    with tempfile.TemporaryDirectory(prefix="apelora-lab.", dir="/tmp") as directory:
        try:
            subprocess.run([ROOT / script, "start", directory], check=True)
            yield directory
        finally:
            subprocess.run([ROOT / script, "stop", directory], check=True)


@pytest.fixture(scope="module")
def database_server():
    """A function that provides an engine's server: the one that the environment names, or else a new one."""
    with contextlib.ExitStack() as stack, pytest.MonkeyPatch.context() as patch:

        def provide(engine):
            if engine is not Sqlite and engine.variable not in os.environ:
                directory = stack.enter_context(lab_server(engine.script))
                url = subprocess.check_output([ROOT / engine.script, "url", directory], text=True)
                patch.setenv(engine.variable, url.strip())
                patch.setenv(engine.folder, directory)
            return engine

        yield provide


@pytest.fixture(params=ENGINES)
def engine(request, database_server):
    return database_server(ENGINES[request.param])


@pytest.fixture(scope="session")
def keystone():
    """The Keystone of scripts/test, or else a new one."""
    with contextlib.ExitStack() as stack:
        os.environ.setdefault("KEYSTONE_PYTHON", str(ROOT / ".work/venv-keystone/bin/python"))
        directory = os.environ.get("APELORA_TEST_KEYSTONE") or stack.enter_context(lab_server(identity.SCRIPT))
        identity.use_keystone(directory)
        yield


@pytest.fixture(scope="session")
def package():
    """The Debian package of the debug build."""
    if path := os.environ.get("PACKAGE"):
        return pathlib.Path(path)
    output = subprocess.check_output(["scripts/package", "--program", APELORA], cwd=ROOT, text=True)
    return ROOT / output.splitlines()[-1]
