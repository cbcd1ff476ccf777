//! Collects the texts that a schema refers to, within the limits of the parsers.

use std::collections::BTreeSet;

use super::{RestFailure, RestReference, RestSchema};
use crate::schemas::{IMPORTS_MAX, SOURCE_BYTES_MAX, SchemaImport, SchemaSource};

/// Calls `fetch` once for each name, so a cycle ends. The first reference with a name counts.
pub(super) fn resolve(
    schema: &RestSchema,
    fetch: &dyn Fn(&RestReference) -> Result<RestSchema, RestFailure>,
) -> Result<SchemaSource, RestFailure> {
    let (mut names, mut imports, mut bytes) = (BTreeSet::new(), Vec::new(), schema.text.len());
    let mut path = vec![(None, schema.references.clone().into_iter())];
    while let Some((_, references)) = path.last_mut() {
        let Some(reference) = references.next() else {
            imports.extend(path.pop().and_then(|(import, _)| import));
            continue;
        };
        if !names.insert(reference.name.clone()) {
            continue;
        }
        let RestSchema { text, references, .. } = fetch(&reference)?;
        bytes += text.len()
            + references.iter().map(|it| it.name.len() + it.subject.len()).sum::<usize>();
        if names.len().max(references.len()) > IMPORTS_MAX || bytes > SOURCE_BYTES_MAX {
            return Err(RestFailure::Unusable(format!(
                "the schema's references exceed {IMPORTS_MAX} schemas or {SOURCE_BYTES_MAX} bytes"
            )));
        }
        path.push((Some(SchemaImport { name: reference.name, text }), references.into_iter()));
    }
    Ok(SchemaSource { kind: schema.kind, text: schema.text.clone(), imports })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn referring_to(version: i32) -> RestSchema {
        let reference = RestReference { name: version.to_string(), subject: "s".into(), version };
        RestSchema { references: vec![reference], ..RestSchema::default() }
    }

    #[test]
    fn cycles_and_endless_chains_end() {
        let cycle = resolve(&referring_to(1), &|it| Ok(referring_to(it.version % 3 + 1))).unwrap();
        assert_eq!(Vec::from_iter(cycle.imports.iter().map(|it| &*it.name)), ["3", "2", "1"]);
        assert!(resolve(&referring_to(1), &|it| Ok(referring_to(it.version + 1))).is_err());
    }
}
