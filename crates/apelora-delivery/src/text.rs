//! Turns the lines of a message into text that a receiver shows as it is.
//!
//! Reasons and names come from other people, and the verdict quotes them. So everything except Apelora's own
//! commands is escaped, and an invisible space breaks whatever a receiver could take for a mention or a link.

use apelora_notify::Message;

/// Maximum size of a text after escaping, in bytes. Discord has the lowest limit: 2,000 characters.
const TEXT_MAX: usize = 1_800;
/// A message that is sent this many seconds late says when it was written.
const LATE: i64 = 120;
/// A longer link is left out.
const LINK_MAX: usize = 300;
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// The markup that a receiver interprets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Markup {
    /// None, but the reader's program turns addresses into links.
    Plain,
    /// Slack's entities. Mattermost and Hookshot also render Markdown.
    Slack,
    /// Discord's Markdown.
    Discord,
    /// The Markdown of an Adaptive Card.
    Teams,
}

/// Returns the escaped title, with the sender's name before it.
pub(crate) fn title(message: &Message, markup: Markup) -> String {
    truncated(format!("Apelora: {}", escape(&message.content.title, markup)), 250)
}

/// Returns the escaped text, which leaves room for `reserved` bytes. `now` is in seconds of Unix time.
pub(crate) fn body(message: &Message, markup: Markup, now: i64, reserved: usize) -> String {
    // An Adaptive Card joins lines that no empty line separates.
    let separator = if markup == Markup::Teams { "\n\n" } else { "\n" };
    let mut ending = String::new();
    if now - message.at >= LATE {
        ending +=
            &format!("{separator}This notification is late. It was written at {}.", iso_time(message.at));
    }
    if let Some(link) = message.runbook_link().filter(|link| link.len() <= LINK_MAX) {
        ending += &format!("{separator}Runbook: {link}");
    }
    if let Some(link) = message.best_link().filter(|link| link.len() <= LINK_MAX) {
        ending += &format!("{separator}{link}");
    }
    let lines: Vec<String> = message
        .content
        .lines
        .iter()
        .map(|line| escape_line(line, &message.content.commands, markup))
        .collect();
    truncated(lines.join(separator), TEXT_MAX.saturating_sub(reserved + ending.len())) + &ending
}

/// Formats seconds of Unix time in ISO 8601.
pub(crate) fn iso_time(unix: i64) -> String {
    let at = time::OffsetDateTime::from_unix_timestamp(unix).unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    at.format(&time::format_description::well_known::Rfc3339).unwrap_or_default()
}

/// Escapes a line. Of `commands`, those without special characters stay as they are, so that they can be copied.
fn escape_line(line: &str, commands: &[String], markup: Markup) -> String {
    let is_harmless = |c: char| c.is_ascii_alphanumeric() || " -_./=\"'".contains(c);
    let harmless = commands.iter().filter(|command| command.chars().all(is_harmless));
    let spans = harmless.map(|command| format!("`{command}`"));
    match spans.filter_map(|span| Some((line.find(&span)?, span))).min() {
        None => escape(line, markup),
        Some((at, span)) => {
            escape(&line[..at], markup) + &span + &escape_line(&line[at + span.len()..], commands, markup)
        }
    }
}

