//! Settings with lower precedence than the configuration file: `--default` values and the node id
//! stored in the data directory.

use std::path::Path;

use super::options::{ServeOptions, without_unit};
use super::surroundings::Process;
use super::{ServeError, data};
use crate::config::Sources;

const DIRECTORIES: [&str; 2] = ["log.dirs", "log.dir"];

#[derive(Default)]
pub(super) struct LowerSettings {
    /// The `--default` settings that apply, as `name=value`.
    pub(super) defaults: Vec<String>,
    pub(super) stored_node: Option<i32>,
    /// A warning for the operator, set if the log directories in the configuration file are ignored
    /// or not writable.
    pub(super) notice: Option<String>,
}

impl LowerSettings {
    /// Works out which `--default` values apply, and reads the stored node id. `options.defaults`
    /// and `sources.overrides` must still be empty.
    pub(super) fn find(
        options: &ServeOptions<'_>,
        sources: &Sources<'_>,
    ) -> Result<Self, ServeError> {
        let (args, mut lower) = (options.args, Self::default());
        let directories = |more: &[String]| {
            let all = args.set.iter().chain(more).map(String::as_str);
            Sources { overrides: &all.collect::<Vec<_>>(), ..*sources }.log_directories(&Process)
        };
        let is_typed = args.data.is_some() || args.set.iter().any(|it| is_directories(it));
        let is_given = is_typed || DIRECTORIES.iter().any(|name| options.given(name).is_some());
        let given = directories(&[]);
        for setting in &args.default {
            let Some((name, value)) = setting.split_once('=') else {
                let setting = crate::config::shown_argument(setting);
                return Err(ServeError::Request(format!(
                    "--default {setting}: expected NAME=VALUE"
                )));
            };
            let is_kept =
                |path: &str| data::has_data(Path::new(path)) && !data::is_among(path, &given);
            if !is_directories(setting) {
                let setting = without_unit("--default", setting)?;
                lower.defaults.extend(options.given(name.trim()).is_none().then_some(setting));
            } else if !is_given {
                lower.defaults.push(setting.clone());
            } else if !is_typed && value.split(',').map(str::trim).any(is_kept) {
                // The default directory has data, so keep using it: older systemd units let it
                // override the file's `log.dirs`.
                lower.defaults.push(format!("log.dirs={value}"));
                lower.notice = Some(format!(
                    "the file's log.dirs={} is not used, since {value} has this broker's data: to \
                     change the directory, stop the broker and move the contents of {value} there",
                    given.join(",")
                ));
            } else if !is_typed {
                lower.notice = given.iter().find(|path| !data::is_writable(path)).map(unwritable);
            }
        }
        let typed = args.data.iter().map(|data| format!("log.dirs={data}"));
        let used = directories(&lower.defaults.iter().cloned().chain(typed).collect::<Vec<_>>());
        lower.stored_node = data::node_id(&used);
        if is_typed {
            lower.notice = overridden(sources, &used);
        }
        Ok(lower)
    }
}

fn is_directories(setting: &str) -> bool {
    setting.split_once('=').is_some_and(|(name, _)| DIRECTORIES.contains(&name.trim()))
}

fn unwritable(directory: &String) -> String {
    format!(
        "log.dirs: this process may not write to {directory}: if systemd runs it, `systemctl edit \
         millstream` and set ReadWritePaths= and a User= that owns the directory, outside of /tmp"
    )
}

/// Returns a warning if the command line overrides `log.dirs`, so that a directory named in the
/// configuration file goes unused.
fn overridden(sources: &Sources<'_>, used: &[String]) -> Option<String> {
    let file = sources.file?;
    let named = |name: &&str| file.counting().find(|property| property.name == *name);
    let property = DIRECTORIES.iter().find_map(named)?;
    let is_lost = sources.log_directories(&Process).iter().any(|it| !data::is_among(it, used));
    let (place, name, value) = (file.place(property.line), &property.name, &property.value);
    is_lost.then(|| {
        format!(
            "{place}{name}={value}: not used: the command line sets log.dirs={}",
            used.join(",")
        )
    })
}
