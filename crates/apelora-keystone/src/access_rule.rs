//! The access rules of application credentials. They restrict which requests a token may make.
//!
//! A service that sends `OpenStack-Identity-Access-Rules: 1.0` to Keystone must enforce them. Source:
//! Identity API v3, "Application credentials".

use serde::Deserialize;

/// A rule that allows a token to make one kind of API request.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct AccessRule {
    /// The type of the service in Keystone's catalog.
    pub service: String,
    /// The HTTP method, in upper case.
    pub method: String,
    /// The path pattern.
    ///
    /// `*` and `{name}` match one or more characters without a slash. `**` matches any characters.
    pub path: String,
}

impl AccessRule {
    /// Whether the rule allows a request to `service`.
    ///
    /// `path` is the request path without the query. This method does not percent-decode it, so a differently
    /// encoded form of an allowed path is refused.
    #[must_use]
    pub fn allows(&self, service: &str, method: &str, path: &str) -> bool {
        self.service == service && self.method == method && path_matches(&self.path, path)
    }
}

#[derive(Debug, Clone, Copy)]
enum PatternPart {
    Literal(char),
    /// One or more characters without a slash.
    WithinSegment,
    /// Zero or more characters of any kind.
    Anything,
}

/// Parses a pattern. Returns `None` if a brace is unbalanced; such a pattern matches nothing.
fn parse_pattern(pattern: &str) -> Option<Vec<PatternPart>> {
    let mut parts = Vec::new();
    let mut rest = pattern.chars();
    while let Some(c) = rest.next() {
        parts.push(match c {
            '{' => {
                let (name, after) = rest.as_str().split_once('}')?;
                if name.contains('{') {
                    return None;
                }
                rest = after.chars();
                PatternPart::WithinSegment
            }
            '}' => return None,
            '*' if rest.as_str().starts_with('*') => {
                rest.next();
                PatternPart::Anything
            }
            '*' => PatternPart::WithinSegment,
            other => PatternPart::Literal(other),
        });
    }
    Some(parts)
}

/// Whether a path matches a pattern.
///
/// All candidate matches are tracked in parallel, so this takes O(pattern length × path length) time.
fn path_matches(pattern: &str, path: &str) -> bool {
    let Some(parts) = parse_pattern(pattern) else { return false };
    // `matched[i]` is true if the first `i` parts match the path so far.
    let mut matched = vec![false; parts.len() + 1];
    matched[0] = true;
    skip_empty_wildcards(&parts, &mut matched);
    for c in path.chars() {
        let mut next = vec![false; parts.len() + 1];
        for (i, part) in parts.iter().enumerate() {
            next[i + 1] = match part {
                PatternPart::Literal(expected) => matched[i] && c == *expected,
                PatternPart::WithinSegment => (matched[i] || matched[i + 1]) && c != '/',
                PatternPart::Anything => matched[i] || matched[i + 1],
            };
        }
        matched = next;
        skip_empty_wildcards(&parts, &mut matched);
    }
    matched[parts.len()]
}

/// Updates `matched` so that each `**` can also match the empty string.
fn skip_empty_wildcards(parts: &[PatternPart], matched: &mut [bool]) {
    for (i, part) in parts.iter().enumerate() {
        if matches!(part, PatternPart::Anything) && matched[i] {
            matched[i + 1] = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(method: &str, path: &str) -> AccessRule {
        AccessRule { service: "baremetal".into(), method: method.into(), path: path.into() }
    }

    #[test]
    fn paths_are_matched() {
        for (pattern, path, matches) in [
            ("/v1/nodes", "/v1/nodes", true),
            ("/v1/nodes", "/v1/nodes/", false),
            ("/v1/nodes", "/v1/nodes/a", false),
            ("/v1/nodes", "/v1/node", false),
            ("/v1/nodes", "/V1/nodes", false),
            ("/v1/nodes/*", "/v1/nodes/a", true),
            ("/v1/nodes/*", "/v1/nodes/", false),
            ("/v1/nodes/*", "/v1/nodes/a/maintenance", false),
            ("/v1/nodes/*/maintenance", "/v1/nodes/a/maintenance", true),
            ("/v1/nodes/*/maintenance", "/v1/nodes/a/b/maintenance", false),
            ("/v1/nodes/{node}/maintenance", "/v1/nodes/a-1.b/maintenance", true),
            ("/v1/nodes/{node}/maintenance", "/v1/nodes//maintenance", false),
            ("/v1/nodes/**", "/v1/nodes/", true),
            ("/v1/nodes/**", "/v1/nodes/a/maintenance/b", true),
            ("/v1/nodes/**", "/v1/nodes", false),
            ("/v1/**/maintenance", "/v1/nodes/a/maintenance", true),
            ("/v1/**/maintenance", "/v1/nodes/a/maintenance/b", false),
            ("**", "/anything/at/all", true),
            ("**", "", true),
            ("*", "/", false),
            ("/v1/node*", "/v1/nodes", true),
            ("/v1/node*", "/v1/node", false),
            // A dot matches only a dot.
            ("/v1.0/nodes", "/v1x0/nodes", false),
            // Three stars match anything, then at least one character without a slash.
            ("/v1/***", "/v1/a/b", true),
            ("/v1/***", "/v1/a/", false),
            // Paths are not decoded before they are compared.
            ("/v1/nodes", "/v1/node%73", false),
            ("/v1/nodes/*", "/v1/nodes/a%2Fmaintenance", true),
            ("", "", true),
            ("", "/", false),
            // Unbalanced braces.
            ("/v1/{node", "/v1/{node", false),
            ("/v1/node}", "/v1/node}", false),
            ("/v1/{a{b}}", "/v1/x", false),
        ] {
            assert_eq!(path_matches(pattern, path), matches, "{pattern} {path}");
        }
    }

    #[test]
    fn method_and_service_are_equal_or_it_is_another_request() {
        let get = rule("GET", "/v1/nodes");
        assert!(get.allows("baremetal", "GET", "/v1/nodes"));
        assert!(!get.allows("baremetal", "get", "/v1/nodes"));
        assert!(!get.allows("baremetal", "HEAD", "/v1/nodes"));
        assert!(!get.allows("compute", "GET", "/v1/nodes"));
        assert!(!get.allows("Baremetal", "GET", "/v1/nodes"));
    }

    #[test]
    fn a_hostile_pattern_costs_the_product_of_the_lengths() {
        let pattern = "**a".repeat(300);
        assert!(!path_matches(&pattern, &"a".repeat(299)));
        assert!(path_matches(&pattern, &"a".repeat(2_000)));
    }
}
