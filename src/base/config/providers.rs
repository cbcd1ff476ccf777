//! Config providers: variables such as `${env:NAME}`, `${file:/path:key}` and `${dir:/path:name}` in
//! the values of a file and of the command line, as in Kafka (KIP-297).
//!
//! Kafka leaves a variable without a value in the text, and would keep its data in a directory of
//! that name. Here it is an error, wherever the setting has an effect.

use core::fmt;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use super::error::SettingError;
use super::layers::Given;
use super::properties::Properties;

const PROVIDERS: &str = "config.providers";
const CLASSES: &str = "org.apache.kafka.common.config.provider.";

/// Where providers find values. The driver implements it: nothing here reads the environment or a
/// file.
pub trait Surroundings {
    /// A variable of the environment.
    ///
    /// # Errors
    /// Why it has no value, in words.
    fn variable(&self, name: &str) -> Result<String, String>;

    /// The content of a file.
    ///
    /// # Errors
    /// Why it cannot be read, in words.
    fn file(&self, path: &Path) -> Result<Vec<u8>, String>;
}

/// What a provider reads, and what it may read.
enum Provider {
    Environment { allowed: Option<Regex> },
    Files { allowed: Vec<PathBuf> },
    Directories { allowed: Vec<PathBuf> },
}

/// `${provider:path:key}`, or without a path.
struct Variable<'a> {
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

/// The providers of a broker, and what they gave.
pub(super) struct Providers<'a> {
    by_name: BTreeMap<String, Provider>,
    surroundings: &'a dyn Surroundings,
}

impl<'a> Providers<'a> {
    /// The providers that `config.providers` names. One without a class is none, as in Kafka.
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

    /// Puts values in the place of variables. Kafka looks into a text once: a value that looks like
    /// a variable stays.
    ///
    /// # Errors
    /// Why the first variable without a value has none.
    pub(super) fn replace(&self, text: &str) -> Result<Replaced, String> {
        let mut replaced = Replaced { text: String::new(), values: Vec::new() };
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            let (before, variable) = rest.split_at(start);
            let end = variable.find('}').ok_or("the variable has no end: expected }")?;
            let value = self.value(&variable[2..end])?;
            replaced.text.extend([before, &value]);
            replaced.values.push(value);
            rest = &variable[end + 1..];
        }
        replaced.text.push_str(rest);
        Ok(replaced)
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
    /// Reads what stands between the braces; none without a provider. A key may have colons.
    fn parse(text: &'a str) -> Option<Self> {
        let (provider, rest) = text.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some(Self { provider, path, key })
    }
}

/// The settings that make a provider, for people.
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

/// The pattern has to match a whole name.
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

/// A path without `.` and `..`, as Java makes it from the text alone.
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

/// A text whose variables have their values.
pub(super) struct Replaced {
    pub(super) text: String,
    pub(super) values: Vec<String>,
}

/// What providers gave. It may be secret, so that messages show the variables instead.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Provided {
    /// The texts with the variables, by setting.
    written: BTreeMap<String, String>,
    values: Vec<String>,
}

impl Provided {
    pub(super) fn add(&mut self, setting: &str, written: String, values: Vec<String>) {
        self.written.insert(setting.to_owned(), written);
        self.values.extend(values);
    }

    /// The error without anything that a provider gave.
    pub(super) fn hide(&self, error: SettingError) -> SettingError {
        let written = self.written.get(&error.name);
        let value = error.value.map(|value| written.cloned().unwrap_or(value));
        SettingError { value, problem: self.hide_in(error.problem), ..error }
    }

    /// A text without anything that a provider gave. Problems quote values and parts of them.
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

/// Without the values, which may be secret.
impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.written.keys()).finish()
    }
}

/// The text with `...` for each occurrence of a part that is not within a longer word. Numbers stay:
/// they are bounds.
fn without(text: &str, part: &str) -> String {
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

/// Where nothing is found.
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
