//! The version of MariaDB that this host has, or would install.

use super::programs::{answer, command};

/// The first two numbers of a version.
pub(crate) type Series = (u32, u32);

pub(crate) fn installed() -> Option<Series> {
    series(answer(&mut command(&["/usr/sbin/mariadbd", "--version"])).split_once(" Ver ")?.1)
}

pub fn installed_or_offered() -> Option<Series> {
    installed().or_else(|| {
        let policy = answer(command(&["apt-cache", "policy", "mariadb-server"]).env("LC_ALL", "C"));
        series(policy.split_once("Candidate: ")?.1)
    })
}

/// Reads a version such as `11.8.3-MariaDB` or Debian's `1:10.11.14-0+deb12u2`.
fn series(text: &str) -> Option<Series> {
    let mut numbers = text.split_whitespace().next()?.rsplit(':').next()?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Refuses a host that could not take a full copy of the data from a host with the series `donor`.
pub fn check_joiner(host: &str, joiner: Option<Series>, donor: Option<Series>) -> Result<(), String> {
    match joiner.zip(donor) {
        Some((joiner, donor)) if joiner < donor => Err(format!(
            "{host} has MariaDB {}.{}, which cannot take its data from the database's MariaDB {}.{}; upgrade the system of \
             {host} first",
            joiner.0, joiner.1, donor.0, donor.1
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_series_is_refused() {
        let (old, new) = (
            series("1:10.11.14-0+deb12u2\n  Version table:"),
            series("11.8.3-MariaDB-0+deb13u1 from Debian"),
        );
        assert_eq!((old, new, series("(none)")), (Some((10, 11)), Some((11, 8)), None));
        assert!(check_joiner("s2", old, new).unwrap_err().starts_with("s2 has MariaDB 10.11, which cannot"));
        for (joiner, donor) in [(new, old), (new, new), (None, new), (old, None)] {
            assert_eq!(check_joiner("s2", joiner, donor), Ok(()));
        }
    }
}
