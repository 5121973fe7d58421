//! The user file of `http_basic`: an htpasswd file with bcrypt hashes, and the roles of its accounts.
//!
//! ```text
//! ada:$2y$10$…
//! #apelora-role operator ada
//! ```
//!
//! A role is a comment, so that Ironic and `htpasswd` can use the same file. If a user has
//! several lines with a hash, the first one counts, as in Ironic. Source: tests/data/policy/README.md section 4.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use ring::rand::{SecureRandom as _, SystemRandom};

use super::{RESERVED_USERS, Role};
use crate::config_files;

/// The file beside the user file that has the account of each host's root. It need not exist.
pub const HOST_ACCOUNTS: &str = "host-accounts";
/// The first word of a comment that gives an account its role.
const ROLE_MARK: &str = "apelora-role";
/// How many doubtful lines a warning names.
const DOUBTFUL_MAX: usize = 5;
/// Maximum length of a user name in characters. It must fit into `asserted_by`.
pub(super) const USER_MAX: usize = 255;
/// Maximum length of a password in bytes. bcrypt ignores the rest, so longer ones are refused.
pub(super) const PASSWORD_MAX: usize = 72;
/// The bcrypt cost of new hashes.
const COST: u32 = 10;
/// The highest cost that `htpasswd` writes. One check then takes seconds, and each step doubles that.
const COST_MAX: u32 = 17;

/// The bcrypt hash of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(String);

impl PasswordHash {
    /// Hashes a new password.
    ///
    /// # Errors
    /// Fails if bcrypt would ignore a part of the password.
    pub fn new(password: &str) -> Result<Self, String> {
        if password.len() > PASSWORD_MAX || password.contains('\0') {
            return Err(format!("a password has at most {PASSWORD_MAX} bytes and no U+0000: choose another"));
        }
        let mut salt = [0; 16];
        SystemRandom::new().fill(&mut salt).map_err(|_| "the system gives no random numbers")?;
        let parts = bcrypt::hash_with_salt(password, COST, salt).map_err(|error| error.to_string())?;
        Ok(Self(parts.format_for_version(bcrypt::Version::TwoY)))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let has_prefix = ["$2y$", "$2a$", "$2b$"].iter().any(|prefix| text.starts_with(prefix));
        match text.parse::<bcrypt::HashParts>().ok().filter(|_| has_prefix) {
            None => Err("is not bcrypt ($2y$, $2a$ or $2b$)".to_owned()),
            Some(parts) if parts.get_cost() > COST_MAX => {
                Err(format!("has the cost {}, and the limit is {COST_MAX}", parts.get_cost()))
            }
            Some(_) => Ok(Self(text.to_owned())),
        }
    }

    /// Whether this is the hash of `password`. It takes as long as hashing does.
    pub fn matches(&self, password: &[u8]) -> bool {
        bcrypt::verify(password, &self.0).unwrap_or(false)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(***)")
    }
}

/// An account of the user file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The hash of its password.
    pub hash: PasswordHash,
    /// The role in force.
    pub role: Role,
    /// Whether the file names the role. If not, the account is an administrator in a file that names no role at
    /// all, as it was before roles existed. In any other file it is a reader, so that no typing error promotes it.
    pub is_role_stated: bool,
    /// The numbers of further lines with a hash for this account. They have no effect.
    pub ignored_lines: Vec<usize>,
    /// If the role is not stated: the numbers of lines that look like a role, and give none to any account.
    pub doubtful_lines: Vec<usize>,
}

impl Account {
    /// Says that the role may not be the one that is meant.
    pub fn role_warning(&self, user: &str) -> Option<String> {
        let lines: Vec<_> = self.doubtful_lines.iter().map(|number| format!("line {number}")).collect();
        let (role, lines) = (self.role, lines.join(" and "));
        (!lines.is_empty()).then(|| {
            format!(
                "{user} has the role {role} only by default, and no account gets a role from {lines}. Write exactly \
                 `#{ROLE_MARK} ROLE {user}`, with nothing after it, or delete what is not meant"
            )
        })
    }
}

/// The accounts of a user file, by name.
pub type Accounts = BTreeMap<String, Account>;

