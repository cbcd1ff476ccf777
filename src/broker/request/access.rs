//! Decides which requests of a connection must wait for each other. Kafka handles a connection's
//! requests one at a time, so each sees the writes of earlier ones. Here requests overlap wherever
//! a client cannot tell the difference.

/// A kind of data that requests read and write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The records of partitions, and their start and end offsets.
    Records,
    /// The members of groups and their committed offsets.
    Groups,
}

/// How an API accesses data that other requests of its connection use. Every request also reads
/// cluster metadata, such as topics and settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Reads only metadata. Requests that wait for other clients also use this value, so that they
    /// do not block later requests.
    Neither,
    Reads(Subject),
    /// Writes the given data. Such writes are applied in request order, so they need not wait for
    /// each other.
    Writes(Subject),
    /// Changes metadata or a transaction, or deletes data. Waits for all earlier writes and blocks
    /// all later requests.
    Changes,
}

/// The writes of a connection that have not taken effect yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct PendingWrites {
    records: usize,
    groups: usize,
    changes: usize,
}

impl PendingWrites {
    fn count(&mut self, access: Access) -> Option<&mut usize> {
        match access {
            Access::Neither | Access::Reads(_) => None,
            Access::Writes(Subject::Records) => Some(&mut self.records),
            Access::Writes(Subject::Groups) => Some(&mut self.groups),
            Access::Changes => Some(&mut self.changes),
        }
    }

    /// Counts a pending request if it writes.
    pub fn begin(&mut self, access: Access) {
        if let Some(count) = self.count(access) {
            *count += 1;
        }
    }

    /// Counts appends that are not durable yet although their request has already ended.
    pub fn begin_appends(&mut self, appends: usize) {
        self.records += appends;
    }

    /// Records the end of a request, or of an append counted by `begin_appends`.
    pub fn end(&mut self, access: Access) {
        if let Some(count) = self.count(access) {
            *count = count.checked_sub(1).expect("what ends has begun");
        }
    }

    /// Whether a request with `access` must wait for a pending write.
    pub fn hold_back(&self, access: Access) -> bool {
        let Self { records, groups, changes } = *self;
        let awaited = match access {
            Access::Neither | Access::Writes(_) => 0,
            Access::Reads(Subject::Records) => records,
            Access::Reads(Subject::Groups) => groups,
            Access::Changes => records + groups,
        };
        changes + awaited > 0
    }

    pub fn is_empty(&self) -> bool {
        !self.hold_back(Access::Changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDS: Access = Access::Writes(Subject::Records);
    const GROUPS: Access = Access::Writes(Subject::Groups);
    const ALL: [Access; 6] = [
        Access::Neither,
        Access::Reads(Subject::Records),
        Access::Reads(Subject::Groups),
        RECORDS,
        GROUPS,
        Access::Changes,
    ];

    /// Returns which kinds of request must wait while `first` is pending.
    fn held_back(first: Access) -> [bool; ALL.len()] {
        let mut pending = PendingWrites::default();
        pending.begin(first);
        let held_back = ALL.map(|next| pending.hold_back(next));
        pending.end(first);
        assert!(pending.is_empty());
        held_back
    }

    #[test]
    fn requests_wait_for_what_they_read_and_writes_overlap() {
        assert_eq!(held_back(Access::Neither), [false; ALL.len()]);
        assert_eq!(held_back(Access::Reads(Subject::Records)), [false; ALL.len()]);
        assert_eq!(held_back(RECORDS), [false, true, false, false, false, true]);
        assert_eq!(held_back(GROUPS), [false, false, true, false, false, true]);
        assert_eq!(held_back(Access::Changes), [true; ALL.len()]);
    }
}
