//! Large Metadata responses, kept so that equal requests are answered with the same bytes. After a
//! change of leaders, all clients ask for the same at once.

use std::sync::{Arc, Weak};

use super::context::{Responder, SharedFrame};
use super::metadata::MetadataQuery;
use crate::metadata::Image;

/// A response above this size is shared if it can be, and waits for memory if it cannot.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;
/// Only the newest responses are searched, so that unequal requests stay cheap.
const SEARCHED_MAX: usize = 32;

#[derive(Debug)]
struct SharedResponse {
    query: MetadataQuery,
    image: Weak<Image>,
    frame: SharedFrame,
    memory_bytes: usize,
}

/// A response stays here, and is counted, at least as long as a connection has a part of it to send.
#[derive(Debug, Default)]
pub struct SharedResponses {
    /// The newest is last.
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
