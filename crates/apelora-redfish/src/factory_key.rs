//! Factory keys that many BMCs share.
//!
//! The private keys are in public firmware images. A certificate with such a key does not authenticate the
//! device, even if it is pinned.

/// One key per line: the SHA-256 digest of the public key, a space, and the key's origin.
const FACTORY_KEYS: &str = include_str!("factory_keys.txt");

/// Returns where a TLS key comes from, if it is a known factory default.
///
/// `key` is the SHA-256 digest of the public key.
pub(crate) fn origin(key: &[u8; 32]) -> Option<&'static str> {
    let digits = key.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    FACTORY_KEYS.lines().find_map(|line| line.strip_prefix(digits.as_str())).map(str::trim_start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_has_a_key_and_its_owner() {
        let lines: Vec<_> = FACTORY_KEYS.lines().filter(|line| !line.starts_with('#')).collect();
        assert!(lines.len() > 12);
        for line in lines {
            let (digits, expected) = line.split_once(' ').unwrap();
            let byte = |at: usize| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).unwrap();
            let key: [u8; 32] = std::array::from_fn(byte);
            assert_eq!((digits.len(), origin(&key)), (64, Some(expected)));
        }
        assert_eq!(origin(&[0; 32]), None);
    }
}
