use core::fmt;

use super::Uuid;

const BYTES_MAX: usize = 63;

/// A cluster id. Kafka generates a [`Uuid`], but accepts any string and compares ids as strings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterId {
    len: u8,
    bytes: [u8; BYTES_MAX],
}

impl ClusterId {
    /// Describes the ids that [`ClusterId::parse`] accepts. These characters need no escaping in
    /// `meta.properties`.
    pub const EXPECTED: &str = "up to 63 ASCII letters, digits, '.', '_', '+', '/', '=' and '-'";

    pub fn parse(text: &str) -> Option<Self> {
        let mut bytes = [0; BYTES_MAX];
        bytes.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
        let is_plain = text.bytes().all(|it| it.is_ascii_alphanumeric() || b"._+/=-".contains(&it));
        (is_plain && !text.is_empty()).then_some(Self { len: text.len() as u8, bytes })
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.len.into()]).expect("it is ASCII")
    }

    pub fn is_uuid(&self) -> bool {
        self.as_str().parse::<Uuid>().is_ok()
    }

    /// The 128-bit form of the id that snapshots store: the id itself if it is a UUID, otherwise
    /// its FNV-1a hash.
    pub fn digest(&self) -> Uuid {
        const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
        const PRIME: u128 = (1 << 88) + 0x13b;
        self.as_str().parse().unwrap_or_else(|_| {
            let mix = |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
            Uuid::from_bytes(self.as_str().bytes().fold(BASIS, mix).to_be_bytes())
        })
    }
}

impl From<Uuid> for ClusterId {
    fn from(id: Uuid) -> Self {
        Self::parse(&id.to_string()).expect("22 characters of base64url")
    }
}

impl Default for ClusterId {
    fn default() -> Self {
        Uuid::ZERO.into()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hand_made_id_keeps_its_text_and_has_a_stable_digest() {
        let (text, uuid) = ("MkU3OEVBNTcwNTJENDM2Qk", Uuid::from_halves(1, 2));
        assert_eq!(ClusterId::parse(text).unwrap().to_string(), text);
        assert_eq!(ClusterId::from(uuid).digest(), uuid);
        // A standard FNV-1a test vector.
        let digest = ClusterId::parse("a").unwrap().digest();
        assert_eq!(digest.halves(), (0xd228_cb69_6f1a_8caf, 0x7891_2b70_4e4a_8964));
        assert_eq!(["", "a\nb", "ä", &"a".repeat(64)].map(ClusterId::parse), [None; 4]);
    }
}