/// A line of the file, with its fields unchecked.
enum Line<'a> {
    /// `comment` is what follows the hash, with its separator.
    Password {
        user: &'a str,
        hash: &'a str,
        comment: &'a str,
    },
    Role {
        user: &'a str,
        role: &'a str,
    },
    Comment,
    /// A comment that begins like a role. It may be a slip, or a role that was commented out.
    LikeRole,
    Malformed,
}

impl<'a> Line<'a> {
    fn new(line: &'a str) -> Self {
        let first_word = |text: &'a str| {
            let text = text.trim_start();
            text.split_once(char::is_whitespace).unwrap_or((text, ""))
        };
        let line = line.trim();
        match line.strip_prefix('#').map(first_word) {
            Some((ROLE_MARK, rest)) => {
                let (role, user) = first_word(rest);
                Self::Role { user: user.trim_start(), role }
            }
            // As a comment, a mistyped role would leave its account an administrator.
            Some((word, _)) if word.to_ascii_lowercase().replace('_', "-").starts_with(ROLE_MARK) => {
                Self::Role { user: "", role: "" }
            }
            Some(_) => {
                let letters: String = line.chars().filter(|c| c.is_alphanumeric()).take(11).collect();
                let is_like_role = strsim::damerau_levenshtein(&letters.to_lowercase(), "apelorarole") <= 2;
                if is_like_role { Self::LikeRole } else { Self::Comment }
            }
            None if line.is_empty() => Self::Comment,
            None => line.split_once(':').map_or(Self::Malformed, |(user, rest)| {
                let rest = rest.trim_start();
                let hash = rest.split([':', '#']).next().unwrap_or_default().trim_end();
                Self::Password { user: user.trim_end(), hash, comment: &rest[hash.len()..] }
            }),
        }
    }

    fn is_about(&self, name: &str) -> bool {
        matches!(self, Self::Password { user, .. } | Self::Role { user, .. } if *user == name)
    }
}

/// Reads a user file.
///
/// # Errors
/// Fails if the file is unreadable or invalid. The message names it.
pub fn read(path: &Path) -> Result<Accounts, String> {
    let text =
        apelora_text::decode(&config_files::read(path)?).map_err(|e| format!("{}: {e}", path.display()))?;
    parse(&text).map_err(|e| format!("{}: {e}", path.display()))
}

/// Parses the contents of a user file. A role without an account is ignored, since `htpasswd -D` leaves it.
///
/// # Errors
/// Fails on an invalid line. The message gives the line number, the problem and a remedy, but never a
/// password hash.
pub fn parse(text: &str) -> Result<Accounts, String> {
    let mut hashes = BTreeMap::<_, (_, Vec<usize>)>::new();
    let (mut roles, mut role_lines) = (BTreeMap::new(), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let at_line = |problem: String| format!("line {number}: {problem}");
        match Line::new(line) {
            Line::Comment => {}
            Line::LikeRole => role_lines.push((number, "")),
            Line::Malformed => return Err(format!("line {number} has no colon: write user:hash")),
            Line::Password { user, hash, .. } => {
                check_name(user).map_err(at_line)?;
                let hash = PasswordHash::parse(hash).map_err(|problem| {
                    at_line(format!(
                        "the hash of user '{}' {problem}: delete the line, and use `apelora user add` or htpasswd -B",
                        user.escape_debug()
                    ))
                })?;
                hashes
                    .entry(user)
                    .and_modify(|(_, ignored)| ignored.push(number))
                    .or_insert((hash, Vec::new()));
            }
            Line::Role { user, role } => {
                let role = role.parse::<Role>().ok().filter(|_| !user.is_empty()).ok_or_else(|| {
                    at_line(format!(
                        "write #{ROLE_MARK} ROLE USER, with the role reader, operator or administrator"
                    ))
                })?;
                role_lines.push((number, user));
                if roles.insert(user, role).is_some_and(|earlier| earlier != role) {
                    let user = user.escape_debug();
                    return Err(at_line(format!(
                        "user '{user}' has another role above: delete one of the lines"
                    )));
                }
            }
        }
    }
    let default = if roles.is_empty() { Role::Administrator } else { Role::Reader };
    let unused = role_lines.into_iter().filter(|(_, user)| !hashes.contains_key(user));
    let doubtful: Vec<usize> = unused.map(|(number, _)| number).take(DOUBTFUL_MAX).collect();
    let account = |(user, (hash, ignored_lines)): (&str, _)| {
        let stated = roles.get(user).copied();
        let (role, is_role_stated) = (stated.unwrap_or(default), stated.is_some());
        let doubtful_lines = if is_role_stated { Vec::new() } else { doubtful.clone() };
        (user.to_owned(), Account { hash, role, is_role_stated, ignored_lines, doubtful_lines })
    };
    Ok(hashes.into_iter().map(account).collect())
}

