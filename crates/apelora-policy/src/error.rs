//! Errors and warnings about policy files.

use std::fmt;
use std::sync::Arc;

use crate::check::CheckError;

/// An error that makes the policy files unusable. None of their rules takes effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyError {
    problems: Vec<PolicyProblem>,
}

impl PolicyError {
    pub(crate) fn new(problems: Vec<PolicyProblem>) -> Self {
        debug_assert!(!problems.is_empty(), "an error without a problem");
        Self { problems }
    }

    /// Returns all problems, in the order in which they were found. The list is never empty.
    pub fn problems(&self) -> &[PolicyProblem] {
        &self.problems
    }
}

/// Formats the first problem and the number of further ones, in one line.
impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problems.as_slice() {
            [] => f.write_str("the policy cannot be used"),
            [only] => only.fmt(f),
            [first, rest @ ..] => {
                let plural = if rest.len() == 1 { "" } else { "s" };
                write!(f, "{first} (and {} more problem{plural})", rest.len())
            }
        }
    }
}

impl std::error::Error for PolicyError {}

/// The position of a problem or warning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePosition {
    /// The file's name. The value is `None` for a built-in rule.
    pub file: Option<Arc<str>>,
    /// The line number, starting at 1.
    pub line: Option<usize>,
    /// The rule's name.
    pub rule: Option<String>,
}

impl fmt::Display for FilePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{file}:")?;
            if let Some(line) = self.line {
                write!(f, "{line}:")?;
            }
            f.write_str(" ")?;
        }
        if let Some(rule) = &self.rule {
            write!(f, "rule '{rule}': ")?;
        }
        Ok(())
    }
}

/// An error in the policy files, with its position and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{position}{kind}")]
pub struct PolicyProblem {
    /// Where the problem is.
    pub position: FilePosition,
    pub(crate) kind: ProblemKind,
}

/// A warning about a rule that is valid but probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyWarning {
    /// Where the suspicious rule is.
    pub position: FilePosition,
    pub(crate) kind: WarningKind,
}

impl fmt::Display for PolicyWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.position, self.kind)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProblemKind {
    #[error("the file, with its aliases written out, is larger than {} KiB; remove the rules that are the defaults", crate::limits::MAX_FILE_BYTES / 1024)]
    FileTooLarge,
    #[error(
        "the file has more than {} values; remove the rules that are the defaults",
        crate::limits::MAX_VALUES
    )]
    TooManyValues,
    #[error("this is not valid YAML: {0}; correct it or put the rule's text in double quotes")]
    Yaml(String),
    #[error("the file holds {0}, not a mapping of rules; write one 'name: \"rule\"' on each line")]
    NotAMapping(&'static str),
    #[error("the file holds several YAML documents; remove the lines '---' between them")]
    SeveralDocuments,
    #[error("a rule's name is {0}; write a text there")]
    Name(&'static str),
    #[error(
        "the rule is {0}, which would be read as \"always\" or fail at each request; write it as a text in quotes, \"!\" for never and \"@\" for always"
    )]
    NotText(String),
    #[error("the tag '{0}' has no meaning here; remove it, and write a rule that begins with '!' in quotes")]
    Tag(String),
    #[error(
        "values nest more than {} levels deep; a rule is a text or a list of lists of texts",
        crate::limits::MAX_NESTING
    )]
    TooNested,
    #[error("'<<' is followed by {0}; name a mapping with an anchor there")]
    Merge(&'static str),
    #[error("the rule is longer than {} KiB; split it into several rules and name them with 'rule:'", crate::limits::MAX_RULE_BYTES / 1024)]
    RuleTooLong,
    #[error("{0}")]
    Check(#[from] CheckError),
    #[error(
        "the check '{0}' is malformed and is inside a 'not', where it would let everybody pass; write it as 'kind:match'"
    )]
    MalformedBelowNot(String),
    #[error(
        "it can never hold, because {0}, and it is used inside a 'not', where it would let everybody pass; correct it"
    )]
    BrokenBelowNot(String),
    #[error("it refers to itself ({0}), so it cannot be decided; remove one of the references")]
    Cycle(String),
    #[error(
        "its references to other rules are more than {} levels deep; write the condition out",
        crate::limits::MAX_DEPTH
    )]
    ReferencesTooDeep,
    #[error("with the rules it refers to it has more than {} checks; simplify it", crate::limits::MAX_CHECKS)]
    TooManyChecks,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WarningKind {
    #[error("the rule is empty, so everybody passes; write \"@\" if that is meant")]
    Empty,
    #[error("the rule can never hold, because {0}; everybody is refused")]
    Broken(String),
    #[error("the check '{0}' is malformed and never holds; write it as 'kind:match'")]
    Malformed(String),
    #[error("the check 'rule:{0}' names a rule that does not exist; it never holds")]
    UnknownReference(String),
    #[error("the check '{check}' reads the credential '{name}', which no caller has; it never holds")]
    UnknownCredential { check: String, name: String },
    #[error("the check '{check}' inserts '{name}', which no object has; it never holds")]
    UnknownKey { check: String, name: String },
    #[error("nothing asks for this rule and no other rule names it; check the spelling of its name")]
    Unused,
    #[error("the name appears here and on line {0}; the later one counts")]
    Repeated(usize),
    #[error("the name is {0} for YAML, so no rule can be found under it; put it in quotes")]
    NotAName(&'static str),
    #[error(
        "this older name also replaces the defaults of {0}; name those rules themselves if that is not meant"
    )]
    DeprecatedName(String),
}