fn escape(text: &str, markup: Markup) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    // A name within an absolute path is no link, and the path must stay fit to be copied.
    let (mut is_in_path, mut previous) = (false, ' ');
    while let Some(c) = chars.next() {
        is_in_path = match (previous, c) {
            (' ', '/') => true,
            ('/', '/') => false,
            _ => is_in_path && (c.is_ascii_alphanumeric() || "/.-_".contains(c)),
        };
        previous = c;
        match (c, markup) {
            // Code would look like a command from Apelora.
            ('`', _) => escaped.push('\''),
            ('&', Markup::Slack) => escaped.push_str("&amp;"),
            ('<', Markup::Slack) => escaped.push_str("&lt;"),
            ('>', Markup::Slack) => escaped.push_str("&gt;"),
            ('\\' | '*' | '_' | '~' | '|' | '<' | '>' | '[' | '#', Markup::Discord) => {
                escaped.extend(['\\', c]);
            }
            _ => escaped.push(c),
        }
        let next = chars.peek().copied().unwrap_or(' ');
        let begins_link_or_mention = match c {
            '@' => !next.is_whitespace(),
            '.' => next.is_alphabetic() && !is_in_path,
            ':' => next == '/' || next.is_alphabetic(),
            ']' => matches!(next, '(' | '[' | ':'),
            '<' | '&' => markup == Markup::Teams,
            _ => false,
        };
        if begins_link_or_mention {
            escaped.push(ZERO_WIDTH_SPACE);
        }
    }
    escaped
}

fn truncated(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes.saturating_sub('…'.len_utf8())));
        text.push('…');
    }
    text
}

#[cfg(test)]
pub(crate) mod tests {
    use apelora_notify::{Content, Topic};

    use super::*;

    const ALL: [Markup; 4] = [Markup::Plain, Markup::Slack, Markup::Discord, Markup::Teams];

    pub(crate) fn message(title: &str, line: &str) -> Message {
        let content = Content::new(Topic::HoldsChanged, title, [line.to_owned()]);
        Message::new("evt_42".to_owned(), 1_800_000_000, content)
    }

    fn text(line: &str, markup: Markup) -> String {
        body(&message("t", line), markup, 1_800_000_000, 0)
    }

    #[test]
    fn no_mention_and_no_link_comes_out_of_a_reason() {
        let reason = "@channel <!here> <@U1> <at>x</at> [a](https://a.example/) www.b.example mailto:c `rm`";
        for markup in ALL {
            let text = text(reason, markup);
            for active in ["@channel", "@U1", "](", "://", ".example", "www.b", "mailto:c", "`"] {
                assert!(!text.contains(active), "{markup:?}: {active} in {text}");
            }
        }
        assert!(
            !text(reason, Markup::Slack).contains(['<', '>'])
                && !text(reason, Markup::Teams).contains("<at>")
        );
        assert_eq!(text(r"*a* \_ <#1>", Markup::Discord), r"\*a\* \\\_ \<\#1\>");
        assert_eq!(text(reason, Markup::Plain).replace(ZERO_WIDTH_SPACE, ""), reason.replace('`', "'"));
    }

    #[test]
    fn ordinary_sentences_and_own_commands_stay_as_they_are() {
        let line = "s3 is off. Since 10:15, 1.5 GiB are missing: run `apelora member show s_3.lan`.";
        let mut message = message("t", &format!("{line} `b.c`"));
        message.content.commands = vec!["apelora member show s_3.lan".to_owned()];
        for markup in ALL {
            assert_eq!(body(&message, markup, message.at, 0), format!("{line} 'b.\u{200b}c'"));
        }
    }

    #[test]
    fn a_long_text_is_cut_and_keeps_its_ending() {
        let mut message = message("t", &"ü<_@".repeat(2_000));
        message.link = Some("https://apelora.example.org/ui/".to_owned());
        for markup in ALL {
            let text = body(&message, markup, message.at + 600, 100);
            assert!((1_690..=1_700).contains(&text.len()), "{}", text.len());
            assert!(text.contains("written at 2027-01-15T08:00:00Z.") && text.ends_with(".example.org/ui/"));
        }
    }

    #[test]
    fn a_path_can_be_copied_and_hides_no_link() {
        let path = "see /var/backups/apelora/before-rejoin-1.sql.gz on m3";
        assert_eq!(escape(path, Markup::Plain), path);
        for link in ["//evil.com", "/x,evil.com", "/x evil.com", "a/evil.com"] {
            assert!(escape(link, Markup::Plain).contains("evil.\u{200b}com"), "{link}");
        }
    }
}
