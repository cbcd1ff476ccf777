use std::collections::{BTreeMap, BTreeSet};

use millstream_wire::prng::Prng;
use serde_json::{Value, json};

use super::*;

#[derive(Default)]
struct LoggedCatalog {
    catalog: Catalog,
    log: Vec<CatalogRecord>,
}

impl LoggedCatalog {
    fn append(&mut self, record: CatalogRecord) -> Result<(), String> {
        let applied = self.catalog.apply(&record.0, record.1.as_deref(), &mut BTreeSet::new());
        self.log.push(record);
        applied
    }

    fn call(&mut self, line: &str, body: &Value) -> Result<Value, u16> {
        let (method, target) = line.split_once(' ').unwrap();
        let call = RestCall::parse(method, target, &to_json(body));
        let decision = call
            .and_then(|it| decide_in_process(&self.catalog, &it))
            .map_err(|it| it.code as u16)?;
        decision.records.into_iter().for_each(|it| self.append(it).unwrap());
        Ok(serde_json::from_slice(&decision.body).unwrap())
    }

    /// The state after a compaction that has also removed the tombstones.
    fn compacted(&self) -> Self {
        let last = BTreeMap::from_iter(self.log.iter().enumerate().map(|(at, it)| (&it.0, at)));
        let mut loaded = Self::default();
        let kept =
            self.log.iter().enumerate().filter(|(at, it)| last[&it.0] == *at && it.1.is_some());
        kept.for_each(|(_, it)| drop(loaded.append(it.clone())));
        loaded
    }
}

/// An object that is expected may leave fields out.
fn covers(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, it)| covers(&found[name], it))
        }
        (Value::Array(all), Value::Array(items)) => {
            all.len() == items.len() && all.iter().zip(items).all(|it| covers(it.0, it.1))
        }
        _ => found == expected,
    }
}

#[test]
fn requests_get_the_responses_of_the_script() {
    let mut registry = LoggedCatalog::default();
    for line in include_str!("script.txt").lines().filter(|it| !it.is_empty()) {
        let Some((request, expected)) = line.split_once(" => ") else {
            assert!(line.starts_with('#'), "{line}");
            registry = LoggedCatalog::default();
            continue;
        };
        if let Some((kind @ ("RECORD" | "SKIPPED"), key)) = request.split_once(' ') {
            assert_eq!(
                registry.append((key.into(), Some(expected.into()))).is_ok(),
                kind == "RECORD",
                "{line}"
            );
            continue;
        }
        let (request, body) = request.split_once(" < ").unwrap_or((request, ""));
        let (fields, schema) = body.split_once(" + ").unwrap_or(if request.starts_with("PUT") {
            (body, "")
        } else {
            ("{}", body)
        });
        let mut body: Value = serde_json::from_str(fields).unwrap();
        body["schema"] = schema.into();
        match registry.call(request, &body) {
            Ok(found) => assert!(
                serde_json::from_str(expected).is_ok_and(|it| covers(&found, &it)),
                "{line}: {found}"
            ),
            Err(code) => assert_eq!(format!("!{code}"), expected, "{line}"),
        }
        assert_eq!(registry.compacted().catalog, registry.catalog, "{line}");
    }
}

#[test]
fn no_id_names_two_schemas_through_deletions_and_compactions() {
    for seed in 0..20 {
        let (mut dice, mut registry, mut given) =
            (Prng::new(seed), LoggedCatalog::default(), BTreeMap::new());
        registry.call("PUT /config", &json!({ "compatibility": "NONE" })).unwrap();
        for _ in 0..100 {
            let (path, permanent) = (format!("/subjects/s{}", dice.below(2)), dice.percent(50));
            let line = match dice.below(3) {
                0 => format!("POST {path}/versions"),
                1 => format!("DELETE {path}?permanent={permanent}"),
                _ => format!("DELETE {path}/versions/{}?permanent={permanent}", 1 + dice.below(3)),
            };
            let schema = format!(r#"{{"type":"fixed","name":"f","size":{}}}"#, 1 + dice.below(8));
            if let Some(id) = registry
                .call(&line, &json!({ "schema": schema }))
                .ok()
                .and_then(|it| it["id"].as_i64())
            {
                assert_eq!(*given.entry(id).or_insert(schema.clone()), schema, "seed {seed}");
            }
            if dice.percent(30) {
                let loaded = registry.compacted();
                assert_eq!(loaded.catalog, registry.catalog, "seed {seed}");
                registry = loaded;
            }
        }
        assert!(given.len() > 4);
    }
}
