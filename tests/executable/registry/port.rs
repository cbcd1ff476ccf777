//! The registry's HTTP port: its limits, TLS, logins, permissions and audit lines.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use millstream::config::SecurityOptions;
use millstream::security::rustls::StreamOwned;
use millstream::security::tls::TlsClient;
use millstream::security::tls::authority::{Authority, Validity};
use millstream_testing::admin::page;
use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::{PATIENCE, eventually};
use serde_json::{Value, json};

const SCHEMA: &str = r#"{"schema":"\"string\""}"#;
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Commands use the first listener, as an anonymous super user.
const USERS: &str = "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER
    listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_ann=\"a:1\";
    listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required;
    listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class=\
        org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
        OAuthBearerUnsecuredValidatorCallbackHandler
    super.users=User:ANONYMOUS
    audit.log.file=audit.log
    connection.failed.authentication.delay.ms=0";

struct HttpClient<S>(BufReader<S>);

impl<S: Read + Write> HttpClient<S> {
    fn send(&mut self, text: &str) -> io::Result<()> {
        self.0.get_mut().write_all(text.as_bytes())
    }

    /// Reads a response and checks its form. Returns 200 or the error code.
    fn code(&mut self) -> io::Result<u64> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.0.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let header = |name| head.lines().find_map(|line| line.strip_prefix::<&str>(name));
        assert_eq!(header("content-type: "), Some("application/vnd.schemaregistry.v1+json"));
        let mut body = vec![0; header("content-length: ").unwrap().parse().unwrap()];
        self.0.read_exact(&mut body)?;
        let status: u64 = head[9..12].parse().unwrap();
        assert_eq!(header("www-authenticate: Basic").is_some(), status == 401);
        if status == 200 {
            return Ok(status);
        }
        let error: Value = serde_json::from_slice(&body).unwrap();
        assert!(error.as_object().unwrap().keys().eq(["error_code", "message"]), "{error}");
        assert!(error["error_code"].to_string().starts_with(&head[9..12]), "{head}{error}");
        Ok(error["error_code"].as_u64().unwrap())
    }

    fn ask(&mut self, line: &str, headers: &str, body: &str) -> u64 {
        self.send(&(head(line, headers, body.len()) + body)).unwrap();
        self.code().unwrap()
    }

    fn get(&mut self, headers: &str) -> u64 {
        self.ask("GET /subjects", headers, "")
    }
}

fn head(line: &str, headers: &str, length: usize) -> String {
    let headers = String::from_iter(headers.lines().flat_map(|it| [it, "\r\n"]));
    format!("{line} HTTP/1.1\r\n{headers}content-length: {length}\r\n\r\n")
}

fn basic(user_and_password: &str) -> String {
    format!("authorization: Basic {}", STANDARD.encode(user_and_password))
}

/// An unsigned token that expires after `seconds`.
fn bearer(seconds: u64) -> String {
    let expires = UNIX_EPOCH.elapsed().unwrap().as_secs() + seconds;
    let parts = [json!({"alg": "none"}), json!({"sub": "olga", "exp": expires})];
    let [header, claims] = parts.map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
    format!("authorization: Bearer {header}.{claims}.")
}

fn launch(folder: &Folder, settings: &str) -> Broker {
    let base = "log.dirs=data\nadmin.listen=\nlisteners=PLAINTEXT://127.0.0.1:0\n\
        schema.registry.listen=127.0.0.1:0";
    folder.write("server.properties", base);
    let mut options = vec!["--config", "server.properties", "--cores", "1"];
    options.extend(settings.lines().flat_map(|line| ["--set", line.trim()]));
    // The port gets an eighth of the descriptors.
    let mut command = serve_command(Some("ulimit -n 512"), &options);
    Broker::launch(command.current_dir(folder.path()), None).unwrap()
}

struct PortNode {
    broker: Broker,
    folder: Folder,
    address: SocketAddr,
}

impl PortNode {
    fn start(settings: &str) -> Self {
        Self::start_in(Folder::temporary(), settings)
    }

