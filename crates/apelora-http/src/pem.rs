//! Reads certificates and private keys as people save them: PEM in any encoding of text, or DER.

use rustls::pki_types::pem::{Error, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::IdentityProblem;

/// The markers of encrypted keys: the label of PKCS #8, and the header of the older form (RFC 1421).
const ENCRYPTION_MARKERS: [&str; 2] = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
/// The labels of sections that are mistaken for a certificate, with what to do about them.
const NO_CERTIFICATES: [(&str, &str); 3] = [
    ("CERTIFICATE REQUEST-", "a certificate request; give the certificate that was issued for it"),
    ("BEGIN PKCS7-", "a PKCS #7 bundle; convert it: openssl pkcs7 -print_certs -in OLD -out NEW"),
    ("BEGIN TRUSTED CERTIFICATE-", "in OpenSSL's own form; convert it: openssl x509 -in OLD -out NEW"),
];
const OTHER_BINARY: &str = "binary, but not in the DER form that is expected here; convert a .pfx or .p12 file \
    with `openssl pkcs12 -nodes`, a .p7b file with `openssl pkcs7 -inform der -print_certs`, and an encrypted \
    key with `openssl pkey`";

/// Returns the certificates of a file in their order. There is at least one.
///
/// # Errors
/// Fails if there is none, or a section is damaged.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityProblem> {
    let Some(text) = pem_text(bytes) else { return der_certificates(bytes) };
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| pem_problem(&error))?;
    if !found.is_empty() {
        return Ok(found);
    }
    let other = NO_CERTIFICATES.iter().find(|(label, _)| text.contains(label));
    Err(other.map_or(IdentityProblem::NoCertificate, |(_, what)| IdentityProblem::OtherForm(what)))
}

/// Returns the private keys of a file in their order. There is at least one.
///
/// # Errors
/// Fails if there is none, or a section is damaged. The error contains nothing of the file.
pub fn private_keys(bytes: &[u8]) -> Result<Zeroizing<Vec<PrivateKeyDer<'static>>>, IdentityProblem> {
    let mut keys = Zeroizing::new(Vec::new());
    let Some(text) = pem_text(bytes) else {
        // PKCS #12 begins like a key, but with the version 3.
        let key =
            PrivateKeyDer::try_from(bytes).ok().filter(|_| !matches!(bytes, [_, 0x82, _, _, 2, 1, 3, ..]));
        let key = key.ok_or(IdentityProblem::OtherForm(OTHER_BINARY))?;
        keys.push(key.clone_key());
        return Ok(keys);
    };
    let read =
        PrivateKeyDer::pem_slice_iter(text.as_bytes()).try_for_each(|key| key.map(|key| keys.push(key)));
    match read {
        Ok(()) if !keys.is_empty() => Ok(keys),
        _ if ENCRYPTION_MARKERS.iter().any(|marker| text.contains(marker)) => {
            Err(IdentityProblem::EncryptedKey)
        }
        Ok(()) => Err(IdentityProblem::NoKey),
        Err(error) => Err(pem_problem(&error)),
    }
}

