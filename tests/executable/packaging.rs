//! The files of `packaging/`, read as their tools would read them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use millstream::config::{BrokerSettings, Effect, Machine, Properties, Sources, broker_setting};
use millstream_testing::folder::Folder;
use serde_json::Value;

fn text(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_example_settings_are_known_and_show_the_defaults() {
    let example = fs::read_to_string("packaging/server.properties").unwrap();
    let settings = example.lines().filter_map(|line| line.trim_start_matches('#').split_once('='));
    let settings: Vec<_> = settings.filter(|(name, _)| !name.contains(' ')).collect();
    assert!(settings.len() > 8, "{settings:?}");
    for (name, value) in settings {
        let known = broker_setting(name).unwrap_or_else(|| panic!("{name}"));
        assert_eq!(known.effect, Effect::Effective, "{name}");
        let is_example = name.ends_with("listeners");
        assert!(is_example || known.default == Some(value), "{name}: {:?}", known.default);
    }
    Properties::parse_bytes("server.properties", example.as_bytes()).unwrap();
}

/// The broker arguments that the container's entrypoint produces from these variables and
/// arguments.
fn entrypoint(variables: &[(&str, &str)], arguments: &[&str]) -> Vec<String> {
    entrypoint_in(Folder::on_disk().path(), variables, arguments)
}

/// Like `entrypoint`, with `directory` as both the mounted configuration and the data volume.
fn entrypoint_in(directory: &Path, variables: &[(&str, &str)], arguments: &[&str]) -> Vec<String> {
    let (said, place) = (text(run_entrypoint(directory, variables, arguments)), directory.to_str());
    said.lines().map(|line| line.replace(place.unwrap(), "/var/lib/millstream")).collect()
}

/// The file `environment` in `directory` records the broker's variables.
fn run_entrypoint(directory: &Path, variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    let (place, data) = (directory.to_str().unwrap(), "/var/lib/millstream");
    let script = fs::read_to_string("packaging/entrypoint").unwrap();
    let script = script.replace("/mnt/shared/config", place).replace(data, place);
    let script = script.replace("/etc/kafka/secrets", place);
    // The file `mounted` simulates Bitnami's volume; the file `cluster-id` records CLUSTER_ID.
    let script = format!(
        "mountpoint() {{ [ -e {place}/mounted ]; }}\n{}",
        script.replace(
            "\nexec ",
            &format!("\necho \"${{CLUSTER_ID:-}}\" > {place}/cluster-id\nenv > {place}/environment\nexec ")
        )
    );
    // `install` writes the program. If this process did, a child that another test forks meanwhile
    // would have it open for writing, and executing it would fail with ETXTBSY.
    let (source, program) = (directory.join("millstream.sh"), directory.join("millstream"));
    fs::write(&source, "#!/bin/sh\nprintf '%s\\n' \"$@\"\n").unwrap();
    text(Command::new("install").args([source, program]).output().unwrap());
    let path = format!("{}:/usr/bin:/bin", directory.display());
    let mut command = Command::new("bash");
    command.args(["-c", &script, "entrypoint"]);
    command.args(arguments).env_clear().env("PATH", path).envs(variables.iter().copied());
    command.output().unwrap()
}

#[test]
fn a_container_keeps_its_data_where_the_mounted_file_or_a_variable_says() {
    let folder = Folder::on_disk();
    let directory = folder.path();
    let overrides = |file: &str, variables: &[(&str, &str)]| {
        fs::write(directory.join("server.properties"), file).unwrap();
        entrypoint_in(directory, variables, &[])[3..].join(" ").replace("--set ", "")
    };
    let (admin, data) = ("admin.listen=0.0.0.0:9644", "log.dirs=/var/lib/millstream");
    let own = "\u{feff}log.dirs = /volume\r\nadmin.listen=\r\n";
    assert_eq!(overrides(own, &[]), "");
    assert_eq!(overrides("#log.dirs=/a\nmetadata.log.dir=/b\n", &[]), format!("{admin} {data}"));
    assert_eq!(overrides("", &[("KAFKA_LOG_DIR", "/volume")]), format!("{admin} log.dir=/volume"));
    // An earlier image has left records in the default directory.
    fs::write(directory.join("meta.properties"), "").unwrap();
    assert_eq!(overrides(own, &[]), data);
    assert_eq!(overrides(own, &[("KAFKA_LOG_DIRS", "/other")]), "log.dirs=/other");
    assert_eq!(overrides(&format!("log.dirs={},/second\n", directory.display()), &[]), admin);
}

#[test]
fn a_container_takes_the_variables_of_kafkas_image() {
    let settings = |variables, arguments| -> BTreeSet<String> {
        let said = entrypoint(variables, arguments);
        assert_eq!(said[0], "serve");
        said[1..].iter().filter(|word| *word != "--set").cloned().collect()
    };
    let set = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<BTreeSet<_>>();
    let (data, admin) = ("log.dirs=/var/lib/millstream", "admin.listen=0.0.0.0:9644");
    let told = "advertised.listeners=PLAINTEXT://localhost:9092";
    let listens = "listeners=PLAINTEXT://0.0.0.0:9092";
    assert_eq!(settings(&[], &[]), set(&[data, admin, told, listens]));
    let variables = [
        ("KAFKA_ADVERTISED_LISTENERS", "IN://kafka:19092,OUT://example.com:9092"),
        ("KAFKA_LOG_DIRS", "/data one"),
        ("KAFKA_A__B___C", ""),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_PORT_9092_TCP_PROTO", "tcp"),
    ];
    let told = "advertised.listeners=IN://kafka:19092,OUT://example.com:9092";
    let listens = "listeners=IN://0.0.0.0:19092,OUT://0.0.0.0:9092";
    let others = ["log.dirs=/data one", "a_b-c=", "--strict"];
    let expected = set(&[&[admin, told, listens], &others[..]].concat());
    assert_eq!(settings(&variables, &["--strict"]), expected);
    assert_eq!(entrypoint(&[], &["topics", "list"]), ["topics", "list"]);
}

#[test]
fn a_container_takes_the_variables_of_bitnamis_image() {
    let folder = Folder::on_disk();
    let directory = folder.path();
    let variables = [
        ("KAFKA_CFG_NODE_ID", "2"),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "1@a:9093,2@b:9093"),
        ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("KAFKA_CFG_NUM_PARTITIONS", "3"),
        ("KAFKA_NUM_PARTITIONS", "4"),
        ("KAFKA_KRAFT_CLUSTER_ID", "abcdefghijklmnopqrstuv"),
    ];
    let overrides = |more: &[(&str, &str)]| {
        entrypoint_in(directory, &[&variables[..], more].concat(), &[])
            .join(" ")
            .replace(" --set", "")
    };
    let cluster_id = || fs::read_to_string(directory.join("cluster-id")).unwrap();
    let taken = "serve admin.listen=0.0.0.0:9644 controller.quorum.voters=1@a:9093,2@b:9093 \
                 listeners=PLAINTEXT://:9092,CONTROLLER://:9093 log.dirs=/var/lib/millstream \
                 node.id=2 num.partitions=4";
    assert_eq!((overrides(&[]), cluster_id()), (taken.into(), "abcdefghijklmnopqrstuv\n".into()));
    fs::write(directory.join("mounted"), "").unwrap();
    assert!(overrides(&[]).contains(" log.dirs=/bitnami/kafka/data "));
    // An earlier image has ignored the variables, and left a standalone broker's data.
    fs::write(directory.join("meta.properties"), "node.id=1\n").unwrap();
    let kept = overrides(&[]);
    assert!(!kept.contains("node.id") && kept.contains(" log.dirs=/var/lib/millstream "), "{kept}");
    fs::write(directory.join("meta.properties"), "node.id=2\n").unwrap();
    assert!(!overrides(&[]).contains("controller.quorum.voters"), "its siblings would not join");
    fs::create_dir(directory.join("__cluster_metadata-0")).unwrap();
    assert_eq!(
        (overrides(&[("KAFKA_CFG_LOG_DIRS", "/a")]), cluster_id()),
        (taken.into(), "\n".into())
    );
}

