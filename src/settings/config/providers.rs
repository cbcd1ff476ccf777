//! Config providers (KIP-297): variables such as `${env:NAME}`, `${file:/path:key}` and
//! `${dir:/path:name}` in values from the file or the command line.
//!
//! Kafka keeps an unresolved variable as literal text, so it could end up storing data in a
//! directory called `${env:NAME}`. Millstream instead rejects an unresolved variable in any setting
//! that has an effect.

use core::fmt;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use super::error::SettingError;
use super::layers::Given;
use super::properties::{Properties, Property};
use crate::types::CollectTree as _;

const PROVIDERS: &str = "config.providers";
const CLASSES: &str = "org.apache.kafka.common.config.provider.";
const MALFORMED: &str = "the value contains ${ without the variable of a config provider: write \
    ${env:NAME} or ${file:/path:key}, also for a password that contains ${";

/// Gives config providers access to environment variables and files. The caller implements this
/// trait, because this module performs no I/O.
pub trait Surroundings {
    /// Reads an environment variable.
    ///
    /// # Errors
    ///
    /// Returns a message that explains why the variable has no value.
    fn variable(&self, name: &str) -> Result<String, String>;

    /// Reads a file.
    ///
    /// # Errors
    ///
    /// Returns a message that explains why the file cannot be read.
    fn file(&self, path: &Path) -> Result<Vec<u8>, String>;
}

/// A config provider, with its allowlist.
enum Provider {
    Environment { allowed: Option<Regex> },
    Files { allowed: Vec<PathBuf> },
    Directories { allowed: Vec<PathBuf> },
}

impl Provider {
    fn has_allowlist(&self) -> bool {
        match self {
            Self::Environment { allowed } => allowed.is_some(),
            Self::Files { allowed } | Self::Directories { allowed } => !allowed.is_empty(),
        }
    }
}

/// The text between the braces of each variable, as [`Providers::replace`] finds them.
fn variables_in(mut text: &str) -> impl Iterator<Item = &str> {
    core::iter::from_fn(move || {
        let (variable, rest) = text.split_once("${")?.1.split_once('}')?;
        text = rest;
        Some(variable)
    })
}

/// A parsed `${provider:path:key}` or `${provider:key}`.
struct Variable<'a> {
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

/// A broker's config providers, by name.
pub(super) struct Providers<'a> {
    by_name: BTreeMap<String, Provider>,
    surroundings: &'a dyn Surroundings,
}

impl<'a> Providers<'a> {
    /// Builds the providers listed in `config.providers`. As in Kafka, names without a class are
    /// skipped.
    pub(super) fn new(
        given: &BTreeMap<String, Given>,
        surroundings: &'a dyn Surroundings,
    ) -> Result<Self, SettingError> {
        let mut by_name = BTreeMap::new();
        let names = given.get(PROVIDERS).map_or("", |names| names.text.as_str());
        for name in names.split(',').map(str::trim) {
            let setting = format!("{PROVIDERS}.{name}.class");
            if let Some(class) = given.get(&setting) {
                let parameter = |parameter: &str| {
                    let setting = format!("{PROVIDERS}.{name}.param.{parameter}");
                    given.get_key_value(&setting)
                };
                by_name.insert(name.to_owned(), provider(&setting, class, parameter)?);
            }
        }
        Ok(Self { by_name, surroundings })
    }

