//! The operating systems that setup knows. It relies on their apt, their systemd and their packages of MariaDB.

use std::path::Path;

use apelora_text::env_file;

/// `ID` and `VERSION_ID` of each system, and whether setup has run there in a test.
const KNOWN: [(&str, &str, bool); 5] = [
    ("debian", "12", true),
    ("debian", "13", true),
    ("ubuntu", "22.04", false),
    ("ubuntu", "24.04", false),
    ("ubuntu", "26.04", false),
];
/// Maximum size of `os-release` in bytes.
const FILE_MAX: u64 = 64 << 10;

/// Returns a note about the system below `root`, unless setup is tested on it.
pub(super) fn note(root: &Path) -> Option<String> {
    let file = env_file::read_file(&root.join("etc/os-release"), FILE_MAX).ok()?;
    let value = |name| file.get(name).unwrap_or_default();
    let name = file.get("PRETTY_NAME").unwrap_or("another system");
    let state = match KNOWN
        .iter()
        .find(|(id, version, _)| (*id, *version) == (value("ID"), value("VERSION_ID")))
    {
        Some((.., true)) => return None,
        Some(_) => "The package is made for it, but setup was tested only on Debian 12 and 13.",
        None => {
            "Setup knows Debian 12 and 13, and Ubuntu 22.04, 24.04 and 26.04. Elsewhere, it may fail to install or configure \
            MariaDB; --database-url names a database of your own."
        }
    };
    Some(format!("This host runs {name}. {state}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_that_was_not_tested_gets_a_note() {
        let note_for = |text: &str| {
            let root = tempfile::tempdir().unwrap();
            std::fs::create_dir(root.path().join("etc")).unwrap();
            std::fs::write(root.path().join("etc/os-release"), text).unwrap();
            note(root.path())
        };
        assert_eq!(note_for("ID=debian\nVERSION_ID=\"13\"\n"), None);
        let ubuntu =
            note_for("PRETTY_NAME=\"Ubuntu 22.04.5 LTS\"\nVERSION_ID=\"22.04\"\nID=ubuntu\n").unwrap();
        assert!(
            ubuntu.starts_with("This host runs Ubuntu 22.04.5 LTS. The package is made for it"),
            "{ubuntu}"
        );
        assert!(note_for("ID=ubuntu\nVERSION_ID=26.04\n").unwrap().contains("made for it"));
        for other in ["ID=debian\n", "ID=ubuntu\nVERSION_ID=25.10\n", ""] {
            assert!(
                note_for(other)
                    .unwrap()
                    .contains("knows Debian 12 and 13, and Ubuntu 22.04, 24.04 and 26.04")
            );
        }
    }
}