#[test]
fn a_container_never_replaces_security_by_its_defaults() {
    let folder = Folder::on_disk();
    folder.write("meta.properties", "node.id=1\n");
    let map = "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP";
    for (variable, starts) in [
        (("KAFKA_CFG_LISTENERS", "SASL_PLAINTEXT://:9092"), false),
        (("KAFKA_CFG_AUTHORIZER_CLASS_NAME", "StandardAuthorizer"), false),
        ((map, "OUTER_SSL:SSL"), false),
        ((map, "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL"), true),
    ] {
        for misfit in [("KAFKA_CFG_NODE_ID", "0"), ("KAFKA_CFG_PROCESS_ROLES", "broker")] {
            let output = run_entrypoint(folder.path(), &[variable, misfit], &[]);
            assert_eq!(output.status.success(), starts, "{variable:?}: {output:?}");
        }
    }
    folder.write("own", "listeners=SSL://:9092\nauthorizer.class.name = StandardAuthorizer\n");
    let own = folder.path().join("own");
    let said = |variables| {
        entrypoint_in(folder.path(), variables, &["--config", own.to_str().unwrap()]).join(" ")
    };
    assert!(!said(&[]).contains("PLAINTEXT") && !said(&[]).contains("admin.login.enable"));
    assert!(said(&[("KAFKA_ADMIN_LOGIN_ENABLE", "false")]).contains("admin.login.enable=false"));
}

