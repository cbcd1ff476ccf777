use core::fmt;
use core::ops::RangeInclusive;

include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

struct Api {
    key: ApiKey,
    name: &'static str,
    versions: RangeInclusive<i16>,
    flexible_from: Option<i16>,
}

const KEY_MAX: usize = APIS[APIS.len() - 1].key as usize;

/// Maps each API key to its index in `APIS`.
static PLACES: [Option<u8>; KEY_MAX + 1] = {
    let mut places = [None; KEY_MAX + 1];
    let mut place = 0;
    while place < APIS.len() {
        places[APIS[place].key as usize] = Some(place as u8);
        place += 1;
    }
    places
};

impl ApiKey {
    /// Looks up an API by its key; `None` if the key is unknown.
    #[inline]
    pub fn from_key(key: i16) -> Option<Self> {
        let place = (*PLACES.get(usize::try_from(key).ok()?)?)?;
        Some(APIS[usize::from(place)].key)
    }

    /// All APIs in the order of their keys.
    pub fn all() -> impl ExactSizeIterator<Item = Self> {
        APIS.iter().map(|api| api.key)
    }

    /// The key on the wire.
    #[inline]
    pub const fn key(self) -> i16 {
        self as i16
    }

    fn row(self) -> &'static Api {
        let place = PLACES[self as usize].expect("each API has a place");
        &APIS[usize::from(place)]
    }

    /// The name as Kafka spells it.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The versions in the schema. The broker may serve fewer.
    pub fn versions(self) -> RangeInclusive<i16> {
        self.row().versions.clone()
    }

    /// The first flexible version, which has compact lengths and tagged fields.
    pub fn flexible_from(self) -> Option<i16> {
        self.row().flexible_from
    }

    /// The request header version for an API version. Also works for API versions newer than the
    /// broker supports, because the error response needs the correlation id from the header.
    #[inline]
    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// The response header version for an API version.
    #[inline]
    pub fn response_header_version(self, version: i16) -> i16 {
        // ApiVersions always uses header 0: the client does not know the broker's versions yet.
        i16::from(self.is_flexible(version) && self != Self::ApiVersions)
    }

    fn is_flexible(self, version: i16) -> bool {
        self.flexible_from().is_some_and(|first| version >= first)
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
