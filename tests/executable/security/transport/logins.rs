//! The order of requests around a SASL login, re-authentication, and the audit log.

use std::time::{Duration, Instant};

use millstream::protocol::messages::api_versions::ApiVersionsRequest;
use millstream::protocol::messages::describe_acls::DescribeAclsRequest;
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::metadata::MetadataRequest;
use millstream::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millstream::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::{BEFORE_BROKER_TIMERS, Client, Heard, frame};
use serde_json::Value;

use super::Secured;

fn handshake(client: &mut Client, version: i16, mechanism: &str) -> i16 {
    client.call(version, &SaslHandshakeRequest { mechanism }).unwrap().error_code
}

/// Returns the error code, the message and the session's lifetime.
fn log_in(client: &mut Client, user: &str, password: &str) -> (i16, String, i64) {
    assert_eq!(handshake(client, 1, "PLAIN"), 0);
    let token = format!("\0{user}\0{password}");
    let response =
        client.call(2, &SaslAuthenticateRequest { auth_bytes: token.as_bytes() }).unwrap();
    let message = response.error_message.unwrap_or_default().to_owned();
    (response.error_code, message, response.session_lifetime_ms)
}

fn describe_acls(client: &mut Client) -> i16 {
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    client.call(3, &any).unwrap().error_code
}

fn is_closed_after(client: &mut Client, bytes: &[u8]) -> bool {
    client.set_timeout(BEFORE_BROKER_TIMERS).unwrap();
    client.send(bytes);
    client.hear() == Heard::Closed
}

#[test]
fn a_stranger_gets_the_versions_once_and_nothing_else() {
    let secured = Secured::start("1", &[]);
    let (versions, metadata) =
        (frame(0, &ApiVersionsRequest::default()), frame(1, &MetadataRequest::default()));
    let connect = || Client::connect(secured.sasl);
    assert!(is_closed_after(&mut connect(), &metadata));
    assert!(is_closed_after(&mut connect(), &frame(1, &SaslAuthenticateRequest::default())));
    assert!(is_closed_after(&mut connect(), &(524_289_u32).to_be_bytes()));
    let mut client = connect();
    assert!(!is_closed_after(&mut client, &versions));
    assert!(is_closed_after(&mut client, &versions));
    let mut client = connect();
    assert_eq!(handshake(&mut client, 1, "PLAIN"), 0);
    assert!(is_closed_after(&mut client, &metadata));
    let mut client = connect();
    assert_eq!(handshake(&mut client, 1, "GSSAPI"), ErrorCode::UnsupportedSaslMechanism.code());
    assert_eq!(client.hear(), Heard::Closed);

    // A request that follows a wrong password in the same packet is not served.
    let mut client = connect();
    assert_eq!(handshake(&mut client, 1, "PLAIN"), 0);
    let wrong = frame(1, &SaslAuthenticateRequest { auth_bytes: b"\0alice\0wrong" });
    assert!(!is_closed_after(&mut client, &[wrong, metadata].concat()));
    assert_eq!(client.hear(), Heard::Closed);
}

#[test]
fn strangers_share_a_bounded_memory_and_do_not_keep_users_out() {
    let secured = Secured::start("1", &["memory.bytes=67108864"]);
    let begun = [&(500_000_u32).to_be_bytes()[..], &[0; 400_000]].concat();
    let mut strangers: Vec<Client> = (0..40).map(|_| Client::connect(secured.sasl)).collect();
    strangers.iter_mut().for_each(|stranger| stranger.send(&begun));
    // Their share is 1.5 MiB.
    secured
        .await_metric("millstream_clients_disconnected_total{reason=\"login\"}", |it| it >= 37.0);
    assert_eq!(log_in(&mut Client::connect(secured.sasl), "bob", "bob-secret").0, 0);
}

#[test]
fn a_login_above_the_share_of_a_core_is_answered() {
    let secured = Secured::start("16", &["memory.bytes=67108864"]);
    let code = log_in(&mut Client::connect(secured.sasl), "bob", &"x".repeat(500_000)).0;
    assert_eq!(code, ErrorCode::SaslAuthenticationFailed.code());
}