#[test]
fn a_container_requires_client_certificates_as_bitnamis_image_does() {
    let tls = ("KAFKA_CFG_LISTENERS", "SSL://:9092");
    let named = ("KAFKA_CFG_LISTENERS", "A://:9092,B://:9094");
    let map = "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP";
    for (variables, expected) in [
        (&[tls][..], "ssl.client.auth=required"),
        (&[named, (map, "A:PLAINTEXT, B:SSL")], "ssl.client.auth=required"),
        (&[named, (map, "A:PLAINTEXT,B:SASL_SSL,SSL:SSL")], ""),
        (&[tls, ("KAFKA_TLS_CLIENT_AUTH", "none")], "ssl.client.auth=none"),
        (
            &[("KAFKA_TLS_A_B_CLIENT_AUTH", "required")],
            "listener.name.a_b.ssl.client.auth=required",
        ),
        (&[("KAFKA_LISTENERS", "SSL://:9092")], ""),
    ] {
        let mut said = entrypoint(variables, &[]);
        said.retain(|it| it.contains("client.auth"));
        assert_eq!(said.join(" "), expected, "{variables:?}");
    }
}

#[test]
fn a_container_passes_secrets_in_the_environment() {
    let folder = Folder::on_disk();
    folder.write("credentials", "S3cret\n");
    let variables = [
        ("KAFKA_SSL_KEYSTORE_FILENAME", "node.p12"),
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "credentials"),
        ("KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL", "https://a:S3cret@localhost/"),
    ];
    let said = entrypoint_in(folder.path(), &variables, &[]);
    assert!(!said.concat().contains("S3cret"), "{said:?}");
    let store = folder.path().join("node.p12").display().to_string();
    for (name, value) in [("ssl.keystore.password=", "S3cret"), ("ssl.keystore.location=", &store)]
    {
        let variable = said.iter().find_map(|it| it.strip_prefix(name)).unwrap();
        assert!(folder.read("environment").contains(&format!("{variable}={value}\n")), "{name}");
    }
    let secrets = millstream::config::broker_settings().filter(|it| it.is_sensitive());
    let names = secrets.map(|it| format!("KAFKA_{}", it.name.to_uppercase().replace('.', "_")));
    let names = Vec::from_iter(names);
    let said = entrypoint(&Vec::from_iter(names.iter().map(|it| (it.as_str(), "S3cret"))), &[]);
    assert!(!said.concat().contains("S3cret"), "{said:?}");
}

