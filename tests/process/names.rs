//! Name resolution, with a private `/etc/hosts`.

use std::process::Command;

use millstream_testing::broker::text;
use millstream_testing::command::millstream;
use millstream_testing::node::Node;
use serde_json::{Value, json};

use crate::Scratch;
use crate::mount::{run, separate};

/// With Debian's hosts file, `localhost` resolves to `::1` first, where this broker does not
/// listen.
pub fn a_broker_is_reached_at_its_second_address(scratch: &Scratch) -> Result<String, String> {
    let mut broker = Node::start();
    let address = broker.bootstrap().replace("127.0.0.1", "localhost");
    broker.restart_with(&["--set", &format!("advertised.listeners=PLAINTEXT://{address}")]);
    let hosts = scratch.path("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost\n::1 localhost\n").map_err(text)?;
    separate()?;
    run(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"))?;
    let load = "--json --rate 100 --warm-up 0 --duration 1 --producers 2 --partitions 3";
    let report = run(millstream(&["bench", "--bootstrap", &address]).args(load.split(' ')))?;
    let part = &serde_json::from_str::<Value>(&report).map_err(text)?["parts"][0];
    assert_eq!([&part["ack"]["count"], &part["end_to_end"]["count"]], [100, 100], "{part}");
    assert_eq!(part["errors"], json!({}));
    Ok("100 records acknowledged and consumed".to_owned())
}
