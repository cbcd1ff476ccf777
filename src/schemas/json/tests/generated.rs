//! Random schemas. The oracle is `boon` on the schema as it was written.

use boon::Draft;
use serde_json::{Value, json};

use super::{MODEL, ORDER, READING, TREE, backward, parse, refusal, schema};
use crate::SchemaFormat;
use crate::json::validation::compile;

const ROUNDS: u64 = 300;
const NAMES: [&str; 3] = ["a", "b", "ab"];
const PATTERNS: [&str; 3] = ["^a", "^b", "b$"];
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
/// Lacks `default`, which is an exception to soundness.
const KEYWORDS: &str = "type type enum const minimum maximum exclusiveMinimum exclusiveMaximum \
    multipleOf minLength maxLength pattern minItems maxItems uniqueItems minContains maxContains \
    minProperties maxProperties required dependentRequired properties properties properties \
    patternProperties additionalProperties additionalProperties propertyNames dependentSchemas \
    items prefixItems contains allOf anyOf anyOf oneOf not if if then then else \
    unevaluatedProperties unevaluatedItems";

struct SchemaDice(u64);

impl SchemaDice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn document(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 4 } else { 9 }) {
            0 => self.pick(&[None, Some(true), Some(false)]).into(),
            1 => self.below(5).into(),
            2 => self.pick(&[-0.5, 0.5, 1.5, 2.25]).into(),
            3 => self.pick(&["", "a", "b", "ab", "ccc"]).into(),
            4 | 5 => (0..self.below(4)).map(|_| self.document(depth - 1)).collect(),
            _ => (0..self.below(4))
                .map(|_| (self.pick(&["a", "b", "ab", "ac", "bb", "c"]), self.document(depth - 1)))
                .collect(),
        }
    }

    fn schema(&mut self, depth: usize) -> Value {
        let mut schema = json!({});
        (0..=self.below(2 + depth)).for_each(|_| self.add_keyword(&mut schema, depth));
        schema
    }

    fn inner(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 4 } else { 12 }) {
            0 => false.into(),
            1 => json!({}),
            2 => json!({"type": self.pick(&TYPES)}),
            3 => json!({self.pick(&["items", "additionalProperties"]): {"$ref": "#"}}),
            _ => self.schema(depth - 1),
        }
    }

    fn add_keyword(&mut self, schema: &mut Value, depth: usize) {
        let keyword = self.pick(&KEYWORDS.split(' ').collect::<Vec<_>>());
        let some = 0..=self.below(2);
        schema[keyword] = match keyword {
            "type" => TYPES.into_iter().skip(self.below(7)).take(1 + self.below(3)).collect(),
            "enum" => json!([self.document(0), self.document(1), 7]),
            "const" => self.document(1),
            "multipleOf" | "minimum" | "exclusiveMaximum" => {
                self.pick(&[0.5, 1.0, 1.5, 2.0]).into()
            }
            "pattern" => self.pick(&PATTERNS).into(),
            "uniqueItems" => true.into(),
            "required" => json!([self.pick(&NAMES)]),
            "dependentRequired" => json!({self.pick(&NAMES): [self.pick(&NAMES)]}),
            "properties" | "dependentSchemas" => {
                some.map(|_| (self.pick(&NAMES), self.inner(depth))).collect()
            }
            "patternProperties" => {
                some.map(|_| (self.pick(&PATTERNS), self.inner(depth))).collect()
            }
            "prefixItems" | "allOf" | "anyOf" => some.map(|_| self.inner(depth)).collect(),
            // Overlapping branches are the other exception.
            "oneOf" => ["object", "number", "array"]
                .map(|it| json!({"type": it, "allOf": [self.inner(depth)]}))
                .into(),
            _ if keyword.starts_with('m') || keyword == "exclusiveMinimum" => self.below(4).into(),
            _ => self.inner(depth),
        };
    }

    fn change(&mut self, schema: &mut Value) {
        let Some(members) = schema.as_object_mut().filter(|it| !it.is_empty()) else {
            return *schema = self.inner(1);
        };
        let keyword = members.keys().nth(self.below(members.len())).unwrap().clone();
        match (self.below(6), keyword.as_str(), &mut members[&keyword]) {
            (0, ..) => self.add_keyword(schema, 1),
            (1, ..) | (_, "const" | "enum" | "dependentRequired", _) => {
                _ = members.remove(&keyword)
            }
            (_, "oneOf", branches) => self.change(&mut branches[0]["allOf"][0]),
            (_, "prefixItems" | "allOf" | "anyOf", list) => self.change(&mut list[0]),
            (_, "properties" | "dependentSchemas", named) => {
                let name = self.pick(&NAMES);
                self.change(&mut named[name]);
            }
            (_, "patternProperties", named) => self.change(&mut named["^a"]),
            (_, _, number @ Value::Number(_)) => *number = (1 + self.below(3)).into(),
            (_, _, inner @ Value::Object(_)) => self.change(inner),
            _ => self.add_keyword(schema, 1),
        }
    }

    fn damage(&mut self, value: &mut Value) {
        let pieces = r"\ \d \W \b \p \x \c [ ] ( ) (?= (?! (?i) { } {9} ^ - | * # / .. % ~ é : //";
        let (at, goes_on) = (self.below(1000), self.below(8) > 0);
        match value {
            Value::Object(members) if goes_on && !members.is_empty() => {
                let at = at % members.len();
                self.damage(members.values_mut().nth(at).unwrap());
            }
            Value::Array(items) if goes_on && !items.is_empty() => {
                let at = at % items.len();
                self.damage(&mut items[at]);
            }
            Value::String(text) if goes_on => {
                let at = text.floor_char_boundary(at % (text.len() + 1));
                text.insert_str(at, self.pick(&pieces.split(' ').collect::<Vec<_>>()));
            }
            Value::Number(_) if goes_on => {
                *value = self.pick(&[0.0, -1.0, 5e-324, 1e19, 1e308]).into()
            }
            Value::Object(_) if at % 2 == 0 => self.add_keyword(value, 1),
            _ if at % 3 == 0 => *value = json!({"$ref": "#"}),
            _ => *value = self.document(1),
        }
    }
}

