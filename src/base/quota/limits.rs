//! The configured quotas, and the rules that match them to clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Bucket, Kind, distinct};

/// The user part or the client id part of a quota entity.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// The entity does not have this part.
    Absent,
    /// Matches every name that has no quota of its own.
    Default,
    Named(Arc<str>),
}

/// All configured quotas.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Limits {
    by_client: BTreeMap<(Kind, Part, Part), f64>,
    /// Connection rate quotas by address. The key `None` holds the default.
    by_address: BTreeMap<Option<IpAddr>, f64>,
}

impl Limits {
    /// Builds the limits from `(entity, quota name, value)` triples. An entity maps an entity type
    /// (`user`, `client-id` or `ip`) to a name, or to `None` for the default of that type. Unknown
    /// quota names are ignored.
    pub fn of_entities<'a>(
        quotas: impl IntoIterator<Item = (&'a BTreeMap<String, Option<String>>, &'a str, f64)>,
    ) -> Self {
        let mut limits = Self::default();
        for (entity, name, limit) in quotas {
            let part = |kind: &str| match entity.get(kind) {
                None => Part::Absent,
                Some(None) => Part::Default,
                Some(Some(name)) => Part::Named(Arc::from(distinct(name))),
            };
            let kind = match name {
                "producer_byte_rate" => Kind::Produce,
                "consumer_byte_rate" => Kind::Fetch,
                "request_percentage" => Kind::RequestTime,
                "controller_mutation_rate" => Kind::Mutations,
                "connection_creation_rate" => {
                    match entity.get("ip").and_then(Option::as_deref).map(str::parse) {
                        None => limits.set_for_address(None, limit),
                        Some(Ok(address)) => limits.set_for_address(Some(address), limit),
                        // Cannot happen: the controller accepts only valid IP addresses.
                        Some(Err(_)) => {}
                    }
                    continue;
                }
                _ => continue,
            };
            limits.set(kind, part("user"), part("client-id"), limit);
        }
        limits
    }

    /// Sets the quota of a user and client id entity.
    pub fn set(&mut self, kind: Kind, user: Part, client: Part, limit: f64) {
        self.by_client.insert((kind, user, client), limit);
    }

    /// Sets the connection rate quota of an address, or the default if `address` is `None`.
    pub fn set_for_address(&mut self, address: Option<IpAddr>, limit: f64) {
        self.by_address.insert(address.map(|address| address.to_canonical()), limit);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_client.is_empty() && self.by_address.is_empty()
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        let from = (kind, Part::Absent, Part::Absent);
        self.by_client.range(from..).next().is_some_and(|((found, ..), _)| *found == kind)
    }

    /// Returns the bucket in which a client's usage is counted, and the quota that applies to it.
    /// As in Kafka, a quota for a user takes precedence over one for only a client id, and a quota
    /// for a specific name over a default.
    pub(super) fn of(&self, kind: Kind, user: &str, client: &str) -> Option<(Bucket, f64)> {
        if !self.has(kind) {
            return None;
        }
        let named = |name: &str| Part::Named(Arc::from(name));
        let (user_name, client_name) = (named(user), named(client));
        let order = [
            (&user_name, &client_name),
            (&user_name, &Part::Default),
            (&user_name, &Part::Absent),
            (&Part::Default, &client_name),
            (&Part::Default, &Part::Default),
            (&Part::Default, &Part::Absent),
            (&Part::Absent, &client_name),
            (&Part::Absent, &Part::Default),
        ];
        order.into_iter().find_map(|(by_user, by_client)| {
            let limit = self.by_client.get(&(kind, by_user.clone(), by_client.clone()))?;
            // A default quota is not shared: each user or client id that it matches gets its own
            // bucket.
            let shared = |part: &Part, name: &str| (*part != Part::Absent).then(|| Arc::from(name));
            let (user, client) = (shared(by_user, user), shared(by_client, client));
            Some((Bucket { kind, user, client }, *limit))
        })
    }

    /// The quota of a client bucket, with the same precedence as [`Limits::of`].
    pub(super) fn of_bucket(&self, bucket: &Bucket) -> Option<f64> {
        let parts = |name: &Option<Arc<str>>| match name {
            None => [Part::Absent, Part::Absent],
            Some(name) => [Part::Named(Arc::clone(name)), Part::Default],
        };
        let clients = parts(&bucket.client);
        let by_user = |user: &Part| {
            let by_client = |client: &Part| {
                self.by_client.get(&(bucket.kind, user.clone(), client.clone())).copied()
            };
            clients.iter().find_map(by_client)
        };
        parts(&bucket.user).iter().find_map(by_user)
    }

    pub(super) fn of_address(&self, address: IpAddr) -> Option<(Bucket, f64)> {
        let address = address.to_canonical();
        let limit = self.by_address.get(&Some(address)).or_else(|| self.by_address.get(&None))?;
        let client = Some(Arc::from(address.to_string()));
        Some((Bucket { kind: Kind::Connections, user: None, client }, *limit))
    }
}
