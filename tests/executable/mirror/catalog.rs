//! Topics, partitions, settings and ACLs follow the source.

use millstream::client::{Cluster, acls};
use millstream_testing::node::Node;
use millstream_testing::requests::{metadata, setting};
use millstream_testing::waiting::eventually;

use super::commands::{expect, start};
use super::copying::trim;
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

/// A source with these topics, and a target. Both enforce ACLs.
fn guarded_pair(topics: &[&str]) -> (Node, Node) {
    let settings = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    super.users=User:ANONYMOUS";
    let (source, target) = (start(settings), start(settings));
    for topic in topics {
        source.produce(&[topic], b"1\n");
    }
    (source, target)
}

fn create_acl(node: &Node, user: &str, rule: &str) {
    run(node, &format!("acls create --principal {user} --operation read {rule}"));
}

#[test]
fn a_moved_application_keeps_its_acls_when_its_topic_no_longer_shows_the_switch() {
    for line in [
        "configs delete --topic moved mirror.name",
        "topics delete moved --yes",
        "configs set --all-brokers mirror.m.topics=t",
    ] {
        let (source, target) = guarded_pair(&["t", "moved"]);
        create_acl(&source, "app", "--topic moved --group app");
        create_acl(&source, "last", "--topic t");
        create_mirror(&source, &target, "mirror.acls=true\n");
        await_users(&target, &["app", "app", "last"]);
        run(&target, "mirror failover m --topics moved --execute");
        run(&source, "topics delete moved --yes");
        run(&target, line);
        for user in ["app", "last"] {
            run(&source, &format!("acls delete --principal {user} --yes"));
        }
        await_users(&target, &["app", "app"]);
    }
}

#[test]
fn the_acls_of_groups_follow_again_once_the_moved_topic_is_a_copy_again() {
    let (source, target) = guarded_pair(&["t", "moved"]);
    create_acl(&source, "app", "--group app");
    create_mirror(&source, &target, "mirror.acls=true\n");
    await_users(&target, &["app"]);
    run(&target, "mirror failover m --topics moved --execute");
    run(&target, "topics delete moved --yes");
    run(&source, "acls delete --principal app --yes");
    await_users(&target, &[]);

    run(&source, "topics delete moved --yes");
    run(&target, "topics delete moved --yes");
    create_acl(&source, "later", "--group later");
    await_users(&target, &["later"]);
    run(&source, "acls delete --principal later --yes");
    await_users(&target, &[]);
}

#[test]
fn a_paused_or_stopped_copy_follows_the_acls_of_its_original_and_any_copy_gets_denials() {
    const TOPICS: [&str; 4] = ["gone", "overtaken", "paused", "recreated"];
    let (source, mut target) = guarded_pair(&TOPICS);
    create_mirror(&source, &target, "mirror.acls=true\n");
    TOPICS.iter().for_each(|it| _ = await_text(&target, &format!("consume {it}"), "1\n"));
    run(&target, "mirror pause m --topics paused");
    target.stop();
    source.produce(&["overtaken"], b"2\n");
    trim(&source, "overtaken", 2);
    run(&source, "topics delete gone --yes");
    run(&source, "topics delete recreated --yes");
    source.produce(&["recreated"], b"other\n");
    target.restart();
    await_text(&target, "mirror status m", "overtaken-0 stopped");
    for topic in TOPICS {
        create_acl(&source, &format!("reads-{topic}"), &format!("--topic {topic}"));
    }
    create_acl(&source, "barred", "--topic * --deny");
    await_users(&target, &[&["barred"; 4][..], &["reads-overtaken", "reads-paused"]].concat());
}

#[test]
fn a_switch_waits_for_a_revocation_but_not_for_a_local_acl() {
    let (source, target) = guarded_pair(&["a", "b"]);
    create_acl(&source, "copied", "--topic b");
    create_acl(&target, "local", "--topic a");
    create_mirror(&source, &target, "mirror.acls=true\nmirror.topics.interval.ms=3600000\n");
    await_users(&target, &["copied", "local"]);
    let promote = "mirror promote m --quiet-for 0 --execute --topics";
    expect(&target, &format!("{promote} a --wait 30s"), 0, "promoted 1 topic");
    run(&source, "acls delete --principal copied --yes");
    await_text(&target, &format!("{promote} b --wait 1s"), "ACLs are not copied yet: b");
}
