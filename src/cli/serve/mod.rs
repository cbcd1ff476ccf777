//! `millstream serve`.

mod data;
mod environment;
mod failure;
mod greeting;
mod leaders;
mod listeners;
mod logs;
mod lower_settings;
mod machine;
pub(super) mod memory;
mod options;
mod payloads;
pub(super) mod rehearsal;
mod room;
mod schema_registry;
mod service;
mod shards;
mod signals;
mod start;
pub(super) mod surroundings;
mod takeover;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use rustix::process::{Signal, set_parent_process_death_signal};

pub use self::failure::ServeError;
use self::greeting::{HttpPorts, MachineUse, Voice};
use self::listeners::OpenListeners;
pub(super) use self::machine::{cores, memory_bytes, raise_descriptor_limit};
use self::memory::MemoryLack;
pub(super) use self::options::PORT_STEP;
use self::signals::Signals;
pub(super) use self::start::Start;
use super::check::{self, Finding, Grade};
use crate::config::{BrokerSettings, LogFormat};
use crate::migration::RESTORE_MARK;
use crate::registry::Registry;
use crate::runtime::{
    Admin, Broker, Claim, Observer, RegistryPort, Shortfall, Shortfalls, Site, StartError,
    ThreadPlacement,
};
use crate::web::Console;

/// Run a broker
///
/// Without any option this is a standalone broker: it listens on 127.0.0.1:9092 and
/// keeps its data in ./millstream-data.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = "\
Examples:
  millstream serve
  millstream serve --listen 0.0.0.0:9092 --data /var/lib/millstream
  millstream serve --config server.properties --set num.partitions=4
  millstream serve --cluster                             the first node of a cluster
  millstream serve --node-id 2 --join 127.0.0.1:9093     another one")]
pub struct ServeArgs {
    /// A file of settings as for Apache Kafka's brokers
    #[arg(long, short, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// A setting that wins over the file, with units such as 7d or 1MiB; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE")]
    pub(super) set: Vec<String>,
    /// A setting whose value is in this environment variable, which keeps a password off the command
    /// line. It wins over the file, and --set wins over it; may be given several times
    #[arg(long, value_name = "NAME=VARIABLE")]
    set_env: Vec<String>,
    /// A setting that the file and --set win over; may be given several times. A default log.dirs
    /// stays in use once it has a broker's data, unless the command line names another
    #[arg(long, value_name = "NAME=VALUE")]
    pub(super) default: Vec<String>,
    /// The directory for the data, short for --set log.dirs=DIR
    #[arg(long, short, value_name = "DIR")]
    data: Option<String>,
    /// Where to listen, short for --set listeners=PLAINTEXT://HOST:PORT; port 0 takes a free one
    #[arg(long, short, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// The listeners that the brokers of the cluster have, comma-separated. The first listens where
    /// --listen says, the others two, three and more ports above it [default: PLAINTEXT]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    listener_names: Vec<String>,
    /// Cores to use, short for --set cores=N; 0 for all
    #[arg(long, value_name = "N")]
    cores: Option<u32>,
    /// Refuse names of settings that are not known, instead of warning
    #[arg(long)]
    strict: bool,
    /// The number of this node in its cluster, short for --set node.id=N [default: the one that the
    /// data directory has, else 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    node_id: Option<i32>,
    /// Run as the first node of a cluster that others can join. Existing data is kept and converted
    #[arg(long, conflicts_with = "join")]
    pub(super) cluster: bool,
    /// Join the cluster that has controllers at these addresses, comma-separated. By default node 2
    /// uses port 9192 and ./millstream-data-2, node 3 port 9292 and ./millstream-data-3, and so on
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// Where the controller listens for other nodes [default: one port above --listen]
    #[arg(long, value_name = "HOST:PORT")]
    controller_listen: Option<String>,
    /// Stop when the parent process ends; for the nodes of `cluster dev`
    #[arg(long, hide = true)]
    stop_with_parent: bool,
    /// Accept a directory whose restore is incomplete, and print only the port; for `restore`
    #[arg(long, hide = true)]
    restoring: bool,
}

