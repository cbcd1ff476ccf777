//! The sources of a broker's startup configuration, and their validation.

use std::collections::BTreeMap;

use super::unread::SWITCHES;
use super::{directories, following, is_of_security};
use crate::config::alteration::limit_problem;
use crate::config::definition::{Definition, Effect};
use crate::config::definitions;
use crate::config::error::{self, Notice, Place, SettingError, SettingErrors};
use crate::config::layers::{Given, Layers};
use crate::config::properties::{Properties, Property};
use crate::config::providers::{Provided, Providers, Surroundings};
use crate::config::reader::{self, Reader};
use crate::config::secrecy::{self, shown_argument, shown_name};
use crate::config::typing;
use crate::types::ColdSort as _;

/// Lower bound of the default `memory.bytes`, which is a quarter of the machine's memory. It is the
/// setting's smallest value: a machine that has no room for it cannot run a broker.
const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// Upper bound of the default `memory.bytes`, per core. More memory has a cost: the page faults on
/// its first use take longer than writing the records into it (`docs/decisions.md`). The larger
/// cache would only help consumers that lag far behind.
const MEMORY_BYTES_PER_CORE_MAX: u64 = 1 << 30;

const ONE_LISTENER_LIKE_ANOTHER: &str = "only TLS and SASL can be set for one listener";
const MIRRORS_ARE_DYNAMIC: &str =
    "mirrors belong to the whole cluster: use `millstream mirror create`";

/// The machine's resources, from which some defaults are computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Machine {
    /// The memory that the process may use.
    pub memory_bytes: u64,
    /// The number of processors that the process may use.
    pub cores: u16,
}

impl Machine {
    /// Default `memory.bytes` for a broker configured with `told` cores (0 means all).
    fn default_memory_bytes(self, told: u64) -> u64 {
        let cores = if told == 0 { u64::from(self.cores.max(1)) } else { told };
        let most = MEMORY_BYTES_PER_CORE_MAX * cores;
        (self.memory_bytes / 4).clamp(MEMORY_BYTES_MIN, most)
    }
}

/// The inputs to a broker's startup configuration.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    pub file: Option<&'a Properties>,
    /// `name=value` pairs from the command line. They override the file, and the last duplicate
    /// wins.
    pub overrides: &'a [&'a str],
    pub machine: Machine,
    /// Whether an unknown name is an error.
    pub strict: bool,
}