/// Returns `text` with the account `name` replaced, added or, if `account` is `None`, removed.
///
/// All other accounts keep their roles. Since a role line changes the default, these are written out too.
///
/// # Errors
/// Fails if `text` is invalid.
pub fn with_account(
    text: &str,
    name: &str,
    account: Option<(&PasswordHash, Role)>,
) -> Result<String, String> {
    let role_line = |role: Role, name: &str| format!("#{ROLE_MARK} {role} {name}\n");
    let comment = text.lines().map(Line::new).find_map(|line| match line {
        Line::Password { user, comment, .. } if user == name => Some(comment),
        _ => None,
    });
    let comment = comment.unwrap_or_default();
    let mut new_lines =
        account.map(|(hash, role)| format!("{name}:{}{comment}\n{}", hash.as_str(), role_line(role, name)));
    let mut changed = String::new();
    for line in text.split_inclusive('\n') {
        if Line::new(line).is_about(name) {
            changed.extend(new_lines.take());
        } else {
            changed.push_str(line);
        }
    }
    if !changed.is_empty() && !changed.ends_with('\n') {
        changed.push('\n');
    }
    let unstated =
        parse(text)?.into_iter().filter(|(other, account)| other != name && !account.is_role_stated);
    changed.extend(unstated.map(|(other, account)| role_line(account.role, &other)));
    changed.extend(new_lines);
    Ok(changed)
}

/// Checks that a new account can have this name, and that the file will give it back unchanged.
///
/// # Errors
/// Says what is wrong with the name.
pub fn check_new_name(user: &str) -> Result<(), String> {
    check_name(user)?;
    if user.contains(':') || user.starts_with('#') || user.trim() != user {
        return Err("a user name has no colon, no # at its start, and no space at its ends".to_owned());
    }
    Ok(())
}

