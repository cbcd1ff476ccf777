//! `schemas`, and the encoding and decoding of `produce`, `consume` and the console.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use millstream::client::{Acks, Cluster, OutgoingRecord, Producer, ProducerOptions};
use millstream::record::{Codec, Compression, Header};
use millstream::types::Timestamp;
use millstream_testing::command::finish;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::PATIENCE;
use serde_json::{Value, json};

use super::Registry;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"int"}]}"#;
const MONEY: &str = "syntax = \"proto3\"; message Money { int32 cents = 1; }";
const SALE: &str = "\u{feff}syntax = \"proto3\";\r\nimport \"money.proto\";\r\n\
    message Other {}\r\nmessage Sale { Money price = 1; }\r\n";

/// Runs a command in the node's folder, and returns its standard output and its standard error.
#[track_caller]
fn run(node: &Node, line: &str, input: &str, code: i32) -> [String; 2] {
    let mut command = node.command(&Vec::from_iter(line.split(' ')));
    command.current_dir(node.folder.path());
    let output = finish(command, input.as_bytes());
    let texts = [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    assert_eq!(output.status.code(), Some(code), "{line}: {texts:?}");
    texts
}

#[track_caller]
fn says(node: &Node, line: &str, code: i32, words: &str) {
    let said = run(node, line, "", code).concat();
    assert!(said.contains(words) && !said.contains("S3cret"), "{line}: {said}");
}

/// A broker with schemas of all types, whose ids are 1 to 4.
fn with_schemas() -> (Node, Registry) {
    let (node, registry) = Registry::start(&["--set", "num.partitions=1"]);
    for (subject, file, text) in [
        ("orders-value", "order.avsc", ORDER),
        ("z/money", "money.proto", MONEY),
        ("sales --reference money.proto=z/money", "SALE.PROTO", SALE),
        ("orders-key", "key.json", r#"{"type":"string"}"#),
    ] {
        node.folder.write(file, text);
        says(&node, &format!("schemas register {subject} {file}"), 0, "version 1 with id");
    }
    (node, registry)
}

/// A request to the console, which is a POST if it has a body.
fn console(node: &Node, path: &str, header: &str, body: &str) -> Value {
    let mut stream = TcpStream::connect(node.admin_address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let (method, length) = (if body.is_empty() { "GET" } else { "POST" }, body.len());
    let head = format!("host: localhost\r\nx-millstream-session:\r\n{header}connection: close");
    let request = format!(
        "{method} /api/{path} HTTP/1.1\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    serde_json::from_str(io::read_to_string(stream).unwrap().split_once("\r\n\r\n").unwrap().1)
        .unwrap()
}

#[test]
fn schemas_are_shown_checked_and_deleted() {
    let (node, _) = with_schemas();
    node.folder.write("saved.json", &run(&node, "schemas show orders-value", "", 0)[0]);
    node.folder.write("changed.avsc", &ORDER.replace("int", "string"));
    for (line, code, words) in [
        ("register orders-value saved.json", 0, "already registered as orders-value version 1"),
        ("show orders", 1, "did you mean orders-value?"),
        ("check orders-value changed.avsc", 3, "price"),
        ("check new money.proto --type avro", 3, "invalid"),
        ("check orders-value order.avsc --version 9 --json", 1, r#""verdict":"unknown""#),
        ("register orders-value changed.avsc", 1, "price"),
        ("compatibility orders-value --set none", 0, "NONE"),
        ("register orders-value changed.avsc", 0, "version 2 with id 5"),
        ("compatibility orders-value --reset", 0, "BACKWARD"),
        ("delete z/money", 1, "referenced"),
        ("delete orders-value --version latest", 0, "soft-deleted orders-value version 2"),
        ("delete orders-value --version latest --permanent", 1, "ambiguous"),
        ("list orders-value --deleted --json", 0, r#""id":5,"type":"AVRO","deleted":true"#),
        ("delete orders-value --permanent", 0, "2 versions"),
        ("show --id 5", 1, "40403"),
        ("list", 0, "PROTOBUF"),
        ("list http://a:S3cret@localhost", 2, "after --registry"),
    ] {
        says(&node, &format!("schemas {line}"), code, words);
    }
}

#[test]
fn a_deletion_follows_no_alias_and_a_reset_keeps_the_other_settings() {
    let (node, registry) = Registry::start(&[]);
    registry.register("real", ORDER);
    registry.ok("PUT /config/other", &json!({ "alias": "real" }));
    says(&node, "schemas delete other --permanent", 1, "other is an alias of real");
    assert_eq!(registry.get("/subjects/real/versions"), json!([1]));

    for (global, name, value) in [
        (false, "alias", json!("real")),
        (false, "normalize", json!(true)),
        (true, "normalize", json!(false)),
    ] {
        registry.ok("PUT /config", &json!({ "normalize": global }));
        registry.ok("PUT /config/s", &json!({ "compatibility": "FULL", name: value }));
        says(&node, "schemas compatibility s --reset", 0, "BACKWARD");
        assert_eq!(registry.ok("DELETE /config/s", &Value::Null)[name], value);
    }
}

/// Writes a `Sale` of 4711 cents whose GUID and message index are in a header.
fn produce_with_guid(node: &Node, registry: Registry) {
    let guid =
        registry.get("/subjects/sales/versions/1")["guid"].as_str().unwrap().replace('-', "");
    let label =
        [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes(), &[2, 2]].concat();
    let (acks, compression) = (Acks::All, Compression::new(Codec::None));
    let options = ProducerOptions {
        acks,
        compression,
        timeout: PATIENCE,
        batch_bytes: 1024,
        partition: None,
        seed: 1,
    };
    let mut producer =
        Producer::new(Cluster::new(&node.bootstrap()).unwrap(), "orders", options).unwrap();
    let headers = &[Header { key: b"__value_schema_id", value: Some(&label) }];
    let (value, timestamp) = (Some(&b"\x0a\x03\x08\xe7\x24"[..]), Timestamp::new(1));
    producer.append(&OutgoingRecord { key: None, value, headers, timestamp }).unwrap();
    producer.finish().unwrap();
}

#[test]
fn records_are_encoded_decoded_and_filtered() {
    let (node, registry) = with_schemas();
    let input = "\u{feff}\"a\"|{\"price\":1}\r\n\r\n\"a\"|\r\n\"b\"|{\"price\":\"x\"}\r\n";
    let [_, error] = run(&node, "produce orders --encode=both --key-separator |", input, 1);
    assert!(error.contains("record 4") && error.contains("before that: 2 records"), "{error}");
    let sale = "{\"price\":{\"cents\":4711}}\n";
    run(&node, "produce orders --subject sales --message Sale", sale, 0);
    produce_with_guid(&node, registry);
    assert_eq!(run(&node, "consume orders --max 1", "", 0)[0], "\0\0\0\0\x01\x02\n");
    let line = "consume orders --decode --format json";
    says(&node, line, 0, r#""key":"a","key_schema_id":4,"value":{"price":1},"value_schema_id":1"#);
    says(&node, line, 0, r#""value":null"#);

    // The group commits nothing while the registry is away.
    let away = format!("consume orders --group g --registry http://{}", free_address());
    says(&node, &away, 1, "offset 0");
    let [all, _] = run(&node, &format!("{away},{}", registry.url()), "", 0);
    assert_eq!(all, format!("{{\"price\":1}}\n\n{sale}{sale}"));

    node.produce(&["orders"], b"\0\0\0\0\x63x\nplain\n");
    let [found, error] = run(&node, "consume orders --decode --where price.cents=4711", "", 1);
    assert_eq!(found, sale.repeat(2));
    assert!(error.contains("offset 4: could not decode the value: schema 99"), "{error}");
    says(&node, "consume orders --share-group s --where a=1", 2, "cannot be used");
    says(&node, "consume orders --where price=1", 0, "add --decode");
    node.produce(&["carts"], b"{\"itemCount\":2}\n");
    says(&node, "consume carts --where item_count=2", 0, "itemCount");

    let mut search = json!({ "topic": "orders", "from": "beginning", "text": "4711" });
    let (mut matches, mut undecoded) = (0, 0);
    loop {
        let page = console(&node, "records", "", &search.to_string());
        matches += page["records"].as_array().unwrap().len();
        undecoded += page["undecoded"][0].as_u64().unwrap();
        search["cursor"] = page["cursor"].clone();
        if page["left"] == 0 {
            break;
        }
    }
    assert_eq!((matches, undecoded), (2, 1));
}

#[test]
fn an_import_checks_first_keeps_everything_and_resumes() {
    let (old, source) = with_schemas();
    let (node, target) =
        Registry::start(&["--set", &format!("console.schema.registry.url={}", source.url())]);
    assert_eq!(console(&node, "schemas", "", "")["schemas"]["count"], 4);
    let proxied = console(&node, "schemas", "x-forwarded-for: 192.0.2.1\r\n", "");
    assert_eq!(proxied["schemas"]["status"], 403);
    for line in [
        "delete sales",
        "delete z/money",
        "delete orders-value",
        "register orders-value order.avsc",
        "compatibility orders-value --set FULL",
        "mode orders-value --set READONLY",
        "compatibility --set NONE",
        "mode odd --set IMPORT",
    ] {
        run(&old, &format!("schemas {line}"), "", 0);
    }
    let odd = json!({
        "id": 70, "version": 3, "schema": "{ \"type\": \"long\" }",
        "metadata": { "properties": { "owner": "shop" } }, "ruleSet": { "domainRules": [] },
    });
    source.ok("POST /subjects/odd/versions", &odd);
    let import = format!("schemas import {}", source.url());
    says(&old, &import, 1, "both the source and the target");
    says(&node, &format!("{import} --exclude odd --dry-run"), 0, "skip the ids up to 100070");
    let (other, taken) = Registry::start(&[]);
    taken.register("taken", "\"int\"");
    says(&other, &import, 3, "id 1 belongs to another schema");
    run(&other, "schemas delete taken --permanent", "", 0);
    says(&other, &import, 3, "id 1 belonged to another schema");
    says(&node, &format!("{import} --exclude z/*"), 3, "missing or excluded");
    says(&node, &format!("{import} --dry-run"), 0, "would copy 6 of 6");
    assert_eq!(target.get("/subjects?deleted=true"), json!([]));

    target.ok("PUT /mode", &json!({ "mode": "READONLY" }));
    says(&node, &format!("{import} --exclude sales"), 0, "copied 5 of 5");
    assert_eq!(target.get("/mode")["mode"], "READONLY");
    // A killed import leaves this mode behind.
    target.ok("PUT /mode?force=true", &json!({ "mode": "IMPORT" }));
    says(&node, &import, 0, "copied 1 of 6");
    says(&node, &format!("{import} --json"), 0, r#""changes":[]"#);
    for path in
        ["/schemas?deleted=true", "/config", "/mode", "/config/orders-value", "/mode/orders-value"]
    {
        assert_eq!(target.get(path), source.get(path), "{path}");
    }
    run(&old, "schemas mode orders-value --reset", "", 0);
    run(&old, "schemas compatibility orders-value --reset", "", 0);
    says(&node, &import, 0, r#"orders-value has compatibility "FULL", mode READONLY"#);
}

/// The URL of another registry that refuses every login, and the logins that it has received.
fn foreign_registry() -> (String, Receiver<String>) {
    let (listener, (logins, received)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}/api", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            for line in BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
            {
                drop(line.strip_prefix("authorization: ").map(|it| logins.send(it.to_owned())));
            }
            drop(stream.write_all(
                b"HTTP/1.1 401 No\r\nwww-authenticate: Basic\r\nconnection: close\r\n\r\n",
            ));
        }
    });
    (url, received)
}

#[test]
fn a_login_goes_only_to_its_registry() {
    let ((node, own), (other, logins)) = (Registry::start(&[]), foreign_registry());
    let sasl = "security.protocol=SASL_PLAINTEXT\nsasl.username=b\nsasl.password=S3cret";
    node.folder.write(
        "c",
        &format!("{sasl}\nschema.registry.url={}\nbasic.auth.user.info=a:S3cret", own.url()),
    );
    node.folder.write("token", "S3cret");
    let list = format!("list --registry {other}");
    for (line, expected) in [
        (list.clone(), ""),
        (format!("import {other} --user b"), ""),
        (format!("import {other} --source-token-file token"), "Bearer S3cret"),
        (format!("{list} -X basic.auth.credentials.source=SASL_INHERIT"), "Basic YjpTM2NyZXQ="),
        (list.replace("//", "//c:S3cret@"), "Basic YzpTM2NyZXQ="),
    ] {
        says(&node, &format!("schemas {line} --command-config c"), 1, "login");
        assert_eq!(String::from_iter(logins.try_iter()), expected, "{line}");
    }
}
