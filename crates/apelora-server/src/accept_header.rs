//! Parses the `Accept` header.
//!
//! Responses are JSON, and a client that does not accept JSON gets a 406. Only the audit trail offers other
//! formats. For routing errors, the header also selects whether the message inside the JSON body is JSON,
//! HTML or plain text. Source: tests/data/ironic/README.md section 1.3.

use http::{HeaderMap, header::ACCEPT};

/// The parsed `Accept` headers of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Accept {
    text: String,
    ranges: Option<Vec<MediaRange>>,
}

/// The format of the `error_message` field in the router's error responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    Json,
    Html,
    Plain,
}

/// A media range, such as `text/*`, and its `q` value multiplied by 1,000.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MediaRange {
    main: String,
    sub: String,
    weight: u16,
}

impl Accept {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let values: Vec<_> =
            headers.get_all(ACCEPT).iter().map(|v| String::from_utf8_lossy(v.as_bytes())).collect();
        let text = values.join(", ");
        let ranges = parse(&text);
        Self { text, ranges }
    }

    /// Whether the client accepts JSON. A missing or invalid header accepts everything.
    pub(crate) fn allows_json(&self) -> bool {
        self.weight("application", "json") > 0
    }

    /// Returns the `q` value for the media type `main/sub`, multiplied by 1,000. 0 means not accepted.
    pub(crate) fn weight(&self, main: &str, sub: &str) -> u16 {
        self.ranges.as_ref().map_or(1_000, |ranges| weight(ranges, main, sub))
    }

    /// The original header text.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn error_format(&self) -> ErrorFormat {
        if self.text.trim().is_empty() {
            return ErrorFormat::Json;
        }
        let Some(ranges) = &self.ranges else { return ErrorFormat::Html };
        let json = weight(ranges, "application", "json");
        // Only an explicit `text/…` range selects HTML, because programs send `*/*`.
        let html = ranges.iter().filter(|r| r.main == "text" && (r.sub == "html" || r.sub == "*"));
        match html.map(|r| r.weight).max() {
            Some(html) if html > 0 && html >= json => ErrorFormat::Html,
            _ if json > 0 => ErrorFormat::Json,
            _ => ErrorFormat::Plain,
        }
    }
}

/// Returns the `q` weight of the most specific media range that matches `main/sub`.
fn weight(ranges: &[MediaRange], main: &str, sub: &str) -> u16 {
    let specificity = |r: &&MediaRange| (r.main != "*", r.sub != "*");
    ranges
        .iter()
        .filter(|r| (r.main == main || r.main == "*") && (r.sub == sub || r.sub == "*"))
        .max_by_key(specificity)
        .map_or(0, |r| r.weight)
}

/// Parses the media ranges. `None` if there are none, or if one is invalid.
fn parse(text: &str) -> Option<Vec<MediaRange>> {
    let elements = text.split(',').map(str::trim).filter(|e| !e.is_empty());
    let ranges = elements.map(parse_range).collect::<Option<Vec<_>>>()?;
    (!ranges.is_empty()).then_some(ranges)
}

fn parse_range(element: &str) -> Option<MediaRange> {
    let mut parts = element.split(';').map(str::trim);
    let (main, sub) = parts.next()?.split_once('/')?;
    let is_token = |t: &str| {
        !t.is_empty() && t.bytes().all(|b| b.is_ascii_graphic() && !b"/\"(),;<=>?@[\\]{}".contains(&b))
    };
    if !is_token(main) || !is_token(sub) || (main == "*" && sub != "*") {
        return None;
    }
    let mut weight = 1_000;
    for parameter in parts {
        let (name, value) = parameter.split_once('=')?;
        if name.trim().eq_ignore_ascii_case("q") {
            let value: f32 = value.trim().parse().ok()?;
            if !(0.0..=1.0).contains(&value) {
                return None;
            }
            // The result is between 0 and 1000.
            weight = (value * 1_000.0).round() as u16;
        }
    }
    Some(MediaRange { main: main.to_ascii_lowercase(), sub: sub.to_ascii_lowercase(), weight })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn accept(text: &str) -> Accept {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_str(text).unwrap());
        Accept::from_headers(&headers)
    }

    #[test]
    fn json_is_accepted_unless_ruled_out() {
        assert!(Accept::from_headers(&HeaderMap::new()).allows_json());
        for text in [
            "*/*",
            "application/json",
            "application/*",
            "garbage",
            "",
            "text/html, application/json",
            "a/b;q=x",
        ] {
            assert!(accept(text).allows_json(), "{text}");
        }
        for text in [
            "text/html",
            "text/plain",
            "application/xml",
            "application/vnd.openstack.ironic.v1+json",
            "*/*;q=0",
        ] {
            assert!(!accept(text).allows_json(), "{text}");
        }
    }

    #[test]
    fn the_form_of_error_texts() {
        for (text, form) in [
            ("", ErrorFormat::Json),
            ("*/*", ErrorFormat::Json),
            ("application/*", ErrorFormat::Json),
            ("garbage", ErrorFormat::Html),
            ("text/html", ErrorFormat::Html),
            ("text/html, application/json", ErrorFormat::Html),
            ("text/html;q=0.1, application/json", ErrorFormat::Json),
            ("text/plain", ErrorFormat::Plain),
            ("application/xml", ErrorFormat::Plain),
        ] {
            assert_eq!(accept(text).error_format(), form, "{text}");
        }
    }
}