#[test]
fn a_compatible_reader_accepts_the_documents_of_the_writer() {
    let (mut dice, mut compatible) = (SchemaDice(1), 0);
    for _ in 0..ROUNDS {
        let mut pair = [dice.schema(2), Value::Null];
        pair[1] = pair[0].clone();
        (0..=dice.below(3)).for_each(|_| dice.change(&mut pair[1]));
        let documents: Vec<_> = (0..60).map(|_| dice.document(2)).collect();
        let [one, other] = pair.map(|mut written| {
            if written.is_object() {
                written["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
            }
            let parsed = schema(&written.to_string());
            let (oracle, root) = compile(written.clone(), Draft::V2020_12).unwrap();
            let valid: Vec<_> =
                documents.iter().map(|it| oracle.validate(it, root).is_ok()).collect();
            for (document, is_valid) in documents.iter().zip(&valid).take(10) {
                let error = refusal(&parsed, &document.to_string());
                assert_eq!(error.is_empty(), *is_valid, "{written} {document} {error}");
            }
            (parsed, valid, written)
        });
        for (writer, reader) in [(&one, &other), (&other, &one)] {
            if backward(&writer.0, &reader.0).is_empty() {
                compatible += 1;
                let lost = (0..documents.len()).find(|at| writer.1[*at] && !reader.1[*at]);
                assert_eq!(
                    lost.map(|at| documents[at].to_string()),
                    None,
                    "{} to {}",
                    writer.2,
                    reader.2
                );
            }
        }
    }
    assert!((ROUNDS / 2..ROUNDS * 3 / 2).contains(&compatible), "{compatible}");
}

#[test]
fn damaged_samples_do_not_panic() {
    let mut dice = SchemaDice(2);
    for sample in [ORDER, MODEL, TREE, READING] {
        let original = schema(sample);
        for _ in 0..ROUNDS / 10 {
            let mut value: Value = serde_json::from_str(sample).unwrap();
            (0..=dice.below(12)).for_each(|_| dice.damage(&mut value));
            let text = value.to_string();
            let Ok(damaged) = parse(&text, &[], true).or_else(|_| parse(&text, &[], false)) else {
                continue;
            };
            assert_eq!(backward(&damaged, &parse(&damaged.print(true), &[], false).unwrap()), "");
            backward(&original, &damaged);
            backward(&damaged, &original);
            let record =
                ["id", "note", "lines", "point", "amount"].map(|it| (it, dice.document(2)));
            let error = refusal(&damaged, &Value::from_iter(record).to_string());
            assert!(!error.contains("cannot validate"), "{text}: {error}");
            assert_eq!(damaged.decode(format!("{value:#}").as_bytes()).unwrap(), text);
        }
    }
}
