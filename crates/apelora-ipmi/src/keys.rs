//! Authentication codes and keys of the RAKP handshake, and the session's cipher.
//!
//! Source: IPMI 2.0, sections 13.28 to 13.32.

use aes::Aes128;
use cbc::cipher::consts::U16;
use cbc::cipher::{Array, BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use sha2::Sha256;
use zeroize::{ZeroizeOnDrop, Zeroizing};

use crate::cipher_suite::CipherSuite;
use crate::credentials::Credentials;

/// The length of an AES block and of the initialisation vector, in bytes.
pub(crate) const BLOCK: usize = 16;

/// The block length of SHA-1 and SHA-256 in bytes. HMAC pads its key to this length.
const HASH_BLOCK: usize = 64;

/// A key or authentication code derived with the suite's hash: 20 or 32 bytes, zeroed on drop.
#[cfg_attr(test, derive(Clone))]
#[derive(ZeroizeOnDrop)]
pub(crate) struct HashValue {
    bytes: [u8; 32],
    len: usize,
}

impl HashValue {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or(&[])
    }

    fn from_digest(digest: &[u8]) -> Self {
        let mut value = Self { bytes: [0; 32], len: digest.len().min(32) };
        for (to, from) in value.bytes.iter_mut().zip(digest) {
            *to = *from;
        }
        value
    }
}

/// Computes an HMAC of the concatenated `parts`.
///
/// Keys have at most 32 bytes here, so they always fit into the hash's block.
fn mac<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]], block: impl Fn(&[u8; HASH_BLOCK]) -> M) -> M {
    let mut padded = Zeroizing::new([0; HASH_BLOCK]);
    for (to, from) in padded.iter_mut().zip(key) {
        *to = *from;
    }
    parts.iter().fold(block(&padded), Mac::chain_update)
}

fn sha1_mac(key: &[u8], parts: &[&[u8]]) -> Hmac<Sha1> {
    mac(key, parts, |block| Hmac::<Sha1>::new(block.into()))
}

fn sha256_mac(key: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    mac(key, parts, |block| Hmac::<Sha256>::new(block.into()))
}

/// Computes the suite's HMAC without truncating it.
pub(crate) fn hmac(suite: CipherSuite, key: &[u8], parts: &[&[u8]]) -> HashValue {
    match suite {
        CipherSuite::Three => HashValue::from_digest(sha1_mac(key, parts).finalize().as_bytes()),
        CipherSuite::Seventeen => HashValue::from_digest(sha256_mac(key, parts).finalize().as_bytes()),
    }
}

/// Whether `code` equals the first `len` bytes of the HMAC of `parts`. The comparison takes constant time.
pub(crate) fn verify_hmac(suite: CipherSuite, key: &[u8], parts: &[&[u8]], len: usize, code: &[u8]) -> bool {
    if code.len() != len {
        return false;
    }
    match suite {
        CipherSuite::Three => sha1_mac(key, parts).verify_truncated_left(code).is_ok(),
        CipherSuite::Seventeen => sha256_mac(key, parts).verify_truncated_left(code).is_ok(),
    }
}

/// The values that both sides know after RAKP 2. The names are those of the specification.
pub(crate) struct Exchange<'a> {
    pub(crate) suite: CipherSuite,
    pub(crate) credentials: &'a Credentials,
    /// The console's (our) session id in wire format.
    pub(crate) sidm: [u8; 4],
    /// The BMC's session id in wire format.
    pub(crate) sidc: [u8; 4],
    /// The client's random number for this handshake.
    pub(crate) rm: [u8; 16],
    /// The BMC's random number.
    pub(crate) rc: [u8; 16],
    pub(crate) guid: [u8; 16],
    /// The role byte exactly as sent.
    pub(crate) role: u8,
}

