//! Parses YAML into a small tree with line numbers.
//!
//! The parser supports only what policy files need: mappings, sequences and scalars. An alias shares its
//! anchor's subtree instead of copying it, which bounds memory use. Code that walks the tree must limit the
//! expanded size itself.

use std::collections::HashMap;
use std::sync::Arc;

use granit_parser::{Event, Parser, ScalarStyle, Tag};

use crate::error::ProblemKind;
use crate::limits::{MAX_NESTING, MAX_VALUES};

#[derive(Debug)]
pub(crate) struct Yaml {
    pub(crate) line: usize,
    pub(crate) value: YamlValue,
    /// Whether the value has a YAML anchor (`&name`).
    pub(crate) anchored: bool,
    /// The nesting depth with aliases expanded. A scalar has depth 1.
    depth: usize,
}

#[derive(Debug)]
pub(crate) enum YamlValue {
    /// A single value. `plain` means that it is not quoted.
    Scalar {
        text: String,
        plain: bool,
    },
    Sequence(Vec<Arc<Yaml>>),
    Mapping(Vec<(Arc<Yaml>, Arc<Yaml>)>),
}

/// A problem and its line, if known.
pub(crate) type LocatedProblem = (Option<usize>, ProblemKind);

/// Parses a file with at most one document. Returns `None` if there is none.
pub(crate) fn parse(text: &str) -> Result<Option<Arc<Yaml>>, LocatedProblem> {
    let mut builder =
        TreeBuilder { open: Vec::new(), anchors: HashMap::new(), root: None, values_left: MAX_VALUES };
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let tabs = tab_indents(text);
    let mut documents = 0_usize;
    for event in Parser::new_from_str(text) {
        let (event, span) =
            event.map_err(|error| syntax_error(error.marker().line(), &error.kind().to_string()))?;
        let line = span.start.line().max(1);
        if matches!(event, Event::DocumentStart(..)) {
            documents += 1;
            if documents > 1 {
                return Err((Some(line), ProblemKind::SeveralDocuments));
            }
        }
        if event.is_node() && tabs.get(&span.start.line()) == Some(&span.start.col()) {
            return Err(syntax_error(line, "a tab is used for indentation instead of spaces"));
        }
        builder.push_event(event, line)?;
    }
    Ok(builder.root)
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
    (Some(line), ProblemKind::Yaml(message.to_owned()))
}

struct TreeBuilder {
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, Arc<Yaml>>,
    root: Option<Arc<Yaml>>,
    values_left: usize,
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
            Event::Scalar(text, style, anchor, tag) => {
                check_tag(tag.as_deref(), "str", line)?;
                // A scalar tagged `!!str` is a string, even if it is unquoted.
                let plain = style == ScalarStyle::Plain && tag.is_none();
                let value = YamlValue::Scalar { text: text.into_owned(), plain };
                self.add(Yaml { line, value, anchored: anchor != 0, depth: 1 }, anchor)?;
            }
            Event::SequenceStart(_, anchor, tag) => {
                check_tag(tag.as_deref(), "seq", line)?;
                self.begin(OpenCollection { line, anchor, is_mapping: false, children: Vec::new() })?;
            }
            Event::MappingStart(_, anchor, tag) => {
                check_tag(tag.as_deref(), "map", line)?;
                self.begin(OpenCollection { line, anchor, is_mapping: true, children: Vec::new() })?;
            }
            Event::SequenceEnd | Event::MappingEnd => self.end()?,
            Event::Alias(id) => {
                let Some(shared) = self.anchors.get(&id).cloned() else {
                    return Err(syntax_error(line, "an alias names a value it is part of"));
                };
                // Nested aliases could otherwise build a tree so deep that dropping it overflows the stack.
                if self.open.len() + shared.depth > MAX_NESTING + 1 {
                    return Err((Some(line), ProblemKind::TooNested));
                }
                self.attach(shared, line)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, collection: OpenCollection) -> Result<(), LocatedProblem> {
        if self.open.len() >= MAX_NESTING {
            return Err((Some(collection.line), ProblemKind::TooNested));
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
        self.values_left = self.values_left.checked_sub(1).ok_or((Some(line), ProblemKind::TooManyValues))?;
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
        Some(tag) => Err((Some(line), ProblemKind::Tag(tag.to_string()))),
    }
}
