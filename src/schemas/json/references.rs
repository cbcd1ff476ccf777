//! Finds the target of a `$ref` in a schema and its imports. A URI is only a name here.

use core::ptr;
use std::collections::BTreeMap;

use boon::Draft;
use serde_json::Value;

const URI_BYTES_MAX: usize = 2048;
const RESOURCES_MAX: usize = 20_000;

/// A document, or a subschema with an `$id`.
struct SchemaResource<'a> {
    value: &'a Value,
    uri: String,
    /// The resource of the whole document.
    document: usize,
    /// `None` if `$schema` names no known draft.
    draft: Option<Draft>,
}

#[derive(Clone, Copy)]
pub(super) struct SchemaSite<'a> {
    pub(super) value: &'a Value,
    /// The innermost resource around the value. The main document is 0.
    pub(super) resource: usize,
}

#[derive(Default)]
pub(super) struct ReferenceIndex<'a> {
    resources: Vec<SchemaResource<'a>>,
    by_address: BTreeMap<*const Value, usize>,
    by_import_name: BTreeMap<&'a str, usize>,
    /// The resource in each document that has this URI.
    by_uri: BTreeMap<String, BTreeMap<usize, usize>>,
    anchors: BTreeMap<(usize, String), &'a Value>,
    /// By name and resource. `$recursiveAnchor` has the empty name.
    dynamic_anchors: BTreeMap<&'a str, BTreeMap<usize, &'a Value>>,
}

impl<'a> ReferenceIndex<'a> {
    /// The main document comes first, with an empty name.
    pub(super) fn add_document(&mut self, name: &'a str, value: &'a Value) -> Result<(), String> {
        let (document, main) = (self.resources.len(), self.resources.first());
        let address = split_fragment(name).0;
        let known_as = join(main.map_or("", |it| &it.uri), address);
        let draft = draft_of(value);
        let uri = join(&known_as, split_fragment(id_of(value, draft)).0);
        self.by_import_name.insert(name, document);
        self.by_import_name.entry(address).or_insert(document);
        self.by_uri.entry(known_as).or_default().insert(document, document);
        self.add_resource(SchemaResource { value, uri, document, draft })?;
        self.scan(value, document)
    }

    fn add_resource(&mut self, resource: SchemaResource<'a>) -> Result<usize, String> {
        let at = self.resources.len();
        if resource.uri.len() > URI_BYTES_MAX {
            return Err(format!("an $id or a reference's name exceeds {URI_BYTES_MAX} bytes"));
        }
        if at == RESOURCES_MAX {
            return Err(format!("more than {RESOURCES_MAX} subschemas have an $id"));
        }
        self.by_address.insert(resource.value, at);
        self.by_uri.entry(resource.uri.clone()).or_default().entry(resource.document).or_insert(at);
        self.resources.push(resource);
        Ok(at)
    }

    fn scan(&mut self, value: &'a Value, mut resource: usize) -> Result<(), String> {
        if let Value::Array(items) = value {
            return items.iter().try_for_each(|it| self.scan(it, resource));
        }
        let Value::Object(members) = value else { return Ok(()) };
        let outer = &self.resources[resource];
        let (address, anchor) = split_fragment(id_of(value, outer.draft));
        let is_ignored = self.is_only_reference(SchemaSite { value, resource });
        if !address.is_empty() && !is_ignored && !ptr::eq(value, outer.value) {
            let (uri, document) = (join(&outer.uri, address), outer.document);
            if uri != outer.uri {
                let draft = draft_of(value).or(outer.draft);
                resource = self.add_resource(SchemaResource { value, uri, document, draft })?;
            }
        }
        let dynamic = value["$dynamicAnchor"].as_str();
        for name in [Some(anchor), value["$anchor"].as_str(), dynamic].into_iter().flatten() {
            self.anchors.entry((resource, name.to_owned())).or_insert(value);
        }
        if let Some(name) = dynamic.or((value["$recursiveAnchor"] == true).then_some("")) {
            self.dynamic_anchors.entry(name).or_default().entry(resource).or_insert(value);
        }
        members.iter().try_for_each(|(keyword, inner)| match (keyword.as_str(), inner) {
            ("enum" | "const" | "default" | "examples", _) => Ok(()),
            (
                "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
                | "dependentSchemas",
                Value::Object(named),
            ) => named.values().try_for_each(|it| self.scan(it, resource)),
            _ => self.scan(inner, resource),
        })
    }

    pub(super) fn draft(&self, site: SchemaSite<'a>) -> Option<Draft> {
        self.resources[site.resource].draft
    }

