//! Reads a policy file: a YAML mapping from rule names to rules.
//!
//! A rule is a string or, in the old form, a list of lists of strings. Any other value invalidates the file.
//! Ironic is less strict: it reads a null, a `false` or an unquoted `!` as "always allow".
//!
//! The file is read from YAML events, because serde does not report how a value was written.

use std::sync::Arc;

use apelora_text::yaml::{self, Yaml, YamlLimits, YamlProblem, YamlValue};

use crate::error::{FilePosition, PolicyProblem, PolicyWarning, ProblemKind, WarningKind};
use crate::limits::{MAX_FILE_BYTES, MAX_NESTING, MAX_RULE_BYTES, MAX_VALUES};

/// A problem and its line, if known.
type LocatedProblem = (Option<usize>, ProblemKind);

/// The name and content of a policy file.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The file's name, for messages.
    pub name: &'a str,
    /// The whole content.
    pub text: &'a str,
}

impl<'a> Source<'a> {
    /// Sorts policy files into the order in which they apply. Later files override earlier ones.
    ///
    /// `main` comes first. The files in `folder` (`policy.d`) follow, sorted by name, except those whose
    /// names begin with a dot. `folder` must not include subdirectories.
    pub fn sorted(main: Option<Self>, folder: Vec<Self>) -> Vec<Self> {
        let base_name = |source: &Source<'a>| source.name.rsplit('/').next().unwrap_or(source.name);
        let mut folder: Vec<_> =
            folder.into_iter().filter(|source| !base_name(source).starts_with('.')).collect();
        folder.sort_by(|a, b| base_name(a).cmp(base_name(b)));
        main.into_iter().chain(folder).collect()
    }
}

/// A rule as defined in a policy file.
#[derive(Debug, Clone)]
pub(crate) struct FileRule {
    pub(crate) name: String,
    /// The line number, starting at 1. The value is `None` if the rule was not parsed from a file.
    pub(crate) line: Option<usize>,
    pub(crate) file: Arc<str>,
    pub(crate) body: RuleBody,
}

impl FileRule {
    pub(crate) fn position(&self) -> FilePosition {
        FilePosition { file: Some(Arc::clone(&self.file)), line: self.line, rule: Some(self.name.clone()) }
    }
}

/// The possible forms of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RuleBody {
    Text(String),
    Lists(Vec<Vec<String>>),
    /// A mapping that only serves as the source of YAML merges (`<<`). If it is evaluated as a policy rule,
    /// the result is always false.
    Template,
}

impl RuleBody {
    /// The approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Lists(lists) => lists.iter().map(|checks| checks_size(checks)).sum(),
            Self::Template => 0,
        }
    }
}

fn checks_size(checks: &[impl AsRef<str>]) -> usize {
    checks.iter().map(|check| check.as_ref().len() + 1).sum::<usize>() + 1
}

/// The result of reading a file.
#[derive(Debug, Default)]
pub(crate) struct ParsedFile {
    pub(crate) rules: Vec<FileRule>,
    pub(crate) problems: Vec<PolicyProblem>,
    pub(crate) warnings: Vec<PolicyWarning>,
}

/// Parses a policy file. If a name is defined more than once, the last definition wins.
pub(crate) fn parse(source: Source<'_>) -> ParsedFile {
    let mut file = FileParser { name: source.name.into(), size: 0, parsed: ParsedFile::default() };
    if let Err((line, kind)) = file.parse(source.text) {
        file.add_problem(line, None, kind);
    }
    file.parsed
}

fn parse_yaml(text: &str) -> Result<Option<Arc<Yaml>>, LocatedProblem> {
    yaml::parse(text, YamlLimits { nesting: MAX_NESTING, values: MAX_VALUES }).map_err(|(line, problem)| {
        let kind = match problem {
            YamlProblem::Syntax(reason) => ProblemKind::Yaml(reason),
            YamlProblem::SeveralDocuments => ProblemKind::SeveralDocuments,
            YamlProblem::Tag(tag) => ProblemKind::Tag(tag),
            YamlProblem::TooNested => ProblemKind::TooNested,
            YamlProblem::TooManyValues => ProblemKind::TooManyValues,
        };
        (Some(line), kind)
    })
}

struct FileParser {
    name: Arc<str>,
    /// The size of the names and rules read so far, in bytes. A YAML alias counts each time it is used.
    size: usize,
    parsed: ParsedFile,
}

