//! Builds findings.

use apelora_api::{Finding, Level, OpenEnum};

use crate::text::Names;

/// A finding that is being built.
pub(crate) struct Draft(Finding);

/// Begins a finding that needs no person and is about no member.
pub(crate) fn finding(code: &str, level: Level, sentence: String) -> Draft {
    Draft(Finding {
        code: code.to_owned(),
        level: OpenEnum::Known(level),
        needs_person: false,
        members: Vec::new(),
        sentence,
        command: None,
    })
}

impl Draft {
    pub(crate) fn needing_person(self) -> Self {
        self.needing_person_if(true)
    }

    pub(crate) fn needing_person_if(self, needs_person: bool) -> Self {
        Self(Finding { needs_person, ..self.0 })
    }

    pub(crate) fn about(self, members: &Names) -> Self {
        Self(Finding { members: members.0.clone(), ..self.0 })
    }

    pub(crate) fn with_command(self, command: impl Into<Option<String>>) -> Self {
        Self(Finding { command: command.into(), ..self.0 })
    }
}

impl From<Draft> for Finding {
    fn from(draft: Draft) -> Self {
        draft.0
    }
}
