//! A leader that has lost the reset of a switch appends it again.

use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

use super::commands::{ask, begin, start};
use super::{await_text, create_mirror, run};

#[test]
fn an_unclean_election_after_a_switch_leaves_no_transaction_of_the_source_open() {
    let (controller, source) = (free_address().to_string(), start(""));
    let unclean = "-sunclean.leader.election.enable=true";
    let founding = ["--cluster", "--controller-listen", &controller, "-sprocess.roles=controller"];
    let _controller = Node::start_with(&[&founding[..], &[unclean]].concat());
    let [mut first, mut second] = ["2", "3"].map(|id| {
        Node::start_with(&[
            "--node-id",
            id,
            "--join",
            &controller,
            "-sprocess.roles=broker",
            unclean,
        ])
    });
    await_text(&first, "cluster status --json", &second.bootstrap());
    source.produce(&["t"], b"1\n");
    create_mirror(&source, &first, "");
    let _producer = begin(&source, &first, "t");
    let in_sync = || ask(&first, "topics describe t")["partitions"][0]["in_sync_replicas"].take();
    eventually(in_sync, |it| it.as_array().is_some_and(|it| it.len() == 2));

    second.stop();
    run(&first, "mirror failover m --execute");
    run(&first, "mirror delete m");
    first.stop();
    second.restart();
    // The abort marker and the reset need no writer.
    await_text(&second, "offsets list t --isolation read_committed --json", "\"end\":4");
    second.produce(&["t"], b"new\n");
    assert_eq!(run(&second, "consume t --isolation read_committed"), "1\nnew\n");
}
