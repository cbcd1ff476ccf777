//! Profiles and other files of client properties.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{env, fs};

use clap_complete::engine::CompletionCandidate;

use super::layer::{Layer, is_used};
use super::registry::is_of_registry;
use crate::cli::CliError;
use crate::cli::serve::surroundings::Process;
use crate::config::{Properties, provided_values};
use crate::types::ColdSort as _;

const SUFFIX: &str = ".properties";

fn profile_directory() -> Result<PathBuf, CliError> {
    let chosen = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    let base = chosen
        .or_else(|| Some(env::home_dir()?.join(".config")))
        .ok_or_else(|| failure!("profiles need a directory: set HOME or XDG_CONFIG_HOME"))?;
    Ok(base.join("millstream/profiles"))
}

/// The file of a profile, which need not exist.
pub(in crate::cli) fn profile_path(name: &str) -> Result<PathBuf, CliError> {
    if name.is_empty() || name.contains('/') {
        bail!("{name:?} is not the name of a profile; --command-config takes the path of a file");
    }
    Ok(profile_directory()?.join(format!("{name}{SUFFIX}")))
}

fn profile_names() -> Vec<String> {
    let entries = profile_directory().ok().and_then(|it| fs::read_dir(it).ok());
    let name = |entry: fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(SUFFIX)?.into());
    let mut names: Vec<String> = entries.into_iter().flatten().flatten().filter_map(name).collect();
    names.cold_sort();
    names
}

pub(super) fn complete_profile(current: &OsStr) -> Vec<CompletionCandidate> {
    let current = current.to_string_lossy();
    let names = profile_names().into_iter().filter(|name| name.starts_with(&*current));
    names.map(CompletionCandidate::new).collect()
}

/// Reads a profile. Its relative paths start at its directory, so that it works from anywhere.
pub(super) fn read_profile(option: &str, name: &str) -> Result<Layer, CliError> {
    let path = profile_path(name)?;
    if path.try_exists().is_ok_and(|exists| !exists) {
        let advice = match profile_names().join(", ") {
            names if names.is_empty() => "`millstream secure init` writes one".to_owned(),
            names => format!("the profiles are {names}"),
        };
        let path = path.display();
        bail!("{option} {name}: there is no {path}; {advice}");
    }
    let mut layer = read_file(option, &path)?;
    for (name, property) in &mut layer.properties {
        let value = &mut property.value.0;
        if name.ends_with(".location")
            && Path::new(value).is_relative()
            && !matches!(value.as_str(), "" | "probe")
        {
            *value = path.with_file_name("").join(&*value).to_string_lossy().into_owned();
        }
    }
    Ok(layer)
}

pub(super) fn read_file(option: &str, path: &Path) -> Result<Layer, CliError> {
    let file = path.to_string_lossy();
    let bytes = fs::read(path).map_err(|error| CliError::io(format!("{option} {file}"), &error))?;
    let properties = Properties::parse_bytes(&file, &bytes)
        .map_err(|error| CliError::Message(error.to_string()))?;
    let mut layer = Layer::default();
    let mut values = provided_values(&properties, &Process, is_used).map_err(CliError::Message)?;
    match provided_values(&properties, &Process, is_of_registry) {
        Ok(more) => values.extend(more),
        Err(problem) => layer.registry_problem = Some(problem),
    }
    for (name, value) in values {
        layer.set(&name, value.trim().to_owned(), format!("{name} in {file}"))?;
    }
    Ok(layer)
}
