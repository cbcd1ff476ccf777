//! PLAIN, SCRAM and delegation tokens.

use super::*;

const SHA_256: &str = "SCRAM-SHA-256";
const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512";
const PLAIN: &str = r#"sasl.enabled.mechanisms=PLAIN
    listener.name.outer.plain.sasl.jaas.config=PlainLoginModule required user_ann="pw" user_none="";"#;
/// HMAC-SHA512 of the ids `live` and `old` with the key `master`.
const TOKEN_PASSWORDS: [&str; 2] = [
    "JRxcvm4uues1iWKSyphubDFoC+GKgVLgpZLApOBLA2MPbr8anJDYFrSZyLngxcZ85e2ssEADBGjRhHUycdIQXA==",
    "KAFeOxB1JbUf3N2R6OyDk7/e49ON28PSKpcSOSiR+oTsD898+bfXDCR77RE80ATXXz/WZLNhPoyPTJR+p4LO3Q==",
];

fn first_step(server: &SaslServer, mechanism: &str, message: &str) -> LoginStep {
    server.begin(mechanism).unwrap().step(message.as_bytes(), &Metadata)
}

#[test]
fn plain_accepts_only_a_user_with_its_password_and_identity() {
    let server = server(PLAIN);
    assert_eq!(log_in(&server, &user("PLAIN", "ann", "pw")), Ok((Principal::user("ann"), None)));
    let wrong = log_in(&server, &user("PLAIN", "ann", "pw2")).unwrap_err();
    let unknown = log_in(&server, &user("PLAIN", "bob", "pw")).unwrap_err();
    assert_eq!(wrong.0, unknown.0);
    assert_ne!(wrong.1, unknown.1);
    assert!(matches!(first_step(&server, "PLAIN", "ann\0ann\0pw"), LoginStep::Accepted { .. }));
    for message in ["root\0ann\0pw", "\0none\0", "\0\0pw", "ann\0pw", "\0ann\0pw\0", ""] {
        let step = first_step(&server, "PLAIN", message);
        assert!(matches!(step, LoginStep::Rejected { .. }), "{message:?}");
    }
    assert!(server.begin(SHA_256).is_none());
}

#[test]
fn scram_treats_an_unknown_user_like_a_wrong_password() {
    let server = server(SCRAM);
    let known = log_in(&server, &user(SHA_256, "a,b=c", "pencil"));
    assert_eq!(known, Ok((Principal::user("a,b=c"), None)));
    let wrong = log_in(&server, &user(SHA_256, "a,b=c", "pen")).unwrap_err();
    assert_eq!(wrong.0, log_in(&server, &user(SHA_256, "bob", "pencil")).unwrap_err().0);
    assert!(log_in(&server, &user("SCRAM-SHA-512", "a,b=c", "pencil")).is_err());

    let salt = |server: &SaslServer, name: &str| {
        let step = first_step(server, SHA_256, &format!("n,,n={name},r=nonce"));
        let LoginStep::Challenge(reply) = step else { panic!("{step:?}") };
        String::from_utf8(reply.0).unwrap().split_once(",s=").unwrap().1.to_owned()
    };
    assert_eq!(salt(&server, "bob"), salt(&super::server(SCRAM), "bob"));
    assert_ne!(salt(&server, "bob"), salt(&server, "eve"));
}

#[test]
fn scram_rejects_a_replayed_proof_and_a_server_without_the_credential() {
    let (server, client) = (server(SCRAM), user(SHA_256, "a,b=c", "pencil"));
    let mut login = client.begin_login("localhost").unwrap().unwrap();
    let first = login.step(&[]).unwrap().unwrap();
    let [mut original, mut replayed] = [(); 2].map(|()| server.begin(SHA_256).unwrap());
    let LoginStep::Challenge(challenge) = original.step(&first, &Metadata) else { panic!() };
    let proof = login.step(&challenge.0).unwrap().unwrap();
    replayed.step(&first, &Metadata);
    assert!(matches!(replayed.step(&proof, &Metadata), LoginStep::Rejected { .. }));
    assert!(matches!(original.step(&proof, &Metadata), LoginStep::Accepted { .. }));
    let forged = format!("v={}", STANDARD.encode([0; 32]));
    assert_has(&login.step(forged.as_bytes()).unwrap_err().0, "did not prove");

    for (suffix, iterations, problem) in
        [("x", 1, "iterations"), ("x", u32::MAX, "iterations"), ("", 4096, "nonce")]
    {
        let mut login = client.begin_login("localhost").unwrap().unwrap();
        let first = String::from_utf8(login.step(&[]).unwrap().unwrap()).unwrap();
        let nonce = first.split_once(",r=").unwrap().1;
        let challenge = format!("r={nonce}{suffix},s=c2FsdA==,i={iterations}");
        assert_has(&login.step(challenge.as_bytes()).unwrap_err().0, problem);
    }
}

