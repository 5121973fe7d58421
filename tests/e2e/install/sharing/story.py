"""What the stories share. After a failure, their logs are in .work/sharing-STORY."""

import pytest

from install.sharing.lab import settle, until


def knows(host, secrets):
    """The files of a host that hold one of the secrets."""
    return [name for name, content in host.files("").items() if any(it.encode() in content for it in secrets)]


def setting(host, name):
    lines = host.file("apelora.toml").read_text(encoding="utf-8-sig").splitlines()
    return next((line.split('"')[1] for line in lines if line.startswith(f"{name} =")), None)


@pytest.mark.story
class Story:
    """The tests of a subclass follow each other in one lab, and share their attributes."""

    has_postgres = True

    @pytest.fixture(autouse=True)
    def _continue(self, attributes, request):
        self.__dict__ = attributes
        failures = request.session.testsfailed
        yield
        if request.session.testsfailed > failures:
            self.lab.keep_logs(type(self).__name__.removeprefix("Test").lower())


class FourHosts(Story):
    def _join_all(self):
        self.s1.share()
        self.s2, self.s3, self.s4 = (self.lab.join(self.s1, name) for name in ("s2", "s3", "s4"))
        self.workers = [self.s1, self.s2, self.s3]
        self.all = [*self.workers, self.s4]

    def _wait_until_current(self):
        until(lambda: self.s1.states() == {host.name: "current" for host in self.all}, "all hosts are current")
        return settle(*self.all)

    def _wait_for_logins(self, user, status, hosts=None):
        for host in hosts or self.all:
            until(lambda host=host: host.login(user) == status, f"{host.name} answers {user} with {status}")
