//! JAAS configurations: the setting `sasl.jaas.config` and JAAS files.

mod tokens;

use core::fmt;
use std::collections::BTreeMap;

use self::tokens::{JaasToken, JaasTokens};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::connector::ONLY_GIVEN;

const SETTING: &str = "sasl.jaas.config";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One entry of a configuration.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    /// The value of an option; `None` if it is missing or empty.
    pub fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The options that start with `prefix`, without it.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// Compares the class name without its package.
    pub fn is(&self, class: &str) -> bool {
        self.class.rsplit('.').next() == Some(class)
    }
}

/// Omits the options, which include passwords.
impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.class)
    }
}

/// Parses the value of `sasl.jaas.config`.
///
/// # Errors
/// The message has the position of the mistake, and quotes none of the text.
pub fn parse_setting(text: &str) -> Result<LoginModule, String> {
    let mut tokens = JaasTokens::new(text, false);
    let first = tokens.next();
    let module = parse_module(first, &mut tokens)?;
    match tokens.next() {
        JaasToken::End => Ok(module),
        _ => Err("expected one login module, but more text follows its ;".to_owned()),
    }
}

/// Parses a JAAS file into its sections. It does not expand `${property}`.
///
/// # Errors
/// The message has the line of the mistake, and quotes none of the text.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, String> {
    let mut tokens = JaasTokens::new(text.trim_start_matches('\u{feff}'), true);
    parse_sections(&mut tokens).map_err(|problem| format!("line {}: {problem}", tokens.line))
}

fn parse_sections(
    tokens: &mut JaasTokens<'_>,
) -> Result<BTreeMap<String, Vec<LoginModule>>, String> {
    let mut sections = BTreeMap::new();
    loop {
        let name = match tokens.next() {
            JaasToken::End => return Ok(sections),
            JaasToken::Text(name) if tokens.next() == JaasToken::Sign('{') => name,
            _ => return Err("expected a section such as KafkaServer { ... };".to_owned()),
        };
        let mut modules = Vec::new();
        loop {
            match tokens.next() {
                JaasToken::Sign('}') => break,
                first => modules.push(parse_module(first, tokens)?),
            }
        }
        if tokens.next() != JaasToken::Sign(';') {
            return Err("expected ; after the } of a section".to_owned());
        }
        if sections.insert(name, modules).is_some() {
            return Err("an earlier section has the same name".to_owned());
        }
    }
}

fn parse_module(first: JaasToken, tokens: &mut JaasTokens<'_>) -> Result<LoginModule, String> {
    let JaasToken::Text(class) = first else {
        return Err("expected the class name of a login module".to_owned());
    };
    let is_flag = |text: &str| FLAGS.iter().any(|flag| flag.eq_ignore_ascii_case(text));
    if !matches!(tokens.next(), JaasToken::Text(text) if is_flag(&text)) {
        return Err(format!("expected one of {} after the login module", FLAGS.join(", ")));
    }
    let mut options = BTreeMap::new();
    let mut count = 0;
    loop {
        let name = match tokens.next() {
            JaasToken::Sign(';') => return Ok(LoginModule { class, options }),
            JaasToken::Text(name) => name,
            JaasToken::End | JaasToken::Sign('}') => {
                return Err("expected ; after the options of the login module".to_owned());
            }
            JaasToken::Sign(_) => {
                return Err(format!(
                    "expected a name or ; after option {count}; put values in double quotes"
                ));
            }
        };
        count += 1;
        let (JaasToken::Sign('='), JaasToken::Text(value)) = (tokens.next(), tokens.next()) else {
            return Err(format!("option {count}: expected name=\"value\", with the double quotes"));
        };
        options.insert(name, value);
    }
}

/// The value of `-Dname=value` in `KAFKA_OPTS`, which Kafka's scripts pass to Java.
pub(crate) fn java_property(name: &str) -> Option<String> {
    let arguments = std::env::var("KAFKA_OPTS").ok()?;
    let value = |it: &str| {
        let value = it.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('=')?;
        Some(value.trim_matches(['"', '\'']).to_owned())
    };
    arguments.split_whitespace().rev().find_map(value)
}

