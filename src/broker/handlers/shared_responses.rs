//! Cache of large Metadata responses, so that equal requests share the same bytes. After a leader
//! change, all clients send the same request at once.

use std::sync::{Arc, Weak};

use super::context::{Responder, SharedFrame};
use super::metadata::MetadataQuery;
use crate::metadata::Image;

/// A response above this size is shared if possible, and otherwise waits for memory.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;
/// Number of most recent responses to search, which keeps cache misses cheap.
const SEARCHED_MAX: usize = 32;

#[derive(Debug)]
struct SharedResponse {
    query: MetadataQuery,
    image: Weak<Image>,
    frame: SharedFrame,
    memory_bytes: usize,
}

/// A response stays cached and counted at least until every connection has sent it.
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

    pub(super) fn find(&self, query: &MetadataQuery, image: &Arc<Image>) -> Option<&SharedFrame> {
        let mut newest = self.all.iter().rev().take(SEARCHED_MAX);
        let is_equal =
            |it: &&SharedResponse| it.image.as_ptr() == Arc::as_ptr(image) && it.query == *query;
        newest.find(is_equal).map(|it| &it.frame)
    }

    /// Shares the responder's response if it is large.
    pub(super) fn offer(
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
