//! Parsers for the four messages of SCRAM. Each returns `None` for a malformed message.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Bounds the memory that an unfinished login holds.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;

fn text(message: &[u8]) -> Option<&str> {
    let text = str::from_utf8(message).ok()?;
    (text.len() <= MESSAGE_BYTES_MAX && !text.contains('\0')).then_some(text)
}

fn nonce(field: &str) -> Option<&str> {
    let nonce = field.strip_prefix("r=")?;
    (!nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic())).then_some(nonce)
}

fn decoded(field: &str, prefix: &str) -> Option<Vec<u8>> {
    STANDARD.decode(field.strip_prefix(prefix)?).ok()
}

pub(super) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = match part.split_at_checked(2)? {
            ("2C", rest) => (',', rest),
            ("3D", rest) => ('=', rest),
            _ => return None,
        };
        plain.push(sign);
        plain.push_str(rest);
    }
    (!plain.is_empty()).then_some(plain)
}

/// Splits off a GS2 header without channel binding (RFC 5801), and returns its authorization id.
pub(in crate::sasl) fn gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    let rest = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?;
    match rest.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (identity, rest) => Some((Some(unescape(identity.strip_prefix("a=")?)?), rest)),
    }
}

pub struct ClientFirst<'a> {
    pub header: &'a str,
    /// The message after the header, which the proof covers.
    pub bare: &'a str,
    /// The authorization id.
    pub identity: Option<String>,
    pub user: String,
    pub nonce: &'a str,
    /// Set by `tokenauth=true`: the user name is the id of a delegation token.
    pub is_token: bool,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let message = text(message)?;
        let (identity, bare) = gs2_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape(fields.next()?.strip_prefix("n=")?)?;
        let nonce = nonce(fields.next()?)?;
        let mut is_token = false;
        for extension in fields {
            if let ("tokenauth", value) = extension.split_once('=')? {
                is_token = value.eq_ignore_ascii_case("true");
            }
        }
        Some(Self { header: message.strip_suffix(bare)?, bare, identity, user, nonce, is_token })
    }
}

pub struct ServerFirst<'a> {
    pub text: &'a str,
    pub nonce: &'a str,
    pub salt: Vec<u8>,
    pub iterations: u32,
}

impl<'a> ServerFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = text(message)?;
        let mut fields = text.split(',');
        Some(Self {
            text,
            nonce: nonce(fields.next()?)?,
            salt: decoded(fields.next()?, "s=")?,
            iterations: fields.next()?.strip_prefix("i=")?.parse().ok()?,
        })
    }
}

pub struct ClientFinal<'a> {
    pub without_proof: &'a str,
    /// The client's copy of its first message's header.
    pub header: Vec<u8>,
    pub nonce: &'a str,
    pub proof: Vec<u8>,
}

impl<'a> ClientFinal<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = text(message)?.rsplit_once(',')?;
        let mut fields = without_proof.split(',');
        Some(Self {
            without_proof,
            header: decoded(fields.next()?, "c=")?,
            nonce: nonce(fields.next()?)?,
            proof: decoded(proof, "p=")?,
        })
    }
}

pub enum ServerFinal<'a> {
    Signature(Vec<u8>),
    Error(&'a str),
}

impl<'a> ServerFinal<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let field = text(message)?.split(',').next()?;
        let error = field.strip_prefix("e=").map(Self::Error);
        error.or_else(|| decoded(field, "v=").map(Self::Signature))
    }
}
