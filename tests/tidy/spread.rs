//! A type's methods stand in few files. `Shard`, `Store` and `Quorum` connect machines, so no machine
//! takes a reference to them.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};

use crate::source::{Source, line};

const FILES_MAX: usize = 10;
const STORE_FILES_MAX: usize = 5;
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
    implemented: BTreeSet<String>,
    /// Each `&T` or `&mut T` with its line, in a signature, a field or any other type.
    references: Vec<(String, usize)>,
}

impl<'ast> Visit<'ast> for Mentions {
    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        self.implemented.extend(name_of(&item.self_ty));
        visit::visit_item_impl(self, item);
    }

    fn visit_type_reference(&mut self, reference: &'ast syn::TypeReference) {
        self.references.extend(name_of(&reference.elem).map(|name| (name, line(reference))));
        visit::visit_type_reference(self, reference);
    }
}

pub fn findings(sources: &[Source]) -> Vec<String> {
    let (mut files, mut findings) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for source in sources.iter().filter(|it| it.is_production() && !it.path.contains("/tests/")) {
        let (mut mentions, path) = (Mentions::default(), &source.path);
        mentions.visit_file(&source.syntax);
        for (name, at) in mentions.references {
            let is_router = ROUTERS.iter().any(|it| it.0 == name && path.starts_with(it.1));
            if is_router && !mentions.implemented.contains(&name) {
                findings.push(format!("{path}:{at}: a reference to {name}; borrow only its parts"));
            }
        }
        for name in mentions.implemented {
            files.entry((path.split('/').nth(1), name)).or_default().push(path);
        }
    }
    for ((_, name), paths) in files {
        let (count, max) = (paths.len(), if name == "Store" { STORE_FILES_MAX } else { FILES_MAX });
        if count > max {
            findings.push(format!("{count} files have `impl {name}`, at most {max}: {paths:?}"));
        }
    }
    findings
}