#[test]
fn a_delegation_token_logs_in_as_its_owner_until_it_expires() {
    let token = |id: &str, password: &str, is_token: bool| {
        let line = format!(
            r#"ScramLoginModule required username="{id}" password="{password}" tokenauth={is_token};"#
        );
        client("SCRAM-SHA-512", &[("sasl.jaas.config", &line)])
    };
    let enabled = server(&format!("{SCRAM}\ndelegation.token.secret.key=master"));
    let [live, old] = TOKEN_PASSWORDS;
    let owner = Principal::user("owner").with_token(true);
    assert_eq!(log_in(&enabled, &token("live", live, true)), Ok((owner, Some(YEAR_2100))));
    assert_has(&log_in(&enabled, &token("old", old, true)).unwrap_err().1, "expired");
    assert!(log_in(&enabled, &token("live", old, true)).is_err());
    assert!(log_in(&enabled, &token("live", live, false)).is_err());
    assert!(log_in(&server(SCRAM), &token("live", live, true)).is_err());
}

#[test]
fn a_nodes_own_account_is_valid_on_its_listener_until_a_credential_is_stored() {
    let load = |name: &str, listener: &str| {
        let line = format!(r#"ScramLoginModule required username="{name}" password="first";"#);
        let settings = settings(&format!(
            "{SCRAM}\nsasl.mechanism.inter.broker.protocol={SHA_256}\nsasl.jaas.config={line}"
        ));
        let options = settings.client_options(settings.security.to_brokers.as_ref().unwrap());
        (SaslServer::load(&settings, listener).unwrap(), Connector::new(&options).unwrap())
    };
    let (inner, node) = load("node", "INNER");
    assert_eq!(log_in(&inner, &node), Ok((Principal::user("node"), None)));
    assert!(log_in(&inner, &user(SHA_256, "node", "second")).is_err());
    assert!(log_in(&inner, &user(SHA_256, "other", "first")).is_err());
    assert!(log_in(&inner, &user("SCRAM-SHA-512", "node", "first")).is_err());
    assert!(log_in(&load("node", "OUTER").0, &node).is_err());
    let (inner, stored) = load("a,b=c", "INNER");
    assert!(log_in(&inner, &stored).is_err());
}

#[test]
fn the_admin_port_checks_plain_and_scram_passwords() {
    let server = server(&format!("{PLAIN}\nsasl.enabled.mechanisms=PLAIN,{SHA_256}"));
    let is_valid = |user, password| server.check_password(user, password, &Metadata).is_some();
    assert!(is_valid("ann", "pw") && is_valid("a,b=c", "pencil"));
    assert!(!is_valid("ann", "pencil") && !is_valid("a,b=c", "pw") && !is_valid("none", ""));
    let without_scram = super::server(PLAIN);
    assert!(without_scram.check_password("a,b=c", "pencil", &Metadata).is_none());
}

#[test]
fn settings_that_cannot_work_stop_the_start() {
    assert_has(&refusal(""), "its default is GSSAPI");
    let name = "listener.name.outer.plain.sasl";
    assert_has(&refusal("sasl.enabled.mechanisms=PLAIN"), &format!("{name}.jaas.config"));
    let with_handler = |class| format!("{PLAIN}\n{name}.server.callback.handler.class={class}");
    assert_has(&refusal(&with_handler("com.example.Ldap")), "cannot run the Java class");
    server(&with_handler(
        "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    ));
}
