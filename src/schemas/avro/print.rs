//! Prints a schema as Java's `Schema.toString` does. Ids and GUIDs depend on every byte.
//!
//! A named type is defined at its first use, unless it is the outermost type of a reference.

use std::collections::BTreeSet;

use super::logical::LogicalBytes;
use super::model::{
    AvroField, AvroGraph, AvroName, AvroProperties, AvroShape, AvroType, IndexedList, TypeIndex,
};
use super::text::{java_double, push_quoted};
use crate::ordered::OrderedJson;
use crate::{DEPTH_MAX, SOURCE_BYTES_MAX};

pub(super) fn print(graph: &AvroGraph, normalize: bool) -> Result<String, String> {
    let imported = graph.types[..graph.first_own].iter().filter(|it| it.shape.is_named());
    let mut printer = AvroPrinter {
        graph,
        normalize,
        begun: graph.imported_roots.iter().copied().collect(),
        finished: imported.map(|it| &it.name).collect(),
        depth: 0,
        out: String::new(),
    };
    printer.any(graph.root, "")?;
    Ok(printer.out)
}

struct AvroPrinter<'a> {
    graph: &'a AvroGraph,
    normalize: bool,
    /// The types that are printed by name from here on.
    begun: BTreeSet<TypeIndex>,
    /// The names that a parser knows at this point of the text.
    finished: BTreeSet<&'a AvroName>,
    depth: usize,
    out: String,
}

impl<'a> AvroPrinter<'a> {
    fn separate(&mut self) {
        if !matches!(self.out.as_bytes().last(), None | Some(b'[' | b'{' | b':')) {
            self.out.push(',');
        }
    }