impl Sources<'_> {
    /// Reads only the log directories, ignoring errors in other settings. Returns an empty list if
    /// they cannot be read.
    pub fn log_directories(&self, surroundings: &dyn Surroundings) -> Vec<String> {
        let mut given = self.given(&mut Vec::new());
        let provided = provide(&mut given, surroundings, &mut Vec::new()).unwrap_or_default();
        let layers = Layers::new(given, BTreeMap::new(), provided);
        let value = |definition: &'static Definition| layers.found(definition);
        let reader = Reader::new(definitions::broker_setting, &value);
        directories::log_directories(&reader).unwrap_or_default()
    }

    /// Validates each configured value. Returns the raw values by source (`Layers`), and the
    /// warnings for the operator.
    pub(super) fn layers(
        &self,
        surroundings: &dyn Surroundings,
    ) -> Result<(Layers, Vec<Notice>), SettingErrors> {
        let mut notices = self.duplicates();
        notices.extend(self.latin1());
        let mut errors = Vec::new();
        let mut given = self.given(&mut errors);
        given.retain(|name, given| joined_line(name, given).map(|it| errors.push(it)).is_none());
        for (name, Given { place, .. }) in
            given.extract_if(.., |name, _| definitions::of_mirror(name).is_some())
        {
            match self.strict {
                true => errors.push(SettingError::new(
                    place,
                    &name,
                    None,
                    MIRRORS_ARE_DYNAMIC.to_owned(),
                )),
                false => notices.extend(no_effect(&name, &place, MIRRORS_ARE_DYNAMIC)),
            }
        }
        let provided = provide(&mut given, surroundings, &mut errors)?;
        for (name, given) in &given {
            match self.check(name, given) {
                Ok(notice) => notices.extend(notice),
                Err(error) => errors.push(provided.hide(error)),
            }
        }
        if !errors.is_empty() {
            errors.cold_sort_by(|one, other| one.place.cmp(&other.place));
            return Err(SettingErrors(errors));
        }
        let computed = self.computed(&given);
        // If only one of `node.id` and `broker.id` is set, copy its value to the other, as Kafka
        // does, so that DescribeConfigs reports both.
        for (name, other) in [("node.id", "broker.id"), ("broker.id", "node.id")] {
            if !given.contains_key(name)
                && let Some(found) = given.get(other)
            {
                given.insert(name.to_owned(), found.clone());
            }
        }
        Ok((Layers::new(given, computed, provided), notices))
    }

    /// Computes the defaults that depend on the machine or on another setting.
    fn computed(&self, given: &BTreeMap<String, Given>) -> BTreeMap<&'static str, String> {
        let told = given.get("cores").and_then(|cores| cores.text.trim().parse().ok());
        let named = || super::parse_cpus(&given.get("shard.cpus")?.text)?.len().try_into().ok();
        let told = told.filter(|cores| *cores > 0).or_else(named);
        let memory_bytes = self.machine.default_memory_bytes(told.unwrap_or(0));
        let mut computed = following::defaults(given);
        computed.insert("memory.bytes", memory_bytes.to_string());
        if !given.contains_key("node.id") && !given.contains_key("broker.id") {
            let node = definitions::broker_setting("node.id").and_then(|node| node.default);
            computed.insert("broker.id", node.expect("a node has an id without a file").to_owned());
        }
        computed
    }

    /// Warns about values that are not UTF-8 and were decoded as Latin-1.
    fn latin1(&self) -> Vec<Notice> {
        let Some(file) = self.file else { return Vec::new() };
        let notice = |property: &Property| {
            let known = definitions::broker_setting(&property.name);
            let shown = known.is_some_and(|definition| !definition.is_sensitive());
            let value = shown.then_some(property.value.as_str());
            let problem = "read as Latin-1, since it is not UTF-8: if letters are wrong, save the \
                           file as UTF-8";
            let place = file.place(property.line);
            let name = shown_name(&property.name, &property.value);
            Notice::Doubtful(SettingError::new(place, name, value, problem.to_owned()))
        };
        file.counting().filter(|property| file.is_latin1(property)).map(notice).collect()
    }

    fn duplicates(&self) -> Vec<Notice> {
        let Some(file) = self.file else { return Vec::new() };
        let notice = |(property, counts): (&Property, u32)| Notice::Duplicate {
            place: file.place(property.line),
            name: shown_name(&property.name, &property.value).to_owned(),
            counts,
        };
        file.duplicates().map(notice).collect()
    }

    fn given(&self, errors: &mut Vec<SettingError>) -> BTreeMap<String, Given> {
        let mut given = BTreeMap::new();
        if let Some(file) = self.file {
            for property in file.counting() {
                let (text, place) = (property.value.clone(), file.place(property.line));
                given.insert(property.name.clone(), Given { text, place });
            }
        }
        for text in self.overrides {
            let place = Place::CommandLine;
            match text.split_once('=') {
                Some((name, text)) => {
                    let text = text.to_owned();
                    given.insert(name.trim().to_owned(), Given { text, place });
                }
                None => {
                    let problem = "expected name=value".to_owned();
                    errors.push(SettingError::new(place, &shown_argument(text), None, problem));
                }
            }
        }
        given
    }

    /// Validates one name and value. Returns a notice if the operator should be warned.
    fn check(&self, name: &str, given: &Given) -> Result<Option<Notice>, SettingError> {
        let Given { text, place } = given;
        let Some(definition) = definitions::broker_setting(name) else {
            return self.check_undeclared(name, given);
        };
        let mistake = typing::value_problem(text).filter(|_| !definition.is_sensitive());
        reader::parse(definition, name, text, place).map_err(|error| match &mistake {
            Some(problem) => SettingError { problem: problem.clone(), ..error },
            None => error,
        })?;
        match definition.effect {
            Effect::NoEffect(reason) => Ok(no_effect(name, place, reason)),
            Effect::Refused { .. } => Ok(None),
            Effect::Effective => match mistake.or_else(|| limit_problem(name, text)) {
                // Earlier releases ignored these settings, and a plaintext node still does.
                Some(problem) if is_of_security(definition.name) => Ok(Some(Notice::Doubtful(
                    SettingError::new(place.clone(), name, Some(text), problem),
                ))),
                Some(problem) => Err(SettingError::new(place.clone(), name, Some(text), problem)),
                None if name == definition.name || is_of_security(definition.name) => Ok(None),
                None => Ok(no_effect(name, place, ONE_LISTENER_LIKE_ANOTHER)),
            },
        }
    }

    /// Like [`Sources::check`], for a name without a definition.
    fn check_undeclared(&self, name: &str, given: &Given) -> Result<Option<Notice>, SettingError> {
        let Given { text, place } = given;
        let shown = shown_name(name, text);
        let fail = |value, problem| Err(SettingError::new(place.clone(), shown, value, problem));
        match definitions::undeclared_effect(name) {
            Some(Effect::NoEffect(reason)) => return Ok(no_effect(shown, place, reason)),
            Some(effect) => {
                let refusal = effect.refusal(text.trim());
                return refusal.map_or(Ok(None), |way_out| fail(Some(text), way_out.to_owned()));
            }
            None => {}
        }
        let plain = typing::plain_name(name);
        let is_known = definitions::broker_setting(&plain).is_some()
            || definitions::undeclared_effect(&plain).is_some();
        if is_known {
            return fail(None, typing::name_problem(name, &plain));
        }
        let nearest = definitions::nearest_broker_setting(name);
        if self.strict {
            return fail(None, error::unknown(nearest));
        }
        let (place, name) = (place.clone(), shown.to_owned());
        Ok(Some(Notice::Unknown { place, name, nearest }))
    }
}

