use core::fmt;
use core::ops::RangeInclusive;

include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

struct Api {
    api: ApiKey,
    key: i16,
    name: &'static str,
    versions: RangeInclusive<i16>,
    flexible_from: Option<i16>,
}

/// Kafka's APIs, indexed by key.
static BY_KEY: [Option<ApiKey>; 128] = {
    let (mut all, mut at) = ([None; 128], 0);
    while APIS[at].key < OWN_KEY_MIN {
        all[APIS[at].key as usize] = Some(APIS[at].api);
        at += 1;
    }
    all
};

impl ApiKey {
    pub const COUNT: usize = APIS.len();

    /// Looks up an API by its key; `None` if the key is unknown.
    #[inline]
    pub fn from_key(key: i16) -> Option<Self> {
        BY_KEY
            .get(usize::from(key.cast_unsigned()))
            .map_or_else(|| Self::from_high_key(key), |it| *it)
    }

    #[cold]
    fn from_high_key(key: i16) -> Option<Self> {
        Self::all().find(|api| api.key() == key)
    }

    /// All APIs in the order of their keys.
    pub fn all() -> impl ExactSizeIterator<Item = Self> {
        APIS.iter().map(|it| it.api)
    }

    /// The key on the wire.
    #[inline]
    pub const fn key(self) -> i16 {
        self.row().key
    }

    /// The position in [`ApiKey::all`]. Tables are indexed by it, since the keys have a large gap.
    #[inline]
    pub const fn ordinal(self) -> usize {
        self as usize
    }

    /// Whether Kafka lacks this API.
    pub fn is_own(self) -> bool {
        self.key() >= OWN_KEY_MIN
    }

    #[inline]
    const fn row(self) -> &'static Api {
        &APIS[self.ordinal()]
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