    fn open(&mut self, bracket: char) -> Result<(), String> {
        self.separate();
        self.out.push(bracket);
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!(
                "with each type defined at its first use, the schema is nested deeper than \
                 {DEPTH_MAX} levels"
            ));
        }
        if self.out.len() > SOURCE_BYTES_MAX {
            return Err(format!("the printed schema exceeds {SOURCE_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        self.out.push(bracket);
        self.depth -= 1;
    }

    fn text(&mut self, text: &str) {
        self.separate();
        push_quoted(&mut self.out, text.chars(), |it| it < ' ');
    }

    fn key(&mut self, key: &str) -> &mut Self {
        self.text(key);
        self.out.push(':');
        self
    }

    fn optional(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.key(key).text(text);
        }
    }

    fn list<T>(
        &mut self,
        items: &[T],
        print: impl Fn(&mut Self, &T) -> Result<(), String>,
    ) -> Result<(), String> {
        self.open('[')?;
        items.iter().try_for_each(|it| print(self, it))?;
        self.close(']');
        Ok(())
    }

    fn texts(&mut self, texts: &[String]) -> Result<(), String> {
        self.open('[')?;
        texts.iter().for_each(|it| self.text(it));
        self.close(']');
        Ok(())
    }

    fn json(&mut self, json: &OrderedJson) -> Result<(), String> {
        match json {
            OrderedJson::String(text) => self.text(text),
            OrderedJson::Array(items) => self.list(items, Self::json)?,
            OrderedJson::Object(members) => {
                self.open('{')?;
                self.members(members, &[])?;
                self.close('}');
            }
            _ => {
                self.separate();
                self.out.push_str(&json.to_string());
            }
        }
        Ok(())
    }

    /// Normalizing sorts the members, with the keys in `leading` first.
    fn members(&mut self, members: &AvroProperties, leading: &[&str]) -> Result<(), String> {
        let mut members: Vec<_> = members.iter().collect();
        if self.normalize {
            members.sort_by_key(|it| (!leading.contains(&it.0.as_str()), &it.0));
        }
        members.into_iter().try_for_each(|(key, value)| self.key(key).json(value))
    }

    fn aliases(&mut self, mut aliases: Vec<String>) -> Result<(), String> {
        if self.normalize {
            aliases.sort();
        }
        if aliases.is_empty() { Ok(()) } else { self.key("aliases").texts(&aliases) }
    }

    fn any(&mut self, index: TypeIndex, space: &str) -> Result<(), String> {
        let kind = &self.graph[index];
        match &kind.shape {
            AvroShape::Union(union) => self.list(&union.branches, |this, &it| this.any(it, space)),
            shape if shape.is_named() && !self.begun.insert(index) => {
                self.mention(&kind.name, space)
            }
            shape
                if kind.properties.is_empty()
                    && AvroShape::primitive(shape.keyword()).is_some() =>
            {
                self.text(shape.keyword());
                Ok(())
            }
            _ => self.definition(kind, space),
        }
    }

    /// Java prints a short name even where it would be read back as another type.
    fn mention(&mut self, name: &AvroName, space: &str) -> Result<(), String> {
        let is_finished_in =
            |space: &str| self.finished.contains(&AvroName::within(&space.into(), &name.short));
        let is_read_as_global = space.is_empty() || (is_finished_in("") && !is_finished_in(space));
        if name.space.is_empty() && !is_read_as_global {
            return Err(format!("the type '{name}' needs a namespace to be used in '{space}'"));
        }
        self.text(&if is_read_as_global { name.to_string() } else { relative(name, space) });
        Ok(())
    }

    fn definition(&mut self, kind: &'a AvroType, outer: &str) -> Result<(), String> {
        let (space, normalize) = (&*kind.name.space, self.normalize);
        let is_error = matches!(&kind.shape, AvroShape::Record(it) if it.is_error);
        self.open('{')?;
        self.key("type").text(if is_error { "error" } else { kind.shape.keyword() });
        if kind.shape.is_named() {
            self.key("name").text(&kind.name.short);
            self.optional("namespace", (space != outer).then_some(space));
            self.optional("doc", kind.doc.as_deref().filter(|it| !(normalize && it.is_empty())));
        }
        match &kind.shape {
            AvroShape::Array(inner) => self.key("items").any(*inner, outer)?,
            AvroShape::Map(inner) => self.key("values").any(*inner, outer)?,
            AvroShape::Fixed(size) => self.key("size").out.push_str(&size.to_string()),
            AvroShape::Record(record) => {
                self.key("fields").list(&record.fields, |this, it| this.field(it, space))?
            }
            AvroShape::Enum { symbols, default } => {
                self.key("symbols").texts(&symbols.items)?;
                self.optional("default", default.as_deref());
            }
            _ => {}
        }
        // This is Confluent's order.
        let leading: &[&str] = match kind.logical {
            Some(LogicalBytes::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
            Some(LogicalBytes::Decimal { .. }) => &["logicalType", "precision", "scale"],
            _ => &["logicalType"],
        };
        self.members(&kind.properties, leading)?;
        if kind.shape.is_named() {
            // Java drops the dot of the alias `.Name`, which moves it into the type's namespace.
            let aliases = kind.aliases.items.iter().map(|it| match &*it.space {
                "" => relative(&AvroName::within(&kind.name.space, &it.short), space),
                _ => relative(it, space),
            });
            self.aliases(IndexedList::from_iter(aliases).items)?;
            self.finished.insert(&kind.name);
        }
        self.close('}');
        Ok(())
    }

    fn field(&mut self, field: &AvroField, space: &str) -> Result<(), String> {
        self.open('{')?;
        self.key("name").text(&field.name);
        self.key("type").any(field.kind, space)?;
        self.optional("doc", field.doc.as_deref());
        match &field.default {
            Some(OrderedJson::Number(digits))
                if self.normalize && self.graph[field.kind].shape.is_floating() =>
            {
                self.key("default").json(&java_double(digits.parse().unwrap_or(f64::NAN)))?;
            }
            Some(default) => self.key("default").json(default)?,
            None => {}
        }
        self.optional("order", field.order);
        self.aliases(field.aliases.clone())?;
        self.members(&field.properties, &[])?;
        self.close('}');
        Ok(())
    }
}

fn relative(name: &AvroName, space: &str) -> String {
    let is_keyword = AvroShape::primitive(&name.short).is_some()
        || matches!(&*name.short, "record" | "enum" | "fixed" | "array" | "map" | "union");
    if *name.space == *space && !is_keyword { name.short.clone() } else { name.to_string() }
}
