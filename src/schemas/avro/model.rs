//! A schema as a graph of types in one vector. All uses of a named type share its node.

use core::fmt;
use core::ops::Index;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::logical::LogicalBytes;
use crate::ordered::OrderedJson;

/// A position in `AvroGraph::types`.
pub(super) type TypeIndex = usize;
pub(super) type AvroProperties = Vec<(String, OrderedJson)>;

pub(super) struct AvroGraph {
    pub(super) types: Vec<AvroType>,
    pub(super) root: TypeIndex,
    /// The outermost type of each referenced schema.
    pub(super) imported_roots: Vec<TypeIndex>,
    /// The types before this one are those of referenced schemas.
    pub(super) first_own: TypeIndex,
}

impl Index<TypeIndex> for AvroGraph {
    type Output = AvroType;

    fn index(&self, index: TypeIndex) -> &AvroType {
        &self.types[index]
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AvroName {
    pub(super) short: String,
    /// Empty without a namespace. Shared, because any number of names can inherit it.
    pub(super) space: Arc<str>,
}

impl AvroName {
    pub(super) fn within(space: &Arc<str>, name: &str) -> Self {
        match name.rsplit_once('.') {
            Some((space, short)) => Self { short: short.into(), space: space.into() },
            None => Self { short: name.into(), space: space.clone() },
        }
    }

    pub(super) fn global(name: &str) -> Self {
        Self::within(&Arc::default(), name)
    }
}

impl fmt::Display for AvroName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.space.is_empty() { "" } else { "." };
        write!(out, "{}{dot}{}", self.space, self.short)
    }
}

/// Distinct values in the order of their first appearance, with a quick lookup.
#[derive(PartialEq, Eq)]
pub(super) struct IndexedList<T> {
    pub(super) items: Vec<T>,
    pub(super) positions: BTreeMap<T, usize>,
}

impl<T: Ord + Clone> FromIterator<T> for IndexedList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let (mut items, mut positions) = (Vec::new(), BTreeMap::new());
        for value in values {
            if *positions.entry(value.clone()).or_insert(items.len()) == items.len() {
                items.push(value);
            }
        }
        Self { items, positions }
    }
}

pub(super) struct AvroType {
    pub(super) shape: AvroShape,
    /// For a type without a name, its keyword.
    pub(super) name: AvroName,
    pub(super) aliases: IndexedList<AvroName>,
    pub(super) doc: Option<String>,
    pub(super) properties: AvroProperties,
    pub(super) logical: Option<LogicalBytes>,
}

impl AvroType {
    pub(super) fn new(shape: AvroShape, properties: AvroProperties) -> Self {
        Self {
            name: AvroName::global(shape.keyword()),
            aliases: IndexedList::from_iter([]),
            doc: None,
            logical: LogicalBytes::of(&shape, &properties),
            shape,
            properties,
        }
    }

    pub(super) fn json_class(&self) -> JsonClass {
        use AvroShape::*;
        match self.shape {
            _ if matches!(self.logical, Some(LogicalBytes::Decimal { .. })) => JsonClass::Number,
            Null => JsonClass::Null,
            Boolean => JsonClass::Boolean,
            Int | Long | Float | Double => JsonClass::Number,
            Bytes | Text | Enum { .. } | Fixed(_) => JsonClass::Text,
            Array(_) => JsonClass::Array,
            Map(_) | Record(_) | Union(_) => JsonClass::Object,
        }
    }
}

/// Names the type in messages.
impl fmt::Display for AvroType {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.shape.keyword())?;
        if self.shape.is_named() { write!(out, " {}", self.name) } else { Ok(()) }
    }
}

pub(super) enum AvroShape {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    Text,
    Array(TypeIndex),
    Map(TypeIndex),
    Union(AvroUnion),
    Record(AvroRecord),
    Enum { symbols: IndexedList<String>, default: Option<String> },
    Fixed(usize),
}

impl AvroShape {
    pub(super) fn primitive(keyword: &str) -> Option<Self> {
        Some(match keyword {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "string" => Self::Text,
            _ => return None,
        })
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::Text => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    pub(super) fn is_named(&self) -> bool {
        matches!(self, Self::Record(_) | Self::Enum { .. } | Self::Fixed(_))
    }

    pub(super) fn is_floating(&self) -> bool {
        matches!(self, Self::Float | Self::Double)
    }
}

#[derive(Default)]
pub(super) struct AvroRecord {
    pub(super) fields: Vec<AvroField>,
    pub(super) positions: BTreeMap<String, usize>,
    /// Declared with the keyword `error`.
    pub(super) is_error: bool,
}

pub(super) struct AvroField {
    pub(super) name: String,
    pub(super) kind: TypeIndex,
    pub(super) doc: Option<String>,
    pub(super) default: Option<OrderedJson>,
    /// `None` is ascending.
    pub(super) order: Option<&'static str>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: AvroProperties,
}

pub(super) struct AvroUnion {
    pub(super) branches: Vec<TypeIndex>,
    /// Positions in `branches`, sorted by the name of the type.
    pub(super) by_name: Vec<usize>,
}

impl AvroUnion {
    /// The position of the branch with this full name, or else of one with its short name.
    pub(super) fn closest(&self, graph: &AvroGraph, name: &AvroName) -> Option<usize> {
        let name_at = |position: &usize| &graph[self.branches[*position]].name;
        let found = self.by_name.binary_search_by(|it| name_at(it).cmp(name));
        let found = found
            .or_else(|_| self.by_name.binary_search_by(|it| name_at(it).short.cmp(&name.short)));
        found.ok().map(|at| self.by_name[at])
    }

    /// The position of the branch that the key in `{"KEY": value}` selects.
    pub(super) fn labelled(&self, graph: &AvroGraph, key: &str) -> Option<usize> {
        let name = AvroName::global(key);
        self.closest(graph, &name).filter(|&it| graph[self.branches[it]].name == name)
    }
}

/// The kind of JSON value that a type is printed as.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JsonClass {
    Null,
    Boolean,
    Number,
    Text,
    Array,
    Object,
}

impl JsonClass {
    pub(super) fn of(value: &OrderedJson) -> Self {
        match value {
            OrderedJson::Null => Self::Null,
            OrderedJson::Bool(_) => Self::Boolean,
            OrderedJson::Number(_) => Self::Number,
            OrderedJson::String(_) => Self::Text,
            OrderedJson::Array(_) => Self::Array,
            OrderedJson::Object(_) => Self::Object,
        }
    }
}
