//! NATS JetStream as a peer: one node, built through the Go module proxy. It has its own protocol
//! and therefore its own generator.

mod connection;
mod generator;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::connection::Connection;
use crate::Result;
use crate::figures::Figures;
use crate::foreign_load::ForeignLoad;
use crate::peer::{Peer, cache};
use crate::site::Site;
use crate::turn::Turn;
use crate::workload::Workload;

const MODULE: &str = "github.com/nats-io/nats-server/v2@v2.15.3";

/// The server binary: `NATS_SERVER` if set, otherwise one that Go installs into the cache.
fn server() -> Result<PathBuf> {
    if let Some(server) = std::env::var_os("NATS_SERVER") {
        return Ok(server.into());
    }
    let directory = cache().join("nats");
    let server = directory.join("nats-server");
    if !server.exists() {
        eprintln!("installing {MODULE} in {}", directory.display());
        fs::create_dir_all(&directory)?;
        let status = Command::new("go")
            .args(["install", MODULE])
            .env("GOBIN", fs::canonicalize(&directory)?)
            .status()
            .map_err(|error| format!("go, which installs NATS: {error}"))?;
        if !status.success() {
            return Err("NATS was not installed; NATS_SERVER may name its server".into());
        }
    }
    Ok(server)
}

/// The command that runs a server. `settings` go into its `jetstream` block.
pub(crate) fn serve(directory: &Path, address: &str, settings: &[String]) -> Result<Command> {
    fs::create_dir_all(directory)?;
    let (store, settings) = (directory.join("data"), settings.join("\n"));
    // The generator answers no pings.
    let text = format!(
        "listen: \"{address}\"\nping_interval: \"1h\"\n\
         jetstream {{\nstore_dir: \"{}\"\n{settings}\n}}\n",
        store.display()
    );
    let configuration = directory.join("nats.conf");
    fs::write(&configuration, text)?;
    let mut command = Command::new(server()?);
    command.arg("-c").arg(configuration);
    Ok(command)
}

/// Measures a workload. Each record is an individually acknowledged message, and each partition is
/// a stream.
///
/// # Errors
///
/// Fails if the workload needs more than a plain load.
pub(crate) fn take_turn(peer: &Peer, workload: &Workload, turn: &Turn) -> Result<Figures> {
    if !workload.is_plain() {
        return Err("NATS takes workloads that are a load alone".into());
    }
    let load = ForeignLoad::parse(&workload.load)?;
    let site = Site::new(turn, peer.layout, None)?;
    let broker = peer.start(&site, &[])?;
    let mut control = Connection::await_server(&broker.address)?;
    generator::run(&broker, &mut control, &load, turn)
}
