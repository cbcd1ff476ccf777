//! `millstream acls`, and the messages of denied commands.

use serde_json::Value;

use super::SecuredBroker;

#[test]
fn a_denied_range_shuts_out_its_clients() {
    let broker = SecuredBroker::start("");
    let produce = format!("echo a | millstream produce t {}", broker.add_user("alice"));
    let deny = "millstream acls create --principal alice --deny --operation write --topic t --host";
    broker.admin(&format!(
        "millstream topics create t
         millstream cluster set-feature metadata.version=32
         millstream acls create --principal alice --producer --topic t
         {deny} 126.0.0.0/8"
    ));
    broker.succeeds(&produce);
    let explained = broker.admin("millstream acls explain alice write t");
    assert!(explained.contains("it is denied from addresses in 126.0.0.0/8"), "{explained}");
    broker.admin(&format!("{deny} 126.0.0.0/7"));
    broker.fails(&produce, "WRITE on");
}

#[test]
fn a_denied_command_names_the_permission_that_a_role_then_grants() {
    let broker = SecuredBroker::start("");
    let alice = broker.add_user("alice");
    broker.admin("millstream topics create orders");
    broker.fails(&format!("millstream consume orders {alice}"), "DESCRIBE on the topic");
    broker.admin("millstream acls create --principal alice --operation describe --topic orders");
    for (line, expected) in [
        ("echo a | millstream produce orders", "WRITE on a topic"),
        ("echo a | millstream produce orders --acks 1", "WRITE on the topic"),
        (
            "millstream bench --topic orders --no-idempotence --rate 10 -d 600 --groups 0",
            "WRITE on the topic",
        ),
        ("echo a | millstream produce orders --transactional-id t", "on the transactional id"),
        ("millstream consume orders --follow", "READ on the topic"),
        ("millstream consume orders --group g", "on the group"),
        ("millstream topics delete orders", "DELETE on the topic"),
        ("millstream configs describe --topic orders", "DESCRIBE_CONFIGS on the topic"),
        ("millstream acls list", "DESCRIBE on the cluster"),
    ] {
        broker.fails(&format!("{line} {alice}"), expected);
    }
    broker.admin(
        "millstream acls create --principal alice --producer --topic orders --transactional-id t
         millstream acls create --principal User:alice --consumer --prefix --topic ord --group g-",
    );
    broker.succeeds(&format!("echo a | millstream produce orders --transactional-id t {alice}"));
    assert_eq!(broker.succeeds(&format!("millstream consume orders --group g-1 {alice}")), "a\n");
}

#[test]
fn rules_are_listed_explained_and_deleted() {
    let broker = SecuredBroker::start("");
    broker.admin(
        "millstream acls create --principal alice --consumer --prefix --topic orders --group g
         millstream acls create --principal '*' --deny --operation read --topic orders.secret
         millstream acls create --principal bob --host ::1 --operation write --topic '*'",
    );
    let count = |line: &str| {
        let listed = broker.admin(&format!("millstream acls {line} --json"));
        serde_json::from_str::<Value>(&listed).unwrap().as_array().unwrap().len()
    };
    assert_eq!([count("list"), count("list --topic orders.new"), count("list --deny")], [5, 3, 1]);
    for (question, code, expected) in [
        ("alice read topic:orders.new", 0, "rule ALLOW User:alice READ on topic prefix orders"),
        ("alice read orders.secret", 3, "rule DENY User:* READ on topic orders.secret"),
        ("bob write other", 3, "it is allowed from ::1"),
        ("bob describe other --host ::1", 0, "from 0:0:0:0:0:0:0:1, which includes DESCRIBE"),
        ("bob alter cluster", 3, "no ACL names the resource"),
        ("admin alter cluster --json", 0, r#""reason":"super_user""#),
    ] {
        let output = broker.shell(&format!("millstream acls explain {question} --profile admin"));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(expected),
            "{question}: {text}"
        );
    }
    for (line, expected) in [
        ("create --producer --topic t", "Add --principal"),
        ("create --principal a --consumer --topic t", "needs --group"),
        ("create --principal a --producer --topic 't*'", "--prefix"),
        ("create --principal a --operation write --group g", "no operation applies to --group"),
        ("create --principal a --producer --topic t --host 10.0.0.0/8", "single IP addresses"),
        ("delete", "which ACLs?"),
        ("delete --topic orders.secret", "kept 1 denial"),
    ] {
        broker.fails(&format!("millstream acls {line} --profile admin"), expected);
    }
    assert_eq!([count("delete --all --dry-run"), count("delete --principal alice")], [5, 3]);
    assert_eq!([count("delete --all"), count("list")], [2, 0]);
}
