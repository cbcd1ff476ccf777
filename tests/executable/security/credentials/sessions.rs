//! A connection ends with the user or the delegation token by which it has logged in.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream::config::SecurityOptions;
use millstream::protocol::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use millstream::protocol::messages::api_versions::ApiVersionsRequest;
use millstream::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millstream::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millstream::security::connector::Connector;
use millstream::security::sasl::salt_password;
use millstream_testing::client::{Client, Heard};
use millstream_testing::command::{finish, millstream};
use millstream_testing::waiting::eventually;

use super::{TestNode, alone_and_forwarded, tokens, users};

const MECHANISM: &str = "SCRAM-SHA-256";
const WITH_SCRAM: &str = "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256";

/// Logs in as soon as the node knows the credential.
fn log_in(node: &TestNode, user: &str, password: &str, is_token: bool) -> Client {
    let entry = format!(
        r#"ScramLoginModule required username="{user}" password="{password}" tokenauth={is_token};"#
    );
    let mut options = SecurityOptions::default();
    options.set("security.protocol", "SASL_PLAINTEXT");
    options.set("sasl.mechanism", MECHANISM);
    options.set("sasl.jaas.config", &entry);
    let connector = Connector::new(&options).unwrap();
    let attempt = || {
        let (mut client, mut reply) = (Client::connect(node.sasl), Vec::new());
        client.call(1, &SaslHandshakeRequest { mechanism: MECHANISM }).unwrap();
        let mut login = connector.begin_login("localhost").unwrap().unwrap();
        while let Some(token) = login.step(&reply).ok()? {
            let request = SaslAuthenticateRequest { auth_bytes: &token };
            reply = client.ask(2, &request, |response| response.auth_bytes.to_vec());
        }
        Some(client)
    };
    let mut client = None;
    let keep = || {
        client = attempt();
        client.is_some()
    };
    eventually(keep, |is_logged_in| *is_logged_in);
    client.unwrap()
}

fn set_password(node: &TestNode, name: &str, password: &str) {
    let (salt, salted_password) = &salt_password(1, password, 4096).unwrap();
    let credential =
        ScramCredentialUpsertion { salt, salted_password, ..users::credential(name, 1, 4096) };
    assert_eq!(users::alter(&mut node.anonymous(), &[], &[credential]), [format!("{name} NONE")]);
}

#[track_caller]
fn assert_open(client: &mut Client) {
    client.call(0, &ApiVersionsRequest::default()).unwrap();
}

#[test]
fn a_deleted_user_loses_its_connections_and_a_new_password_ends_none() {
    alone_and_forwarded(&[WITH_SCRAM], |node| {
        let [mut alice, mut sam] = ["alice", "sam"].map(|name| {
            set_password(node, name, "first");
            log_in(node, name, "first", false)
        });
        let mut by_plain = node.login("alice");
        set_password(node, "sam", "second");
        log_in(node, "sam", "second", false);
        assert_eq!(users::alter(&mut node.anonymous(), &[("alice", 1)], &[]), ["alice NONE"]);
        assert_eq!(alice.hear(), Heard::Closed);
        assert_open(&mut sam);
        assert_open(&mut by_plain);
    });
}

#[test]
fn a_removed_plain_user_loses_its_connections() {
    let node = TestNode::standalone(&[]);
    let [mut alice, mut bob] = ["alice", "bob"].map(|name| node.login(name));
    let users = "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
                 PlainLoginModule required user_bob=\"new\";";
    let alter = ["configs", "set", "--broker", "1", users, "-b", &node.plain.to_string()];
    assert!(finish(millstream(&alter), b"").status.success());
    eventually(|| alice.call(0, &ApiVersionsRequest::default()).is_ok(), |is_open| !is_open);
    assert_open(&mut bob);
}

#[test]
fn a_removed_or_shortened_token_loses_its_connections() {
    alone_and_forwarded(&[WITH_SCRAM, tokens::SECRET], |node| {
        let owner = &mut node.login("alice");
        let [removed, shortened, mut kept] = [(); 3].map(|()| {
            let token = tokens::create(owner, None, None, -1).unwrap();
            (log_in(node, &token.id, &STANDARD.encode(&token.hmac), true), token)
        });
        for ((mut client, token), period_ms) in [(removed, -1), (shortened, 1)] {
            tokens::expire(owner, &token, period_ms).unwrap();
            assert_eq!(client.hear(), Heard::Closed, "{period_ms}");
        }
        assert_open(&mut kept.0);
    });
}
