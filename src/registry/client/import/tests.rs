use std::sync::{Arc, Mutex};

use super::super::RegistryTransport;
use super::*;
use crate::api::tests::LoggedCatalog;
use crate::catalog::to_json;

#[derive(Clone, Default)]
struct MemoryRegistry(Arc<Mutex<LoggedCatalog>>);

impl RegistryTransport for MemoryRegistry {
    fn send(&self, method: &str, target: &str, body: Option<&str>) -> Result<Vec<u8>, RestFailure> {
        let body = body.map_or(Value::Null, |it| serde_json::from_str(it).unwrap());
        match self.0.lock().unwrap().call(&format!("{method} {target}"), &body) {
            Ok(answer) => Ok(to_json(&answer)),
            Err(code) => {
                let status = if code < 1000 { code } else { code / 100 };
                let error = json!({ "error_code": code, "message": "refused" });
                Err(RestFailure::of_response(status, &to_json(&error)))
            }
        }
    }
}

impl MemoryRegistry {
    fn ok(&self, line: &str, body: &Value) -> Value {
        self.0.lock().unwrap().call(line, body).unwrap()
    }

    fn register(&self, subject: &str, kind: &str) -> Value {
        let body = json!({ "schema": json!(kind).to_string() });
        self.ok(&format!("POST /subjects/{subject}/versions"), &body)["id"].clone()
    }

    fn erase(&self, subject: &str) {
        for is_permanent in [false, true] {
            self.ok(&format!("DELETE /subjects/{subject}?permanent={is_permanent}"), &Value::Null);
        }
    }

    /// Returns the obstacles, or else the notes.
    fn import(&self, source: &Self) -> Result<Vec<String>, Vec<String>> {
        let [source, target] = [source, self].map(|it| RegistryClient::new(it.clone()));
        let read = |client: &RegistryClient| {
            let names = client.subjects_and_aliases().unwrap();
            RegistryContents::read(client, names.into_iter().collect()).unwrap()
        };
        let (offered, present) = (read(&source), read(&target));
        let plan = SchemaImportPlan::new(&offered, &present);
        if !plan.obstacles.is_empty() {
            return Err(plan.obstacles);
        }
        plan.steps().for_each(|it| it.apply(&target).unwrap());
        let present = read(&target);
        let rest = SchemaImportPlan::new(&offered, &present);
        assert_eq!(rest.steps().next(), None);
        Ok(rest.notes)
    }
}

#[test]
fn both_registries_give_different_ids_after_an_import() {
    let [source, target] = <[MemoryRegistry; 2]>::default();
    source.register("a", "int");
    source.register("gone", "long");
    source.erase("gone");
    assert_eq!(target.import(&source), Ok(Vec::new()));
    assert_eq!(source.register("b", "bytes"), 3);
    assert_eq!(target.register("c", "string"), 100_003);
    assert_eq!(target.import(&source), Ok(Vec::new()));
    assert_eq!(target.register("b", "bytes"), 3);
}

#[test]
fn a_permanently_deleted_id_takes_only_its_own_schema_again() {
    let [source, same, other] = <[MemoryRegistry; 3]>::default();
    source.register("a", "int");
    for (target, kind) in [(&same, "int"), (&other, "long")] {
        target.register("trial", kind);
        target.erase("trial");
    }
    assert_eq!(same.import(&source), Ok(Vec::new()));
    assert!(other.import(&source).unwrap_err()[0].contains("deleted permanently"));
}

#[test]
fn settings_are_copied_or_named_with_their_subjects() {
    let [source, target] = <[MemoryRegistry; 2]>::default();
    source.register("a", "int");
    source.register("c", "long");
    source.ok("PUT /config/b", &json!({ "alias": "a" }));
    source.ok("PUT /config/c", &json!({ "alias": "a" }));
    let key = br#"{"keytype":"CONFIG","subject":"a","magic":0}"#;
    let value = json!({ "validateFields": true, "validateNewSchemas": false });
    source.0.lock().unwrap().append((key.into(), Some(to_json(&value)))).unwrap();
    assert_eq!(target.import(&source).unwrap(), ["the setting validateFields of a is not copied"]);
    assert_eq!(target.ok("GET /config/a", &Value::Null)["validateNewSchemas"], false);
    assert_eq!(target.ok("GET /subjects/b/versions/1", &Value::Null)["subject"], "a");
    assert_eq!(target.ok("GET /schemas/ids/2", &Value::Null)["subject"], "c");
}

#[test]
fn an_import_deletes_nothing_through_an_alias_of_the_target() {
    let [source, target] = <[MemoryRegistry; 2]>::default();
    source.register("a", "int");
    assert_eq!(target.import(&source), Ok(Vec::new()));
    target.register("other", "long");
    target.ok("PUT /config/a", &json!({ "alias": "other" }));
    source.ok("DELETE /subjects/a/versions/1", &Value::Null);
    assert!(target.import(&source).unwrap_err()[0].contains("is an alias in the target"));
    assert_eq!(target.ok("GET /subjects/other/versions", &Value::Null), json!([1]));
}

/// Answers the request for aliases with this status.
struct WithoutAliases(u16, MemoryRegistry);

impl RegistryTransport for WithoutAliases {
    fn send(&self, method: &str, target: &str, body: Option<&str>) -> Result<Vec<u8>, RestFailure> {
        match target.contains("aliases=true") {
            true => Err(RestFailure::of_response(self.0, b"{}")),
            false => self.1.send(method, target, body),
        }
    }
}

#[test]
fn a_list_that_is_denied_or_throttled_is_not_taken_for_empty() {
    for (status, is_unknown) in [(400, true), (404, true), (401, false), (403, false), (429, false)]
    {
        let client = RegistryClient::new(WithoutAliases(status, MemoryRegistry::default()));
        assert_eq!(client.subjects_and_aliases().is_ok(), is_unknown, "{status}");
    }
}