/// Finds the line of a secret or of a switch of security inside the value of another setting. The
/// secret would be shown with that value, and the switch would stay off.
fn joined_line(name: &str, given: &Given) -> Option<SettingError> {
    let is_shown = definitions::broker_setting(name).is_some_and(|it| !it.is_sensitive());
    let secrets = definitions::broker_settings().filter(|it| is_shown && it.is_sensitive());
    let mut names = secrets.map(|it| it.name).chain(SWITCHES);
    let inner = names.find(|inner| secrecy::contains_line(&given.text, inner))?;
    let problem = format!(
        "the value contains the setting {inner}: give that setting a line of its own, and remove \
         a backslash at the end of the line before it"
    );
    Some(SettingError::new(given.place.clone(), shown_name(name, &given.text), None, problem))
}

/// Whether the unresolved settings show that nothing uses TLS or SASL.
fn is_plaintext(given: &BTreeMap<String, Given>) -> bool {
    let text = |name: &str| given.get(name).map(|it| it.text.to_uppercase()).unwrap_or_default();
    let used = ["listeners", "controller.listener.names", "inter.broker.listener.name"]
        .map(text)
        .join(",");
    let map = text("listener.security.protocol.map");
    let entries = map.split(',').filter_map(|entry| entry.split_once(':'));
    let mut secured =
        entries.filter(|(_, protocol)| protocol.trim() != "PLAINTEXT").map(|(name, _)| name.trim());
    let is_used = |name: &str| used.contains(name) || name == "CONTROLLER";
    !["SSL", "SASL", "${"].into_iter().any(is_used)
        && !map.contains("${")
        && !secured.any(is_used)
        && text("admin.ssl.enable").trim() != "TRUE"
}

fn no_effect(name: &str, place: &Place, reason: &'static str) -> Option<Notice> {
    Some(Notice::NoEffect { place: place.clone(), what: name.to_owned(), reason })
}

/// Substitutes config provider variables. An unresolved variable is an error, unless its setting is
/// unknown, has no effect, or is for TLS or SASL on a plaintext node.
fn provide(
    given: &mut BTreeMap<String, Given>,
    surroundings: &dyn Surroundings,
    errors: &mut Vec<SettingError>,
) -> Result<Provided, SettingError> {
    let providers = Providers::new(given, surroundings)?;
    let mut provided = Provided::default();
    let is_plaintext = is_plaintext(given);
    given.retain(|name, Given { text, place }| {
        // As in Kafka, the providers' own settings are not substituted.
        if !text.contains("${") || name.starts_with("config.providers") {
            return true;
        }
        let definition = definitions::broker_setting(name);
        let is_secret = definition.is_some_and(Definition::is_sensitive)
            || secrecy::embedded_secret(text).is_some();
        match providers.replace(text, is_secret) {
            Ok(replaced) => {
                let written = core::mem::replace(text, replaced.text);
                provided.add(name, written, replaced.values);
                true
            }
            Err(problem) => {
                let effect = definition.map(|definition| definition.effect);
                let effect = effect.or_else(|| definitions::undeclared_effect(name));
                let is_unused =
                    is_plaintext && definition.is_some_and(|it| is_of_security(it.name));
                let is_harmless = is_unused || matches!(effect, None | Some(Effect::NoEffect(_)));
                if !is_harmless {
                    let shown = (!is_secret).then_some(text.as_str());
                    errors.push(SettingError::new(place.clone(), name, shown, problem));
                }
                is_harmless
            }
        }
    });
    Ok(provided)
}
