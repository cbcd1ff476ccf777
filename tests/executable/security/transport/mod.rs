//! TLS connections and the login at the gate.

mod alterations;
mod logins;
mod streams;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use millstream::security::tls::authority::{Authority, Validity};
use millstream_testing::admin::samples;
use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;

const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_alice=\"alice-secret\" user_bob=\"bob-secret\";";

/// A broker with a mutual TLS listener and a SASL listener, at which alice is a super user.
struct Secured {
    broker: Broker,
    command: Command,
    folder: Folder,
    authority: Authority,
    tls: SocketAddr,
    sasl: SocketAddr,
}

impl Secured {
    fn start(cores: &str, more: &[&str]) -> Self {
        let (folder, tls, sasl) = (Folder::temporary(), free_address(), free_address());
        let authority = Authority::create("test", Validity::days(9)).unwrap();
        let own = authority.issue("broker", &["127.0.0.1"], Validity::days(9)).unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        std::fs::write(path("own.pem"), own.key_store()).unwrap();
        std::fs::write(path("ca.pem"), authority.certificate()).unwrap();
        let settings = [
            format!("listeners=SSL://{tls},SASL_PLAINTEXT://{sasl}"),
            format!("log.dirs={}", path("data")),
            format!("audit.log.file={}", path("audit.log")),
            format!("ssl.keystore.location={}", path("own.pem")),
            format!("ssl.truststore.location={}", path("ca.pem")),
            format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={USERS}"),
        ];
        let fixed = [
            "admin.listen=127.0.0.1:0",
            "admin.login.enable=false",
            "ssl.client.auth=required",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:alice;User:CN=alice",
        ];
        let all = settings.iter().map(String::as_str).chain(fixed).chain(more.iter().copied());
        let options: Vec<&str> =
            all.flat_map(|it| ["--set", it]).chain(["--cores", cores]).collect();
        let mut command = serve_command(None, &options);
        let mut broker = Broker::launch(&mut command, None).unwrap();
        broker.wait_until_serving().unwrap();
        Self { broker, command, folder, authority, tls, sasl }
    }

    fn restart(&mut self) {
        self.broker.signal(Signal::TERM);
        self.broker.wait().unwrap();
        self.broker = Broker::launch(&mut self.command, None).unwrap();
        self.broker.wait_until_serving().unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn metric(&self, name: &str) -> f64 {
        samples(&self.broker.metrics().unwrap())[name]
    }

    #[track_caller]
    fn await_metric(&self, name: &str, is_reached: impl Fn(f64) -> bool) {
        eventually(|| self.metric(name), |value| is_reached(*value));
    }
}