fn der_certificates(mut bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityProblem> {
    let mut found = Vec::new();
    while !bytes.trim_ascii().is_empty() {
        let (rest, _) = x509_parser::parse_x509_certificate(bytes)
            .map_err(|_| IdentityProblem::OtherForm(OTHER_BINARY))?;
        found.push(bytes[..bytes.len() - rest.len()].to_vec().into());
        bytes = rest;
    }
    Ok(found)
}

/// Returns the text with each marker at the start of a line, where the parser looks for it. `None` means DER.
fn pem_text(bytes: &[u8]) -> Option<Zeroizing<String>> {
    let text = Zeroizing::new(match apelora_text::decode(bytes) {
        Ok(text) => text,
        // DER begins with the tag of a sequence.
        Err(_) if bytes.starts_with(&[0x30]) && !bytes.windows(10).any(|part| part == b"-----BEGIN") => {
            return None;
        }
        // The text between sections may be in any encoding. Without its zero bytes, appended UTF-16 is ASCII.
        Err(_) => {
            let mut ascii = String::with_capacity(bytes.len());
            ascii.extend(bytes.iter().filter(|byte| matches!(byte, 1..=0x7f)).copied().map(char::from));
            ascii
        }
    });
    // Growing would leave a copy of a key in freed memory.
    let mut pem = Zeroizing::new(String::with_capacity(2 * text.len() + 1));
    let is_typographic = |c: char| matches!(c, '\u{2010}'..='\u{2015}');
    for line in text.split(['\n', '\r']).map(str::trim) {
        let label = line.trim_matches(|c| c == '-' || is_typographic(c));
        if line.starts_with(is_typographic) && (label.starts_with("BEGIN ") || label.starts_with("END ")) {
            pem.extend(["-----", label, "-----\n"]);
        } else if let Some(at) = line.find("-----BEGIN ").filter(|_| line.starts_with("-----END ")) {
            // Files were joined, and the first had no line break at its end.
            pem.extend([line[..at].trim_end_matches('\u{feff}'), "\n", &line[at..], "\n"]);
        } else {
            pem.extend([line, "\n"]);
        }
    }
    Some(pem)
}

/// Converts a PEM error without keeping its message, which might quote a line of a key.
fn pem_problem(error: &Error) -> IdentityProblem {
    let reason = match error {
        Error::MissingSectionEnd { .. } => "a section has no end, or has lost its line breaks",
        Error::IllegalSectionStart { .. } => "a section has no proper beginning",
        Error::Base64Decode(_) => "a section is not base64",
        _ => "it cannot be decoded",
    };
    IdentityProblem::Pem(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> rcgen::CertifiedKey<rcgen::KeyPair> {
        rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap()
    }

    fn utf16(text: &str) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn no_certificate_of_a_bundle_is_skipped() {
        let (first, second) = (pair().cert, pair().cert);
        let (a, b) = (first.pem(), second.pem());
        let both = format!("{a}{b}");
        for (form, bytes) in [
            ("marks", format!("\u{feff}{a}\u{feff}{b}").into_bytes()),
            ("joined", format!("{}{b}", a.trim_end()).into_bytes()),
            ("joined at a mark", format!("{}\u{feff}{b}", a.trim_end()).into_bytes()),
            ("indented", both.replace('\n', " \r\n\u{a0} \t").into_bytes()),
            ("dashes", both.replace("-----", "—–").into_bytes()),
            ("UTF-16", utf16(&both)),
            ("appended UTF-16", [a.as_bytes(), &utf16(&b)].concat()),
            ("Latin-1", [b"0 J\xf6rg\n", both.as_bytes()].concat()),
            ("DER", [&first.der()[..], &second.der()[..]].concat()),
        ] {
            assert_eq!(certificates(&bytes), Ok(vec![first.der().clone(), second.der().clone()]), "{form}");
        }
        let commented: String = a.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(certificates(format!("{commented}{b}").as_bytes()), Ok(vec![second.der().clone()]));
    }

    #[test]
    fn a_key_is_read_in_every_form() {
        let key = pair().signing_key;
        let pem = key.serialize_pem();
        for bytes in [format!("\u{feff}{pem}").into_bytes(), utf16(&pem), key.serialize_der()] {
            assert_eq!(private_keys(&bytes).unwrap()[0].secret_der(), key.serialize_der());
        }
    }

    #[test]
    fn another_form_is_named() {
        let pair = pair();
        let request = pair.cert.pem().replace("CERTIFICATE", "CERTIFICATE REQUEST");
        assert!(certificates(request.as_bytes()).unwrap_err().to_string().contains("a certificate request"));
        let binary = IdentityProblem::OtherForm(OTHER_BINARY);
        assert_eq!(certificates(&pair.signing_key.serialize_der()).unwrap_err(), binary);
        assert_eq!(private_keys(pair.cert.der()).unwrap_err(), binary);
        assert_eq!(private_keys(b"\x30\x82\x00\x05\x02\x01\x03\x30\x00").unwrap_err(), binary);
    }
}