impl Exchange<'_> {
    fn name_len(&self) -> [u8; 1] {
        // User names have at most 16 bytes.
        [u8::try_from(self.credentials.user().len()).unwrap_or(u8::MAX)]
    }

    /// Whether the BMC proved in RAKP 2 that it knows the password.
    pub(crate) fn verify_rakp2(&self, code: &[u8]) -> bool {
        let user = self.credentials.user();
        let parts: [&[u8]; 8] =
            [&self.sidm, &self.sidc, &self.rm, &self.rc, &self.guid, &[self.role], &self.name_len(), user];
        verify_hmac(self.suite, self.credentials.password(), &parts, self.suite.hash_len(), code)
    }

    /// Computes the RAKP 3 authentication code, which proves that the client knows the password.
    pub(crate) fn rakp3(&self) -> HashValue {
        let parts: [&[u8]; 5] =
            [&self.rc, &self.sidm, &[self.role], &self.name_len(), self.credentials.user()];
        hmac(self.suite, self.credentials.password(), &parts)
    }

    /// The session integrity key.
    pub(crate) fn sik(&self) -> HashValue {
        let parts: [&[u8]; 5] = [&self.rm, &self.rc, &[self.role], &self.name_len(), self.credentials.user()];
        hmac(self.suite, self.credentials.session_key(), &parts)
    }

    /// Whether the BMC proved in RAKP 4 that it has the same session integrity key.
    pub(crate) fn verify_rakp4(&self, sik: &HashValue, code: &[u8]) -> bool {
        verify_hmac(
            self.suite,
            sik.as_bytes(),
            &[&self.rm, &self.sidc, &self.guid],
            self.suite.code_len(),
            code,
        )
    }
}

/// The keys of a session: K1 for authentication codes, the first 16 bytes of K2 for AES.
#[cfg_attr(test, derive(Clone))]
pub(crate) struct SessionKeys {
    suite: CipherSuite,
    k1: HashValue,
    aes: Zeroizing<[u8; BLOCK]>,
}

impl SessionKeys {
    pub(crate) fn derive(suite: CipherSuite, sik: &HashValue) -> Self {
        // The derivation constant is 20 bytes long even for SHA-256, as in ipmitool, FreeIPMI and pyghmi.
        let k2 = hmac(suite, sik.as_bytes(), &[&[2; 20]]);
        let mut aes = Zeroizing::new([0; BLOCK]);
        for (to, from) in aes.iter_mut().zip(k2.as_bytes()) {
            *to = *from;
        }
        Self { suite, k1: hmac(suite, sik.as_bytes(), &[&[1; 20]]), aes }
    }

    /// Computes the truncated authentication code of a packet.
    pub(crate) fn sign(&self, covered: &[u8]) -> HashValue {
        let mut code = hmac(self.suite, self.k1.as_bytes(), &[covered]);
        code.len = self.suite.code_len();
        code
    }

    pub(crate) fn verify(&self, covered: &[u8], code: &[u8]) -> bool {
        verify_hmac(self.suite, self.k1.as_bytes(), &[covered], self.suite.code_len(), code)
    }

    /// Encrypts whole blocks in place. An incomplete last block stays unchanged.
    pub(crate) fn encrypt(&self, iv: &[u8; BLOCK], data: &mut [u8]) {
        let (blocks, _rest) = Array::<u8, U16>::slice_as_chunks_mut(data);
        cbc::Encryptor::<Aes128>::new((&*self.aes).into(), iv.into()).encrypt_blocks(blocks);
    }

    /// Decrypts whole blocks in place. An incomplete last block stays unchanged.
    pub(crate) fn decrypt(&self, iv: &[u8; BLOCK], data: &mut [u8]) {
        let (blocks, _rest) = Array::<u8, U16>::slice_as_chunks_mut(data);
        cbc::Decryptor::<Aes128>::new((&*self.aes).into(), iv.into()).decrypt_blocks(blocks);
    }

    #[cfg(test)]
    pub(crate) fn k1(&self) -> &[u8] {
        self.k1.as_bytes()
    }

    #[cfg(test)]
    pub(crate) fn aes(&self) -> &[u8] {
        &*self.aes
    }
}
