"""What differs on LXD 5.0, as a scenario of scenarios.py that follows `page`.

m2 has the snap's folder, and the others have Debian's.
"""

from harness import equal

from install.protect.lab import Lab
from install.protect.setup import Cases, findings, is_protected, named, verdict, wait

# The units of Debian's package and of the snap. Each notes whether the shutdown lock was taken before its stop began.
UNITS = ("lxd", "lxd-containers", "snap.lxd.daemon")
UNIT = """[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
ExecStop=sh -c 'systemctl is-active apelora-shutdown >/root/%n.stop; sync; true'
"""


def after_the_page(lab: Lab) -> Cases:
    def failed() -> str:
        (name,) = (member for member, count in lab.bmcs.asked().items() if count)
        return name

    def sentence(code: str) -> str:
        host = next(host for host in lab.members if host.name != failed())
        return next((one["sentence"] for one in verdict(host).get("findings", []) if one["code"] == code), "")

    def setup_has_named_lxd_and_its_limits_and_nothing_of_incus() -> None:
        shown = " ".join(" ".join(lab.screens).split())
        assert "The LXD cluster has m1, m2, m3." in shown and "LXD 5.0 reports no uptimes" in shown, shown
        for word in ("Incus", "`incus ", "network-lease"):
            assert word not in shown, shown

    def a_person_is_asked_about_the_server_that_returns() -> None:
        host = lab.hosts[failed()]
        lab.switch_on(host.name)
        assert "LXD 5.0 cannot show" in wait(lambda: sentence("may_run_twice"), "the verdict asks")
        wait(lambda: findings(host), "its services have started")
        host.run(f"apelora member dismiss {host.name} --reason 'It has rebooted'")
        wait(lambda: is_protected(host), "all servers are protected again")
        assert sentence("uptime_unreadable").startswith("LXD 5.0 reports no uptimes")

    def what_cannot_work_is_refused_with_its_reason() -> None:
        for command, words in [
            (f"apelora member move-back {failed()} --yes", "LXD 5.0 reports no uptimes"),
            ("apelora network-lease enable --yes", "needs Incus"),
        ]:
            refused = lab.members[0].attempt(command)
            assert refused.returncode == 1 and words in " ".join(refused.stderr.split()), refused

    def the_shutdown_lock_is_taken_before_lxd_stops() -> None:
        first, _, last = lab.members
        for name in UNITS:
            last.put(f"/etc/systemd/system/{name}.service", UNIT.encode())
        last.run(f"systemctl daemon-reload && systemctl start {' '.join(UNITS)}")
        last.attempt("systemctl poweroff")
        wait(lambda: not last.is_up(), "the host has shut down")
        states = {name: (last.root / f"root/{name}.service.stop").read_text().strip() for name in UNITS}
        equal(states, dict.fromkeys(UNITS, "inactive"), "apelora-shutdown when each unit began to stop")
        locks = f"apelora audit list --member {last.name} --action cluster.member.shutdown_began --format json"
        wait(lambda: "shutdown_began" in first.attempt(locks).stdout, "the lock is in the audit trail")

    return named(
        setup_has_named_lxd_and_its_limits_and_nothing_of_incus,
        a_person_is_asked_about_the_server_that_returns,
        what_cannot_work_is_refused_with_its_reason,
        the_shutdown_lock_is_taken_before_lxd_stops,
    )
