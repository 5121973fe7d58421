//! What a reader has typed, and the form in which it is compared with the documents.

use crate::text::without_direction_controls;

/// Maximum length of a search, in characters. It bounds the work for a request that needs no login.
pub(super) const QUERY_MAX: usize = 100;

/// Words that a result need not have, unless the search has no others.
const COMMON_WORDS: &str =
    "a an and apelora are can do does for has how i in is it my of on sudo the to was what when why";

/// A parsed search.
pub(super) struct SearchQuery {
    /// The words as typed, up to [`QUERY_MAX`] characters.
    pub(super) text: String,
    /// Whether more than that was typed.
    pub(super) is_cut: bool,
    /// The text in lower case and without quotes. It tells `--yes` from "yes".
    pub(super) literal: String,
    /// The [`search_key`] of the whole text.
    pub(super) phrase: String,
    /// What each distinct word must match in a [folded](fold) text.
    pub(super) terms: Vec<String>,
}

impl SearchQuery {
    pub(super) fn parse(typed: &str) -> Self {
        let kept: String = typed.chars().take(QUERY_MAX).collect();
        let visible = without_direction_controls(&kept).replace(char::is_control, " ");
        let text = visible.split_whitespace().collect::<Vec<_>>().join(" ");
        let keys: Vec<String> = text.split(' ').map(search_key).collect();
        let words = keys.iter().map(|key| key.trim()).filter(|word| !word.is_empty());
        let (common, rare): (Vec<&str>, Vec<&str>) =
            words.partition(|word| COMMON_WORDS.split(' ').any(|common| common == *word));
        let wanted = if rare.is_empty() { common } else { rare };
        let mut terms: Vec<String> = wanted.into_iter().map(term).collect();
        terms.sort_unstable();
        terms.dedup();
        // A phone's keyboard turns two hyphens into a dash.
        let literal = text.trim_matches(['`', '"', '\'', '“', '”']).replace('—', "--").to_ascii_lowercase();
        Self { is_cut: kept.len() < typed.len(), literal, phrase: search_key(&text), terms, text }
    }

    /// Whether the search is one flag, code or setting.
    pub(super) fn is_name(&self) -> bool {
        !self.literal.contains(' ') && (self.literal.starts_with('-') || self.literal.contains('_'))
    }

    /// Counts the terms that a folded text has.
    pub(super) fn terms_in(&self, folded: &str) -> usize {
        self.terms.iter().filter(|term| folded.contains(term.as_str())).count()
    }
}

/// Lowers ASCII letters, turns punctuation into spaces, and adds a space at each end.
///
/// Every character keeps its length in bytes. So the space before a word has the offset that the word has in `text`.
pub(super) fn fold(text: &str) -> String {
    let mut folded = String::from(" ");
    for c in text.chars() {
        if c.is_alphanumeric() {
            folded.push(c.to_ascii_lowercase());
        } else {
            folded.extend(std::iter::repeat_n(' ', c.len_utf8()));
        }
    }
    folded.push(' ');
    folded
}

/// Folds a name so that `dry_run`, `--dry-run` and `APELORA_DRY_RUN` are equal.
pub(super) fn search_key(name: &str) -> String {
    let folded = fold(name);
    let words = folded.trim();
    format!(" {} ", words.strip_prefix("apelora ").unwrap_or(words).trim_start())
}

/// Returns a folded word's pattern: the start of a word, so that "closed" finds "closes". A short word must be whole.
fn term(word: &str) -> String {
    if word.len() < 3 {
        return format!(" {word} ");
    }
    let stem = [("ing", 4), ("ed", 4), ("s", 3)]
        .into_iter()
        .find_map(|(ending, shortest)| word.strip_suffix(ending).filter(|stem| stem.len() >= shortest));
    // A name such as `valve_closed` has no other forms.
    format!(" {}", stem.filter(|_| !word.contains(' ')).unwrap_or(word))
}
