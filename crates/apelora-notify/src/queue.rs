//! Which of a target's waiting messages goes next.
//!
//! As a rule it is the oldest. But neither a message that the target rejects nor a pile may hold a call for a person
//! back. A verdict that a newer one has passed is not sent any more, because it would be taken for the present one.

use crate::message::{Content, Topic};

/// A stored message about the verdict contains one of these texts.
pub const VERDICT_MARKS: [&str; 2] = ["\"verdict.", "\"recovery.finished\""];
/// A call for a person waits behind at most this many messages.
const PILE: usize = 5;

/// A message in the outbox.
#[derive(Clone, Copy, Debug)]
pub struct Waiting<'a> {
    /// What it says; `None` if that cannot be read.
    pub content: Option<&'a Content>,
    /// How often the target has rejected it.
    pub rejections: u64,
}

impl Content {
    /// Whether it describes the whole verdict.
    const fn has_verdict(&self) -> bool {
        self.is_only_verdict() || matches!(self.topic, Topic::RecoveryFinished)
    }

    const fn is_only_verdict(&self) -> bool {
        matches!(self.topic, Topic::VerdictChanged | Topic::AllClear | Topic::Reminder)
    }

    /// Whether it is a verdict that calls a person.
    pub const fn is_call(&self) -> bool {
        self.has_verdict() && self.needs_person
    }
}

/// The next message. Messages are named by their positions in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The message to send.
    pub next: usize,
    /// The rejections that count towards giving it up. A call that still stands is never given up.
    pub rejections: u64,
    /// The messages that are outdated once it has arrived.
    pub outdated: Vec<usize>,
}

/// Chooses from `queue`, which is sorted by age and has at least the oldest messages and all about the verdict.
///
/// `has_failed` says whether the latest attempt at the target failed.
pub fn choose(queue: &[Waiting<'_>], has_failed: bool) -> Option<Choice> {
    let is = |at: usize, test: fn(&Content) -> bool| queue[at].content.is_some_and(test);
    // Only another message can show whether the target rejects this one, or all.
    let fewest = queue.iter().map(|waiting| waiting.rejections).min()?;
    let may_go = |at: &usize| !has_failed || queue[*at].rejections == fewest;
    let newest_verdict = (0..queue.len()).rfind(|at| is(*at, Content::has_verdict));
    let call = newest_verdict.filter(|at| is(*at, Content::is_call));
    let next = call
        .filter(|at| may_go(at) && (has_failed || *at > PILE))
        .or_else(|| (0..queue.len()).find(may_go))?;
    let outdated = (0..next).filter(|at| is(next, Content::has_verdict) && is(*at, Content::is_only_verdict));
    let rejections = if call == Some(next) { 0 } else { queue[next].rejections };
    Some(Choice { next, rejections, outdated: outdated.collect() })
}

/// Like [`choose`], for a target whose messages must arrive in their order.
pub fn choose_oldest(queue: &[Waiting<'_>]) -> Option<Choice> {
    let (oldest, newer) = queue.split_first()?;
    let is_superseded = newer.iter().any(|waiting| waiting.content.is_some_and(Content::has_verdict));
    let stands = oldest.content.is_some_and(Content::is_call) && !is_superseded;
    Some(Choice { next: 0, rejections: if stands { 0 } else { oldest.rejections }, outdated: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `queue` has a letter for each message: holds, call, all-clear or recovery. A capital was rejected.
    fn next(queue: &str, has_failed: bool) -> (usize, Vec<usize>) {
        let content = |letter: char| match letter.to_ascii_lowercase() {
            'h' => Content::new(Topic::HoldsChanged, "", []),
            'c' => Content { needs_person: true, ..Content::new(Topic::VerdictChanged, "", []) },
            'a' => Content::new(Topic::AllClear, "", []),
            _ => Content { needs_person: true, ..Content::new(Topic::RecoveryFinished, "", []) },
        };
        let contents: Vec<_> = queue.chars().map(|letter| (content(letter), letter.is_uppercase())).collect();
        let waiting: Vec<_> = contents
            .iter()
            .map(|(content, was_rejected)| Waiting {
                content: Some(content),
                rejections: (*was_rejected).into(),
            })
            .collect();
        let Choice { next, outdated, .. } = choose(&waiting, has_failed).unwrap();
        (next, outdated)
    }

    #[test]
    fn a_short_queue_keeps_its_order() {
        assert_eq!(next("Hahc", false), (0, vec![]));
        assert_eq!(next("hah", true), (0, vec![]));
        assert_eq!(choose(&[], false), None);
    }

    #[test]
    fn a_call_passes_a_pile_and_no_older_all_clear_follows_it() {
        assert_eq!(next("hcrahhhhchh", false), (8, vec![1, 3]));
        assert_eq!(next("har", true), (2, vec![1]));
    }

    #[test]
    fn a_call_that_is_over_passes_nothing() {
        assert_eq!(next("hhhhhhhhca", false), (0, vec![]));
    }

    #[test]
    fn a_rejected_message_holds_no_other_back() {
        assert_eq!(next("HHh", true), (2, vec![]));
        assert_eq!(next("Chh", true), (1, vec![]));
        assert_eq!(next("Ca", true), (1, vec![0]));
        assert_eq!(next("HhhC", true), (1, vec![]));
        assert_eq!(next("HHHC", true), (3, vec![]));
    }

    #[test]
    fn a_call_is_given_up_only_after_a_newer_verdict() {
        let call = Content { needs_person: true, ..Content::new(Topic::RecoveryFinished, "", []) };
        let rejected = Waiting { content: Some(&call), rejections: 7 };
        let counted = |queue: &[Waiting<'_>]| choose(queue, false).unwrap().rejections;
        assert_eq!([counted(&[rejected]), counted(&[rejected, rejected])], [0, 7]);
    }

    #[test]
    fn a_rejected_call_stops_blocking_an_ordered_queue_after_a_newer_status() {
        let call = Content { needs_person: true, ..Content::new(Topic::VerdictChanged, "", []) };
        let all_clear = Content::new(Topic::AllClear, "", []);
        let rejected = Waiting { content: Some(&call), rejections: 7 };
        let newer = Waiting { content: Some(&all_clear), rejections: 0 };
        let choice = |rejections| Some(Choice { next: 0, rejections, outdated: vec![] });
        assert_eq!(choose_oldest(&[rejected]), choice(0));
        assert_eq!(choose_oldest(&[rejected, newer]), choice(7));
        assert_eq!(choose_oldest(&[]), None);
    }

    #[test]
    fn the_marks_find_every_verdict() {
        for topic in [Topic::VerdictChanged, Topic::AllClear, Topic::Reminder, Topic::RecoveryFinished] {
            let stored = serde_json::to_string(&Content::new(topic, "", [])).unwrap();
            assert!(VERDICT_MARKS.iter().any(|mark| stored.contains(mark)), "{stored}");
        }
    }
}
