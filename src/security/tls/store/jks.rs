//! Java's JKS stores. All numbers are big-endian.
//!
//! A store has a magic number, a version, a count, the entries and a SHA-1 checksum that includes
//! the password. An entry has a kind, an alias and a date, then a key with its chain or one trusted
//! certificate. Only keys are encrypted.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use pkcs8::der::Decode;
use pkcs8::der::asn1::AnyRef;
use rustls::pki_types::PrivateKeyDer;

use super::{Passwords, StoreContents, StoredCertificate, StoredKey};
use crate::SecurityError;

/// The format puts this text between the password and the data of the checksum.
const CHECKSUM_TEXT: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

fn damaged() -> SecurityError {
    let problem =
        "this JKS store is cut off or damaged: check it with `keytool -list -keystore FILE`";
    SecurityError(problem.to_owned())
}

struct JksReader<'a> {
    rest: &'a [u8],
    /// Version 2 names the type of each certificate.
    has_types: bool,
}

impl<'a> JksReader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], SecurityError> {
        self.rest.split_off(..length).ok_or_else(damaged)
    }

    fn number(&mut self, length: usize) -> Result<u32, SecurityError> {
        Ok(self.take(length)?.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }

    /// Bytes after their count, which itself takes `prefix` bytes.
    fn counted(&mut self, prefix: usize) -> Result<&'a [u8], SecurityError> {
        let length = self.number(prefix)?;
        self.take(length as usize)
    }

    fn certificate(&mut self) -> Result<StoredCertificate, SecurityError> {
        if self.has_types {
            self.counted(2)?;
        }
        StoredCertificate::parse(self.counted(4)?)
    }
}

pub(super) fn parse(
    bytes: &[u8],
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<StoreContents, SecurityError> {
    let mut reader = JksReader { rest: bytes, has_types: false };
    reader.take(4)?;
    reader.has_types = match reader.number(4)? {
        1 => false,
        2 => true,
        _ => return Err(damaged()),
    };
    let mut contents = StoreContents::default();
    let mut protected = Vec::new();
    for _ in 0..reader.number(4)? {
        let kind = reader.number(4)?;
        let (_alias, _date) = (reader.counted(2)?, reader.take(8)?);
        let mut chain = Vec::new();
        match kind {
            KEY_ENTRY => {
                let key = reader.counted(4)?;
                for _ in 0..reader.number(4)? {
                    chain.push(reader.certificate()?);
                }
                protected.push((key, chain.clone()));
            }
            CERTIFICATE_ENTRY => chain.push(reader.certificate()?),
            _ => return Err(damaged()),
        }
        contents.trusted.extend(chain.first().cloned());
        contents.certificates.extend(chain);
    }
    let checked = &bytes[..bytes.len() - reader.rest.len()];
    let checksum = reader.take(SHA1_OUTPUT_LEN)?;
    // Without a password the checksum is not checked, as in Java.
    if let Some(password) = passwords.store.text {
        let expected = sha1(&[&utf16(password), CHECKSUM_TEXT, checked]);
        verify_slices_are_equal(expected.as_ref(), checksum)
            .map_err(|_| passwords.store.refused("this JKS store"))?;
    }
    if wants_keys && !protected.is_empty() {
        let password = utf16(passwords.of_keys());
        for (key, chain) in protected {
            contents.keys.extend(recover(key, &password)?.map(|key| StoredKey { key, chain }));
        }
        if contents.keys.is_empty() {
            return Err(passwords.key_refused());
        }
    }
    Ok(contents)
}

/// Decrypts a key; `None` if the password is wrong. The data is a salt, the key XORed with a chain
/// of SHA-1 digests, and a digest of the key.
fn recover(der: &[u8], password: &[u8]) -> Result<Option<PrivateKeyDer<'static>>, SecurityError> {
    let fields = Vec::<AnyRef<'_>>::from_der(der).map_err(|_| damaged())?;
    let [_algorithm, data] = fields.as_slice() else { return Err(damaged()) };
    let (salt, rest) = data.value().split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(damaged)?;
    let (encrypted, check) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(damaged)?;
    let mut key = Vec::with_capacity(encrypted.len());
    let mut mask = sha1(&[password, salt]);
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(mask.as_ref()).map(|(byte, mask)| byte ^ mask));
        mask = sha1(&[password, mask.as_ref()]);
    }
    let is_right = verify_slices_are_equal(sha1(&[password, &key]).as_ref(), check).is_ok();
    Ok(is_right.then(|| PrivateKeyDer::Pkcs8(key.into())))
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish()
}
