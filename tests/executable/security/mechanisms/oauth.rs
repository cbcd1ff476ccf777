//! OAUTHBEARER, with the keys and tokens that tokens.js has made.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millstream::acl::AclPolicy;
use millstream::security::sasl::oauth::jwt::Jwt;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::*;
use crate::mirror::{await_text, create_mirror};

const ENABLED: &str = "sasl.enabled.mechanisms=OAUTHBEARER";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

fn fixture() -> Value {
    serde_json::from_str(include_str!("tokens.json")).unwrap()
}

fn with_keys(url: &str, lines: &str) -> SaslServer {
    server(&format!(
        "{ENABLED}\nsasl.oauthbearer.jwks.endpoint.url={url}
        sasl.oauthbearer.expected.audience=other,kafka\nsasl.oauthbearer.expected.issuer=idp\n{lines}"
    ))
}

fn bearer(token: &Value) -> Connector {
    client("OAUTHBEARER", &[("sasl.oauthbearer.token", token.as_str().unwrap())])
}

/// An HTTP server that gives every request the same response; 503 if that is null.
struct Provider {
    url: String,
    response: Arc<Mutex<Value>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Provider {
    fn start(response: Value) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/path", listener.local_addr().unwrap());
        let provider = Self { url, response: Arc::new(response.into()), requests: Arc::default() };
        let (response, requests) = (provider.response.clone(), provider.requests.clone());
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut stream, mut request) = (BufReader::new(stream.unwrap()), String::new());
                while stream.read_line(&mut request).unwrap() > 2 {}
                let length = request.lines().find_map(|it| it.strip_prefix("content-length: "));
                let length = length.map_or(0, |it| it.parse().unwrap());
                stream.by_ref().take(length).read_to_string(&mut request).unwrap();
                let body = response.lock().unwrap().clone();
                requests.lock().unwrap().push(request);
                let status = if body.is_null() { 503 } else { 200 };
                let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n");
                let _ = stream.get_mut().write_all(format!("{head}{body}").as_bytes());
            }
        });
        provider
    }

    fn answer(&self, response: Value) {
        *self.response.lock().unwrap() = response;
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

#[test]
fn each_algorithm_is_verified_and_each_fault_has_its_cause() {
    let (folder, fixture) = (Folder::temporary(), fixture());
    folder.write("keys", &fixture.to_string());
    let url = format!("file://{}/keys", folder.path().display());
    let server = with_keys(&url, "");
    let other_claims = fixture["invalid"]["not valid yet"].as_str().unwrap().split('.').nth(1);
    for (name, token) in fixture["valid"].as_object().unwrap() {
        let expected = Ok((Principal::user("olga"), Some(YEAR_2100)));
        assert_eq!(log_in(&server, &bearer(token)), expected, "{name}");
        let mut parts: Vec<_> = token.as_str().unwrap().split('.').collect();
        parts[1] = other_claims.unwrap();
        let forged = log_in(&server, &bearer(&parts.join(".").into()));
        assert_has(&forged.unwrap_err().1, "does not fit");
    }
    for (expected, token) in fixture["invalid"].as_object().unwrap() {
        let (message, cause) = log_in(&server, &bearer(token)).unwrap_err();
        assert_eq!(message, r#"{"status":"invalid_token"}"#);
        assert_has(&cause, expected);
    }
    let token = bearer(&fixture["valid"]["RS256"]);
    let by_name = with_keys(&url, "sasl.oauthbearer.sub.claim.name=name");
    assert_eq!(log_in(&by_name, &token).unwrap().0, Principal::user("Olga"));
    assert!(log_in(&with_keys(&url, "sasl.oauthbearer.expected.audience="), &token).is_err());
    let lenient = with_keys(&url, "sasl.oauthbearer.clock.skew.seconds=2000000000");
    assert!(log_in(&lenient, &bearer(&fixture["invalid"]["the token expired"])).is_ok());
}

#[test]
fn a_new_key_is_fetched_early_but_unknown_keys_do_not_flood_the_provider() {
    let fixture = fixture();
    let provider = Provider::start(json!({"keys": [fixture["keys"][0]]}));
    let start = Instant::now();
    let server = with_keys(&provider.url, "");
    let rotated = bearer(&fixture["valid"]["ES256"]);
    for _ in 0..50 {
        assert!(log_in(&server, &rotated).is_err());
    }
    assert!(provider.requests().len() as u64 <= 2 + start.elapsed().as_secs());
    provider.answer(json!({"keys": [fixture["keys"][1]]}));
    eventually(|| log_in(&server, &rotated), Result::is_ok).unwrap();
    assert!(log_in(&server, &bearer(&fixture["valid"]["RS256"])).is_err());
}

#[test]
fn a_provider_that_is_down_neither_stops_the_start_nor_drops_keys() {
    let (provider, token) = (Provider::start(Value::Null), bearer(&fixture()["valid"]["RS256"]));
    let server = with_keys(&provider.url, "sasl.oauthbearer.jwks.endpoint.refresh.ms=20");
    eventually(|| log_in(&server, &token).unwrap_err().1, |it| it.contains("HTTP 503"));
    provider.answer(fixture());
    eventually(|| log_in(&server, &token), Result::is_ok).unwrap();
    provider.answer(Value::Null);
    let before = provider.requests().len();
    eventually(|| provider.requests(), |it| it.len() >= before + 3);
    assert!(log_in(&server, &token).is_ok());
}

#[test]
fn unsigned_tokens_need_the_settings_of_kafkas_unsecured_validator() {
    let module = "OAuthBearerLoginModule required";
    let prefix = "listener.name.outer.oauthbearer.sasl";
    let lines =
        format!("{ENABLED}\n{prefix}.jaas.config={module} unsecuredValidatorRequiredScope=b;");
    let server = server(&lines);
    assert_has(&server.warnings[0], "UNSIGNED");
    let with_scopes = |scopes| {
        let claims =
            format!("unsecuredLoginStringClaim_sub=dev unsecuredLoginListClaim_scope={scopes}");
        client("OAUTHBEARER", &[("sasl.jaas.config", &format!("{module} {claims};"))])
    };
    assert_eq!(log_in(&server, &with_scopes("'|a|b'")).unwrap().0, Principal::user("dev"));
    assert_has(&log_in(&server, &with_scopes("'|a'")).unwrap_err().0, "insufficient_scope");
    assert!(log_in(&server, &bearer(&fixture()["valid"]["RS256"])).is_err());

    let handler =
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
    let without_keys = format!("{lines}\n{prefix}.server.callback.handler.class={handler}");
    assert_has(&refusal(&without_keys), "jwks.endpoint.url");
    assert_has(&refusal(ENABLED), "jwks.endpoint.url");
}

#[test]
fn other_machines_send_unsigned_tokens_only_to_a_validator_that_is_named() {
    let prefix = "listener.name.outer.oauthbearer.sasl";
    let jaas = format!("{ENABLED}\n{prefix}.jaas.config=OAuthBearerLoginModule required;");
    for open in [
        "listeners=OUTER://:9092,INNER://127.0.0.1:9094",
        "admin.listen=0.0.0.0:9644",
        "schema.registry.listen=0.0.0.0:8081",
    ] {
        let refused = refusal(&format!("{jaas}\n{open}"));
        assert_has(&refused, "jwks.endpoint.url");
        let (_, cure) = refused.rsplit_once(" set ").unwrap();
        assert_has(&server(&format!("{jaas}\n{open}\n{cure}")).warnings[0], "UNSIGNED");
    }
}

#[test]
fn spaces_are_part_of_a_users_name() {
    let jaas = "listener.name.outer.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required;";
    let server = server(&format!("{ENABLED}\n{jaas}"));
    for name in ["admin", "admin ", "\tadmin", "admin\u{a0}", "\u{2003}admin", "admin\u{3000}"] {
        let parts = [json!({"alg": "none"}), json!({"sub": name, "exp": 4_102_444_800_u64})];
        let token = parts.map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".") + ".";
        assert_eq!(log_in(&server, &bearer(&token.into())).unwrap().0, Principal::user(name));
    }
    let super_users = AclPolicy::parse_super_users("User:admin\u{a0}; User:node ");
    assert_eq!(Vec::from_iter(super_users), ["User:admin\u{a0}", "User:node"]);
}

#[test]
fn a_client_caches_its_token_until_near_its_end() {
    let provider = Provider::start(json!({"access_token": "first", "expires_in": 1}));
    let line = r#"OAuthBearerLoginModule required clientId=id clientSecret=pw scope="a b&" extension_pool=p1;"#;
    let client = client("OAUTHBEARER", &[(TOKEN_URL, &provider.url), ("sasl.jaas.config", line)]);
    let message = client.begin_login("localhost").unwrap().unwrap().step(&[]).unwrap().unwrap();
    assert_eq!(message, b"n,,\x01auth=Bearer first\x01pool=p1\x01\x01");
    assert_has(&provider.requests()[0], "Basic aWQ6cHc=");
    assert_has(&provider.requests()[0], "grant_type=client_credentials&scope=a+b%26");
    provider.answer(json!({"access_token": "second", "expires_in": 3600}));
    eventually(|| client.token(), |it| *it == Ok(Some("second".to_owned()))).unwrap();
    provider.answer(Value::Null);
    assert_eq!(client.token(), Ok(Some("second".to_owned())));
    assert_eq!(provider.requests().len(), 2);
}

#[test]
fn the_jwt_bearer_grant_sends_a_signed_assertion() {
    let (folder, provider) = (Folder::temporary(), Provider::start(json!({"id_token": "t"})));
    folder.write("key", fixture()["privateKey"].as_str().unwrap());
    folder.write("template", r#"{"header": {"kid": "k1"}, "payload": {"sub": "service"}}"#);
    let path = |name| folder.path().join(name).display().to_string();
    let retriever = "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever";
    let properties = [
        (TOKEN_URL, provider.url.as_str()),
        ("sasl.oauthbearer.jwt.retriever.class", retriever),
        ("sasl.oauthbearer.assertion.algorithm", "ES256"),
        ("sasl.oauthbearer.assertion.claim.iss", "me"),
        ("sasl.oauthbearer.assertion.private.key.file", &path("key")),
        ("sasl.oauthbearer.assertion.template.file", &path("template")),
    ];
    assert_eq!(client("OAUTHBEARER", &properties).token(), Ok(Some("t".to_owned())));
    let request = provider.requests().remove(0);
    let assertion = request.split_once("grant-type%3Ajwt-bearer&assertion=").unwrap().1;
    let Jwt { header, claims, .. } = Jwt::parse(assertion).unwrap();
    assert_eq!(header, json!({"alg": "ES256", "kid": "k1", "typ": "JWT"}));
    assert_eq!([&claims["iss"], &claims["sub"]], ["me", "service"]);
    assert_eq!(claims["exp"].as_i64().unwrap() - claims["nbf"].as_i64().unwrap(), 360);
}

#[test]
fn a_mirror_waits_for_its_provider_and_logs_in_with_a_new_token() {
    let (keys, folder) = (Provider::start(fixture()), Folder::temporary());
    let token = json!({"access_token": fixture()["valid"]["RS256"], "expires_in": 3600});
    let provider = Provider::start(token.clone());
    let source = Node::start_with(&[
        "--set=listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        &format!("--set={ENABLED}"),
        &format!("--set=sasl.oauthbearer.jwks.endpoint.url={}", keys.url),
        "--set=sasl.oauthbearer.expected.audience=kafka",
    ]);
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{TOKEN_URL}={}\n\
         sasl.jaas.config=OAuthBearerLoginModule required clientId=id clientSecret=hunter2;\n",
        provider.url
    );
    folder.write("login", &properties);
    let login = format!("--command-config={}/login", folder.path().display());
    source.produce(&["t", &login], b"1\n");
    let mut target = Node::start();
    create_mirror(&source, &target, &properties);
    await_text(&target, "consume t", "1\n");

    target.kill();
    source.produce(&["t", &login], b"2\n");
    provider.answer(Value::Null);
    target.restart();
    let status = await_text(&target, "mirror status m", "the SASL login failed");
    provider.answer(token);
    await_text(&target, "consume t", "1\n2\n");
    let log = target.last_words();
    assert_has(&log, "HTTP 503");
    assert!(!status.contains("hunter2") && !log.contains("hunter2"));
}
