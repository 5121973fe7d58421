"""What keeps the builds short."""

import re
import tomllib

from checkout import ROOT, output


def libraries(*arguments):
    """Each library of a build, with its features."""
    tree = output("cargo", "tree", "--locked", "--prefix", "none", "--format", "{p} {f}", *arguments)
    return {line.removesuffix(" (*)").strip() for line in tree.splitlines() if line}


def test_beside_apelora_a_crate_needs_no_other_build_of_a_library():
    workspace = libraries("--workspace")
    for crate in (ROOT / "crates").iterdir():
        others = libraries("-p", "apelora", "-p", crate.name) - workspace
        assert not others, "add the missing features to the dev-dependencies of crates/apelora"


def test_macros_and_build_tools_are_not_optimised():
    def names(*arguments):
        return {line.split()[0] for line in libraries("--workspace", *arguments)}

    packages = tomllib.loads((ROOT / "Cargo.toml").read_text())["profile"]["dev"]["package"]
    only_for_builds = names() - names("--edges", "normal,dev,no-proc-macro")
    assert "syn" in only_for_builds
    assert [name for name in only_for_builds if packages.get(name, {}).get("opt-level") != 0] == []


def test_cargo_simulate_shares_the_build_of_the_suite():
    alias = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["alias"]["simulate"]
    suite = re.search(r"SIMULATION=\((.*?)\)", (ROOT / "scripts/lib/testing.sh").read_text(), re.DOTALL)[1]
    assert alias.split() == ["test", *suite.replace("'", "").split(), "--test", "simulation"]
