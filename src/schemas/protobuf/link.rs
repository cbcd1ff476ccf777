//! Loads a file's imports from memory, resolves its type names, and builds the descriptor pool.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::check::{NAME_BYTES_MAX, check_rules};
use super::lower::lowered;
use super::model::{ProtoField, ProtoFile, Type, camel_case, qualified, scopes};
use super::{options, read};
use crate::SchemaImport;

/// Limit on the messages, fields, enums, values and methods of a schema and its imports.
const DEFINITIONS_MAX: usize = 150_000;
/// Limit on their extensions, which prost-reflect searches one by one.
const EXTENSIONS_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq)]
enum SymbolKind {
    Type(Type),
    /// A package or a service.
    Scope,
    /// An extension or a method.
    Member,
}

/// The kind and the file's index of each full name.
#[derive(Clone, Default)]
pub(super) struct ProtoSymbols(BTreeMap<String, (SymbolKind, usize)>);

impl ProtoSymbols {
    pub(super) fn contains(&self, full_name: &str) -> bool {
        self.0.contains_key(full_name)
    }

    /// Whether `name` means `full_name` in `scope`, with no other symbol in the way.
    pub(super) fn means(&self, scope: &str, name: &str, full_name: &str) -> bool {
        let first = name.split('.').next().unwrap_or(name);
        let found = scopes(scope).find(|it| self.contains(&qualified(it, first)));
        found.is_some_and(|it| qualified(it, name) == full_name)
    }
}

#[derive(Clone, Default)]
pub(super) struct ProtoLinker<'a> {
    references: &'a [SchemaImport],
    /// The name of each file in the pool is its index.
    pub(super) pool: DescriptorPool,
    pub(super) symbols: ProtoSymbols,
    /// The index of each import, or `None` while its own imports are loaded.
    loaded: BTreeMap<String, Option<usize>>,
    /// For each file, itself and the files that it imports publicly, directly or not.
    exports: Vec<BTreeSet<usize>>,
    definitions: usize,
    extensions: usize,
}

impl<'a> ProtoLinker<'a> {
    pub(super) fn new(references: &'a [SchemaImport]) -> Self {
        Self { references, ..Self::default() }
    }

    /// Adds a file after its imports. Its type names become absolute, and its fields get JSON names.
    pub(super) fn link(&mut self, file: &mut ProtoFile, is_new: bool) -> Result<(), String> {
        let imports = self.load_imports(file)?;
        self.add(file, &imports, is_new).map(drop)
    }

    /// The last linked file, then its public imports.
    pub(super) fn exported_files(&self) -> Vec<FileDescriptor> {
        let mut indexes: Vec<_> = self.exports.last().into_iter().flatten().collect();
        indexes.sort_by_key(|it| **it + 1 != self.exports.len());
        indexes.iter().filter_map(|it| self.pool.get_file_by_name(&it.to_string())).collect()
    }

    /// The pool with the definitions of options that `file` may use without importing them.
    /// Kafka Connect uses Confluent's options that way.
    pub(super) fn options_pool(&self, file: &mut ProtoFile) -> DescriptorPool {
        let mut needed = (file.edition != 0).then_some("google/protobuf/descriptor.proto");
        file.each_options(&mut |_, _, encoded| {
            if options::has_confluent_meta(encoded) {
                needed = Some("confluent/meta.proto");
            }
        });
        let extended = needed.filter(|it| !self.loaded.contains_key(*it)).and_then(|name| {
            let mut linker = self.clone();
            linker.load(name).ok().map(|_| linker.pool)
        });
        extended.unwrap_or_else(|| self.pool.clone())
    }

    fn load_imports(&mut self, file: &mut ProtoFile) -> Result<Vec<usize>, String> {
        // Other registries accept a repeated import, but clients cannot load such a descriptor.
        let written = std::mem::take(&mut file.imports);
        let mut positions = BTreeMap::new();
        let mut indexes = Vec::new();
        for name in &written {
            if !positions.contains_key(name) {
                positions.insert(name, indexes.len() as i32);
                indexes.push(self.load(name)?);
                file.imports.push(name.clone());
            }
        }
        for list in [&mut file.public_imports, &mut file.weak_imports] {
            let moved = BTreeSet::from_iter(list.iter())
                .into_iter()
                .filter_map(|it| positions.get(written.get(*it as usize)?).copied());
            *list = BTreeSet::from_iter(moved).into_iter().collect();
        }
        Ok(indexes)
    }

