//! The largest types only get smaller. `Shard`, `Store` and `Quorum` connect machines, so no machine
//! takes a reference to them.

use std::collections::BTreeMap;

use syn::visit::{self, Visit};

use crate::source::{Source, line};

const METHODS_MAX: usize = 80;
/// The types above [`METHODS_MAX`], each with its folder in `src` and its methods. A number only falls,
/// and no type is added: a new mechanism is a machine of its own.
pub const LARGEST: &[(&str, &str, usize)] = &[
    ("broker", "Boot", 82),
    ("broker", "MirrorCopier", 81),
    ("broker", "Shard", 199),
    ("broker", "TieringHost", 105),
    ("control", "Image", 86),
    ("control", "Quorum", 142),
    ("simulator", "ClusterWorld", 143),
    ("simulator", "World", 94),
    ("storage", "Lane", 90),
    ("storage", "Log", 139),
    ("storage", "Store", 209),
];
/// Each with the folder of its machines. Higher layers hold these types by design.
const ROUTERS: [(&str, &str); 3] = [
    ("Shard", "src/broker/"),
    ("Store", "src/storage/store/"),
    ("Quorum", "src/control/consensus/"),
];

fn name_of(ty: &syn::Type) -> Option<String> {
    let syn::Type::Path(it) = ty else { return None };
    Some(it.path.segments.last()?.ident.to_string())
}

#[derive(Default)]
struct Mentions {
    /// Each type with an `impl`, and its methods apart from those of traits.
    implemented: BTreeMap<String, usize>,
    /// Each `&T` or `&mut T` with its line, in a signature, a field or any other type.
    references: Vec<(String, usize)>,
}

impl<'ast> Visit<'ast> for Mentions {
    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        if let Some(name) = name_of(&item.self_ty) {
            let is_own =
                |it: &&syn::ImplItem| item.trait_.is_none() && matches!(it, syn::ImplItem::Fn(_));
            *self.implemented.entry(name).or_default() += item.items.iter().filter(is_own).count();
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_type_reference(&mut self, reference: &'ast syn::TypeReference) {
        self.references.extend(name_of(&reference.elem).map(|name| (name, line(reference))));
        visit::visit_type_reference(self, reference);
    }
}

pub fn findings(sources: &[Source], largest: &[(&str, &str, usize)]) -> Vec<String> {
    let listed = largest.iter().map(|(folder, name, _)| ((*folder, (*name).to_owned()), 0));
    let (mut methods, mut findings) = (BTreeMap::from_iter(listed), Vec::new());
    for source in sources.iter().filter(|it| it.is_production() && !it.path.contains("/tests/")) {
        let (mut mentions, path) = (Mentions::default(), &source.path);
        mentions.visit_file(&source.syntax);
        for (name, at) in mentions.references {
            let is_router = ROUTERS.iter().any(|it| it.0 == name && path.starts_with(it.1));
            if is_router && !mentions.implemented.contains_key(&name) {
                findings.push(format!("{path}:{at}: a reference to {name}; borrow only its parts"));
            }
        }
        for (name, count) in mentions.implemented {
            *methods.entry((path.split('/').nth(1).unwrap_or_default(), name)).or_default() +=
                count;
        }
    }
    for ((folder, name), count) in methods {
        let listed = largest.iter().find(|it| (it.0, it.1) == (folder, &name)).map(|it| it.2);
        let has = format!("{name} in src/{folder} has {count} methods");
        match listed.unwrap_or(METHODS_MAX) {
            max if count > max => {
                findings.push(format!("{has}, at most {max}: split a machine off"))
            }
            max if count < max && listed.is_some() => {
                findings.push(format!("{has}: lower its {max} in `LARGEST` of {}", file!()));
            }
            _ => {}
        }
    }
    findings
}
