//! Starts brokers that have a test's folder as their working directory.

use std::process::Command;

use millstream_testing::broker::{Broker, Ended, serve_command, with_defaults};
use millstream_testing::folder::Folder;

fn launch(folder: &Folder, command: &mut Command) -> Broker {
    Broker::launch(command.current_dir(folder.path()), None).unwrap()
}

/// Runs `millstream serve` with exactly these arguments, until it serves or exits.
pub fn serve(folder: &Folder, arguments: &[&str]) -> Result<Broker, Ended> {
    launch(folder, &mut serve_command(None, arguments)).greeted()
}

/// Starts a broker on a free port and one core. Panics if it does not serve.
pub fn started(folder: &Folder, arguments: &[&str]) -> Broker {
    serve(folder, &with_defaults(arguments))
        .unwrap_or_else(|ended| panic!("{arguments:?}: {ended:?}"))
}

/// Spawns a broker with this environment, without waiting for it.
pub fn begun(folder: &Folder, arguments: &[&str], environment: &[(&str, &str)]) -> Broker {
    launch(folder, serve_command(None, &with_defaults(arguments)).envs(environment.iter().copied()))
}

/// Spawns a broker from a shell that first runs `commands`, such as `ulimit`.
pub fn begun_after(folder: &Folder, commands: &str, arguments: &[&str]) -> Broker {
    launch(folder, &mut serve_command(Some(commands), &with_defaults(arguments)))
}

/// Starts a broker that must refuse to serve, and returns its standard error.
pub fn refused(folder: &Folder, arguments: &[&str]) -> String {
    match serve(folder, &with_defaults(arguments)) {
        Ok(running) => panic!("{arguments:?} serves: {}", running.greeting),
        Err(ended) => {
            assert_eq!(ended.code, Some(1), "{ended:?}");
            assert!(!ended.errors.contains("panicked"), "{ended:?}");
            ended.errors
        }
    }
}
