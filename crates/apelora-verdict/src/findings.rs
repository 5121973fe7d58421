//! Builds findings from their rows in the table.

use apelora_api::{Advice, Finding, FindingCode, FindingKind, Level};
use apelora_fencing::MemberName;

use crate::text::Names;

/// A finding that is being built.
pub(crate) struct Draft(Finding, FindingKind);

/// Begins a finding that has its usual level, needs no person and is about no member.
pub(crate) fn finding(code: FindingCode, sentence: String) -> Draft {
    Draft::new(code.kind(), sentence)
}

/// Begins a finding that needs a person. The table's remedy follows `cause`.
pub(crate) fn call(code: FindingCode, cause: &str) -> Draft {
    finding(code, format!("{cause} {}", code.kind().remedy)).needing_person()
}

impl Draft {
    pub(crate) fn new(kind: FindingKind, sentence: String) -> Self {
        let (code, level) = (kind.code.to_owned(), kind.levels[0]);
        Self(
            Finding {
                code,
                level,
                needs_person: false,
                members: Vec::new(),
                sentence,
                command: None,
                advice: None,
            },
            kind,
        )
    }

    pub(crate) fn at(self, level: Level) -> Self {
        debug_assert!(self.1.levels.contains(&level), "the row of {} lacks {level:?}", self.1.code);
        Self(Finding { level, ..self.0 }, self.1)
    }

    pub(crate) fn followed_by(mut self, sentences: Option<String>) -> Self {
        self.0.sentence.extend(sentences.map(|text| format!(" {text}")));
        self
    }

    pub(crate) fn needing_person(self) -> Self {
        self.needing_person_if(true)
    }

    pub(crate) fn needing_person_if(self, needs_person: bool) -> Self {
        debug_assert!(!needs_person || !self.1.remedy.is_empty(), "{} has no remedy", self.1.code);
        Self(Finding { needs_person, ..self.0 }, self.1)
    }

    pub(crate) fn about(self, members: &Names) -> Self {
        Self(Finding { members: members.0.clone(), ..self.0 }, self.1)
    }

    pub(crate) fn about_member(self, member: &MemberName) -> Self {
        self.about(&Names::from_iter([member]))
    }

    pub(crate) fn with_command(self, command: impl Into<String>) -> Self {
        self.with_any_command(Some(command.into()))
    }

    /// Ends the sentence with `lead_in` and `command`. Where it is shown, the command has a line of its own.
    pub(crate) fn ending_with(self, lead_in: &str, command: &str) -> Self {
        let advice = Advice {
            text: format!("{} {lead_in}:", self.0.sentence),
            command: Some(command.to_owned()),
            runbook: None,
        };
        self.followed_by(Some(format!("{lead_in} `{command}`.")))
            .with_command(command)
            .with_advice(Some(advice))
    }

    /// Sets what is shown below the headline in place of the sentence.
    pub(crate) fn with_advice(self, advice: Option<Advice>) -> Self {
        Self(Finding { advice, ..self.0 }, self.1)
    }

    pub(crate) fn with_any_command(self, command: Option<String>) -> Self {
        Self(Finding { command, ..self.0 }, self.1)
    }
}

impl From<Draft> for Finding {
    fn from(draft: Draft) -> Self {
        draft.0
    }
}