#[test]
fn altered_users_hold_from_the_first_connection_after_a_restart() {
    let mut secured = Secured::start("2", &[]);
    let alter = |name: &str, value: &str| {
        let mut alice = Client::connect(secured.sasl);
        assert_eq!(log_in(&mut alice, "alice", "alice-secret").0, 0);
        let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
        let resources = [AlterConfigsResource {
            resource_type: 4,
            resource_name: "1",
            configs: Array::new(&configs),
        }];
        let request = IncrementalAlterConfigsRequest {
            resources: Array::new(&resources),
            validate_only: false,
        };
        alice.call(1, &request).unwrap().responses.iter().next().unwrap().error_code
    };
    assert_ne!(alter("listener.name.ssl.ssl.principal.mapping.rules", "RULE:.*/alice/"), 0);
    let without_bob = super::USERS.replace("user_bob", "user_carol");
    assert_eq!(alter("listener.name.sasl_plaintext.plain.sasl.jaas.config", &without_bob), 0);
    secured.restart();
    assert_ne!(log_in(&mut Client::connect(secured.sasl), "bob", "bob-secret").0, 0);
    assert_eq!(log_in(&mut Client::connect(secured.sasl), "carol", "bob-secret").0, 0);
}

#[test]
fn old_clients_log_in_with_bare_tokens() {
    let secured = Secured::start("1", &[]);
    for (token, heard) in
        [("\0alice\0alice-secret", Heard::Frame(Vec::new())), ("\0alice\0no", Heard::Closed)]
    {
        let mut client = Client::connect(secured.sasl);
        assert_eq!(handshake(&mut client, 0, "PLAIN"), 0);
        client.send(&[&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat());
        assert_eq!(client.hear(), heard);
        assert!(heard == Heard::Closed || describe_acls(&mut client) == 0);
    }
}

#[test]
fn a_session_ends_unless_the_same_user_authenticates_again() {
    let secured =
        Secured::start("1", &["listener.name.sasl_plaintext.plain.connections.max.reauth.ms=4000"]);
    let mut clients: Vec<Client> = (0..4).map(|_| Client::connect(secured.sasl)).collect();
    for client in &mut clients {
        assert_eq!(log_in(client, "bob", "bob-secret"), (0, String::new(), 4000));
    }
    std::thread::sleep(Duration::from_millis(4100));
    assert!(is_closed_after(&mut clients[0], &frame(1, &MetadataRequest::default())));
    assert_eq!(
        log_in(&mut clients[1], "alice", "alice-secret").0,
        ErrorCode::SaslAuthenticationFailed.code()
    );
    assert_eq!(clients[1].hear(), Heard::Closed);
    assert_ne!(handshake(&mut clients[2], 1, "SCRAM-SHA-256"), 0);
    assert_eq!(clients[2].hear(), Heard::Closed);
    assert_eq!(log_in(&mut clients[3], "bob", "bob-secret").0, 0);
    assert_eq!(describe_acls(&mut clients[3]), ErrorCode::ClusterAuthorizationFailed.code());
}

#[test]
fn failures_are_delayed_and_audited_without_secrets() {
    let secured = Secured::start("1", &[]);
    let try_as = |user, password| log_in(&mut Client::connect(secured.sasl), user, password);
    let begun = Instant::now();
    assert_eq!(try_as("alice", "wrong-secret"), try_as("eve\n\"x", "wrong-secret"));
    assert!(begun.elapsed() >= Duration::from_millis(200));
    let mut bob = Client::connect(secured.sasl);
    assert_eq!(log_in(&mut bob, "bob", "bob-secret"), (0, String::new(), 0));
    assert_eq!(handshake(&mut bob, 1, "PLAIN"), ErrorCode::IllegalSaslState.code());
    assert_ne!(describe_acls(&mut bob), 0);

    let path = secured.path("audit.log");
    let log = secured.broker.stop_cleanly();
    let audit = std::fs::read_to_string(path).unwrap();
    let lines = audit.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let fields = |it: Value| {
        ["event", "outcome", "principal"].map(|name| it[name].as_str().unwrap().to_owned())
    };
    assert_eq!(
        lines.map(fields).collect::<Vec<_>>(),
        [
            ["login", "failed", "User:alice"],
            ["login", "failed", "User:eve\n\"x"],
            ["login", "succeeded", "User:bob"],
            ["access", "denied", "User:bob"],
        ]
    );
    assert!(!audit.contains("-secret") && !log.contains("-secret"), "{audit}{log}");
}
