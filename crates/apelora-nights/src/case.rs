//! Parses a test case: a failure scenario ("night") in a text file. `tests/nights/README.md` describes the
//! format.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::check::{CHECKS, Check};
use crate::given::{GIVEN, Setup};
use crate::phrase::{Names, PhraseError, Word, explain, find, list, split};
use crate::step::{STEPS, Step};

/// The valid line prefixes, for error messages.
const LINE_PREFIXES: &str =
    "given …, then …, after N s …, within N s …, eventually (N s) …, for N s …, never …";

/// A parsed scenario file.
pub struct Case {
    /// The file name without its extension.
    pub name: String,
    /// The first sentence of the scenario's description.
    pub title: String,
    pub setup: Setup,
    /// The steps to run before the workers start.
    pub before: Vec<Line<Step>>,
    pub actions: Vec<Line<Action>>,
    pub never: Vec<Line<Check>>,
}

/// A source line and its parsed form.
pub struct Line<T> {
    pub number: usize,
    pub text: String,
    pub parsed: T,
}

/// The action of one scenario line.
pub enum Action {
    /// Run the step after the delay.
    After(Duration, Step),
    /// The check must become true within the time limit.
    Within(Duration, Check),
    /// The check must become true, and is expected to within the given time.
    Eventually(Duration, Check),
    /// The check must stay true for the whole duration.
    For(Duration, Check),
}

impl<T> Line<T> {
    /// Describes a failure of this line.
    pub fn failure(&self, reason: &str) -> String {
        format!("{} (line {}): {reason}", self.text, self.number)
    }
}

impl Case {
    /// Returns whether the scenario runs any `apelora` command, and whether it runs one as a tenant.
    pub fn commands(&self) -> (bool, bool) {
        let steps = self.before.iter().map(|line| &line.parsed);
        let acts = self.actions.iter().map(|line| &line.parsed);
        let (mut all_steps, mut all_checks) = (Vec::new(), Vec::new());
        all_steps.extend(steps);
        for act in acts {
            match act {
                Action::After(_, step) => all_steps.push(step),
                Action::Within(_, check) | Action::Eventually(_, check) | Action::For(_, check) => {
                    all_checks.push(check);
                }
            }
        }
        all_checks.extend(self.never.iter().map(|line| &line.parsed));
        let commands = all_steps.iter().filter_map(|step| match step {
            Step::Command { command, .. } => Some(command.tenant),
            _ => None,
        });
        let asked = all_checks.iter().filter_map(|check| match check {
            Check::Command { command, .. } | Check::ExitCode { command, .. } => Some(command.tenant),
            Check::Verdict { .. } => Some(false),
            _ => None,
        });
        let all: Vec<bool> = commands.chain(asked).collect();
        (!all.is_empty(), all.contains(&true))
    }

    /// The maximum duration of the scenario.
    pub fn longest(&self) -> Duration {
        let time = |act: &Action| match act {
            Action::After(time, _)
            | Action::Within(time, _)
            | Action::Eventually(time, _)
            | Action::For(time, _) => *time,
        };
        self.actions.iter().map(|line| time(&line.parsed)).sum()
    }

    /// Reads and parses a scenario file.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => format!("{}: save this file as UTF-8", path.display()),
            _ => format!("{}: {error}", path.display()),
        })?;
        Self::parse(path, &text)
    }

    /// Parses a scenario. Errors name the file and the line.
    pub fn parse(path: &Path, text: &str) -> Result<Self, String> {
        let mut reader = Reader::new(path);
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            reader.line(number, line).map_err(|error| format!("{}:{number}: {error}", path.display()))?;
        }
        if reader.case.title.is_empty() {
            return Err(format!("{}: begin with a line `# ...` that says what happens", path.display()));
        }
        if reader.case.actions.is_empty() {
            return Err(format!("{}: nothing happens; write a line that begins with `then`", path.display()));
        }
        Ok(reader.case)
    }
}

/// The state of the scenario parser.
struct Reader {
    case: Case,
    names: Names,
}

impl Reader {
    fn new(path: &Path) -> Self {
        let name = path.file_stem().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let setup = Setup::new();
        let names = setup.names();
        let case = Case {
            name,
            title: String::new(),
            setup,
            before: Vec::new(),
            actions: Vec::new(),
            never: Vec::new(),
        };
        Self { case, names }
    }