    fn start_in(folder: Folder, settings: &str) -> Self {
        let broker = launch(&folder, settings).greeted().unwrap();
        let line = broker.greeting.lines().find(|it| it.starts_with("  schemas ")).unwrap();
        let port: u16 = line.rsplit(':').next().unwrap().parse().unwrap();
        Self { broker, folder, address: ([127, 0, 0, 1], port).into() }
    }

    fn connect(&self) -> HttpClient<TcpStream> {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        HttpClient(BufReader::new(stream))
    }

    /// Opens connections that send `text` and read nothing. The port may close any of them.
    fn crowd(&self, count: usize, text: &str) -> Vec<HttpClient<TcpStream>> {
        let open = |_| {
            let mut client = self.connect();
            drop(client.send(text));
            client
        };
        (0..count).map(open).collect()
    }

    fn await_code(&self, headers: &str, code: u64) {
        eventually(|| self.connect().get(headers), |it| *it == code);
    }

    fn run(&self, line: &str, input: &str) {
        let line = format!("{line} -b {}", self.broker.address);
        let output = finish(millstream(&Vec::from_iter(line.split(' '))), input.as_bytes());
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// Stops the broker, which must not lose the events of its last second.
    fn audit_lines(self) -> Vec<Value> {
        self.broker.stop_cleanly();
        self.folder.read("audit.log").lines().map(|it| it.parse().unwrap()).collect()
    }
}

/// The number of events that have all of these fields.
fn events(lines: &[Value], fields: &Value) -> u64 {
    let fits = |line: &&Value| fields.as_object().unwrap().iter().all(|(key, it)| line[key] == *it);
    lines.iter().filter(fits).map(|line| line["count"].as_u64().unwrap()).sum()
}

#[test]
fn a_busy_port_stops_the_start_before_the_data_directory_exists() {
    let (folder, taken) = (Folder::temporary(), TcpListener::bind("127.0.0.1:0").unwrap());
    let setting = format!("schema.registry.listen={}", taken.local_addr().unwrap());
    let ended = launch(&folder, &setting).greeted().err().unwrap();
    assert!(ended.errors.contains(&setting) && !folder.has("data"), "{ended:?}");
}

#[test]
fn serializers_may_use_service_names_and_web_pages_are_kept_out() {
    let everywhere = "schema.registry.listen=0.0.0.0:0";
    let listed = format!("{everywhere}\nadmin.allowed.hosts=*.cluster.local");
    for (settings, unknown) in [("", 40302), (everywhere, 200), (&listed, 40302)] {
        let node = PortNode::start(settings);
        let mut client = node.connect();
        for (headers, code) in [
            ("host: schema-registry:8081", 200),
            ("host: events.streams.svc.cluster.local:8081", 200),
            ("host: other.example", unknown),
            ("host: other.example\norigin: http://other.example", 40302),
            ("host: other.example\nuser-agent: Mozilla/5.0", 40302),
            ("host: other.example\nsec-fetch-site: same-origin", 40302),
            ("host: other.example\nuser-agent: curl\naccept-language: en", 40302),
            // The `fetch` of Node.js.
            ("host: other.example\naccept-language: *\nsec-fetch-mode: cors", unknown),
            ("host: localhost\nuser-agent: Mozilla/5.0", 200),
            ("host: localhost\norigin: http://other.example", 40303),
            ("host: localhost\norigin: null", 40303),
            ("host: localhost\norigin: http://localhost", 200),
            (&basic("not:needed"), 200),
        ] {
            assert_eq!(client.get(headers), code, "{headers} with {settings}");
        }
    }
}

#[test]
fn a_client_can_read_the_refusal_of_a_large_body() {
    let (node, line) = (PortNode::start(""), "POST /subjects/s/versions");
    let large = " ".repeat(16 << 20);
    let chunked =
        format!("{line} HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1000000\r\n{large}");
    for text in [head(line, "", (4 << 20) + 1), head(line, "", large.len()) + &large, chunked] {
        let mut client = node.connect();
        client.send(&text).unwrap();
        assert_eq!(client.code().unwrap(), 42209);
    }
    // This route ignores its body, so only the port's limit applies.
    assert_eq!(node.connect().ask("GET /subjects", "", &large[..4 << 20]), 200);
}

#[test]
fn connections_that_make_no_progress_keep_nobody_out() {
    let (node, line) = (PortNode::start(""), "POST /subjects/s/versions");
    let mut kept = node.connect();
    assert_eq!(kept.get(""), 200);
    for text in ["", "GET /subj", &head(line, "", 4 << 20)] {
        let mut crowd = node.crowd(90, text);
        assert_eq!((node.connect().get(""), kept.get("")), (200, 200), "{text}");
        assert_ne!(crowd[0].code().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
    // The incomplete bodies fill their pool, and the responses are never read.
    let _senders = node.crowd(20, &(head(line, "", 4 << 20) + &" ".repeat(3 << 20)));
    let schema = json!({"type": "fixed", "name": "f", "size": 1, "doc": "x".repeat(50_000)});
    assert_eq!(kept.ask(line, "", &json!({"schema": schema.to_string()}).to_string()), 200);
    let _readers = node.crowd(70, &head("GET /schemas/ids/1", "", 0).repeat(100));
    assert_eq!(node.connect().ask("GET /schemas/ids/1", "", ""), 200);
}

#[test]
fn the_worker_inherits_no_descriptor_of_the_broker() {
    let node = PortNode::start(USERS);
    node.await_code(&basic("ann:a:1"), 200);
    node.run("produce t", "record");
    assert_eq!(node.connect().ask("POST /subjects/s/versions", &basic("ann:a:1"), SCHEMA), 200);
    let parent = format!("\nPPid:\t{}\n", node.broker.pid());
    let mut processes = fs::read_dir("/proc").unwrap().flatten().map(|it| it.path());
    let worker = processes
        .find(|it| fs::read_to_string(it.join("status")).is_ok_and(|it| it.contains(&parent)));
    // Descriptors that the test runner has passed down are not the broker's.
    let open = fs::read_dir(worker.unwrap().join("fd")).unwrap().flatten();
    let link = |path| fs::read_link(path).ok();
    let (standard, others): (Vec<_>, Vec<_>) =
        open.partition(|it| matches!(it.file_name().to_str(), Some("0" | "1" | "2")));
    for entry in others {
        let inherited = std::path::Path::new("/proc/self/fd").join(entry.file_name());
        let mut harmless = standard.iter().map(fs::DirEntry::path).chain([inherited]).map(link);
        assert!(harmless.any(|it| it == link(entry.path())), "{:?}", link(entry.path()));
    }
}

#[test]
fn cached_logins_end_with_their_passwords_and_tokens() {
    let node = PortNode::start(&format!(
        "{USERS}\nadmin.login.enable=true\nadmin.login.token=top\nschema.registry.listen=:0"
    ));
    assert!(node.broker.last_words().contains("schema.registry.listen: passwords and tokens"));
    node.await_code(&basic("ann:a:1"), 200);
    let mut client = node.connect();
    for headers in ["", "authorization: Bearer top", "authorization: Basic !", &basic("ann:a")] {
        assert_eq!((client.get(&basic("ann:a:1")), client.get(headers)), (200, 40101), "{headers}");
    }
    let accepted = || Some(bearer(2)).filter(|token| client.get(token) == 200);
    let token = eventually(accepted, Option::is_some).unwrap();
    let expired_at = UNIX_EPOCH.elapsed().unwrap().as_secs() + 2;
    node.run("users create sam --new-password-stdin", "first");
    node.await_code(&basic("sam:first"), 200);
    node.run("users update sam --new-password-stdin", "second");
    node.await_code(&basic("sam:second"), 200);
    assert_eq!(client.get(&basic("sam:first")), 40101);

    let flood = node.crowd(80, &head("GET /subjects", &basic("sam:guess"), 0).repeat(2));
    for headers in [basic("sam:second"), bearer(600)] {
        assert_eq!(node.connect().get(&headers), 200);
    }
    drop(flood);
    let entry = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let users = "PlainLoginModule\trequired\tuser_ann=\"b\";";
    node.run(&format!("configs set --broker 1 {entry}={users}"), "");
    node.await_code(&basic("ann:b"), 200);
    assert_eq!(node.connect().get(&basic("ann:a:1")), 40101);
    eventually(|| UNIX_EPOCH.elapsed().unwrap().as_secs(), |now| *now >= expired_at);
    assert_eq!(node.connect().get(&token), 40101);

    let lines = node.audit_lines();
    for (principal, outcome) in [("User:olga", "succeeded"), ("User:sam", "failed")] {
        let login = json!({"listener": "registry", "principal": principal, "outcome": outcome});
        assert!(events(&lines, &login) > 0, "{lines:?}");
    }
    assert!(!format!("{lines:?}").contains("guess"));
}

#[test]
fn with_a_key_set_only_valid_signed_tokens_log_in() {
    let (folder, text) = (Folder::temporary(), include_str!("../security/mechanisms/tokens.json"));
    folder.write("keys", text);
    let settings = format!(
        "{USERS}\nsasl.oauthbearer.jwks.endpoint.url=file://{}/keys\n\
         sasl.oauthbearer.expected.audience=kafka\nsasl.oauthbearer.expected.issuer=idp",
        folder.path().display()
    );
    let (node, tokens) = (PortNode::start_in(folder, &settings), text.parse::<Value>().unwrap());
    let header = |token: &Value| format!("authorization: Bearer {}", token.as_str().unwrap());
    node.await_code(&header(&tokens["valid"]["RS256"]), 200);
    for refused in tokens["invalid"].as_object().unwrap().values().map(header).chain([bearer(600)])
    {
        assert_eq!(node.connect().get(&refused), 40101, "{refused}");
    }
}

#[test]
fn each_change_needs_its_permission_and_is_audited() {
    let (node, ann) = (PortNode::start(&format!("{USERS}\n{AUTHORIZER}")), basic("ann:a:1"));
    node.await_code(&ann, 200);
    let (mut client, level) = (node.connect(), r#"{"compatibility":"NONE"}"#);
    let (register, mode) = ("POST /subjects/t-value/versions", r#"{"mode":"READWRITE"}"#);
    let import = ("PUT /mode/t-key", r#"{"mode":"IMPORT"}"#);
    let deletions = ["DELETE /subjects/t-value/versions/1", "DELETE /subjects/t-key"];
    let steps = [
        ("write --topic t", [(register, SCHEMA), ("POST /subjects/t-key/versions", SCHEMA)]),
        ("alter-configs --topic t", [("PUT /config/t-value", level), ("PUT /mode/t-value", mode)]),
        ("delete --topic t", deletions.map(|line| (line, ""))),
        ("alter-configs --cluster", [("PUT /config", level), import]),
    ];
    for (acl, requests) in steps {
        for (line, body) in requests {
            assert_eq!(client.ask(line, &ann, body), 40301, "{line}");
        }
        node.run(&format!("acls create --principal ann --operation {acl}"), "");
        for (line, body) in requests {
            let code = eventually(|| client.ask(line, &ann, body), |it| *it != 40301);
            assert_eq!(code, 200, "{line}");
        }
    }
    assert_eq!(client.ask("POST /subjects/other-value/versions", &ann, SCHEMA), 40301);
    assert_eq!(client.ask("GET /schemas/ids/1", &bearer(600), ""), 200);
    let lines = node.audit_lines();
    let denial = json!({"outcome": "denied", "operation": "WRITE", "resource_name": "other"});
    assert_eq!(events(&lines, &denial), 1, "{lines:?}");
    let change = json!({"event": "change", "principal": "User:ann", "host": "127.0.0.1"});
    assert_eq!(events(&lines, &change), 8, "{lines:?}");
    let first = lines.iter().find(|it| it["api"] == "RegisterSchema").unwrap();
    assert!(first["description"].as_str().unwrap().starts_with("subject t-value"), "{first}");
}

#[test]
fn tls_and_client_certificates_work_without_an_admin_port() {
    let (folder, day) = (Folder::temporary(), || Validity::days(1));
    let authority = Authority::create("authority", day()).unwrap();
    folder.write("ca.pem", authority.certificate());
    for name in ["node", "root", "app"] {
        folder.write(name, &authority.issue(name, &["localhost"], day()).unwrap().key_store());
    }
    let settings = format!(
        "{AUTHORIZER}\nsuper.users=User:CN=root\nadmin.ssl.enable=true\nssl.client.auth=required\n\
         ssl.keystore.location=node\nssl.truststore.location=ca.pem"
    );
    let node = PortNode::start_in(folder, &settings);
    assert!(node.broker.greeting.contains(&format!("at https://{}", node.address)));
    assert_eq!(node.connect().get(""), 40001);
    for (store, code) in [(None, 40101), (Some("app"), 40301), (Some("root"), 200)] {
        let mut options = SecurityOptions::default();
        options.set("ssl.truststore.certificates", authority.certificate());
        if let Some(store) = store {
            options.set("ssl.keystore.location", node.folder.path().join(store).to_str().unwrap());
        }
        let register = || {
            let tls = TlsClient::load(&options).unwrap().connect("localhost").unwrap();
            let stream = StreamOwned::new(tls, node.connect().0.into_inner());
            HttpClient(BufReader::new(stream)).ask("POST /subjects/s/versions", "", SCHEMA)
        };
        assert_eq!(eventually(register, |it| *it != 50301), code, "{store:?}");
    }
    node.broker.kill().unwrap();
    let settings = "listeners=SSL://127.0.0.1:0\nssl.client.auth=required\n\
                    ssl.keystore.location=node\nssl.truststore.location=ca.pem";
    let without_acls = PortNode::start_in(node.folder, settings);
    assert_eq!(without_acls.connect().get(""), 40001);
    let mut options = SecurityOptions::default();
    options.set("ssl.truststore.certificates", authority.certificate());
    let tls = TlsClient::load(&options).unwrap().connect("localhost").unwrap();
    let stream = StreamOwned::new(tls, without_acls.connect().0.into_inner());
    assert_eq!(HttpClient(BufReader::new(stream)).get(""), 40101);
}

#[test]
fn a_controller_admits_nobody_until_it_has_the_users() {
    let [address, first, second] = [(); 3].map(|()| free_address());
    let shared = format!(
        "controller.quorum.voters=1@{first},2@{second}\ncontroller.listener.names=CONTROLLER\n\
         super.users=User:ANONYMOUS\n{AUTHORIZER}"
    );
    let own = format!(
        "{shared}\nnode.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://{first}\n\
         schema.registry.listen={address}"
    );
    let folder = Folder::temporary();
    let controller = PortNode { broker: launch(&folder, &own), folder, address };
    eventually(|| TcpStream::connect(address), Result::is_ok).unwrap();
    let get = |headers: &str| controller.connect().ask("GET /schemas/types", headers, "");
    assert_eq!((get(""), get(&basic("sam:right"))), (40101, 50301));
    let broker = PortNode::start(&format!(
        "{shared}\nnode.id=2\nprocess.roles=broker,controller\n\
         listeners=PLAINTEXT://{},CONTROLLER://{second}",
        free_address()
    ));
    broker.run("users create sam --new-password-stdin", "right");
    eventually(|| get(&basic("sam:right")), |it| *it == 200);
    assert_eq!((get(""), get(&basic("sam:wrong"))), (40101, 40101));
}

#[test]
fn a_controller_asks_for_a_login_if_its_brokers_do() {
    let [quorum, admin] = [(); 2].map(|()| free_address());
    let shared =
        format!("controller.quorum.voters=1@{quorum}\ncontroller.listener.names=CONTROLLER");
    let own = format!(
        "{shared}\nnode.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://{quorum}\n\
         admin.listen={admin}"
    );
    let controller = PortNode::start(&own);
    assert_eq!((controller.connect().get(""), page(admin, "/metrics").0), (50301, 200));
    let broker = PortNode::start(&format!(
        "{shared}\nnode.id=2\nprocess.roles=broker\n{USERS}\n\
         listeners=PLAINTEXT://{},SASL_PLAINTEXT://{}",
        free_address(),
        free_address()
    ));
    broker.run("users create sam --new-password-stdin", "right");
    controller.await_code(&basic("sam:right"), 200);
    assert_eq!((controller.connect().get(""), page(admin, "/metrics").0), (40101, 401));
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.write_all(head("GET /metrics", &basic("sam:right"), 0).as_bytes()).unwrap();
    assert!(io::read_to_string(stream).unwrap().starts_with("HTTP/1.1 200"));

    controller.broker.stop().unwrap();
    let _restarted = launch(&controller.folder, &own);
    eventually(|| TcpStream::connect(admin), Result::is_ok).unwrap();
    let readiness = || {
        assert_eq!(page(admin, "/metrics").0, 401, "during the start");
        page(admin, "/ready").0
    };
    eventually(readiness, |status| *status == 200);
}

/// Without a leader, a registration is first decided on the node's last state, and then again.
#[test]
fn a_registration_that_is_denied_without_a_leader_stays_denied() {
    let [quorum, listener] = [(); 2].map(|()| free_address());
    let shared = format!(
        "controller.quorum.voters=1@{quorum}\ncontroller.listener.names=CONTROLLER\n\
         super.users=User:ANONYMOUS;User:root\n{AUTHORIZER}"
    );
    let controller = PortNode::start(&format!(
        "{shared}\nnode.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://{quorum}"
    ));
    let own =
        format!("{shared}\nnode.id=2\nprocess.roles=broker\nlisteners=PLAINTEXT://{listener}");
    let leader = PortNode::start(&own);
    let [root, sam] = ["root", "sam"].map(|user| {
        leader.run(&format!("users create {user} --new-password-stdin"), "right");
        let login = basic(&format!("{user}:right"));
        controller.await_code(&login, 200);
        login
    });
    let register = |subject: &str, login: &str| {
        controller.connect().ask(&format!("POST /subjects/{subject}/versions"), login, SCHEMA)
    };
    eventually(|| register("first", &root), |code| *code == 200);
    leader.broker.stop().unwrap();

    assert_eq!(register("secret", &sam), 50004);

    let mut waiting = controller.connect();
    waiting.send(&(head("POST /subjects/secret/versions", &sam, SCHEMA.len()) + SCHEMA)).unwrap();
    // The request is decided on the last state after 250 ms, and then waits for the leader.
    std::thread::sleep(Duration::from_millis(600));
    let _returned = launch(&leader.folder, &own);
    let code = waiting.code().unwrap();
    assert!(matches!(code, 40301 | 50004), "{code}");
    let code = eventually(|| register("secret", &sam), |code| *code < 50000);
    assert_eq!(code, 40301);
    assert_eq!(controller.connect().ask("GET /subjects/secret/versions", &root, ""), 40401);
}

#[test]
fn a_connection_ends_with_its_certificate() {
    let folder = Folder::temporary();
    let authority = Authority::create("authority", Validity::days(1)).unwrap();
    let issue = |name, validity| authority.issue(name, &["localhost"], validity).unwrap();
    folder.write("ca.pem", authority.certificate());
    folder.write("node", &issue("node", Validity::days(1)).key_store());
    let settings = "listeners=SSL://127.0.0.1:0\nssl.client.auth=required\n\
                    ssl.keystore.location=node\nssl.truststore.location=ca.pem";
    let node = PortNode::start_in(folder, settings);
    let connect = |validity| {
        let (own, mut options) = (issue("app", validity), SecurityOptions::default());
        options.set("ssl.truststore.certificates", authority.certificate());
        options.set("ssl.keystore.key", &own.key);
        options.set("ssl.keystore.certificate.chain", &own.certificate);
        let tls = TlsClient::load(&options).unwrap().connect("localhost").unwrap();
        HttpClient(BufReader::new(StreamOwned::new(tls, node.connect().0.into_inner())))
    };
    eventually(|| connect(Validity::days(1)).get(""), |code| *code == 200);
    let until = SystemTime::now() + Duration::from_secs(4);
    let mut brief = connect(Validity { until, ..Validity::days(1) });
    assert_eq!(brief.get(""), 200);
    let mut ask = || brief.send(&head("GET /subjects", "", 0)).and_then(|()| brief.code());
    eventually(|| ask().is_ok(), |is_open| !is_open);
}
