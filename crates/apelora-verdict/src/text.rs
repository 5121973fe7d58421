//! Puts lists of names into sentences.

use std::fmt::Display;

/// A longer list is shortened to this many names.
const NAMES_MAX: usize = 5;

/// Some names that are the subject of a sentence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names(pub(crate) Vec<String>);

impl Names {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Chooses the singular or the plural of a word.
    pub(crate) const fn pick<'a>(&self, singular: &'a str, plural: &'a str) -> &'a str {
        if self.0.len() == 1 { singular } else { plural }
    }

    /// `is` or `are`.
    pub(crate) const fn is(&self) -> &'static str {
        self.pick("is", "are")
    }

    /// The first name, for an example command.
    pub(crate) fn first(&self) -> &str {
        self.0.first().map_or("", String::as_str)
    }
}

/// Groups names by their keys, in the order in which those first occur.
pub(crate) fn group<K: PartialEq>(pairs: impl Iterator<Item = (K, impl ToString)>) -> Vec<(K, Names)> {
    let mut groups: Vec<(K, Names)> = Vec::new();
    for (key, name) in pairs {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, names)) => names.0.push(name.to_string()),
            None => groups.push((key, Names::from_iter([name]))),
        }
    }
    groups
}

impl<T: ToString> FromIterator<T> for Names {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        Self(names.into_iter().map(|name| name.to_string()).collect())
    }
}

impl Display for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.as_slice() {
            [] => Ok(()),
            [only] => f.write_str(only),
            all if all.len() > NAMES_MAX => {
                let (shown, others) = all.split_at(NAMES_MAX - 1);
                write!(f, "{} and {} others", shown.join(", "), others.len())
            }
            [before @ .., last] => write!(f, "{} and {last}", before.join(", ")),
        }
    }
}