    /// Substitutes the variables in `text`. As in Kafka, substituted values are not expanded again.
    ///
    /// # Errors
    ///
    /// Returns a message for the first variable that cannot be resolved. If `is_secret`, the message
    /// quotes only a well-formed variable, since a password may contain `${`.
    pub(super) fn replace(&self, text: &str, is_secret: bool) -> Result<Replaced, String> {
        let mut replaced = Replaced { text: String::new(), values: Vec::new() };
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            let (before, variable) = rest.split_at(start);
            let end = variable.find('}').ok_or("the variable has no end: expected }")?;
            let inner = &variable[2..end];
            let value = match self.value(inner) {
                Err(_) if is_secret && !self.is_well_formed(inner) => Err(MALFORMED.to_owned()),
                value => value,
            }?;
            replaced.text.extend([before, &value]);
            replaced.values.push(value);
            rest = &variable[end + 1..];
        }
        replaced.text.push_str(rest);
        Ok(replaced)
    }

    /// Substitutes the variables in a mirror's secret. A client chooses both the variables and the
    /// host that receives their values. So each provider needs an allowlist, and the files and
    /// variables that the node's `own` settings name are refused.
    pub(super) fn replace_for_mirror(&self, text: &str, own: &[&str]) -> Result<String, String> {
        if !variables_in(text).any(|it| self.is_well_formed(it) || self.origin(it).is_some()) {
            return Ok(text.to_owned());
        }
        let own_variables = own.iter().flat_map(|it| variables_in(it));
        let own_files = own.iter().map(|it| normal(it.trim().trim_start_matches("file:")));
        let mut reserved = Vec::from_iter(own_variables.filter_map(|it| Some(self.origin(it)?.1)));
        // The working directory is not known here, so a relative path is compared as a suffix.
        reserved.extend(own_files.filter(|it| it.is_absolute() || it.extension().is_some()));
        for (provider, origin) in variables_in(text).filter_map(|it| self.origin(it)) {
            if !provider.has_allowlist() {
                return Err("a mirror can use only a config provider with allowed.paths or allowlist.pattern".to_owned());
            }
            let is_same = |it: &PathBuf| {
                origin.ends_with(PathBuf::from_iter(it.iter().filter(|part| *part != "..")))
            };
            if reserved.iter().any(is_same) {
                return Err(
                    "the node's own settings use this file or variable: give the mirror another"
                        .to_owned(),
                );
            }
        }
        Ok(self.replace(text, true)?.text)
    }

    /// The provider of a variable, and the file or the environment variable that it reads.
    fn origin(&self, variable: &str) -> Option<(&Provider, PathBuf)> {
        let Variable { provider, path, key } = Variable::parse(variable)?;
        let provider = self.by_name.get(provider)?;
        let origin = match provider {
            Provider::Environment { .. } => key.into(),
            Provider::Files { .. } => normal(path),
            Provider::Directories { .. } => normal(path).join(key),
        };
        Some((provider, origin))
    }

    fn is_well_formed(&self, variable: &str) -> bool {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._-:".contains(it);
        let is_known =
            |name| self.by_name.contains_key(name) || ["env", "file", "dir"].contains(&name);
        // In a shell, a default value follows `:-`.
        variable.chars().all(is_plain)
            && !variable.contains(":-")
            && Variable::parse(variable).is_some_and(|it| is_known(it.provider))
    }

    fn value(&self, variable: &str) -> Result<String, String> {
        let Some(Variable { provider, path, key }) = Variable::parse(variable) else {
            return Err(format!(
                "${{{variable}}} names no config provider: write ${{env:{variable}}}, and add {}",
                lines_for("env")
            ));
        };
        let fail = |problem: String| format!("${{{variable}}} has no value: {problem}");
        let Some(known) = self.by_name.get(provider) else {
            let lines = lines_for(provider);
            return Err(fail(format!("there is no config provider {provider}: add {lines}")));
        };
        self.ask(known, path, key).map_err(fail)
    }

    fn ask(&self, provider: &Provider, path: &str, key: &str) -> Result<String, String> {
        let allowed = match provider {
            Provider::Environment { .. } if !path.is_empty() => {
                return Err("expected ${env:NAME}, without a path".to_owned());
            }
            Provider::Environment { allowed: Some(allowed) } if !allowed.is_match(key) => {
                return Err("allowlist.pattern does not allow it".to_owned());
            }
            Provider::Environment { .. } => return self.surroundings.variable(key),
            Provider::Files { allowed } | Provider::Directories { allowed } => allowed,
        };
        if path.is_empty() {
            return Err("expected a path and a key, such as ${file:/path:key}".to_owned());
        }
        let path = normal(path);
        if !allowed.is_empty() && !allowed.iter().any(|allowed| path.starts_with(allowed)) {
            return Err("allowed.paths does not allow it".to_owned());
        }
        if matches!(provider, Provider::Directories { .. }) {
            let is_name = Path::new(key).file_name().is_some_and(|name| name == key);
            if !is_name {
                return Err("expected the name of a file in the directory".to_owned());
            }
            let bytes = self.surroundings.file(&path.join(key))?;
            return String::from_utf8(bytes).map_err(|_| "the file is not UTF-8".to_owned());
        }
        let bytes = self.surroundings.file(&path)?;
        let file = Properties::parse_bytes(&path.to_string_lossy(), &bytes);
        let file = file.map_err(|error| error.to_string())?;
        let found = file.counting().find(|property| property.name == key);
        found
            .map(|property| property.value.clone())
            .ok_or_else(|| "the file has no such key".to_owned())
    }
}

