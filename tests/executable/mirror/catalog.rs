//! Topics, partitions, settings and ACLs follow the source.

use millstream::client::{Cluster, acls};
use millstream_testing::node::Node;
use millstream_testing::requests::{metadata, setting};
use millstream_testing::waiting::eventually;

use super::{await_text, create_mirror, run};

const TOPIC: i8 = 2;

fn await_partitions(node: &Node, topic: &str, count: usize) {
    eventually(
        || metadata(node.address).topics.remove(topic),
        |it| it.is_some_and(|it| it.1 == count),
    );
}

#[test]
fn topics_and_effective_settings_follow_until_the_source_recreates_them() {
    let source = Node::start_with(&["--set", "log.retention.bytes=123456789"]);
    let target = Node::start_with(&["--set", "log.cleanup.policy=compact"]);
    let of = |topic, name| setting(target.address, TOPIC, topic, name).0;
    run(&source, "topics create t --partitions 1 --set flush.messages=5");
    source.produce(&["t"], b"kept\n");
    run(&target, "topics create own --partitions 1");
    create_mirror(&source, &target, "");
    await_partitions(&target, "t", 1);
    assert_eq!([of("t", "retention.bytes"), of("t", "cleanup.policy")], ["123456789", "delete"]);
    await_text(&target, "mirror status m", "topic t: flush.messages is not copied");

    run(&source, "topics create own --partitions 2");
    run(&source, "configs set --topic t retention.ms=777777777");
    run(&source, "topics alter t --partitions 3 --yes");
    await_partitions(&target, "t", 3);
    assert_eq!(of("t", "retention.ms"), "777777777");
    await_text(&target, "mirror status m", "topic own is not copied");

    run(&source, "topics delete t --yes");
    run(&source, "topics create t --partitions 4 --set cleanup.policy=compact");
    run(&source, "topics create z --partitions 2");
    await_partitions(&target, "z", 2);
    await_text(&target, "mirror status m", "topic t keeps its settings");
    let topics = metadata(target.address).topics;
    assert_eq!((topics["t"].1, topics["own"].1, &*of("t", "cleanup.policy")), (3, 1, "delete"));
}

#[test]
fn copied_acls_name_only_mirrored_topics_and_groups() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let [source, target] = [(); 2]
        .map(|()| Node::start_with(&["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]));
    run(&target, "topics create sales-own");
    run(&source, "topics create sales-eu");
    run(&source, "groups reset-offsets billing --topic sales-eu --to beginning --execute");
    run(&source, "acls create --principal alice --operation read --topic * --group *");
    run(&source, "acls create --principal bob --operation read --topic sales --prefix --deny");
    create_mirror(&source, &target, "mirror.acls=true\n");
    let acls = eventually(|| run(&target, "acls list"), |it| it.matches("User:").count() >= 3);
    let count = |words: [&str; 2]| {
        acls.lines().filter(|it| words.iter().all(|word| it.contains(word))).count()
    };
    let counts = [["alice", "sales-eu"], ["alice", "billing"], ["bob", "sales-eu"], ["User:", ""]]
        .map(count);
    assert_eq!(counts, [1, 1, 1, 3], "{acls}");
}

/// Waits until the ACLs of `node` name just these users, in alphabetical order.
#[track_caller]
fn await_users(node: &Node, expected: &[&str]) {
    let users = || {
        let acls = acls::list(&mut Cluster::new(&node.bootstrap()).unwrap()).unwrap();
        let mut users = Vec::from_iter(acls.iter().map(|it| it.principal.replace("User:", "")));
        users.sort();
        users
    };
    eventually(users, |it| it == expected);
}

#[test]
fn a_copied_acl_is_revoked_with_its_original_until_the_switch_and_local_ones_stay() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let [source, mut target] = [(); 2]
        .map(|()| Node::start_with(&["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]));
    let create = |node: &Node, user: &str, rule: &str| {
        run(node, &format!("acls create --principal {user} --operation read {rule}"))
    };
    let revoke = |user: &str| run(&source, &format!("acls delete --principal {user} --yes"));
    for topic in ["t", "moved", "gone"] {
        run(&source, &format!("topics create {topic} --partitions 1"));
    }
    for (user, rule) in [
        ("adopted", "--topic t"),
        ("app", "--topic moved --group app"),
        ("barred", "--topic gone --deny"),
        ("denied", "--topic t --deny"),
        ("grouped", "--group g"),
        ("last", "--topic t"),
        ("prefixed", "--topic t --prefix"),
    ] {
        create(&source, user, rule);
    }
    create(&target, "local", "--topic t");
    create_mirror(&source, &target, "mirror.acls=true\n");
    let kept = ["adopted", "app", "app", "barred", "last", "local"];
    await_users(
        &target,
        &[&kept[..4], &["denied", "grouped", "last", "local", "prefixed"]].concat(),
    );
    create(&target, "adopted", "--topic t");

    target.kill();
    run(&source, "topics delete gone --yes");
    for user in ["adopted", "barred --deny", "denied --deny", "grouped", "prefixed"] {
        revoke(user);
    }
    target.restart();
    await_users(&target, &kept);

    run(&target, "mirror failover m --topics moved --execute");
    revoke("app");
    revoke("last");
    await_users(&target, &["adopted", "app", "app", "barred", "local"]);
}

#[test]
fn a_revocation_opens_no_resource() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let open = "allow.everyone.if.no.acl.found=true";
    let [source, target] = [(); 2].map(|()| {
        Node::start_with(&[
            "--set",
            authorizer,
            "--set",
            "super.users=User:ANONYMOUS",
            "--set",
            open,
        ])
    });
    let create = |node: &Node, user: &str, rule: &str| {
        run(node, &format!("acls create --principal {user} --operation read {rule}"))
    };
    for topic in ["alone", "t"] {
        run(&source, &format!("topics create {topic} --partitions 1"));
    }
    create(&source, "last", "--topic alone");
    create(&source, "barred", "--topic t --deny");
    create(&source, "other", "--topic t --deny");
    create(&target, "barred", "--topic t");
    create_mirror(&source, &target, "mirror.acls=true\n");
    await_users(&target, &["barred", "barred", "last", "other"]);
    for user in ["last", "barred --deny", "other --deny"] {
        run(&source, &format!("acls delete --principal {user} --yes"));
    }
    await_users(&target, &["barred", "barred", "last"]);
}