impl FileParser {
    fn position(&self, line: Option<usize>, rule: Option<&str>) -> FilePosition {
        FilePosition { file: Some(Arc::clone(&self.name)), line, rule: rule.map(str::to_owned) }
    }

    fn add_problem(&mut self, line: Option<usize>, rule: Option<&str>, kind: ProblemKind) {
        self.parsed.problems.push(PolicyProblem { position: self.position(line, rule), kind });
    }

    fn warn(&mut self, line: usize, rule: &str, kind: WarningKind) {
        self.parsed.warnings.push(PolicyWarning { position: self.position(Some(line), Some(rule)), kind });
    }

    fn parse(&mut self, text: &str) -> Result<(), LocatedProblem> {
        if text.len() > MAX_FILE_BYTES {
            return Err((None, ProblemKind::FileTooLarge));
        }
        let Some(root) = parse_yaml(text)? else { return Ok(()) };
        let pairs = match &root.value {
            YamlValue::Mapping(pairs) => pairs,
            // The file is empty: it has only comments, or only `---`.
            YamlValue::Scalar { text, plain: true } if non_string_type(text) == Some(NULL) => return Ok(()),
            YamlValue::Scalar { .. } => {
                return Err((Some(root.line), ProblemKind::NotAMapping("a single value")));
            }
            YamlValue::Sequence(_) => return Err((Some(root.line), ProblemKind::NotAMapping("a list"))),
        };
        let mut merged = Vec::new();
        for (key, value) in pairs.iter().filter(|(key, _)| is_merge(key)) {
            self.merge(key.line, value, &mut merged)?;
        }
        let templates: Vec<_> = merged.iter().map(|(_, _, from)| Arc::as_ptr(from)).collect();
        for (key, value, _) in &merged {
            self.add_rule(key, value, &templates)?;
        }
        let merged_count = self.parsed.rules.len();
        for (key, value) in pairs.iter().filter(|(key, _)| !is_merge(key)) {
            self.add_rule(key, value, &templates)?;
        }
        self.keep_last(merged_count);
        Ok(())
    }

    /// Collects the key-value pairs of a YAML merge key (`<<`). Later pairs override earlier ones.
    fn merge(
        &mut self,
        line: usize,
        value: &Arc<Yaml>,
        out: &mut Vec<MergedPair>,
    ) -> Result<(), LocatedProblem> {
        // Even an empty mapping counts, because aliases can repeat it billions of times.
        self.add_size(1, line)?;
        let pairs = match &value.value {
            YamlValue::Mapping(pairs) => pairs,
            YamlValue::Sequence(items) => {
                return items.iter().rev().try_for_each(|item| match item.value {
                    YamlValue::Mapping(_) => self.merge(line, item, out),
                    _ => Err((Some(line), ProblemKind::Merge("a list of other values"))),
                });
            }
            YamlValue::Scalar { .. } => return Err((Some(line), ProblemKind::Merge("a single value"))),
        };
        for (_, inner) in pairs.iter().filter(|(key, _)| is_merge(key)) {
            self.merge(line, inner, out)?;
        }
        for (key, inner) in pairs.iter().filter(|(key, _)| !is_merge(key)) {
            self.add_size(1, line)?;
            out.push((Arc::clone(key), Arc::clone(inner), Arc::clone(value)));
        }
        Ok(())
    }

    fn add_size(&mut self, bytes: usize, line: usize) -> Result<(), LocatedProblem> {
        self.size += bytes;
        if self.size > MAX_FILE_BYTES { Err((Some(line), ProblemKind::FileTooLarge)) } else { Ok(()) }
    }

    fn add_rule(
        &mut self,
        key: &Yaml,
        value: &Arc<Yaml>,
        templates: &[*const Yaml],
    ) -> Result<(), LocatedProblem> {
        let line = key.line;
        let YamlValue::Scalar { text: name, plain } = &key.value else {
            return Err((Some(line), ProblemKind::Name("a list or a mapping")));
        };
        self.add_size(name.len(), line)?;
        if let (true, Some(yaml_type)) = (*plain, non_string_type(name)) {
            if yaml_type == NULL {
                return Err((Some(line), ProblemKind::Name("missing")));
            }
            match parse_body(value, false) {
                Ok(_) => self.warn(line, name, WarningKind::NotAName(yaml_type)),
                Err(kind) => self.add_problem(Some(line), Some(name), kind),
            }
            return Ok(());
        }
        let is_template = value.anchored && templates.contains(&Arc::as_ptr(value));
        match parse_body(value, is_template) {
            Ok(body) => {
                self.add_size(body.size(), line)?;
                let file = Arc::clone(&self.name);
                self.parsed.rules.push(FileRule { name: name.clone(), line: Some(line), file, body });
            }
            Err(kind) => self.add_problem(Some(line), Some(name), kind),
        }
        Ok(())
    }

