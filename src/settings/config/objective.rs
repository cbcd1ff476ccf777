//! Latency objectives, such as `ack.p99.9<5ms`: the syntax of `bench --slo` and of the setting
//! `latency.objectives`.

use core::str::FromStr;
use std::sync::Arc;

use super::error::SettingError;
use super::reader::Reader;

/// The broker and topic setting that lists objectives.
pub const OBJECTIVES: &str = "latency.objectives";
/// Limit on the objectives of one topic or broker. Each one is checked for every request.
const OBJECTIVES_MAX: usize = 4;
const TEXT_BYTES_MAX: usize = 40;
const DELIVERY: &str = "delivery.";

/// An upper limit on a latency quantile.
#[derive(Clone, PartialEq, Debug)]
pub struct LatencyObjective {
    /// Set if the latency ends at a consumer, and not with the acknowledgement.
    pub is_end_to_end: bool,
    /// The fraction of requests, from 0 to 1, that must stay below the limit.
    pub share: f64,
    pub limit_ms: f64,
    /// The objective as the user wrote it, without spaces.
    pub text: Arc<str>,
}

impl LatencyObjective {
    /// Whether the latency lasts from a record's append to the response that delivers it.
    pub fn is_delivery(&self) -> bool {
        self.text.starts_with(DELIVERY)
    }

    /// Whether a value of `latency.objectives` has an objective for deliveries.
    pub fn lists_delivery(value: &str) -> bool {
        value.split(',').any(|item| Self::parse(item).is_ok_and(|it| it.is_delivery()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        const HELP: &str = "write ack.p99<5ms, e2e.p99.9<20ms or e2e.max<1s";
        let compact: String = text.chars().filter(|c| !c.is_whitespace()).collect();
        let parts = compact.split_once('<').and_then(|(what, limit)| {
            let (measure, quantile) = what.split_once('.')?;
            Some((measure, quantile, limit))
        });
        let (measure, quantile, limit) = parts.ok_or(HELP)?;
        let is_end_to_end = match measure {
            "ack" | "delivery" => false,
            "e2e" => true,
            _ => return Err(HELP.to_owned()),
        };
        let percent = match quantile {
            "max" => Some(100.0),
            _ => quantile.strip_prefix('p').and_then(|number| number.parse::<f64>().ok()),
        };
        let percent = percent.filter(|percent| (0.0..=100.0).contains(percent)).ok_or(HELP)?;
        let units = [("ms", 1.0), ("us", 1e-3), ("s", 1e3)];
        let limit = units.iter().find_map(|(unit, factor)| {
            limit.strip_suffix(unit)?.parse::<f64>().ok().map(|number| number * factor)
        });
        let limit_ms = limit.filter(|limit| limit.is_finite() && *limit > 0.0).ok_or(HELP)?;
        Ok(Self { is_end_to_end, share: percent / 100.0, limit_ms, text: compact.into() })
    }
}

/// Parses an objective that a client can measure.
impl FromStr for LatencyObjective {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Some(Self::parse(text)?).filter(|it| !it.is_delivery()).ok_or_else(|| {
            format!("only brokers measure delivery: set it in {OBJECTIVES}, or write e2e here")
        })
    }
}

pub(super) fn read(reader: &Reader<'_>) -> Result<Arc<[LatencyObjective]>, SettingError> {
    let refuse = |problem: &str| Err(reader.refuse(OBJECTIVES, problem.to_owned()));
    let mut all: Vec<LatencyObjective> = Vec::new();
    for item in reader.list(OBJECTIVES)? {
        match LatencyObjective::parse(item.as_ref()) {
            Ok(it) if it.is_end_to_end => {
                return refuse(
                    "a broker measures only ack and delivery; `millstream bench --slo` measures e2e",
                );
            }
            Ok(it) if all.contains(&it) => {}
            Ok(_) if all.len() == OBJECTIVES_MAX => {
                return refuse(&format!("expected at most {OBJECTIVES_MAX} objectives"));
            }
            Ok(it) if it.text.len() <= TEXT_BYTES_MAX => all.push(it),
            _ => return refuse("expected objectives such as ack.p99<5ms or delivery.max<1s"),
        }
    }
    Ok(all.into())
}
