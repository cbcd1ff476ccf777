//! Mirrored records are decoded only by the registry that has given their ids.

use millstream_testing::node::Node;

use super::commands::expect;
use super::{await_text, create_mirror, run};
use crate::registry::Registry;

const LEFT_BEHIND: &str = "the source's _schemas is not copied";
/// The value 2 of the only field of schema 1.
const RECORD: &[u8] = b"\0\0\0\0\x01\x04\n";

/// A broker whose schema 1 has the only field `field`.
fn with_schema(field: &str) -> (Node, Registry) {
    let (node, registry) = Registry::start(&[]);
    let schema =
        format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"int"}}]}}"#);
    node.folder.write("r.avsc", &schema);
    run(&node, &format!("schemas register t-value {}/r.avsc", node.folder.path().display()));
    (node, registry)
}

#[test]
fn a_copy_without_its_schemas_is_a_finding_and_is_not_decoded_by_the_targets_ids() {
    let ((source, registry), (target, _)) = (with_schema("cents"), with_schema("euros"));
    source.produce(&["t"], RECORD);
    run(&target, &format!("mirror create m --source {} --topics t", source.bootstrap()));
    await_text(&target, "mirror verify m", "passed: 1 equal record");
    await_text(&target, "mirror status m", LEFT_BEHIND);
    await_text(&target, "cluster doctor", LEFT_BEHIND);
    let refusal = "schema 1: the id belongs to the registry of the source";
    assert!(!expect(&target, "consume t --decode", 1, refusal).contains("euros"));
    expect(&target, &format!("consume t --registry {}", registry.url()), 0, r#"{"cents":2}"#);

    expect(&target, "mirror failover m --execute", 0, LEFT_BEHIND);
    target.produce(&["t"], RECORD);
    assert_eq!(expect(&target, "consume t --decode", 1, refusal).matches("euros").count(), 1);
}

#[test]
fn a_copy_with_its_schemas_is_decoded() {
    let ((source, _), (target, _)) = (with_schema("cents"), Registry::start(&[]));
    source.produce(&["t"], RECORD);
    create_mirror(&source, &target, "");
    await_text(&target, "consume t --decode", r#"{"cents":2}"#);
    assert!(!run(&target, "mirror status m").contains(LEFT_BEHIND));
}

#[test]
fn a_copy_is_decoded_after_a_reverse_that_leaves_the_registry_where_it_was() {
    let ((east, _), (west, _)) = (with_schema("cents"), Registry::start(&[]));
    east.produce(&["t"], RECORD);
    create_mirror(&east, &west, "");
    run(&west, "mirror reverse m --topics t --execute");
    await_text(&east, "consume t --decode", r#"{"cents":2}"#);
    assert!(!run(&east, "mirror status m").contains(LEFT_BEHIND));
    drop(west);
    run(&east, "mirror failover m --execute");
    run(&east, "mirror delete m");
    expect(&east, "consume t --decode", 0, r#"{"cents":2}"#);
}

#[test]
fn a_copy_is_decoded_if_another_mirror_copies_the_schemas_of_its_source() {
    let ((source, _), (target, _)) = (with_schema("cents"), Registry::start(&[]));
    source.produce(&["t"], RECORD);
    for (name, topic) in [("registry", "_schemas"), ("m", "t")] {
        let address = source.bootstrap();
        run(&target, &format!("mirror create {name} --source {address} --topics {topic}"));
    }
    await_text(&target, "consume t --decode", r#"{"cents":2}"#);
}

#[test]
fn a_copy_is_not_decoded_after_a_reverse_if_both_registries_give_out_ids() {
    let ((east, _), (west, _)) = (with_schema("cents"), Registry::start(&[]));
    east.produce(&["t"], RECORD);
    create_mirror(&east, &west, "");
    run(&west, "mirror promote m --topics _schemas --execute");
    run(&west, "mirror reverse m --topics t --execute");
    await_text(&east, "mirror status m", LEFT_BEHIND);
}
