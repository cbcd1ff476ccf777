//! Which requests of one connection have to wait for each other. Kafka handles the requests of a
//! connection one at a time, so that each finds what the ones before it wrote. Here they overlap
//! wherever a client cannot tell the difference.

/// What requests write for others to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The records of partitions, and where partitions begin and end.
    Records,
    /// The members of groups and their committed offsets.
    Groups,
}

/// What an API does with the data that other requests of its connection use. Every request also reads
/// the metadata of the cluster, such as topics and settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Nothing but the metadata. Also requests that wait for other clients: nobody waits for those.
    Neither,
    Reads(Subject),
    /// Appends to what it writes, in the order of the requests, so that writes overlap.
    Writes(Subject),
    /// Changes the metadata or a transaction, or deletes: it waits for all writes before it, and every
    /// request after it waits for it.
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

    /// Counts a request that is not done yet, if it writes.
    pub fn begin(&mut self, access: Access) {
        if let Some(count) = self.count(access) {
            *count += 1;
        }
    }

    /// Counts appends to partitions that are not durable yet, and that no request waits for.
    pub fn begin_appends(&mut self, appends: usize) {
        self.records += appends;
    }

    /// A request is done, or an append that no request waits for.
    pub fn end(&mut self, access: Access) {
        if let Some(count) = self.count(access) {
            *count = count.checked_sub(1).expect("what ends has begun");
        }
    }

    /// Whether a request has to wait for any of them.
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

    /// Which requests wait behind one that is not done.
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
