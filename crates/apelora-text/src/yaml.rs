//! Parses YAML into a small tree with line numbers.
//!
//! The parser supports only what policy files and `clouds.yaml` need: mappings, sequences and scalars. An alias shares its
//! anchor's subtree instead of copying it, which bounds memory use. Code that walks the tree must limit the
//! expanded size itself.

use std::collections::HashMap;
use std::sync::Arc;

use granit_parser::{Event, Parser, ScalarStyle, Tag};

use crate::pasted::NO_BREAK_SPACES;
use crate::{Position, look_alike, without_fences};

/// A value and its place.
#[derive(Debug)]
pub struct Yaml {
    /// The line on which the value begins, from 1.
    pub line: usize,
    /// The content.
    pub value: YamlValue,
    /// Whether the value has a YAML anchor (`&name`).
    pub anchored: bool,
    /// The nesting depth with aliases expanded. A scalar has depth 1.
    depth: usize,
}

/// The kinds of values.
#[derive(Debug)]
pub enum YamlValue {
    /// A single value.
    Scalar {
        /// The value without quotes and escapes.
        text: String,
        /// Whether it is not quoted.
        plain: bool,
    },
    /// A list.
    Sequence(Vec<Arc<Yaml>>),
    /// Keys and values in the order of the file, repeated keys and merge keys included.
    Mapping(Vec<(Arc<Yaml>, Arc<Yaml>)>),
}

/// How large a tree may be.
#[derive(Debug, Clone, Copy)]
pub struct YamlLimits {
    /// The depth to which collections may nest.
    pub nesting: usize,
    /// The number of keys, values and collections.
    pub values: usize,
}

/// Why a text gives no tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum YamlProblem {
    /// It is not YAML, for the given reason.
    Syntax(String),
    /// It has several documents.
    SeveralDocuments,
    /// A value has this tag, which does not match its type.
    Tag(String),
    /// It exceeds [`YamlLimits::nesting`].
    TooNested,
    /// It exceeds [`YamlLimits::values`].
    TooManyValues,
}

/// A problem and its line.
pub type LocatedProblem = (usize, YamlProblem);

/// Parses a file with at most one document, which may be JSON. Returns `None` if there is none.
///
/// # Errors
/// Fails at the first problem.
pub fn parse(text: &str, limits: YamlLimits) -> Result<Option<Arc<Yaml>>, LocatedProblem> {
    let mut builder = TreeBuilder {
        open: Vec::new(),
        anchors: HashMap::new(),
        root: None,
        values_left: limits.values,
        nesting: limits.nesting,
    };
    let text = &as_meant(text.strip_prefix(crate::decode::MARK).unwrap_or(text));
    // In JSON, indentation means nothing.
    let tabs = if text.trim_start().starts_with('{') { HashMap::new() } else { tab_indents(text) };
    let mut documents = 0_usize;
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let position = Position { line: error.marker().line(), character: error.marker().col() + 1 };
            let hint = look_alike(text, position).map(|found| format!(" ({found})")).unwrap_or_default();
            syntax_error(position.line, &format!("{}{hint}", error.kind()))
        })?;
        let line = span.start.line().max(1);
        if matches!(event, Event::DocumentStart { .. }) {
            documents += 1;
            if documents > 1 {
                return Err((line, YamlProblem::SeveralDocuments));
            }
        }
        if event.is_node() && tabs.get(&span.start.line()) == Some(&span.start.col()) {
            return Err(syntax_error(line, "a tab is used for indentation instead of spaces"));
        }
        // The parser takes such indentation for a part of the key, which moves the key to another level.
        if let Event::Scalar { value: scalar, style: ScalarStyle::Plain { .. }, .. } = &event
            && scalar.starts_with(char::is_whitespace)
            && let Some(found) = look_alike(text, Position { line, character: span.start.col() + 1 })
        {
            return Err(syntax_error(line, &found.to_string()));
        }
        builder.push_event(event, line)?;
    }
    Ok(builder.root)
}

/// Mends what has only one meaning: fences, and a no-break space after a key.
fn as_meant(text: &str) -> String {
    let is_key = |key: &str| {
        key.trim_start()
            .trim_matches(['"', '\''])
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c))
    };
    let mend = |line: &str| match line.split_once(NO_BREAK_SPACES) {
        Some((key, value)) if key.strip_suffix(':').is_some_and(is_key) => format!("{key} {value}"),
        _ => line.to_owned(),
    };
    without_fences(text).split_inclusive('\n').map(mend).collect()
}

/// Indents a text with spaces, if it is indented with tabs alone. A mixture has no one meaning.
pub fn with_space_indent(text: &str) -> String {
    if text.lines().any(|line| line.trim_start_matches('\t').starts_with(' ') && !line.trim().is_empty()) {
        return text.to_owned();
    }
    let indent = |line: &str| {
        let rest = line.trim_start_matches('\t');
        "  ".repeat(line.len() - rest.len()) + rest
    };
    text.split_inclusive('\n').map(indent).collect()
}

/// Finds lines indented with tabs. Returns the length of their indentation, keyed by line number.
///
/// YAML allows such tabs inside a multi-line string, but not before a key or value. Our YAML library accepts
/// some invalid tabs that Ironic rejects, so we check them ourselves.
fn tab_indents(text: &str) -> HashMap<usize, usize> {
    let indent_len = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
    text.lines()
        .enumerate()
        .filter(|(_, line)| line[..indent_len(line)].contains('\t'))
        .map(|(index, line)| (index + 1, indent_len(line)))
        .collect()
}

