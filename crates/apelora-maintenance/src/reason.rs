//! Computes the text of `maintenance_reason`.

use crate::entry::{Entry, REASON_MAX_BYTES};
use crate::entry_types::LEGACY;

/// Combines the active entries, in order, into the single `maintenance_reason` that older clients see.
///
/// If the only entry is a legacy entry, its reason is returned unchanged, even if null, so that a script
/// reads back what it wrote. Otherwise each entry is formatted as `<type>: <reason>`, or `<type>` if it has
/// no reason or is a legal hold. The parts are joined with `; ` and truncated to 65,535 bytes on a character boundary.
pub fn combined_reason(entries: &[Entry]) -> Option<String> {
    if entries.is_empty() {
        return None;
    }
    if let [only] = entries
        && only.entry_type == LEGACY
    {
        return only.reason.clone();
    }
    let mut text = String::new();
    for entry in entries {
        if !text.is_empty() {
            text.push_str("; ");
        }
        text.push_str(&entry.entry_type);
        if let Some(reason) = entry.public_reason() {
            text.push_str(": ");
            text.push_str(reason);
        }
        if text.len() > REASON_MAX_BYTES {
            break;
        }
    }
    text.truncate(text.floor_char_boundary(REASON_MAX_BYTES));
    Some(text)
}
