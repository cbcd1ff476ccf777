//! Decides whether a reader's schema can read all data of a writer's, by the section "Schema
//! Resolution" of Avro's specification. As in Java, logical types do not count.
//!
//! A pair of types is examined once, and counts as compatible until it or a pair that it needs
//! fails. That settles recursive types, and a work list keeps long chains off the stack.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{AvroField, AvroGraph, AvroRecord, AvroShape, AvroType, AvroUnion, TypeIndex};
use super::text::{FieldProblem, describe_type, excerpt, short_list};
use crate::ReadDirection;

/// Limit on the work, in lookups of names. The number of pairs can be the product of the schemas' sizes.
const STEPS_MAX: usize = 10_000_000;
/// The steps that a need or a flaw counts for, so that the limit also bounds memory.
const ENTRY_STEPS: usize = 20;
const REASONS_MAX: usize = 50;
/// A longer path loses its start.
const PATH_BYTES_MAX: usize = 2000;

pub(super) fn reasons(new: &AvroGraph, old: &AvroGraph, direction: ReadDirection) -> Vec<String> {
    let (reader, writer, sides) = match direction {
        ReadDirection::Backward => (new, old, ("new", "old")),
        ReadDirection::Forward => (old, new, ("old", "new")),
    };
    let mut check = AvroResolution {
        reader,
        writer,
        sides,
        pairs: Vec::new(),
        positions: BTreeMap::new(),
        tasks: Vec::new(),
        steps: 0,
    };
    let root = check.pair(reader.root, writer.root);
    while let Some(task) = check.tasks.pop() {
        if check.steps > STEPS_MAX {
            return vec!["the schemas have too many combinations of types to be compared".into()];
        }
        match task {
            PairTask::Examine(at) => check.examine(at),
            PairTask::NeedFailed(at) if check.pairs[at].next_branch.is_some() => check.examine(at),
            PairTask::NeedFailed(at) => check.fail(at),
        }
    }
    check.report(root)
}

enum PairTask {
    Examine(usize),
    NeedFailed(usize),
}

/// The way from a type to one of its parts.
#[derive(Clone, Copy)]
enum TypePart<'a> {
    Field(&'a str),
    Element,
    Branch,
}

