//! Version conditions in the generated code.

use super::tree::{Field, Struct};
use super::versions::Versions;

/// The versions of a struct in which a property holds.
pub enum When {
    Always,
    Never,
    Under(String),
}

impl When {
    fn among(versions: Versions, all: Versions) -> Self {
        let mut parts = Vec::new();
        if versions.first > all.first {
            parts.push(format!("format.version >= {}", versions.first));
        }
        if versions.last < all.last {
            parts.push(format!("format.version <= {}", versions.last));
        }
        if parts.is_empty() { Self::Always } else { Self::Under(parts.join(" && ")) }
    }

    /// The versions that have the field.
    pub fn present(field: &Field, of: &Struct) -> Self {
        Self::among(field.versions, of.versions())
    }

    /// The versions in which the field is nullable, among those that have it.
    pub fn nullable(field: &Field, of: &Struct) -> Self {
        let present = field.versions.intersection(of.versions()).unwrap_or(of.versions());
        field.nullable.map_or(Self::Never, |nullable| Self::among(nullable, present))
    }

    /// An expression that is `yes` in these versions and `no` in the others.
    pub fn choose(&self, yes: &str, no: &str) -> String {
        match self {
            Self::Always => yes.to_owned(),
            Self::Never => no.to_owned(),
            Self::Under(condition) => format!("if {condition} {{ {yes} }} else {{ {no} }}"),
        }
    }

    /// Code that runs `expression` only in these versions.
    pub fn only(&self, expression: &str) -> String {
        match self {
            Self::Always => expression.to_owned(),
            Self::Never => String::new(),
            Self::Under(condition) => format!("if {condition} {{ {expression}; }}"),
        }
    }

    /// A boolean expression that is `expression` in these versions and false in the others.
    pub fn and(&self, expression: &str) -> String {
        match self {
            Self::Always => expression.to_owned(),
            Self::Never => "false".to_owned(),
            Self::Under(condition) => format!("{condition} && {expression}"),
        }
    }

    /// The guard of a match arm.
    pub fn guard(&self) -> String {
        match self {
            Self::Always => String::new(),
            Self::Never => " if false".to_owned(),
            Self::Under(condition) => format!(" if {condition}"),
        }
    }
}
