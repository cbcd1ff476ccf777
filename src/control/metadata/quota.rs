//! Client quotas: limits on the broker resources that users, client ids and IP addresses may use
//! (KIP-546).

use std::collections::BTreeMap;

/// The entity that a quota applies to. Maps each of its types (`user`, `client-id` or `ip`) to a
/// name. `None` stands for the default, which applies to all names without a quota of their own.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The quotas of one entity, by name.
pub type Quotas = BTreeMap<String, QuotaValue>;

/// A quota's value, stored as the bits of an `f64`. The unit depends on the quota's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaValue(u64);

impl QuotaValue {
    pub fn new(value: f64) -> Self {
        Self(value.to_bits())
    }

    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}