#[derive(Clone, Copy)]
enum ResolutionFlaw<'a> {
    OtherType,
    OtherName,
    OtherSize { read: usize, written: usize },
    MissingSymbol(&'a str),
    MissingDefault(&'a AvroField),
    AmbiguousField(&'a AvroField),
}

#[derive(Default)]
struct TypePair<'a> {
    reader: TypeIndex,
    writer: TypeIndex,
    has_failed: bool,
    flaws: Vec<ResolutionFlaw<'a>>,
    needs: Vec<(TypePart<'a>, usize)>,
    needed_by: Vec<usize>,
    /// Set if only the reader is a union. Such a pair needs one branch at a time, and tries the
    /// next when that fails.
    next_branch: Option<usize>,
}

struct AvroResolution<'a> {
    reader: &'a AvroGraph,
    writer: &'a AvroGraph,
    /// The words for the reader's and the writer's schema.
    sides: (&'static str, &'static str),
    pairs: Vec<TypePair<'a>>,
    positions: BTreeMap<(TypeIndex, TypeIndex), usize>,
    tasks: Vec<PairTask>,
    steps: usize,
}

impl<'a> AvroResolution<'a> {
    fn pair(&mut self, reader: TypeIndex, writer: TypeIndex) -> usize {
        *self.positions.entry((reader, writer)).or_insert_with(|| {
            self.tasks.push(PairTask::Examine(self.pairs.len()));
            self.pairs.push(TypePair { reader, writer, ..TypePair::default() });
            self.pairs.len() - 1
        })
    }

    fn need(&mut self, at: usize, part: TypePart<'a>, reader: TypeIndex, writer: TypeIndex) {
        self.steps += ENTRY_STEPS;
        let needed = self.pair(reader, writer);
        self.pairs[at].needs.push((part, needed));
        if self.pairs[needed].has_failed {
            self.tasks.push(PairTask::NeedFailed(at));
        } else {
            self.pairs[needed].needed_by.push(at);
        }
    }

    fn fail(&mut self, at: usize) {
        self.pairs[at].has_failed = true;
        self.tasks.extend(self.pairs[at].needed_by.drain(..).map(PairTask::NeedFailed));
    }

    fn flaw(&mut self, at: usize, flaw: ResolutionFlaw<'a>) {
        self.steps += ENTRY_STEPS;
        self.pairs[at].flaws.push(flaw);
        self.fail(at);
    }

    fn examine(&mut self, at: usize) {
        use AvroShape::{Array, Enum, Fixed, Map, Record, Union};
        let reader_index = self.pairs[at].reader;
        let (reader, writer) = (&self.reader[reader_index], &self.writer[self.pairs[at].writer]);
        match (&reader.shape, &writer.shape) {
            (_, Union(union)) => {
                for &branch in &union.branches {
                    self.need(at, TypePart::Branch, reader_index, branch);
                }
            }
            (Union(union), _) => self.try_branch(at, union),
            (read, written) if !reads_shape(read, written) => {
                self.flaw(at, ResolutionFlaw::OtherType)
            }
            _ if !reads_name(reader, writer) => self.flaw(at, ResolutionFlaw::OtherName),
            (Array(read), Array(written)) | (Map(read), Map(written)) => {
                self.need(at, TypePart::Element, *read, *written)
            }
            (&Fixed(read), &Fixed(written)) if read != written => {
                self.flaw(at, ResolutionFlaw::OtherSize { read, written })
            }
            (Enum { symbols: known, default: None }, Enum { symbols, .. }) => {
                self.steps += symbols.items.len();
                for symbol in symbols.items.iter().filter(|&it| !known.positions.contains_key(it)) {
                    self.flaw(at, ResolutionFlaw::MissingSymbol(symbol));
                }
            }
            (Record(read), Record(written)) => self.examine_fields(at, read, written),
            _ => {}
        }
    }

    fn examine_fields(&mut self, at: usize, read: &'a AvroRecord, written: &AvroRecord) {
        for field in &read.fields {
            self.steps += 1 + field.aliases.len();
            let names = core::iter::once(&field.name).chain(&field.aliases);
            let mut sources = names.filter_map(|it| written.positions.get(it));
            match (sources.next(), sources.next()) {
                (Some(&source), None) => self.need(
                    at,
                    TypePart::Field(&field.name),
                    field.kind,
                    written.fields[source].kind,
                ),
                (Some(_), Some(_)) => self.flaw(at, ResolutionFlaw::AmbiguousField(field)),
                (None, _) if field.default.is_none() => {
                    self.flaw(at, ResolutionFlaw::MissingDefault(field))
                }
                (None, _) => {}
            }
        }
    }

    /// Tries the branch with the writer's name first, which spares large unions the search.
    fn try_branch(&mut self, at: usize, union: &AvroUnion) {
        let (graph, pair) = (self.reader, &mut self.pairs[at]);
        let (writer_index, writer) = (pair.writer, &self.writer[pair.writer]);
        let is_candidate = |&position: &usize| {
            let branch = &graph[union.branches[position]];
            reads_shape(&branch.shape, &writer.shape) && reads_name(branch, writer)
        };
        let closest = union
            .closest(graph, &writer.name)
            .filter(|it| pair.needs.is_empty() && is_candidate(it));
        let start = pair.next_branch.unwrap_or(0);
        let mut untried = start..union.branches.len();
        let found = closest.or_else(|| untried.find(is_candidate));
        pair.next_branch = Some(untried.start);
        self.steps += untried.start - start;
        match found {
            Some(position) => {
                self.need(at, TypePart::Branch, union.branches[position], writer_index)
            }
            None if pair.needs.is_empty() => self.flaw(at, ResolutionFlaw::OtherType),
            None => {
                // The closest branch explains the failure best.
                pair.needs.truncate(1);
                self.fail(at);
            }
        }
    }

    fn report(&self, root: usize) -> Vec<String> {
        let (mut reasons, mut seen) = (Vec::new(), BTreeSet::new());
        // Each entry has the length of its parent's path, which stays a prefix of `path`.
        let (mut path, mut pending) = (String::new(), vec![(0, TypePart::Branch, root)]);
        while let Some((length, part, at)) = pending.pop() {
            let pair = &self.pairs[at];
            if !pair.has_failed || !seen.insert(at) {
                continue;
            }
            path.truncate(length);
            match part {
                TypePart::Field(name) => path.extend([".", name]),
                TypePart::Element => path.push_str("[]"),
                TypePart::Branch => {}
            }
            let shown = &path[path.ceil_char_boundary(path.len().saturating_sub(PATH_BYTES_MAX))..];
            let flaws = pair.flaws.iter().take(REASONS_MAX - reasons.len());
            reasons.extend(flaws.map(|&it| self.explain(pair, it, shown.into()).to_string()));
            pending.extend(pair.needs.iter().rev().map(|&(part, at)| (path.len(), part, at)));
        }
        reasons
    }

    fn explain(
        &self,
        pair: &TypePair<'_>,
        flaw: ResolutionFlaw<'_>,
        mut path: String,
    ) -> FieldProblem {
        let (reading, writing) = self.sides;
        let (reader, writer) =
            (describe_type(self.reader, pair.reader), describe_type(self.writer, pair.writer));
        if let ResolutionFlaw::MissingDefault(field) | ResolutionFlaw::AmbiguousField(field) = flaw
        {
            path.extend([".", &field.name]);
        }
        let problem = match flaw {
            ResolutionFlaw::OtherType => {
                format!("the {reading} type {reader} cannot read {writing} data of type {writer}")
            }
            ResolutionFlaw::OtherName => format!(
                "the {reading} {reader} cannot read the {writing} {writer}, because it has \
                 another name and no alias for it"
            ),
            ResolutionFlaw::OtherSize { read, written } => format!(
                "the size of {reader} is {read} in the {reading} schema, but {written} in the \
                 {writing} one"
            ),
            ResolutionFlaw::MissingSymbol(symbol) => format!(
                "the {reading} {reader} lacks the symbol {symbol} of the {writing} one, and has \
                 no default"
            ),
            ResolutionFlaw::MissingDefault(_) => format!(
                "it has no default in the {reading} {reader}, and is missing from data of the \
                 {writing} schema"
            ),
            ResolutionFlaw::AmbiguousField(field) => format!(
                "only one of its name and its aliases ({}) may name a field of the {writing} \
                 {writer}",
                short_list(field.aliases.iter().map(|it| excerpt(it)))
            ),
        };
        FieldProblem { path, problem }
    }
}

fn reads_shape(reader: &AvroShape, writer: &AvroShape) -> bool {
    use AvroShape::{Bytes, Double, Float, Int, Long, Text};
    let is_promotion = matches!(
        (reader, writer),
        (Long, Int)
            | (Float, Int | Long)
            | (Double, Int | Long | Float)
            | (Bytes, Text)
            | (Text, Bytes)
    );
    is_promotion || reader.keyword() == writer.keyword()
}

/// The namespace counts only for aliases. In Java, the alias of a type with a namespace never
/// matches a type without one.
fn reads_name(reader: &AvroType, writer: &AvroType) -> bool {
    let has_usable_aliases = reader.name.space.is_empty() || !writer.name.space.is_empty();
    !reader.shape.is_named()
        || reader.name.short == writer.name.short
        || (has_usable_aliases && reader.aliases.positions.contains_key(&writer.name))
}