impl ServeArgs {
    fn asks_for_cluster(&self) -> bool {
        self.cluster || !self.join.is_empty() || self.controller_listen.is_some()
    }
}

/// Runs a broker until it is asked to stop.
///
/// # Errors
///
/// Fails if the broker cannot start or stops because of an error.
pub fn run(args: &ServeArgs) -> Result<(), ServeError> {
    let begun = Instant::now();
    let args = &environment::with_variables(args)?;
    // Register first, so that a signal during startup is queued and handled later.
    let signals = Signals::register().map_err(ServeError::Signals)?;
    if args.stop_with_parent {
        let asked = set_parent_process_death_signal(Some(Signal::TERM));
        asked.map_err(|error| ServeError::Signals(error.into()))?;
    }
    let start = Start::resolve(args)?;
    if !args.restoring && Path::new(&start.root).join(RESTORE_MARK).exists() {
        return Err(ServeError::Request(format!(
            "the restore into {} is incomplete: empty it, and run `millstream restore` again",
            start.root
        )));
    }
    if !args.restoring {
        takeover::refuse_root(&start)?;
    }
    logs::begin(&start.settings.operation);
    let voice = if args.restoring { Voice::Port } else { Voice::of(&start) };
    if start.settings.operation.log_format == LogFormat::Text {
        return serve(start, voice, signals, begun);
    }
    // Log the error as an event, so that the JSON log contains no plain text.
    serve(start, voice, signals, begun).map_err(|error| {
        tracing::error!(%error, "ended");
        ServeError::Logged
    })
}

