//! The SASL mechanisms, with both sides in this process. tests/clients/security.py has real clients
//! and a real KDC.

mod connector;
mod jaas;
mod kerberos;
mod oauth;
mod passwords;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream::config::{BrokerSettings, Machine, Properties, SecurityOptions, Sources};
use millstream::security::connector::Connector;
use millstream::security::sasl::{Credentials, SaslServer, ScramCredential};
use millstream::types::{LoginStep, Principal, Timestamp};

const YEAR_2100: Timestamp = Timestamp::new(4_102_444_800_000);

/// The listeners `OUTER` and `INNER` have SASL, and brokers connect to `INNER`.
fn settings(lines: &str) -> BrokerSettings {
    let text = format!(
        "listeners=OUTER://127.0.0.1:9092,INNER://127.0.0.1:9094
        listener.security.protocol.map=OUTER:SASL_PLAINTEXT,INNER:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
        inter.broker.listener.name=INNER
        {lines}"
    );
    let file = Properties::parse("server.properties", &text).unwrap();
    let machine = Machine { memory_bytes: 8 << 30, cores: 2 };
    let sources = Sources { file: Some(&file), overrides: &[], machine, strict: false };
    BrokerSettings::resolve(&sources).unwrap().settings
}

fn server(lines: &str) -> SaslServer {
    SaslServer::load(&settings(lines), "OUTER").unwrap()
}

fn refusal(lines: &str) -> String {
    SaslServer::load(&settings(lines), "OUTER").unwrap_err().0
}

fn options(mechanism: &str, properties: &[(&str, &str)]) -> SecurityOptions {
    let mut options = SecurityOptions::default();
    options.set("security.protocol", "SASL_PLAINTEXT");
    options.set("sasl.mechanism", mechanism);
    for (name, value) in properties {
        options.set(name, value);
    }
    options
}

fn client(mechanism: &str, properties: &[(&str, &str)]) -> Connector {
    Connector::new(&options(mechanism, properties)).unwrap()
}

fn user(mechanism: &str, name: &str, password: &str) -> Connector {
    client(mechanism, &[("sasl.username", name), ("sasl.password", password)])
}

/// The user `a,b=c` has the password `pencil` for SCRAM-SHA-256. Python computed its keys.
struct Metadata;

impl Credentials for Metadata {
    fn scram(&self, mechanism: i8, user: &str) -> Option<ScramCredential> {
        (mechanism == 1 && user == "a,b=c").then(|| ScramCredential {
            salt: b"salt".to_vec(),
            stored_key: STANDARD.decode("u+iLs9qG4xpz8n4iBFJlze/fVOjP2jhqQIXx/NAiFSQ=").unwrap(),
            server_key: STANDARD.decode("elQh4wT48epeZpwXBxlihIdim+BEkjp3sUAFd/ICyyI=").unwrap(),
            iterations: 4096,
        })
    }

    fn token(&self, id: &str) -> Option<(Principal, Timestamp)> {
        let ends = [("live", YEAR_2100), ("old", Timestamp::new(1))];
        ends.into_iter().find(|it| it.0 == id).map(|(_, end)| (Principal::user("owner"), end))
    }

    fn cluster_id(&self) -> Option<String> {
        Some("cluster".to_owned())
    }
}

/// The principal and the credential's end, or the message and the cause.
type Outcome = Result<(Principal, Option<Timestamp>), (String, String)>;

fn log_in(server: &SaslServer, client: &Connector) -> Outcome {
    let mut login = client.begin_login("localhost").unwrap().unwrap();
    let mut exchange = server.begin(login.mechanism()).unwrap();
    let mut challenge = Vec::new();
    loop {
        match exchange.step(&login.step(&challenge).unwrap().unwrap(), &Metadata) {
            LoginStep::Challenge(token) => challenge = token.0,
            LoginStep::Rejected { message, cause, .. } => return Err((message, cause)),
            LoginStep::Accepted { principal, reply, expires } => {
                assert_eq!(login.step(&reply.0), Ok(None));
                return Ok((principal, expires));
            }
        }
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
