//! Schemas, the data of records, and the records of `_schemas`. They are parsed in this process, so
//! a fault that would end only a broker's worker is found too.

use std::collections::BTreeSet;

use millstream::registry::api::{RestCall, decide_in_process};
use millstream::registry::catalog::Catalog;
use millstream::schemas::{ParsedSchema, ReadDirection, SchemaSource, SchemaType};

/// A byte for the type, a schema, a zero byte, and a record's data.
pub fn schemas(data: &[u8]) {
    let Some((kind, rest)) = data.split_first() else { return };
    let mut parts = rest.splitn(2, |it| *it == 0);
    let parse = |text: String| {
        let kind = SchemaType::ALL[usize::from(*kind) % 3];
        ParsedSchema::parse(&SchemaSource { kind, text, imports: Vec::new() }, true)
    };
    let Ok(schema) = parse(String::from_utf8_lossy(parts.next().unwrap_or_default()).into()) else {
        return;
    };
    let stored = parse(schema.print(false)).expect("a stored schema can be parsed");
    assert_eq!(stored.print(false), schema.print(false));
    drop((
        schema.print(true),
        schema.serialized(),
        schema.incompatibilities(&stored, ReadDirection::Backward),
    ));
    drop(
        schema.decode(parts.next().unwrap_or_default()).and_then(|json| schema.encode(&json, None)),
    );
}

/// Lines of `METHOD TARGET BODY` and of `RECORD KEY VALUE`.
pub fn requests(data: &[u8]) {
    let (mut catalog, changed) = (Catalog::default(), &mut BTreeSet::new());
    for line in String::from_utf8_lossy(data).lines() {
        let mut words = line.splitn(3, ' ');
        let (Some(method), Some(target), body) =
            (words.next(), words.next(), words.next().map(str::as_bytes))
        else {
            continue;
        };
        if method == "RECORD" {
            drop(catalog.apply(target.as_bytes(), body, changed));
        } else if let Ok(call) = RestCall::parse(method, target, body.unwrap_or_default()) {
            for (key, value) in decide_in_process(&catalog, &call).unwrap_or_default().records {
                catalog.apply(&key, value.as_deref(), changed).expect("its own records are valid");
            }
        }
    }
}