fn serve(
    mut start: Start,
    voice: Voice,
    signals: Signals,
    begun: Instant,
) -> Result<(), ServeError> {
    start.notices.iter().for_each(|notice| voice.notice(notice));
    machine::raise_descriptor_limit();
    machine::reserve_descriptors();
    let (storage, is_slow) = examine_machine(&start, voice);
    if let Some(MemoryLack { problem, cure }) = memory::lack(&start) {
        return Err(ServeError::Request(format!("not started: {problem}: {cure}")));
    }
    let wanted_cores = start.cores;
    let fewer_cores = [memory::fit_cores(&mut start), room::fit_cores(&mut start)];
    let cores: Vec<Shortfall> = fewer_cores.into_iter().flatten().collect();
    let placement = ThreadPlacement::begin(start.cores.into(), &start.settings.threads)
        .map_err(ServeError::Request)?;
    placement.warning.iter().for_each(|warning| voice.notice(warning));
    let port = match voice {
        // A restore must not serve schemas before it has raised the highest id.
        Voice::Port => None,
        Voice::Sentences | Voice::Events => schema_registry::bind(&start.settings)?,
    };
    let (claim, open) = claim(&mut start, voice)?;
    open.warnings.iter().for_each(|warning| voice.notice(warning));
    for Shortfall { finding, remedy } in &cores {
        voice.notice(&format!("{finding}: {remedy}"));
        room::free_unused_reserves(&start);
    }
    Shortfalls { unused_cores: wanted_cores - start.cores, cores, storage }.publish();
    let directories = takeover::prepare(&mut start, voice)?;
    let (start, settings) = (&start, &start.settings);
    let mut broker = Broker::start(shards::configs(start, &open.identity), claim, &placement)?;
    signals.stop_on(broker.stopper());
    leaders::log_in_as(settings);
    crate::runtime::self_test::connect_by(payloads::sender);
    crate::client::silence_notices();
    let schemas = port.as_ref().map(RegistryPort::address);
    if let Some(notice) = schemas.and(schema_registry::notice(settings)) {
        voice.notice(&notice);
    }
    let registry = port.map(|it| schema_registry::start(it, &broker.observer())).transpose()?;
    if registry.is_none() {
        schema_registry::follow(settings, broker.observer())?;
    }
    let admin = admin(settings, broker.observer(), registry, voice);
    let ports = HttpPorts { admin, schemas };
    let driver = match broker.wait_until_serving() {
        Ok(driver) => driver,
        Err(StartError::Stopped) => {
            voice.early_end();
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    directories.complete(voice);
    voice.greet(start, &open, ports, &MachineUse { driver, placement, is_slow }, begun.elapsed());
    service::ready(broker.observer());
    broker.wait()?;
    voice.end();
    Ok(())
}

/// Reports what is bad about the machine and each directory. Returns the directories that may lose
/// records, and whether anything costs performance.
fn examine_machine(start: &Start, voice: Voice) -> (Vec<Shortfall>, bool) {
    let (mut storage, mut is_slow) = (Vec::new(), false);
    for finding in check::look_at_machine() {
        is_slow |= finding.grade == Grade::Slow;
        if finding.grade == Grade::Bad {
            voice.notice(&finding.to_notice());
        }
    }
    for directory in BTreeSet::from_iter(start.all_directories()) {
        for Finding { subject, grade, found, remedy } in check::look_at(Path::new(directory)) {
            is_slow |= grade == Grade::Slow;
            if grade == Grade::Bad {
                let finding = format!("{subject} of {directory}: {found}");
                let remedy = remedy.unwrap_or_default();
                voice.notice(&format!("{finding}; {remedy}"));
                storage.push(Shortfall { finding, remedy });
            }
        }
    }
    (storage, is_slow)
}

/// Locks the data directory and binds the listeners. If that fails for a single-node cluster,
/// retries as a standalone broker, which needs no controller listener. Earlier releases never
/// opened that listener, and a setup that worked with them must still start.
fn claim(start: &mut Start, voice: Voice) -> Result<(Claim, OpenListeners), ServeError> {
    let (claim, mut open) = match listeners::claim(start) {
        Err(error) if start.fall_back_to_standalone() => {
            start.refuse_solitude(&[error.to_string()])?;
            let claimed = listeners::claim(start)?;
            voice.notice(&format!(
                "this broker runs standalone, without its controller listener: {error}"
            ));
            claimed
        }
        claimed => claimed?,
    };
    if !matches!(voice, Voice::Port) {
        open.identity.place = listeners::place(start, &open.identity)?;
    }
    Ok((claim, open))
}

/// Starts the admin port and returns its address. A failure only causes a warning, since clients do
/// not need the port.
fn admin(
    settings: &BrokerSettings,
    observer: Observer,
    registry: Option<Arc<Registry>>,
    voice: Voice,
) -> Option<SocketAddr> {
    let (needs_login, has_tls) = (settings.admin_needs_login(), settings.admin_has_tls());
    let settings = &settings.operation;
    let wanted = settings.admin_address?;
    if needs_login && !has_tls && !wanted.ip().is_loopback() {
        voice.notice(
            "admin.login.enable: passwords and tokens cross the network as clear text: set \
             admin.ssl.enable=true",
        );
    }
    if settings.admin_token.is_some() && !needs_login {
        voice.notice("admin.login.token has no effect: set admin.login.enable=true");
    }
    let served = Admin::bind(wanted, !settings.admin_is_chosen).and_then(|admin| {
        let address = admin.address()?;
        let console = settings
            .console
            .is_enabled
            .then(|| Arc::new(Console::new(observer.clone(), registry)) as Arc<dyn Site>);
        if console.is_some() {
            observer.clone().keep_lag_history(leaders::ask)?;
        }
        admin.serve(observer, leaders::ask, console)?;
        Ok(address)
    });
    let failed = |error| {
        voice.notice(&format!(
            "admin.listen={wanted}: {error}: there are no metrics; free the port, or choose \
             another with --set admin.listen=ADDRESS:PORT"
        ));
    };
    served.map_err(failed).ok()
}
