//! Deterministic digests and UUIDs.

use sha2::{Digest as _, Sha256};

/// Formats bytes as hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the SHA-256 fingerprint of a DER certificate, in hexadecimal digits.
pub(crate) fn fingerprint(der: &[u8]) -> String {
    hex(&Sha256::digest(der))
}

/// Computes a digest of the parts and their lengths.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Derives a deterministic UUID from `parts`, with the version and variant bits of a UUIDv4.
pub(crate) fn uuid(parts: &[&[u8]]) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest(parts)[..16]);
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

/// Formats a UUID.
pub(crate) fn uuid_text(uuid: [u8; 16]) -> String {
    let text = hex(&uuid);
    format!("{}-{}-{}-{}-{}", &text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..])
}

/// Returns a simulated machine's default UUID, which both the BMC and the operating system report.
pub(crate) fn machine_uuid(seed: u64, name: &str) -> [u8; 16] {
    uuid(&[b"machine", &seed.to_be_bytes(), name.as_bytes()])
}
