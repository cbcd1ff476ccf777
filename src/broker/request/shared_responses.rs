//! Cache of large Metadata responses, so that equal requests share the same bytes. This matters
//! after a leader change, when all clients send the same request at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::responder::{Responder, SharedFrame};
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::protocol::ErrorCode;
use crate::types::Uuid;

/// Size above which a response counts as large. A large response is shared between connections if
/// possible; otherwise its request waits until enough memory is free.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;
/// A lookup searches only this many of the newest responses, which keeps cache misses cheap.
const SEARCHED_MAX: usize = 32;

/// Everything except the metadata image that determines a Metadata response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MetadataQuery {
    pub(crate) version: i16,
    /// The listener whose addresses go into the response.
    pub(crate) listener: Arc<str>,
    pub(crate) operations: (bool, bool),
    /// `None` means all topics.
    pub(crate) wanted: Option<Vec<Wanted>>,
    /// Topics that could not be created.
    pub(crate) refused: BTreeMap<String, ErrorCode>,
    /// `None` without an authorizer. Clients share a response only if their views are equal.
    pub(crate) view: Option<MetadataView>,
}

/// The ACL decisions that a Metadata response depends on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MetadataView {
    pub(crate) cluster_operations: i32,
    /// The authorized operations of each wanted topic, or else of each topic of the image. `None`
    /// if the client may not describe the topic.
    pub(crate) topics: Vec<Option<i32>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    Name(String),
    Id(Uuid),
}

impl MetadataQuery {
    fn memory_bytes(&self) -> usize {
        let bytes = |wanted: &Wanted| match wanted {
            Wanted::Name(name) => size_of::<Wanted>() + name.len(),
            Wanted::Id(_) => size_of::<Wanted>(),
        };
        let refused = self.refused.keys().map(|name| size_of::<Wanted>() + name.len());
        let view = self.view.as_ref().map(|view| size_of_val(&*view.topics));
        self.wanted.iter().flatten().map(bytes).chain(refused).chain(view).sum()
    }
}

#[derive(Debug)]
struct SharedResponse {
    query: MetadataQuery,
    image: Weak<Image>,
    frame: SharedFrame,
    memory_bytes: usize,
}

/// A cache of large Metadata responses. A response stays cached, and its memory is counted, at
/// least until every connection has sent it.
#[derive(Debug, Default)]
pub struct SharedResponses {
    /// Oldest first.
    all: Vec<SharedResponse>,
    bytes: usize,
}

impl SharedResponses {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Frees the responses that no connection holds.
    pub fn release(&mut self, keeps_newest: bool) {
        let end = self.all.len().saturating_sub(usize::from(keeps_newest));
        let released = self.all.extract_if(..end, |it| it.frame.is_unshared());
        self.bytes -= released.map(|it| it.memory_bytes).sum::<usize>();
    }

    pub(crate) fn find(&self, query: &MetadataQuery, image: &Arc<Image>) -> Option<&SharedFrame> {
        let mut newest = self.all.iter().rev().take(SEARCHED_MAX);
        if planted(Bug::ShareMetadataView) {
            return newest.find(|it| it.query.wanted == query.wanted).map(|it| &it.frame);
        }
        let is_equal =
            |it: &&SharedResponse| it.image.as_ptr() == Arc::as_ptr(image) && it.query == *query;
        newest.find(is_equal).map(|it| &it.frame)
    }

    /// Adds the response in `responder` to the cache if the response is large.
    pub(crate) fn offer(
        &mut self,
        query: &MetadataQuery,
        image: &Arc<Image>,
        responder: &mut Responder,
    ) {
        if responder.len() <= LARGE_RESPONSE_BYTES {
            return;
        }
        let (query, image, frame) = (query.clone(), Arc::downgrade(image), responder.share());
        let memory_bytes = responder.len() + query.memory_bytes();
        self.bytes += memory_bytes;
        self.all.push(SharedResponse { query, image, frame, memory_bytes });
    }
}