    fn load(&mut self, name: &str) -> Result<usize, String> {
        if let Some(index) = self.loaded.get(name) {
            return index.ok_or_else(|| {
                format!("{name:?} imports itself, directly or through other files")
            });
        }
        self.loaded.insert(name.to_owned(), None);
        let locate = |error: String| format!("in the import {name:?}: {error}");
        let mut file = match read::standard_file(name) {
            Some(file) => file,
            None => {
                let text =
                    (self.references.iter().find(|it| it.name == name).map(|it| it.text.as_str()))
                        .or_else(|| read::known_files().find(|it| it.0 == name).map(|it| it.1))
                        .ok_or_else(|| {
                            format!("the import {name:?} needs a reference of that name")
                        })?;
                read::read_file(text, false).map_err(locate)?
            }
        };
        let imports = self.load_imports(&mut file)?;
        let index = self.add(&mut file, &imports, false).map_err(locate)?;
        self.loaded.insert(name.to_owned(), Some(index));
        Ok(index)
    }

    fn add(
        &mut self,
        file: &mut ProtoFile,
        imports: &[usize],
        is_new: bool,
    ) -> Result<usize, String> {
        let index = self.exports.len();
        let exports = |it: &usize| self.exports[*it].iter().copied();
        let visible = imports.iter().flat_map(exports).chain([index]).collect();
        let public = file.public_imports.iter().filter_map(|it| imports.get(*it as usize));
        let exported = public.flat_map(exports).chain([index]).collect();
        self.exports.push(exported);
        self.count(file)?;
        self.declare(file, index);
        TypeResolver { symbols: &self.symbols, visible, is_new }.resolve_file(file)?;
        check_rules(file, is_new)?;
        let encoded = lowered(file.clone(), index, &self.pool).encode_to_vec();
        self.pool.decode_file_descriptor_proto(&encoded[..]).map_err(|it| it.to_string())?;
        let mut result = Ok(index);
        file.each_field(|scope, field| {
            if let Err(error) = self.settle_field(scope, field, is_new) {
                result = Err(format!("field {}: {error}", qualified(scope, &field.name)));
            }
        });
        result
    }

    fn count(&mut self, file: &mut ProtoFile) -> Result<(), String> {
        self.extensions += file.extensions.len();
        self.definitions += file.services.iter().map(|it| 1 + it.methods.len()).sum::<usize>();
        file.each_enum(|_, it| self.definitions += 1 + it.values.len());
        file.each_message(|_, it| {
            self.definitions += 1 + it.fields.len() + it.oneofs.len();
            self.extensions += it.extensions.len();
        });
        if self.definitions > DEFINITIONS_MAX || self.extensions > EXTENSIONS_MAX {
            return Err(format!(
                "the schema and its imports have more than {DEFINITIONS_MAX} definitions \
                 or {EXTENSIONS_MAX} extensions"
            ));
        }
        Ok(())
    }

    /// The pool reports names that are defined twice.
    fn declare(&mut self, file: &mut ProtoFile, index: usize) {
        let mut declare = |scope: &str, name: &str, kind| {
            self.symbols.0.entry(qualified(scope, name)).or_insert((kind, index));
        };
        scopes(&file.package).for_each(|it| declare("", it, SymbolKind::Scope));
        file.each_message(|name, _| declare("", name, SymbolKind::Type(Type::Message)));
        file.each_enum(|scope, it| declare(scope, &it.name, SymbolKind::Type(Type::Enum)));
        file.each_field(|scope, it| {
            if !it.extendee.is_empty() {
                declare(scope, &it.name, SymbolKind::Member);
            }
        });
        for service in &file.services {
            let scope = qualified(&file.package, &service.name);
            declare("", &scope, SymbolKind::Scope);
            service.methods.iter().for_each(|it| declare(&scope, &it.name, SymbolKind::Member));
        }
    }