impl<'a> Variable<'a> {
    /// Parses the text between the braces; `None` if it names no provider. The key may contain
    /// colons.
    fn parse(text: &'a str) -> Option<Self> {
        let (provider, rest) = text.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some(Self { provider, path, key })
    }
}

/// Returns the configuration lines that would enable the provider `name`, for use as a hint in
/// error messages.
fn lines_for(name: &str) -> String {
    let class = match name {
        "file" => "FileConfigProvider",
        "dir" | "directory" => "DirectoryConfigProvider",
        _ => "EnvVarConfigProvider",
    };
    format!("{PROVIDERS}={name} and {PROVIDERS}.{name}.class={CLASSES}{class}")
}

fn provider<'a>(
    setting: &str,
    class: &Given,
    parameter: impl Fn(&str) -> Option<(&'a String, &'a Given)>,
) -> Result<Provider, SettingError> {
    let paths = || parameter("allowed.paths").map_or_else(|| Ok(Vec::new()), allowed_paths);
    match class.text.trim().strip_prefix(CLASSES) {
        Some("EnvVarConfigProvider") => {
            let allowed = parameter("allowlist.pattern").map(allowlist).transpose()?;
            Ok(Provider::Environment { allowed })
        }
        Some("FileConfigProvider") => Ok(Provider::Files { allowed: paths()? }),
        Some("DirectoryConfigProvider") => Ok(Provider::Directories { allowed: paths()? }),
        _ => {
            let problem = format!(
                "only EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider of {} are \
                 supported: write the values of other providers into a file",
                CLASSES.trim_end_matches('.')
            );
            Err(SettingError::new(class.place.clone(), setting, Some(&class.text), problem))
        }
    }
}

/// Compiles `allowlist.pattern`, which must match the entire variable name.
fn allowlist((setting, given): (&String, &Given)) -> Result<Regex, SettingError> {
    Regex::new(&format!("^(?:{})$", given.text)).map_err(|_| {
        let problem = "expected a regular expression without look-around and back-references";
        let text = Some(given.text.as_str());
        SettingError::new(given.place.clone(), setting, text, problem.to_owned())
    })
}

fn allowed_paths((setting, given): (&String, &Given)) -> Result<Vec<PathBuf>, SettingError> {
    let texts = given.text.split(',').map(str::trim);
    let paths: Vec<PathBuf> = texts.filter(|text| !text.is_empty()).map(normal).collect();
    if paths.iter().all(|path| path.is_absolute()) {
        return Ok(paths);
    }
    let problem = "expected absolute paths with commas between them".to_owned();
    Err(SettingError::new(given.place.clone(), setting, Some(&given.text), problem))
}

/// Removes `.` and `..` from a path lexically, as Java does.
fn normal(path: &str) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if normal.file_name().is_some() => drop(normal.pop()),
            Component::ParentDir if normal.is_absolute() => {}
            component => normal.push(component),
        }
    }
    normal
}