fn syntax_error(line: usize, message: &str) -> LocatedProblem {
    (line, YamlProblem::Syntax(message.to_owned()))
}

struct TreeBuilder {
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, Arc<Yaml>>,
    root: Option<Arc<Yaml>>,
    values_left: usize,
    nesting: usize,
}

/// A collection that is still being read.
struct OpenCollection {
    line: usize,
    anchor: usize,
    is_mapping: bool,
    /// The items of a sequence, or the alternating keys and values of a mapping.
    children: Vec<Arc<Yaml>>,
}

impl TreeBuilder {
    fn push_event(&mut self, event: Event<'_>, line: usize) -> Result<(), LocatedProblem> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                check_tag(tag.as_deref(), "str", line)?;
                // A scalar tagged `!!str` is a string, even if it is unquoted.
                let plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
                let value = YamlValue::Scalar { text: text.into_owned(), plain };
                self.add(Yaml { line, value, anchored: anchor != 0, depth: 1 }, anchor)?;
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                check_tag(tag.as_deref(), "seq", line)?;
                self.begin(OpenCollection { line, anchor, is_mapping: false, children: Vec::new() })?;
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                check_tag(tag.as_deref(), "map", line)?;
                self.begin(OpenCollection { line, anchor, is_mapping: true, children: Vec::new() })?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.end()?,
            Event::Alias { anchor_id, .. } => {
                let Some(shared) = self.anchors.get(&anchor_id).cloned() else {
                    return Err(syntax_error(line, "an alias names a value it is part of"));
                };
                // Nested aliases could otherwise build a tree so deep that dropping it overflows the stack.
                if self.open.len() + shared.depth > self.nesting + 1 {
                    return Err((line, YamlProblem::TooNested));
                }
                self.attach(shared, line)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, collection: OpenCollection) -> Result<(), LocatedProblem> {
        if self.open.len() >= self.nesting {
            return Err((collection.line, YamlProblem::TooNested));
        }
        self.open.push(collection);
        Ok(())
    }

    fn end(&mut self) -> Result<(), LocatedProblem> {
        let Some(OpenCollection { line, anchor, is_mapping, children }) = self.open.pop() else {
            return Ok(());
        };
        let depth = children.iter().map(|child| child.depth).max().unwrap_or(0) + 1;
        let value = if is_mapping {
            let (pairs, _) = children.as_chunks();
            YamlValue::Mapping(pairs.iter().cloned().map(|[key, value]| (key, value)).collect())
        } else {
            YamlValue::Sequence(children)
        };
        self.add(Yaml { line, value, anchored: anchor != 0, depth }, anchor)
    }

    fn add(&mut self, yaml: Yaml, anchor: usize) -> Result<(), LocatedProblem> {
        let line = yaml.line;
        let yaml = Arc::new(yaml);
        if anchor != 0 {
            self.anchors.insert(anchor, Arc::clone(&yaml));
        }
        self.attach(yaml, line)
    }

    fn attach(&mut self, yaml: Arc<Yaml>, line: usize) -> Result<(), LocatedProblem> {
        self.values_left = self.values_left.checked_sub(1).ok_or((line, YamlProblem::TooManyValues))?;
        match self.open.last_mut() {
            None => self.root = Some(yaml),
            Some(collection) => collection.children.push(yaml),
        }
        Ok(())
    }
}

/// Rejects a YAML tag (such as `!!str`) that does not match the type of its value.
fn check_tag(tag: Option<&Tag>, expected: &str, line: usize) -> Result<(), LocatedProblem> {
    match tag {
        None => Ok(()),
        Some(tag) if tag.is_yaml_core_schema_tag(expected) => Ok(()),
        Some(tag) => Err((line, YamlProblem::Tag(tag.to_string()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> Option<LocatedProblem> {
        parse(text, YamlLimits { nesting: 4, values: 100 }).err()
    }

    #[test]
    fn tabs_indent_json_and_yaml_only_on_request() {
        assert_eq!(problem("\n{\n\t\"a\":\t[\n\t\t\"b\"\n\t]\n}\n"), None);
        assert_eq!(with_space_indent("a:\n\tb:\n\t\tc: d\te\n"), "a:\n  b:\n    c: d\te\n");
        assert_eq!(with_space_indent("a:\n\tb: c\n  d: e\n"), "a:\n\tb: c\n  d: e\n");
        assert!(matches!(problem("a:\n\tb: c\n"), Some((2, YamlProblem::Syntax(_)))));
    }

    #[test]
    fn a_fence_and_a_no_break_space_after_a_key_are_overlooked() {
        assert_eq!(as_meant("```\n\"a:b\":\u{a0}c\nd: e:\u{a0}f\n"), "   \n\"a:b\": c\nd: e:\u{a0}f\n");
    }

    #[test]
    fn indentation_from_a_web_page_is_named() {
        let message = "line 2, character 1 is a no-break space (U+00A0); replace it with a plain space";
        assert_eq!(problem("a:\n\u{a0}\u{a0}b: c\n"), Some(syntax_error(2, message)));
        assert_eq!(problem("a: b\u{a0}c # \u{a0}\n"), None);
    }
}