    fn line(&mut self, number: usize, line: &str) -> Result<(), String> {
        let line = line.trim();
        if let Some(comment) = line.strip_prefix('#') {
            if self.case.title.is_empty() {
                comment.trim().trim_end_matches('.').clone_into(&mut self.case.title);
            }
            return Ok(());
        }
        if line.is_empty() {
            return Ok(());
        }
        let words = split(line)?;
        let begins = |word: &str| words.first().is_some_and(|first| first.text == word);
        if begins("given") {
            return self.given(number, line, &words[1..]);
        }
        if begins("never") {
            let parsed = self.check(&words[1..])?;
            self.case.never.push(Line { number, text: line.to_owned(), parsed });
            return Ok(());
        }
        let act = if begins("then") {
            Action::After(Duration::ZERO, self.step(&words[1..])?)
        } else if begins("after") {
            let (time, rest) = time(&words)?;
            Action::After(time, self.step(rest)?)
        } else if begins("within") {
            let (time, rest) = time(&words)?;
            Action::Within(time, self.check(rest)?)
        } else if begins("eventually") {
            let (time, rest) = expected_time(&words)?;
            Action::Eventually(time, self.check(rest)?)
        } else if begins("for") {
            let (time, rest) = time(&words)?;
            Action::For(time, self.check(rest)?)
        } else {
            return Err(format!("a line begins with one of: {LINE_PREFIXES}"));
        };
        self.case.actions.push(Line { number, text: line.to_owned(), parsed: act });
        Ok(())
    }

    fn step(&mut self, words: &[Word]) -> Result<Step, String> {
        self.find_step(words).map_err(|error| explain(error, words, &list(STEPS)))
    }

    fn check(&self, words: &[Word]) -> Result<Check, String> {
        let found = find(CHECKS, words, &self.names);
        found.map(|(check, _)| check).map_err(|error| explain(error, words, &list(CHECKS)))
    }

    fn find_step(&mut self, words: &[Word]) -> Result<Step, PhraseError> {
        let (step, phrase) = find(STEPS, words, &self.names)?;
        if phrase.starts_with("NEW ") {
            self.names.instances.insert(words[0].text.clone());
        }
        Ok(step)
    }

    /// Parses a `given` line, which either configures the site or adds a setup step.
    fn given(&mut self, number: usize, line: &str, words: &[Word]) -> Result<(), String> {
        if !self.case.actions.is_empty() {
            return Err("write every `given` before what happens".to_owned());
        }
        let error = match find(GIVEN, words, &self.names) {
            Ok((change, phrase)) => {
                if phrase == "N servers" && !self.case.setup.instances.is_empty() {
                    return Err("say how many servers there are before anything about them".to_owned());
                }
                change(&mut self.case.setup);
                self.names = self.case.setup.names();
                return Ok(());
            }
            Err(error) => error,
        };
        let parsed = match (error, self.find_step(words)) {
            (_, Ok(parsed)) => parsed,
            (PhraseError::Unknown, Err(error)) | (error, Err(_)) => {
                return Err(explain(error, words, &[list(GIVEN), list(STEPS)].concat()));
            }
        };
        self.case.before.push(Line { number, text: line.to_owned(), parsed });
        Ok(())
    }
}

/// Parses the `N s` of a line such as `after N s ...`. Returns the duration and the remaining words.
fn time(words: &[Word]) -> Result<(Duration, &[Word]), String> {
    let wrong = || format!("write `{} N s ...` with a whole number", words[0].text);
    let number = words.get(1).and_then(|word| word.text.parse().ok()).ok_or_else(wrong)?;
    if words.get(2).is_none_or(|word| word.text != "s") {
        return Err(wrong());
    }
    Ok((Duration::from_secs(number), &words[3..]))
}

/// Parses the `(N s)` of an `eventually` line. Returns the duration and the remaining words.
fn expected_time(words: &[Word]) -> Result<(Duration, &[Word]), String> {
    let number = words.get(1).and_then(|word| word.text.strip_prefix('(')?.parse().ok());
    match (number, words.get(2)) {
        (Some(number), Some(unit)) if unit.text == "s)" => Ok((Duration::from_secs(number), &words[3..])),
        _ => Err("write `eventually (N s) ...` with the expected time as a whole number".to_owned()),
    }
}

/// Finds the scenario files under a directory, recursively. If `path` is a file, returns just that file.
pub fn files(path: &Path) -> Result<Vec<PathBuf>, String> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let failed = |error| format!("{}: {error}", path.display());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?.path();
        if entry.is_dir() {
            found.extend(files(&entry)?);
        } else if entry.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("txt")) {
            found.push(entry);
        }
    }
    found.sort();
    Ok(found)
}
