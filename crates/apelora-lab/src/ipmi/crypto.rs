//! Authentication codes, keys and the cipher of a session, on the BMC's side.
//!
//! Source: IPMI 2.0, sections 13.28 to 13.33.

use aes::Aes128;
use cbc::cipher::consts::U16;
use cbc::cipher::{Array, BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use sha2::Sha256;

/// A supported cipher suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    /// RAKP-HMAC-SHA1, HMAC-SHA1-96, AES-CBC-128.
    Three,
    /// RAKP-HMAC-SHA256, HMAC-SHA256-128, AES-CBC-128.
    Seventeen,
}

impl Suite {
    /// The numbers of the suite's authentication, integrity and confidentiality algorithms.
    pub(super) const fn algorithms(self) -> [u8; 3] {
        match self {
            Self::Three => [1, 1, 1],
            Self::Seventeen => [3, 4, 1],
        }
    }

    pub(super) const fn auth_code_len(self) -> usize {
        match self {
            Self::Three => 12,
            Self::Seventeen => 16,
        }
    }
}

/// Computes the HMAC that the cipher `suite` specifies. `key` must not be longer than 64 bytes.
pub(super) fn hmac(suite: Suite, key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut block = [0; 64];
    for (to, from) in block.iter_mut().zip(key) {
        *to = *from;
    }
    match suite {
        Suite::Three => Hmac::<Sha1>::new(&block.into()).chain_update(data).finalize().as_bytes().to_vec(),
        Suite::Seventeen => {
            Hmac::<Sha256>::new(&block.into()).chain_update(data).finalize().as_bytes().to_vec()
        }
    }
}

/// Computes a truncated HMAC, as used in packets and RAKP 4.
pub(super) fn truncated_hmac(suite: Suite, key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut code = hmac(suite, key, data);
    code.truncate(suite.auth_code_len());
    code
}

/// The keys of a session.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) suite: Suite,
    /// The key for packet authentication codes.
    k1: Vec<u8>,
    /// The key for AES.
    cipher: [u8; 16],
}

impl Keys {
    /// Derives the session's keys from the session integrity key (SIK).
    pub(super) fn from_sik(suite: Suite, sik: &[u8]) -> Self {
        let mut cipher = [0; 16];
        for (to, from) in cipher.iter_mut().zip(hmac(suite, sik, &[2; 20])) {
            *to = from;
        }
        Self { suite, k1: hmac(suite, sik, &[1; 20]), cipher }
    }

    /// Computes a packet's authentication code, over the bytes starting at the authentication type field.
    pub(super) fn code(&self, covered: &[u8]) -> Vec<u8> {
        truncated_hmac(self.suite, &self.k1, covered)
    }

    /// Pads and encrypts a message. The result starts with the initialisation vector.
    pub(super) fn encrypt(&self, iv: [u8; 16], message: &[u8]) -> Vec<u8> {
        let mut data = message.to_vec();
        let mut padding = 0_u8;
        while !(data.len() + 1).is_multiple_of(16) {
            padding += 1;
            data.push(padding);
        }
        data.push(padding);
        let (blocks, _) = Array::<u8, U16>::slice_as_chunks_mut(&mut data);
        cbc::Encryptor::<Aes128>::new(&self.cipher.into(), &iv.into()).encrypt_blocks(blocks);
        [&iv[..], &data].concat()
    }

    /// Decrypts a payload. Returns `None` if it is invalid.
    pub(super) fn decrypt(&self, payload: &[u8]) -> Option<Vec<u8>> {
        let (iv, data) = payload.split_first_chunk::<16>()?;
        if data.is_empty() || !data.len().is_multiple_of(16) {
            return None;
        }
        let mut data = data.to_vec();
        let (blocks, _) = Array::<u8, U16>::slice_as_chunks_mut(&mut data);
        cbc::Decryptor::<Aes128>::new(&self.cipher.into(), iv.into()).decrypt_blocks(blocks);
        let padding = usize::from(data.pop()?);
        let message = data.len().checked_sub(padding)?;
        data.truncate(message);
        Some(data)
    }
}