/// The result of variable substitution: the new text and the substituted values.
pub(super) struct Replaced {
    pub(super) text: String,
    pub(super) values: Vec<String>,
}

/// The values that providers supplied. They may be secrets, so messages show the variables instead.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Provided {
    /// The original text of each setting, before substitution.
    written: BTreeMap<String, String>,
    values: Vec<String>,
}

impl Provided {
    pub(super) fn add(&mut self, setting: &str, written: String, values: Vec<String>) {
        self.written.insert(setting.to_owned(), written);
        self.values.extend(values);
    }

    /// The names and the original texts of the settings that have variables.
    pub(super) fn written(&self) -> impl Iterator<Item = (&String, &String)> {
        self.written.iter()
    }

    /// Redacts provider values from an error.
    pub(super) fn hide(&self, error: SettingError) -> SettingError {
        let written = self.written.get(&error.name);
        let value = error.value.map(|value| written.cloned().unwrap_or(value));
        SettingError { value, problem: self.hide_in(error.problem), ..error }
    }

    /// Redacts provider values from `text`. Also redacts each word of a value, because an error
    /// message may quote only part of it.
    pub(super) fn hide_in(&self, mut text: String) -> String {
        for value in &self.values {
            let is_part =
                |character: char| character.is_alphanumeric() || "-._".contains(character);
            let parts = value.split(|character| !is_part(character));
            for part in core::iter::once(value.trim()).chain(parts) {
                text = without(&text, part);
            }
        }
        text
    }
}

/// Omits the values, which may be secrets.
impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.written.keys()).finish()
    }
}

/// Replaces each occurrence of `part` in `text` with `...`, unless it is inside a longer word. A
/// purely numeric `part` is not replaced, because messages use numbers to state limits.
pub(super) fn without(text: &str, part: &str) -> String {
    if part.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.to_owned();
    }
    let mut shown = String::new();
    let mut rest = text;
    while let Some(start) = rest.find(part) {
        let (before, found) = rest.split_at(start);
        let after = &found[part.len()..];
        let is_word = |character: Option<char>| character.is_some_and(char::is_alphanumeric);
        let is_within = is_word(before.chars().last().or(shown.chars().last()))
            || is_word(after.chars().next());
        shown.extend([before, if is_within { part } else { "..." }]);
        rest = after;
    }
    shown + rest
}

/// [`Surroundings`] without environment variables or files.
#[derive(Debug)]
pub(super) struct Nowhere;

impl Surroundings for Nowhere {
    fn variable(&self, _: &str) -> Result<String, String> {
        Err("there is no environment".to_owned())
    }

    fn file(&self, _: &Path) -> Result<Vec<u8>, String> {
        Err("there are no files".to_owned())
    }
}

/// Substitutes the variables in a client's properties file. Returns the names that `is_used`
/// accepts, with their values.
///
/// # Errors
/// A provider is unknown, or cannot give a value.
pub fn provided_values(
    file: &Properties,
    surroundings: &dyn Surroundings,
    is_used: impl Fn(&str) -> bool,
) -> Result<Vec<(String, String)>, String> {
    let given = |it: &Property| {
        (it.name.clone(), Given { text: it.value.clone(), place: file.place(it.line) })
    };
    let providers = Providers::new(&file.counting().map(given).collect_tree(), surroundings)
        .map_err(|error| error.to_string())?;
    let value = |it: &Property| match providers.by_name.is_empty() {
        true => Ok(it.value.clone()),
        false => providers
            .replace(&it.value, true)
            .map(|it| it.text)
            .map_err(|problem| format!("{}: {}: {problem}", file.place(it.line), it.name)),
    };
    file.counting()
        .filter(|it| is_used(&it.name))
        .map(|it| Ok((it.name.clone(), value(it)?)))
        .collect()
}
