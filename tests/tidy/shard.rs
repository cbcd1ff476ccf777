//! `Shard` only connects its parts. Few files have its methods, and no other file takes a reference
//! to it.

use syn::visit::{self, Visit};

use crate::source::{Source, line};

const FILES_MAX: usize = 10;
/// Drivers hold shards by design, so the rule for references covers only the shard's own crate.
const CRATE: &str = "src/broker/";

fn is_shard(ty: &syn::Type) -> bool {
    matches!(ty, syn::Type::Path(it) if it.path.segments.last().is_some_and(|it| it.ident == "Shard"))
}

#[derive(Default)]
struct Mentions {
    has_impl: bool,
    /// The lines with `&Shard` or `&mut Shard`, in a signature, a field or any other type.
    references: Vec<usize>,
}

impl<'ast> Visit<'ast> for Mentions {
    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        self.has_impl |= is_shard(&item.self_ty);
        visit::visit_item_impl(self, item);
    }

    fn visit_type_reference(&mut self, reference: &'ast syn::TypeReference) {
        if is_shard(&reference.elem) {
            self.references.push(line(reference));
        }
        visit::visit_type_reference(self, reference);
    }
}

pub fn spread(sources: &[Source]) -> Vec<String> {
    let (mut files, mut findings) = (Vec::new(), Vec::new());
    for source in sources.iter().filter(|it| it.path.starts_with(CRATE) && it.is_production()) {
        let (mut mentions, path) = (Mentions::default(), &source.path);
        mentions.visit_file(&source.syntax);
        if mentions.has_impl {
            files.push(path);
            continue;
        }
        findings.extend(mentions.references.iter().map(|at| {
            format!("{path}:{at}: a reference to Shard; borrow only the parts that are needed")
        }));
    }
    if files.len() > FILES_MAX {
        let count = files.len();
        findings.push(format!("{count} files have `impl Shard`, at most {FILES_MAX}: {files:?}"));
    }
    findings
}
