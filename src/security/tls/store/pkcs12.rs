//! PKCS12 stores (RFC 7292).
//!
//! `p12_keystore` opens a whole store with one password. But keys may have their own password, and
//! a trust store needs none of its keys. So each part of a store is wrapped as a store without a
//! MAC and opened separately. Encrypted keys from PEM files take the same route, because only this
//! library has the PKCS12 ciphers.

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs8::ObjectIdentifier;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Decode, Encode, Tag, TagNumber};
use rustls::pki_types::PrivateKeyDer;

use super::{Passwords, StoreContents, StoredCertificate, StoredKey};
use crate::SecurityError;

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_KEY_BAG: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
const REWRITE: &str = "write it again with `keytool -importkeystore -srckeystore FILE \
    -destkeystore NEW.p12`, or as PEM with `openssl pkcs12 -legacy -nodes -in FILE -out NEW.pem`";

pub(super) fn parse(
    bytes: &[u8],
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<StoreContents, SecurityError> {
    let damaged =
        || SecurityError(format!("this PKCS12 store is damaged or not in DER: {REWRITE}"));
    let parts = split(bytes).map_err(|_| damaged())?;
    let password = passwords.store.text.unwrap_or_default();
    let archive = match Pkcs12Archive::from_pkcs12(bytes, password) {
        Ok(archive) => archive,
        // Without a password the MAC is not checked, as in Java.
        Err(Error::MacError(_)) if passwords.store.text.is_some() => {
            return Err(passwords.store.refused("this PKCS12 store"));
        }
        // An unknown MAC algorithm is reported here too, and must not skip the check.
        Err(error) if is_unsupported(&error) => {
            return Err(SecurityError(format!("this store's cipher is not supported: {REWRITE}")));
        }
        Err(_) => open_parts(&parts, passwords, wants_keys)?,
    };
    let mut contents = StoreContents::default();
    // OpenSSL marks no certificate as trusted, so all of them count in a store without keys.
    let has_keys = archive.certs.iter().any(|bag| bag.local_key_id.is_some());
    for bag in &archive.certs {
        let certificate = StoredCertificate::parse(bag.cert.as_der())?;
        if bag.trusted || bag.local_key_id.is_some() || !has_keys {
            contents.trusted.push(certificate.clone());
        }
        contents.certificates.push(certificate);
    }
    for bag in archive.keys.iter().filter(|_| wants_keys) {
        let key = PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into());
        contents.keys.push(StoredKey { key, chain: Vec::new() });
    }
    Ok(contents)
}

/// A part of a store, wrapped as a store of its own.
struct StorePart {
    store: Vec<u8>,
    is_key: bool,
}

fn open_parts(
    parts: &[StorePart],
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<Pkcs12Archive, SecurityError> {
    let mut archive = Pkcs12Archive::default();
    for part in parts.iter().filter(|part| wants_keys || !part.is_key) {
        let password = if part.is_key {
            passwords.of_keys()
        } else {
            passwords.store.text.unwrap_or_default()
        };
        match Pkcs12Archive::from_pkcs12(&part.store, password) {
            Ok(opened) => {
                archive.keys.extend(opened.keys);
                archive.certs.extend(opened.certs);
            }
            // Without any password, the store's is the one to ask for.
            Err(_) if part.is_key && !password.is_empty() => return Err(passwords.key_refused()),
            Err(_) => return Err(passwords.store.refused("this PKCS12 store")),
        }
    }
    Ok(archive)
}

/// Splits a store into its encrypted sections and the bags of its other sections.
fn split(bytes: &[u8]) -> der::Result<Vec<StorePart>> {
    let fields = Vec::<AnyRef<'_>>::from_der(bytes)?;
    let sections = fields.get(1).map(|it| plain_content(*it)).transpose()?.flatten();
    let mut parts = Vec::new();
    for section in Vec::<AnyRef<'_>>::from_der(sections.unwrap_or_default())? {
        let Some(bags) = plain_content(section)? else {
            parts.push(StorePart { store: store_of(&section.to_der()?)?, is_key: false });
            continue;
        };
        for bag in Vec::<AnyRef<'_>>::from_der(bags)? {
            let is_key = bag.value().starts_with(&ENCRYPTED_KEY_BAG.to_der()?);
            parts.push(StorePart { store: store_of(&plain_section(&bag.to_der()?)?)?, is_key });
        }
    }
    Ok(parts)
}

/// The bytes in a ContentInfo; `None` if it is encrypted.
fn plain_content(content_info: AnyRef<'_>) -> der::Result<Option<&[u8]>> {
    match content_info.value().strip_prefix(DATA.to_der()?.as_slice()) {
        Some(explicit) => Ok(Some(AnyRef::from_der(AnyRef::from_der(explicit)?.value())?.value())),
        None => Ok(None),
    }
}

fn wrap(tag: Tag, content: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, content)?.to_der()
}

/// A sequence of a type and an explicitly tagged value, which is the shape of sections and bags.
fn typed(kind: ObjectIdentifier, value: &[u8]) -> der::Result<Vec<u8>> {
    let explicit = wrap(Tag::ContextSpecific { constructed: true, number: TagNumber(0) }, value)?;
    wrap(Tag::Sequence, &[kind.to_der()?, explicit].concat())
}

/// An unencrypted ContentInfo with a list of one item.
fn plain_section(item: &[u8]) -> der::Result<Vec<u8>> {
    typed(DATA, &wrap(Tag::OctetString, &wrap(Tag::Sequence, item)?)?)
}

fn store_of(section: &[u8]) -> der::Result<Vec<u8>> {
    let version = 3u8.to_der()?;
    wrap(Tag::Sequence, &[version, plain_section(section)?].concat())
}

/// Decrypts a PKCS#8 EncryptedPrivateKeyInfo.
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Error> {
    let store = store_of(&plain_section(&typed(ENCRYPTED_KEY_BAG, der)?)?)?;
    let bag = Pkcs12Archive::from_pkcs12(&store, password)?.keys.pop().ok_or(Error::InvalidData)?;
    Ok(PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()))
}

pub(super) fn is_unsupported(error: &Error) -> bool {
    match error {
        Error::DerError(error) => matches!(error.kind(), der::ErrorKind::OidUnknown { .. }),
        Error::UnsupportedEncryptionScheme
        | Error::UnsupportedMacAlgorithm
        | Error::InvalidParameters => true,
        _ => false,
    }
}
