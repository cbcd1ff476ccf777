//! `millstream secure` and `cluster dev --secure`.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use millstream_testing::broker::Broker;
use millstream_testing::command::{binary, failure, finish, millstream, signal};
use millstream_testing::folder::{Folder, content};
use millstream_testing::ports::free_ports;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{fixture, has};

/// A command that runs in `folder` and keeps its profiles there.
fn command(folder: &Folder, line: &str) -> Command {
    let mut command = millstream(&line.split_whitespace().collect::<Vec<_>>());
    command.current_dir(folder.path()).env("XDG_CONFIG_HOME", folder.path());
    command
}

#[track_caller]
fn run(folder: &Folder, line: &str) -> String {
    let output = finish(command(folder, line), b"a record\n");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn serve(folder: &Folder, node: u16) -> Broker {
    let line = format!("serve --strict --config millstream-secure/node-{node}/server.properties");
    Broker::launch(&mut command(folder, &line), None).unwrap().greeted().unwrap()
}

#[test]
fn init_gives_a_secured_cluster_that_can_grow() {
    let (folder, port) = (Folder::temporary(), free_ports(4));
    let printed = run(&folder, &format!("secure init localhost:{port} --set cores=1"));
    has(&printed, "export MILLSTREAM_PROFILE=admin");
    folder.write("password", "of-alice\n");
    let first = serve(&folder, 1);
    run(&folder, &format!("secure add-node 127.0.0.1:{}", free_ports(4)));
    let second = serve(&folder, 2);
    run(&folder, "topics create orders --replication-factor 2 --profile admin");
    run(&folder, "users create alice --new-password-file password --profile admin");
    let alice = "--command-config millstream-secure/client.properties --user alice --password-file password";
    has(&failure(command(&folder, &format!("produce orders {alice}"))).to_lowercase(), "authoriz");
    run(&folder, "acls create --principal alice --producer --topic orders --profile admin");
    run(&folder, &format!("produce orders {alice}"));
    run(&folder, "slowlog --profile admin");

    run(&folder, "secure issue monitor");
    let monitor = "--command-config millstream-secure/clients/monitor.properties";
    let status = format!("slowlog --admin https://localhost:{} {monitor}", port + 3);
    has(&failure(command(&folder, &status)), "DESCRIBE on the cluster");
    run(&folder, "acls create --principal monitor --operation describe --cluster --profile admin");
    run(&folder, "secure renew --client monitor");
    run(&folder, &status);

    let self_test =
        |who| command(&folder, &format!("cluster self-test --duration 10ms --size 1MiB {who}"));
    has(&failure(self_test(monitor)), "needs ALTER on the cluster");
    eventually(
        || String::from_utf8(finish(self_test("--profile admin"), b"").stdout).unwrap(),
        |it| it.contains("ROUND TRIP") && it.contains("with replication factor 2"),
    );

    let old = folder.read("millstream-secure/node-2/node.pem");
    run(&folder, "secure renew --days 3");
    assert_ne!(folder.read("millstream-secure/node-2/node.pem"), old);
    has(&run(&folder, "topics list --profile admin"), "orders");
    let doctor = || finish(command(&folder, "cluster doctor --profile admin"), b"").stdout;
    eventually(
        || String::from_utf8(doctor()).unwrap(),
        |it| it.contains("problem: a certificate expires") && it.contains("listener CONTROLLER"),
    );
    let logs = second.stop_cleanly() + &first.stop_cleanly();
    let password = folder.read("millstream-secure/admin.password");
    assert!(!logs.contains(password.trim()) && !printed.contains(password.trim()));
    has(&folder.read("millstream-secure/node-1/audit-1.log"), "User:alice");
}

#[test]
fn init_for_the_service_gives_all_hosts_the_same_paths() {
    let folder = Folder::temporary();
    let advice = run(&folder, "secure init a.example b.example --service");
    has(&advice, "install -g millstream -m 640 node-2/* /etc/millstream\n  systemctl enable");
    run(&folder, "secure add-node c.example");
    for id in 1..=3 {
        let settings = folder.read(&format!("millstream-secure/node-{id}/server.properties"));
        has(&settings, "log.dirs=/var/lib/millstream\n");
        has(&settings, "ssl.keystore.location=/etc/millstream/node.pem\n");
        has(&settings, "audit.log.file=/var/log/millstream/audit.log\n");
    }
    has(&run(&folder, "secure renew"), "to /etc/millstream/node.pem on c.example");
    has(&failure(command(&folder, "secure add-node a.example")), "already has a node");

    // The plans of earlier releases lack the field.
    let plan = "millstream-secure/cluster.json";
    folder.write(plan, &folder.read(plan).replace("\"service\": true,", ""));
    run(&folder, "secure add-node a.example");
    has(&folder.read("millstream-secure/node-4/server.properties"), "/node-4/data-4\n");
}

#[test]
fn init_keeps_secrets_private_and_overwrites_nothing() {
    let folder = Folder::temporary();
    run(&folder, "secure init a.example,b.example 2001:db8::1 a.example --install-dir /etc/ms");
    let (files, password) =
        (content(folder.path()), folder.read("millstream-secure/admin.password"));
    for (path, bytes) in &files {
        let text = String::from_utf8_lossy(bytes);
        if text.contains("PRIVATE KEY") || text.contains(password.trim()) {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
        }
    }
    let fourth = folder.read("millstream-secure/node-4/server.properties");
    has(&fourth, "advertised.listeners=CLIENTS://a.example:9192,INTERNAL://a.example:9194\n");
    has(&fourth, "servers=a.example:9093,b.example:9093,[2001:db8::1]:9093\n");
    has(&fourth, "ssl.keystore.location=/etc/ms/node-4/node.pem\n");
    for (line, cause) in [
        ("secure init c", "is not empty"),
        ("secure init c --dir other", "--no-profile"),
        ("secure init 0.0.0.0 --dir other --no-profile", "is not HOST"),
        ("secure add-node b.example:9094", "another node has these ports"),
        ("secure renew --dir other", "secure init"),
        ("secure renew --client nobody", "secure issue nobody"),
    ] {
        has(&failure(command(&folder, line)), cause);
    }
    for name in ["millstream-node", "admin", "../x"] {
        assert!(!finish(command(&folder, &format!("secure issue {name}")), b"").status.success());
    }
    assert!(content(folder.path()) == files);
}

#[test]
fn inspect_shows_what_a_certificate_maps_to() {
    let folder = Folder::temporary();
    folder.write("password", "store-secret\n");
    let line = format!("secure inspect {} --rules RULE:CN=(.*),O=.*/$1/", fixture("keytool.p12"));
    has(&failure(command(&folder, &line)), "--password-file");
    let line = format!("{line} --password-file password");
    has(&run(&folder, &line), "principal  none: no rule matches");
    let all: Value = serde_json::from_str(&run(&folder, &format!("{line} --json"))).unwrap();
    assert_eq!(all[0]["principal"], "User:broker");
    assert_eq!(all[0]["hosts"], json!(["localhost", "127.0.0.1"]));
}

#[test]
fn a_secured_development_cluster_admits_only_its_admin() {
    // The second node's ports are 100 above those of the first.
    let (folder, port) = (Folder::temporary(), free_ports(200));
    // `timeout` forwards signals, and stops the cluster if this test fails.
    let mut dev = Command::new("timeout");
    dev.args(["--foreground", "90"]).arg(binary()).current_dir(folder.path());
    dev.args(["cluster", "dev", "--secure", "--nodes", "2", "--port", &port.to_string()]);
    let mut dev = dev.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("Ctrl-C")));
    run(&folder, "produce t --command-config millstream-dev/admin.properties");
    failure(command(&folder, &format!("topics list -b 127.0.0.1:{port} --timeout 2")));
    signal(&dev, Signal::TERM);
    assert!(dev.wait().unwrap().success());
}