    /// Checks what needs the pool, and gives the default one spelling.
    fn settle_field(
        &self,
        scope: &str,
        field: &mut ProtoField,
        is_new: bool,
    ) -> Result<(), String> {
        if let Some(extension) = self.pool.get_extension_by_name(&qualified(scope, &field.name)) {
            // The library would panic on a value of one extension that it takes for the other.
            let first = extension.containing_message().get_extension(extension.number());
            if let Some(first) = first.filter(|it| *it != extension) {
                return Err(format!("the extension {} has the same number", first.full_name()));
            }
            if extension.is_map() {
                return Err("an extension cannot be a map".to_owned());
            }
        }
        let Some(text) = field.default_value.take() else { return Ok(()) };
        field.default_value = match field.kind() {
            Type::Float => text.parse::<f64>().ok().map(|it| options::float_text(it as f32)),
            Type::Double => text.parse::<f64>().ok().map(options::float_text),
            Type::Enum => (self.pool.get_enum_by_name(&field.type_name))
                .and_then(|it| it.get_value_by_name(text.trim_matches('"')))
                .map(|it| it.name().to_owned()),
            Type::Message | Type::Group => None,
            Type::String | Type::Bytes => Some(text),
            Type::Bool => text.parse::<bool>().ok().map(|_| text),
            _ => text.parse::<i128>().ok().map(|it| it.to_string()),
        };
        if is_new && field.default_value.is_none() {
            return Err("the default is not a value of the field's type".to_owned());
        }
        Ok(())
    }
}

/// Replaces the resolution of prost-reflect, which does not follow chains of public imports.
struct TypeResolver<'a> {
    symbols: &'a ProtoSymbols,
    visible: BTreeSet<usize>,
    is_new: bool,
}

impl TypeResolver<'_> {
    fn resolve_file(&self, file: &mut ProtoFile) -> Result<(), String> {
        for method in file.services.iter_mut().flat_map(|it| &mut it.methods) {
            for name in [&mut method.input, &mut method.output] {
                self.resolve(&file.package, name)
                    .map_err(|it| format!("rpc {}: {it}", method.name))?;
            }
        }
        let mut result = Ok(());
        file.each_field(|scope, field| {
            if result.is_ok() {
                result = (self.resolve_field(scope, field))
                    .map_err(|error| format!("field {}: {error}", qualified(scope, &field.name)));
            }
        });
        result
    }

    fn resolve_field(&self, scope: &str, field: &mut ProtoField) -> Result<(), String> {
        field.set_label(field.label());
        field.json_name.get_or_insert_with(|| camel_case(&field.name));
        if field.json_name().len() > NAME_BYTES_MAX {
            return Err(format!("its JSON name is longer than {NAME_BYTES_MAX} bytes"));
        }
        if !field.extendee.is_empty() {
            self.resolve(scope, &mut field.extendee)?;
        }
        if !field.type_name.is_empty() {
            let kind = self.resolve(scope, &mut field.type_name)?;
            if (field.kind(), kind) != (Type::Group, Type::Message) {
                field.set_kind(kind);
            }
        }
        if field.kind != Some(field.kind() as i32) {
            return Err("it has no valid type".to_owned());
        }
        Ok(())
    }

    fn resolve(&self, scope: &str, name: &mut String) -> Result<Type, String> {
        let (scope, relative) = name.strip_prefix('.').map_or((scope, &**name), |it| ("", it));
        let mut candidates = scopes(scope)
            .filter_map(|it| match self.symbols.0.get_key_value(&qualified(it, relative))? {
                (full_name, (SymbolKind::Type(kind), file)) => Some((full_name, *kind, file)),
                _ => None,
            })
            .peekable();
        let nearest = candidates.peek().copied().filter(|_| !self.is_new);
        let (full_name, kind, _) = (candidates.find(|it| self.visible.contains(it.2)).or(nearest))
            .ok_or_else(|| format!("the type {name:?} is neither defined nor imported"))?;
        *name = format!(".{full_name}");
        Ok(kind)
    }
}