/// Replaces each `${property}`, as Java does in a file. `None` if a property is not set.
fn expand(mut value: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = value.split_once("${") {
        let Some((name, after)) = rest.split_once('}') else { break };
        expanded += before;
        expanded += &java_property(name).or_else(|| match name {
            "/" | "file.separator" => Some("/".to_owned()),
            "user.home" => std::env::var("HOME").ok(),
            "user.name" => std::env::var("USER").ok(),
            "user.dir" => std::env::current_dir().ok()?.to_str().map(str::to_owned),
            _ => None,
        })?;
        value = after;
    }
    Some(expanded + value)
}

/// The login modules that apply to one mechanism of a listener or client.
#[derive(Debug, Default)]
pub(super) struct JaasContext {
    pub(super) modules: Vec<LoginModule>,
    /// A message about the modules starts with this: their origin, or the setting to add.
    pub(super) place: String,
}

impl JaasContext {
    /// A command prefers the setting to the file. A node prefers the setting only if it has the
    /// mechanism's prefix: Kafka ignores it otherwise, and here it is the last resort.
    pub(super) fn load(options: &SecurityOptions, mechanism: &str) -> Result<Self, SecurityError> {
        let listener = options.listener.as_deref().map(str::to_lowercase);
        let (full_name, sections) = match &listener {
            Some(listener) => (
                format!("listener.name.{listener}.{}.{SETTING}", mechanism.to_lowercase()),
                vec![format!("{listener}.KafkaServer"), "KafkaServer".to_owned()],
            ),
            None => (SETTING.to_owned(), vec!["KafkaClient".to_owned()]),
        };
        let (text, written) = (options.get(SETTING), options.written(SETTING));
        let is_preferred = text.is_some() && (listener.is_none() || written == full_name);
        let may_read_files = options.get(ONLY_GIVEN).is_none();
        if may_read_files
            && !is_preferred
            && let Some(context) = Self::from_file(options, &sections)?
        {
            return Ok(context);
        }
        let Some(text) = text else { return Ok(Self { modules: Vec::new(), place: full_name }) };
        let module = parse_setting(text).map_err(|it| SecurityError(format!("{written}: {it}")))?;
        if !may_read_files && module.with_prefix("ssl.").any(|it| it.0.ends_with("location")) {
            return Err(SecurityError(format!(
                "{written} may not name a file: give keys and certificates as PEM text"
            )));
        }
        Ok(Self { modules: vec![module], place: written.to_owned() })
    }

    fn from_file(
        options: &SecurityOptions,
        names: &[String],
    ) -> Result<Option<Self>, SecurityError> {
        let path = options.get("sasl.jaas.file").map(str::to_owned);
        let Some(path) = path.or_else(|| java_property("java.security.auth.login.config")) else {
            return Ok(None);
        };
        // Java reads a second = as "this file only", and accepts a URL.
        let path = path.trim_start_matches('=');
        let path = path.strip_prefix("file:").unwrap_or(path);
        let refuse = |problem: String| SecurityError(format!("JAAS file {path}: {problem}"));
        let bytes = crate::files::read(path).map_err(|error| refuse(error.to_string()))?;
        let mut sections = parse_file(&String::from_utf8_lossy(&bytes)).map_err(refuse)?;
        let Some((name, mut modules)) = names.iter().find_map(|it| sections.remove_entry(it))
        else {
            return Ok(None);
        };
        for (option, value) in modules.iter_mut().flat_map(|module| &mut module.options) {
            *value = expand(value).ok_or_else(|| {
                refuse(format!("{option} in {name} uses a ${{property}} that KAFKA_OPTS lacks"))
            })?;
        }
        Ok(Some(Self { modules, place: format!("section {name} of the JAAS file {path}") }))
    }

    pub(super) fn module(&self, class: &str) -> Option<&LoginModule> {
        self.modules.iter().find(|module| module.is(class))
    }

    /// The module with a client's user name and password. Kafka takes them from any module, so one
    /// of `class` is only preferred.
    pub(super) fn account(&self, class: &str) -> Option<(&LoginModule, &str, &str)> {
        let mut modules = self.modules.iter().filter(|it| it.is(class)).chain(&self.modules);
        modules.find_map(|it| Some((it, it.get("username")?, it.get("password")?)))
    }

    pub(super) fn refuse(&self, problem: &str) -> SecurityError {
        SecurityError(format!("{}: {problem}", self.place))
    }
}
