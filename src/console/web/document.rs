//! A view's data. Its tables are filtered, sorted and paged here, so that a response stays small
//! however large the cluster is.

use core::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Mutex;

use serde_json::{Map, Value, json};

use super::lock;
use super::query::UrlQuery;
use crate::types::ColdSort as _;

const PAGE_ROWS: usize = 50;
/// Limit on the renderings that are kept, for viewers who poll different pages of one table.
const RENDERINGS_MAX: usize = 16;

#[derive(Debug)]
struct DocumentTable {
    name: &'static str,
    columns: &'static [&'static str],
    /// The cells, row after row.
    cells: Vec<Value>,
}

#[derive(Debug, Default)]
pub(super) struct Document {
    facts: Map<String, Value>,
    tables: Vec<DocumentTable>,
    renderings: Mutex<VecDeque<(UrlQuery, String)>>,
}

/// An offset or another 64-bit number, as text: JavaScript rounds numbers above 2^53.
pub(super) fn exact(number: impl Into<Option<i64>>) -> Value {
    number.into().map_or(Value::Null, |number| number.to_string().into())
}

impl Document {
    /// `facts` is a JSON object.
    pub(super) fn new(facts: Value) -> Self {
        Self {
            facts: if let Value::Object(facts) = facts { facts } else { Map::new() },
            ..Self::default()
        }
    }

    pub(super) fn with<const N: usize>(
        mut self,
        name: &'static str,
        columns: &'static [&'static str; N],
        rows: impl IntoIterator<Item = [Value; N]>,
    ) -> Self {
        self.tables.push(DocumentTable {
            name,
            columns,
            cells: rows.into_iter().flatten().collect(),
        });
        self
    }

    /// Keeps the rows that have this text in this column. A table without the column stays whole.
    pub(super) fn only(mut self, column: &str, text: &str) -> Self {
        for DocumentTable { columns, cells, .. } in &mut self.tables {
            let Some(at) = columns.iter().position(|it| *it == column) else { continue };
            let rows = cells.chunks(columns.len()).filter(|row| row[at] == text);
            *cells = rows.flatten().cloned().collect();
        }
        self
    }

    /// Returns JSON. For a table `t`, the query may have `t.q` (text to find), `t.sort` (a column, after
    /// a minus for descending order) and `t.at` (the first row).
    pub(super) fn render(&self, query: &UrlQuery) -> String {
        let mut renderings = lock(&self.renderings);
        if let Some((_, text)) = renderings.iter().find(|(known, _)| known == query) {
            return text.clone();
        }
        let mut fields = self.facts.clone();
        fields.extend(self.tables.iter().map(|table| (table.name.to_owned(), table.page(query))));
        let text = Value::Object(fields).to_string();
        renderings.truncate(RENDERINGS_MAX - 1);
        renderings.push_front((query.clone(), text.clone()));
        text
    }
}

impl DocumentTable {
    fn page(&self, query: &UrlQuery) -> Value {
        let option = |name: &str| query.get(&format!("{}.{name}", self.name)).unwrap_or_default();
        let (all, wanted) =
            (self.cells.chunks(self.columns.len()), option("q").trim().to_lowercase());
        let total = all.len();
        let has_text =
            |cell: &Value| cell.as_str().is_some_and(|text| text.to_lowercase().contains(&wanted));
        let mut rows: Vec<&[Value]> =
            all.filter(|row| wanted.is_empty() || row.iter().any(has_text)).collect();
        let (sort, descends) =
            option("sort").strip_prefix('-').map_or((option("sort"), false), |name| (name, true));
        if let Some(column) = self.columns.iter().position(|name| *name == sort) {
            rows.cold_sort_by(|one, other| {
                let order = compare(&one[column], &other[column]);
                if descends { order.reverse() } else { order }
            });
        }
        let last_page = rows.len().saturating_sub(1) / PAGE_ROWS * PAGE_ROWS;
        let at = option("at").parse().unwrap_or(0).min(last_page);
        let object = |row: &&[Value]| {
            Value::Object(
                self.columns.iter().map(|it| (*it).to_owned()).zip(row.iter().cloned()).collect(),
            )
        };
        let shown: Vec<Value> = rows.iter().skip(at).take(PAGE_ROWS).map(object).collect();
        json!({ "total": total, "matching": rows.len(), "at": at, "page_rows": PAGE_ROWS, "rows": shown })
    }
}

/// A total order: empty cells, then numbers, also those written as text, then other text.
fn compare(one: &Value, other: &Value) -> Ordering {
    fn key(cell: &Value) -> (u8, f64, &str) {
        match cell {
            Value::Null | Value::Object(_) => (0, 0.0, ""),
            Value::Bool(is_set) => (1, f64::from(u8::from(*is_set)), ""),
            Value::Number(number) => (1, number.as_f64().unwrap_or(0.0), ""),
            Value::Array(items) => (1, items.len() as f64, ""),
            Value::String(text) => {
                text.parse::<i64>().map_or((2, 0.0, text), |number| (1, number as f64, text))
            }
        }
    }
    let (one, other) = (key(one), key(other));
    one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)).then(one.2.cmp(other.2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(query: &str) -> Value {
        let row = |at: i64| {
            [format!("Topic {at}").into(), exact((at > 0).then_some(i64::MAX - 100_000 + at))]
        };
        let document = Document::new(json!({})).with("t", &["name", "end"], (0..100_000).map(row));
        serde_json::from_str::<Value>(&document.render(&UrlQuery::parse(query))).unwrap()["t"]
            .take()
    }

    #[test]
    fn a_large_table_is_filtered_sorted_and_paged_with_exact_offsets() {
        let sorted = page("t.sort=-end");
        assert_eq!(sorted["rows"].as_array().unwrap().len(), PAGE_ROWS);
        assert_eq!(
            sorted["rows"][0],
            json!({ "name": "Topic 99999", "end": "9223372036854775806" })
        );
        let found = page("t.q=topic+%39999&t.at=70&t.sort=nothing");
        assert_eq!(
            (&found["total"], &found["matching"], &found["at"]),
            (&json!(100_000), &json!(11), &json!(0))
        );
    }
}
