//! A metadata change takes effect only once the journal has it on disk.

use super::node::{Node, create_topic};

/// Whether a second topic becomes visible when only the commit of the first has completed.
fn is_created_early() -> bool {
    let mut node = Node::standalone();
    node.is_disk_stalled = true;
    for name in ["first", "second"] {
        assert!(node.ask(&create_topic(name, 1)).is_empty());
    }
    node.answer_stalled();
    assert!(node.shard.image().topic_named("first").is_some());
    node.shard.image().topic_named("second").is_some()
}

#[test]
fn a_topic_does_not_exist_before_its_commit() {
    assert!(!is_created_early());
}

#[test]
fn a_decision_before_its_commit_would_be_noticed() {
    use millstream::planted::{Bug, plant};
    plant(Some(Bug::DecideBeforeCommit));
    let is_created = is_created_early();
    plant(None);
    assert!(is_created);
}