#[test]
fn the_container_is_built_by_the_compiler_that_the_source_needs() {
    let manifest = fs::read_to_string("Cargo.toml").unwrap();
    let version = manifest.lines().find_map(|line| line.strip_prefix("rust-version = ")).unwrap();
    let container = fs::read_to_string("packaging/Containerfile").unwrap();
    assert!(container.contains(&format!("rust:{}-", version.trim_matches('"'))), "{version}");
}

#[test]
fn a_pod_is_probed_where_the_broker_answers_and_keeps_its_data() {
    let manifests = fs::read_to_string("packaging/kubernetes.yaml").unwrap();
    let manifests: Vec<Value> = serde_saphyr::from_multiple(&manifests).unwrap();
    let set = manifests.iter().find(|it| it["kind"] == "StatefulSet").unwrap();
    let pod = &set["spec"]["template"]["spec"];
    let container = &pod["containers"][0];
    let ports = container["ports"].as_array().unwrap();
    let port =
        |name: &str| &ports.iter().find(|port| port["name"] == name).unwrap()["containerPort"];
    assert_eq!((port("kafka"), port("admin")), (&9092.into(), &9644.into()));
    for (probe, path) in
        [("startupProbe", "/ready"), ("readinessProbe", "/in-sync"), ("livenessProbe", "/health")]
    {
        let asked = &container[probe]["httpGet"];
        assert_eq!((&asked["path"], &asked["port"]), (&path.into(), &"admin".into()), "{probe}");
    }
    let volume = &container["volumeMounts"][0];
    assert_eq!(volume["mountPath"], "/var/lib/millstream");
    assert_eq!(volume["name"], set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]);
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
    assert_eq!(set["spec"]["replicas"], 3);
    let settings = container["env"].as_array().unwrap().iter().filter_map(|variable| {
        let name =
            variable["name"].as_str()?.strip_prefix("KAFKA_")?.to_lowercase().replace('_', ".");
        let value =
            variable["value"].as_str().unwrap_or("0").replace("$(POD_NAME)", "millstream-0");
        Some(format!("{}={value}", name.trim_start_matches("advertised.")))
    });
    let settings: Vec<String> = settings.collect();
    let overrides: Vec<&str> = settings.iter().map(String::as_str).collect();
    let machine = Machine { memory_bytes: 4 << 30, cores: 1 };
    let sources = Sources { file: None, overrides: &overrides, machine, strict: true };
    let resolved = BrokerSettings::resolve(&sources).unwrap();
    assert_eq!(resolved.notices, []);
    assert_eq!(resolved.settings.cluster.unwrap().bootstrap_servers.len(), 3);
}

/// The manifests in the subdirectories of `directory`, outside hidden directories, builds, and the
/// data of a broker that another user has run here.
fn manifests_below(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name());
        let is_build = name == "target" || path.join("CACHEDIR.TAG").exists();
        if entry.file_type().unwrap().is_dir()
            && !is_build
            && name != "millstream-data"
            && !name.to_string_lossy().starts_with('.')
        {
            found.extend(Some(path.join("Cargo.toml")).filter(|it| it.exists()));
            found.extend(manifests_below(&path));
        }
    }
    found
}

/// `cargo install --git` reads every manifest of a repository, and wants exactly one with binaries.
#[test]
fn only_one_package_has_binaries_to_install() {
    let manifests = manifests_below(Path::new("."));
    assert!(manifests.iter().any(|it| it.ends_with("perf/Cargo.toml")), "{manifests:?}");
    for path in &manifests {
        let manifest = fs::read_to_string(path).unwrap();
        let has_binaries = manifest.contains("[[bin]]")
            || !manifest.contains("autobins = false")
                && path.with_file_name("src/main.rs").exists();
        let is_for_nightly = manifest.contains("\ncargo-features = ");
        assert!(!has_binaries || is_for_nightly, "{path:?}");
    }
}