    /// Keeps only the last rule of each name.
    ///
    /// Warns about each overridden rule. The first `merged_count` rules are exempt: they came from YAML
    /// merges, where overriding is normal.
    fn keep_last(&mut self, merged_count: usize) {
        let mut last = std::collections::HashMap::new();
        for (index, rule) in self.parsed.rules.iter().enumerate() {
            last.insert(rule.name.clone(), index);
        }
        let rules = std::mem::take(&mut self.parsed.rules);
        let lines: Vec<_> = rules.iter().map(|rule| rule.line).collect();
        for (index, rule) in rules.into_iter().enumerate() {
            match last.get(&rule.name) {
                Some(last_index) if *last_index == index => self.parsed.rules.push(rule),
                Some(last_index) if index >= merged_count => {
                    if let (Some(line), Some(later)) = (rule.line, lines[*last_index]) {
                        self.warn(line, &rule.name, WarningKind::Repeated(later));
                    }
                }
                _ => {}
            }
        }
    }
}

/// One pair from a YAML merge (`<<`): the key, the value, and the mapping that they came from.
type MergedPair = (Arc<Yaml>, Arc<Yaml>, Arc<Yaml>);

fn is_merge(key: &Yaml) -> bool {
    matches!(&key.value, YamlValue::Scalar { text, plain: true } if text == "<<")
}

fn parse_body(value: &Yaml, is_template: bool) -> Result<RuleBody, ProblemKind> {
    match &value.value {
        YamlValue::Scalar { text, plain } => match non_string_type(text) {
            Some(yaml_type) if *plain => Err(ProblemKind::NotText(format!("{yaml_type} for YAML"))),
            _ => Ok(RuleBody::Text(text.clone())),
        },
        YamlValue::Sequence(items) if items.is_empty() => {
            Err(ProblemKind::NotText("an empty list".to_owned()))
        }
        YamlValue::Sequence(items) => {
            let mut size = 0_usize;
            let mut lists = Vec::new();
            for item in items {
                let checks = match &item.value {
                    YamlValue::Sequence(checks) => checks.iter().map(|check| check_text(check)).collect(),
                    YamlValue::Scalar { .. } => check_text(item).map(|check| vec![check]),
                    YamlValue::Mapping(_) => {
                        Err(ProblemKind::NotText("a list with a mapping in it".to_owned()))
                    }
                };
                let checks: Vec<&str> = checks?;
                size += checks_size(&checks);
                // Check the size before copying, because YAML aliases can repeat a long text many times.
                if size > MAX_RULE_BYTES {
                    return Err(ProblemKind::RuleTooLong);
                }
                lists.push(checks.into_iter().map(str::to_owned).collect());
            }
            Ok(RuleBody::Lists(lists))
        }
        YamlValue::Mapping(_) if is_template => Ok(RuleBody::Template),
        YamlValue::Mapping(_) => Err(ProblemKind::NotText("a mapping".to_owned())),
    }
}

fn check_text(value: &Yaml) -> Result<&str, ProblemKind> {
    match &value.value {
        YamlValue::Scalar { text, plain } if !*plain || non_string_type(text).is_none() => Ok(text),
        _ => Err(ProblemKind::NotText("a list with items that are not strings".to_owned())),
    }
}

/// The result of [`non_string_type`] for a missing value.
const NULL: &str = "null";