    /// Up to draft 7, the keywords beside a `$ref` are ignored.
    pub(super) fn is_only_reference(&self, site: SchemaSite<'a>) -> bool {
        site.value["$ref"].is_string() && self.draft(site) < Some(Draft::V2019_09)
    }

    pub(super) fn enter(&self, outer: SchemaSite<'a>, value: &'a Value) -> SchemaSite<'a> {
        let resource = *self.by_address.get(&ptr::from_ref(value)).unwrap_or(&outer.resource);
        SchemaSite { value, resource }
    }

    pub(super) fn resolve(&self, from: SchemaSite<'a>, reference: &str) -> Option<SchemaSite<'a>> {
        let (address, fragment) = split_fragment(reference);
        let here = &self.resources[from.resource];
        if address.is_empty() {
            // Some generators give each subschema an `$id`, but still point from the document's root.
            let local =
                [from.resource, here.document].into_iter().find_map(|it| self.find(it, fragment));
            return local.or_else(|| self.find(*self.by_import_name.get(reference)?, ""));
        }
        let named = self.by_import_name.get(reference).or(self.by_import_name.get(address));
        let resource = named.or_else(|| {
            let holders = self.by_uri.get(&join(&here.uri, address))?;
            holders.get(&here.document).or(holders.values().next())
        })?;
        self.find(*resource, fragment)
    }

    /// The possible targets of a dynamic reference that statically resolves to `target`.
    pub(super) fn dynamic_targets(
        &self,
        target: SchemaSite<'a>,
        reference: &str,
    ) -> Vec<SchemaSite<'a>> {
        let anchors = self.dynamic_anchors.get(split_fragment(reference).1);
        let Some(anchors) = anchors.filter(|it| it.contains_key(&target.resource)) else {
            return vec![target];
        };
        // The outermost anchor wins, and validation always starts in the main document.
        let count = if anchors.contains_key(&0) { 1 } else { anchors.len() };
        anchors
            .iter()
            .take(count)
            .map(|(&resource, &value)| SchemaSite { value, resource })
            .collect()
    }

    fn find(&self, resource: usize, fragment: &str) -> Option<SchemaSite<'a>> {
        let fragment = percent_decoded(fragment);
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some(SchemaSite { value: self.anchors.get(&(resource, fragment))?, resource });
        }
        let root = SchemaSite { value: self.resources[resource].value, resource };
        fragment.split('/').skip(1).try_fold(root, |site, token| {
            let value = match site.value {
                Value::Array(items) => items.get(token.parse::<usize>().ok()?),
                other => other.get(token.replace("~1", "/").replace("~0", "~")),
            };
            Some(self.enter(site, value?))
        })
    }
}

/// The URL without a version counts as no draft: it meant draft 4 or 7 when most users wrote it.
fn draft_of(schema: &Value) -> Option<Draft> {
    Draft::from_url(schema["$schema"].as_str().filter(|it| it.contains("draft"))?)
}

fn id_of(schema: &Value, draft: Option<Draft>) -> &str {
    schema[if draft == Some(Draft::V4) { "id" } else { "$id" }].as_str().unwrap_or("")
}

pub(super) fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

fn percent_decoded(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or(""));
    for piece in pieces {
        let escape = piece.split_at_checked(2);
        let escape = escape.and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The scheme with its colon, the host with its slashes, and the path. Each may be empty.
fn split_uri(uri: &str) -> (&str, &str, &str) {
    let colon = uri.find([':', '/']).filter(|at| uri[*at..].starts_with(':'));
    let (scheme, rest) = uri.split_at(colon.map_or(0, |at| at + 1));
    let host_bytes = rest.strip_prefix("//").map_or(0, |it| 2 + it.find('/').unwrap_or(it.len()));
    let (host, path) = rest.split_at(host_bytes);
    (scheme, host, path)
}

/// Resolves as in RFC 3986, but takes any text, since the names of references need not be URIs.
fn join(base: &str, address: &str) -> String {
    let (scheme, host, base_path) = split_uri(base);
    let (scheme, host, folder, path) = match split_uri(address) {
        ("", "", "") => return base.to_owned(),
        ("", "", path) if path.starts_with('/') => (scheme, host, "", path),
        ("", "", path) => (scheme, host, base_path.rsplit_once('/').map_or("", |it| it.0), path),
        ("", host, path) => (scheme, host, "", path),
        (scheme, host, path) => (scheme, host, "", path),
    };
    let mut segments = Vec::new();
    for segment in folder.split('/').chain(path.split('/')) {
        match segment {
            "" | "." => {}
            ".." if segments.last().is_some_and(|it| *it != "..") => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    format!("{scheme}{host}/{}", segments.join("/"))
}
