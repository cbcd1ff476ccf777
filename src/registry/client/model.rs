//! The JSON objects of the API. Registries differ in the fields that they omit or set to null.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::schemas::SchemaType;

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestReference {
    pub name: String,
    pub subject: String,
    /// -1 stands for the latest version.
    pub version: i32,
}

/// The content that an id stands for.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RestSchema {
    #[serde(rename = "schemaType", default, deserialize_with = "or_default")]
    pub kind: SchemaType,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, deserialize_with = "or_default")]
    pub references: Vec<RestReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub rules: Option<Value>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestVersion {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: Option<String>,
    #[serde(flatten)]
    pub schema: RestSchema,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum VersionChoice {
    #[default]
    Latest,
    Number(i32),
}

impl From<i32> for VersionChoice {
    fn from(number: i32) -> Self {
        if number == -1 { Self::Latest } else { Self::Number(number) }
    }
}

impl FromStr for VersionChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse::<i32>() {
            Ok(number @ (-1 | 1..)) => Ok(number.into()),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err("a version is a positive number, or latest"),
        }
    }
}

impl fmt::Display for VersionChoice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => out.write_str("latest"),
            Self::Number(number) => write!(out, "{number}"),
        }
    }
}