/// Returns the YAML type of an unquoted scalar, or `None` if it is a string.
///
/// Follows YAML 1.1, like Ironic's parser. Numbers and dates are matched loosely, which is safe because no
/// policy rule resembles them.
fn non_string_type(plain: &str) -> Option<&'static str> {
    let lowercase = plain.to_ascii_lowercase();
    match lowercase.as_str() {
        "" | "~" | "null" => return Some(NULL),
        "yes" | "no" | "true" | "false" | "on" | "off" => return Some("a truth value"),
        ".nan" | ".inf" | "+.inf" | "-.inf" => return Some("a number"),
        "=" | "<<" => return Some("a sign"),
        _ => {}
    }
    let unsigned = lowercase.strip_prefix(['+', '-']).unwrap_or(&lowercase);
    let digits = unsigned.strip_prefix('.').unwrap_or(unsigned);
    if !digits.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let is_hex = unsigned.starts_with("0x");
    let numeric = |c: char| {
        c.is_ascii_digit()
            || matches!(c, '_' | '.' | ':' | '-' | '+' | 'e')
            || (is_hex && (c.is_ascii_hexdigit() || c == 'x'))
            || (unsigned.starts_with("0b") && c == 'b')
    };
    if unsigned.chars().all(numeric) {
        return Some("a number or a date");
    }
    let temporal =
        |c: char| c.is_ascii_digit() || matches!(c, '-' | ':' | '.' | '+' | ' ' | '\t' | 't' | 'z');
    (unsigned.len() > 8 && unsigned.contains('-') && unsigned.chars().all(temporal)).then_some("a date")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_text(text: &str) -> ParsedFile {
        parse(Source { name: "p.yaml", text })
    }

    fn bodies(text: &str) -> Vec<(String, RuleBody)> {
        let parsed = parse_text(text);
        assert_eq!(parsed.problems, []);
        parsed.rules.into_iter().map(|rule| (rule.name, rule.body)).collect()
    }

    fn text(name: &str, rule: &str) -> (String, RuleBody) {
        (name.to_owned(), RuleBody::Text(rule.to_owned()))
    }

    #[test]
    fn texts_and_lists_are_rules() {
        assert_eq!(
            bodies("a: role:x\n'b': \"!\"\nc: >\n  role:x\n  or role:y\n"),
            [text("a", "role:x"), text("b", "!"), text("c", "role:x or role:y\n")]
        );
        let lists =
            RuleBody::Lists(vec![vec!["role:x".to_owned(), "role:y".to_owned()], vec!["@".to_owned()]]);
        assert_eq!(bodies("a: [[role:x, role:y], \"@\"]\n"), [("a".to_owned(), lists)]);
        assert_eq!(bodies("{\"a\": \"\", \"b\": \"@\"}"), [text("a", ""), text("b", "@")]);
        assert_eq!(bodies("\u{feff}a: !!str 1\n"), [text("a", "1")]);
        assert_eq!(bodies("{\n\t\"a\": \"role:x\"\n}\n"), [text("a", "role:x")]);
        assert_eq!(bodies("# nothing\n"), []);
        assert_eq!(bodies("---\n"), []);
        assert_eq!(bodies(""), []);
    }

    #[test]
    fn merges_and_aliases_are_followed() {
        assert_eq!(bodies("a: &x role:x\nb: *x\n"), [text("a", "role:x"), text("b", "role:x")]);
        let merged = bodies("base: &b {r: role:x, s: role:y}\ns: role:z\n<<: *b\n");
        assert_eq!(
            merged,
            [text("r", "role:x"), ("base".to_owned(), RuleBody::Template), text("s", "role:z")]
        );
    }

    #[test]
    fn what_is_no_rule_is_named_with_its_line() {
        for value in [
            "!",
            "~",
            "",
            "null",
            "false",
            "no",
            "yes",
            "On",
            "0",
            "1",
            "-1",
            "0x1f",
            "1.5",
            ".5",
            "1e3",
            "1:30",
            "2026-01-01",
            "2026-01-01 10:00:00Z",
            "{}",
            "{role: x}",
            "[]",
            "[1]",
            "[{a: b}]",
            "[[[a]]]",
            "!x role:a",
            "<<",
            "!!python/object/apply:os.system [\"true\"]",
            "!!int 1",
        ] {
            let parsed = parse_text(&format!("a: role:x\nr: {value}\n"));
            assert_eq!(parsed.problems.len(), 1, "{value}: {:?}", parsed.rules);
            assert_eq!(parsed.problems[0].position.line, Some(2), "{value}");
        }
        for value in ["1:%(e)s", "nope", "none", "role:1", "-", "0z", "2026-ab"] {
            let parsed = parse_text(&format!("r: {value}\n"));
            assert!(parsed.problems.is_empty() || value == "-", "{value}: {:?}", parsed.problems);
        }
    }

    #[test]
    fn what_is_no_policy_file_is_refused() {
        for file in [
            "- a\n- b\n",
            "text\n",
            "42\n",
            "a: \"x\n",
            "\ta: b\n",
            ": : :\n",
            "a: b\n---\nc: d\n",
            "? [a]\n: b\n",
            "a: &x [*x]\n",
            "<<: 1\n",
            "<<: [1]\n",
            "a: *nope\n",
            "a: b: c\n",
            "a: @\n",
            "a: %x\n",
            "a: {\n",
        ] {
            assert_eq!(parse_text(file).problems.len(), 1, "{file:?} {:?}", parse_text(file));
        }
    }

    #[test]
    fn names_that_yaml_takes_for_something_else_are_pointed_out() {
        let parsed = parse_text("1: role:x\ntrue: role:y\nr: role:z\nr: role:w\n");
        assert_eq!(parsed.rules.len(), 1);
        assert_eq!(parsed.rules[0].body, RuleBody::Text("role:w".to_owned()));
        assert_eq!(
            parsed.warnings.iter().map(|w| w.position.line).collect::<Vec<_>>(),
            [Some(1), Some(2), Some(3)]
        );
    }

    #[test]
    fn a_file_cannot_grow_by_its_aliases() {
        let mut file = format!("a: &x \"{}\"\n", "role:x or ".repeat(5_000));
        for i in 0..100 {
            file.push_str(&format!("r{i}: *x\n"));
        }
        assert!(matches!(parse_text(&file).problems[0].kind, ProblemKind::FileTooLarge));
        let mut file = "a0: &a0 [x]\n".to_owned();
        for i in 0..2_000 {
            file.push_str(&format!("a{}: &a{} [*a{i}]\n", i + 1, i + 1));
        }
        assert!(matches!(parse_text(&file).problems[0].kind, ProblemKind::TooNested));
        let wide = format!("a: &x [{}]\nb: [{}]\n", "role:x,".repeat(1_000), "*x,".repeat(1_000));
        assert!(matches!(parse_text(&wide).problems[0].kind, ProblemKind::RuleTooLong));
        // Expanded, this rule would take 45 GB.
        let nested = format!("b: [[&x \"{}\", {}]]\n", "x".repeat(500_000), "*x,".repeat(90_000));
        assert!(matches!(parse_text(&nested).problems[0].kind, ProblemKind::RuleTooLong));
        let mut merges = "b0: &b0 {k: role:x}\n".to_owned();
        for i in 1..7 {
            merges
                .push_str(&format!("b{i}: &b{i} {{<<: [{}]}}\n", vec![format!("*b{}", i - 1); 30].join(",")));
        }
        merges.push_str("<<: *b6\n");
        assert!(!parse_text(&merges).problems.is_empty());
        let long_names = format!("a: &x {}\n{}", "1".repeat(100_000), "*x : b\n".repeat(100));
        let empty_merges =
            format!("a: &a {{}}\nb: &b {{<<: [{}]}}\n<<: [{}]\n", "*a,".repeat(2_000), "*b,".repeat(2_000));
        for file in [long_names, empty_merges] {
            assert!(parse_text(&file).problems.iter().any(|p| matches!(p.kind, ProblemKind::FileTooLarge)));
        }
    }

    #[test]
    fn a_deep_or_large_file_is_refused() {
        assert_eq!(parse_text(&format!("a: {}", "[".repeat(100_000))).problems.len(), 1);
        assert_eq!(parse_text(&"a: b\n".repeat(300_000)).problems.len(), 1);
        assert_eq!(parse_text(&"{a: b}, ".repeat(10)).problems.len(), 1);
    }

    #[test]
    fn files_of_a_folder_apply_by_name() {
        let source = |name| Source { name, text: "" };
        let folder = ["d/20.yaml", "d/.hidden", "d/10.yaml", "d/readme.txt"].map(source).to_vec();
        let order = Source::sorted(Some(source("zz/policy.yaml")), folder);
        let names: Vec<_> = order.iter().map(|source| source.name).collect();
        assert_eq!(names, ["zz/policy.yaml", "d/10.yaml", "d/20.yaml", "d/readme.txt"]);
    }
}