fn check_name(user: &str) -> Result<(), String> {
    if user.is_empty() || user.chars().count() > USER_MAX || user.chars().any(char::is_control) {
        return Err(format!("a user name has 1 to {USER_MAX} printable characters"));
    }
    if RESERVED_USERS.iter().any(|reserved| reserved.eq_ignore_ascii_case(user)) {
        return Err(format!("the service itself acts as '{user}', choose another name"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "$2y$04$kdKYI7VGFOlGTbqeMzwvVuRGNQ/k8RDmOX.zR5ISvNVn7X.Xn8tta";

    #[test]
    fn users() {
        let users =
            parse(&format!("# people\n\nadmin:{HASH}\n b:{HASH} \nadmin:{}\n", HASH.replace("$2y$", "$2b$")))
                .unwrap();
        assert_eq!(users.len(), 2);
        assert_eq!(users["admin"].hash.as_str(), HASH);
        assert_eq!((&users["admin"].ignored_lines[..], &users["b"].ignored_lines[..]), (&[5][..], &[][..]));
    }

    #[test]
    fn spaces_and_a_comment_are_no_part_of_name_or_hash() {
        let hash = PasswordHash::parse(HASH).unwrap();
        for comment in ["", ":Ada L.: on call", "  # on call"] {
            let text = format!("ada : {HASH}{comment}\n");
            assert_eq!(parse(&text).unwrap()["ada"].hash, hash);
            assert_eq!(
                with_account(&text, "ada", Some((&hash, Role::Reader))).unwrap(),
                format!("ada:{HASH}{comment}\n#apelora-role reader ada\n")
            );
        }
    }

    fn roles(text: &str) -> Vec<(String, Role)> {
        parse(text).unwrap().into_iter().map(|(name, account)| (name, account.role)).collect()
    }

    #[test]
    fn an_account_without_a_role_is_an_administrator_only_in_a_file_without_roles() {
        for (line, role) in [
            ("# role: reader Al B", Role::Administrator),
            ("# apelora-role  Operator  Al B \r", Role::Operator),
            ("#apelora-role operator al b", Role::Reader),
            ("#apelora-role operator Al B # intern", Role::Reader),
        ] {
            assert_eq!(roles(&format!("{line}\nAl B:{HASH}\n")), [("Al B".to_owned(), role)], "{line}");
        }
    }

    #[test]
    fn a_slip_in_a_role_line_is_noticed_and_promotes_nobody() {
        let warning =
            |line: &str| parse(&format!("bob:{HASH}\n{line}\n")).unwrap()["bob"].role_warning("bob");
        for (line, role) in [
            ("##apelora-role reader bob", "administrator"),
            ("#apelora role reader bob", "administrator"),
            ("#apelora\u{2013}role reader bob", "administrator"),
            ("#apleora-role reader bob", "administrator"),
            ("#apelora-role administrator bob # on call", "reader"),
            ("#apelora-role operator Bob", "reader"),
        ] {
            let text = warning(line).unwrap();
            assert!(
                text.starts_with(&format!("bob has the role {role} ")) && text.contains("line 2."),
                "{text}"
            );
        }
        assert_eq!(warning("# Apelora's accounts"), None);
        assert_eq!(warning("#apelora-role reader bob\n#apelora-role reader gone"), None);
    }

    #[test]
    fn a_change_leaves_other_lines_and_roles_as_they_are() {
        let hash = PasswordHash::parse(HASH).unwrap();
        let reader = Some((&hash, Role::Reader));
        let text =
            format!("# ops\r\nbob:{HASH}\nbobby:{HASH}\n#apelora-role operator bob\nbob:{HASH}\n# end");
        let rest = format!("bobby:{HASH}\n# end\n#apelora-role reader bobby\n");
        assert_eq!(with_account(&text, "bob", None).unwrap(), format!("# ops\r\n{rest}"));
        assert_eq!(
            with_account(&text, "bob", reader).unwrap(),
            format!("# ops\r\nbob:{HASH}\n#apelora-role reader bob\n{rest}")
        );
        assert_eq!(
            roles(&with_account(&format!("ada:{HASH}"), "eve", reader).unwrap()),
            [("ada".to_owned(), Role::Administrator), ("eve".to_owned(), Role::Reader)]
        );
    }

    #[test]
    fn a_new_name_cannot_become_another_line() {
        for name in ["", "a:b", "#a", " a", "a ", "a\nb", "noauth"] {
            check_new_name(name).unwrap_err();
        }
        check_new_name("Zoë K.#1@example.org").unwrap();
    }

    #[test]
    fn errors_name_the_line_and_no_hash() {
        for (text, part) in [
            (format!("a:{HASH}\nb"), "line 2 has no colon"),
            (format!("a:{HASH}\n\nb:{{SHA}}secret"), "line 3: the hash of user 'b' is not bcrypt"),
            ("a:$2y$04$short".to_owned(), "line 1: the hash"),
            (format!("a:{}", HASH.replace("$2y$", "$2x$")), "line 1: the hash"),
            (format!("conductor:{HASH}"), "the service itself acts as 'conductor'"),
            (format!("Migration:{HASH}"), "the service itself acts as"),
            (format!("noauth:{HASH}"), "the service itself acts as"),
            (format!(":{HASH}"), "line 1: a user name"),
            (format!("{}:{HASH}", "a".repeat(256)), "line 1: a user name"),
            (format!("a:{}", HASH.replace("$04$", "$18$")), "the cost 18, and the limit is 17"),
            (format!("a:{HASH}\n#apelora-role raeder a"), "line 2: write #apelora-role ROLE USER"),
            ("#apelora-role: reader a".to_owned(), "line 1: write #apelora-role ROLE USER"),
            ("# Apelora_roles reader a".to_owned(), "line 1: write #apelora-role ROLE USER"),
            ("#apelora-role reader".to_owned(), "line 1: write #apelora-role ROLE USER"),
            (
                "#apelora-role reader a\n#apelora-role operator a".to_owned(),
                "line 2: user 'a' has another role",
            ),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(part), "{error}");
            assert!(!error.contains("kdKYI7") && !error.contains("secret"), "{error}");
        }
    }
}
