//! Sanitises text from a BMC: truncates it to one line and keeps credentials out.

use apelora_http::header::HeaderValue;
use apelora_http::one_line;
use serde::Deserialize;

use crate::credentials;

/// Replaces a text of the BMC that resembles the password.
pub const LEFT_OUT: &str = "(left out: it repeats the credential)";

/// Maximum length of text quoted from a BMC, in characters.
const MAX_CHARS: usize = 160;

/// Sanitises text from the BMC for logging and storage.
///
/// Text that contains the credentials is replaced by a placeholder. This can happen when a BMC quotes a
/// request in its error message.
pub(crate) fn quote(text: &str, authorization: &HeaderValue) -> String {
    // Scan past the truncation point, to catch credentials that straddle it.
    let beginning: String = text.trim_start().chars().take(2 * MAX_CHARS).collect();
    if credentials::appear_in(&beginning, authorization) {
        LEFT_OUT.to_owned()
    } else {
        one_line(&beginning, MAX_CHARS)
    }
}

#[derive(Deserialize)]
struct ErrorBody {
    error: ErrorObject,
}

#[derive(Deserialize)]
struct ErrorObject {
    message: Option<String>,
    #[serde(rename = "@Message.ExtendedInfo", default)]
    info: Vec<Message>,
}

#[derive(Deserialize)]
struct Message {
    // iLO 4 spells this property `MessageID`.
    #[serde(rename = "MessageId", alias = "MessageID")]
    id: Option<String>,
    #[serde(rename = "Message")]
    text: Option<String>,
}

/// The message of an error answer (DSP0266, "Error responses").
///
/// Returns the id and text of the first `@Message.ExtendedInfo` entry or, if there is none, the error's
/// top-level message.
pub(crate) fn message(body: &[u8], authorization: &HeaderValue) -> Option<String> {
    let ErrorObject { message, info } = serde_json::from_slice::<ErrorBody>(body).ok()?.error;
    let first = info.into_iter().find(|message| message.id.is_some() || message.text.is_some());
    let text = match first {
        Some(Message { id: Some(id), text: Some(text) }) => format!("{id}: {text}"),
        Some(Message { id, text }) => id.or(text)?,
        None => message?,
    };
    Some(quote(&text, authorization))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message_of(body: &str) -> Option<String> {
        let authorization = credentials::basic("apelora", &"S3cr3t-\"marker\"".into()).unwrap();
        message(body.as_bytes(), &authorization)
    }

    #[test]
    fn an_error_answer_is_told_by_its_first_message() {
        let (id, text) = (r#""MessageId":"Base.1.8.ActionNotSupported""#, r#""Message":"No.\nNot now.""#);
        for (info, expected) in [
            (format!("{{{id},{text}}}"), "Base.1.8.ActionNotSupported: No. Not now."),
            (format!(r#"{{{id}}},{{"MessageId":"Base.1.8.Other"}}"#), "Base.1.8.ActionNotSupported"),
            (format!("{{{text}}}"), "No. Not now."),
            (format!("{{}},{{{id}}}"), "Base.1.8.ActionNotSupported"),
            (
                r#"{"MessageID":"iLO.0.10.InvalidOperationForSystemState"}"#.to_owned(),
                "iLO.0.10.InvalidOperationForSystemState",
            ),
            (String::new(), "general"),
        ] {
            let body = format!(r#"{{"error":{{"message":"general","@Message.ExtendedInfo":[{info}]}}}}"#);
            assert_eq!(message_of(&body).as_deref(), Some(expected), "{body}");
        }
        assert_eq!(message_of(r#"{"error":{"message":"general"}}"#).as_deref(), Some("general"));
        for none in ["", "busy", "[]", "{}", r#"{"error":{}}"#, r#"{"error":"no"}"#] {
            assert_eq!(message_of(none), None, "{none}");
        }
    }

    #[test]
    fn a_text_is_one_bounded_line() {
        let long = "é\u{1b}\r\n".repeat(1000);
        let quoted = message_of(&serde_json::json!({"error": {"message": long}}).to_string()).unwrap();
        assert_eq!(quoted.chars().count(), MAX_CHARS);
        assert!(quoted.ends_with('…') && !quoted.chars().any(char::is_control), "{quoted}");
        assert_eq!(one_line(" 123 ", 3), "123");
        assert_eq!(one_line("1234", 3), "12…");
    }

    #[test]
    fn nothing_is_kept_of_a_text_that_repeats_the_credential() {
        for repeated in [
            "wrong password S3cr3t-\"marker\"",
            r#"wrong password S3cr3t-\"marker\""#,
            "wrong password S3cr3t-\"mar",
            "Basic YXBlbG9yYTpTM2NyM3QtIm1hcmtlciI=",
            "YXBlbG9yY\nTpTM2NyM3QtIm1hcmtlciI",
            "533363723374",
        ] {
            let quoted =
                message_of(&serde_json::json!({"error": {"message": repeated}}).to_string()).unwrap();
            assert_eq!(quoted, "(left out: it repeats the credential)", "{repeated}");
        }
        // The password straddles the truncation point, and the part before it is too short to be detected.
        let straddling = format!("{}S3cr3t-marker", "x".repeat(MAX_CHARS - 5));
        let quoted = message_of(&serde_json::json!({"error": {"message": straddling}}).to_string()).unwrap();
        assert!(quoted.starts_with("(left out"), "{quoted}");
        let quoted = message_of(r#"{"error":{"message":"The account apelora is locked."}}"#).unwrap();
        assert_eq!(quoted, "The account apelora is locked.");
    }
}
