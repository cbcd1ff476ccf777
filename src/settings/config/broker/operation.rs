//! Observability settings.

use std::net::SocketAddr;

use crate::config::error::SettingError;
use crate::config::reader::Reader;
use crate::config::security_options::Secret;

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsoleSettings {
    pub is_enabled: bool,
    /// `None` leaves it to the viewer's login and to the address of the admin port.
    pub shows_records: Option<bool>,
    pub allows_changes: bool,
    /// Deleting topics and groups, and editing ACLs.
    pub allows_administration: bool,
}

/// Settings for the admin port and for logging.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperationSettings {
    /// Address of the metrics and health endpoints; `None` disables them.
    pub admin_address: Option<SocketAddr>,
    /// Set if `admin.listen` was configured explicitly, which rules out falling back to another
    /// address.
    pub admin_is_chosen: bool,
    /// `admin.ssl.enable`; `None` leaves it to the listeners.
    pub admin_ssl: Option<bool>,
    /// `admin.login.enable`; `None` leaves it to the listeners.
    pub admin_login: Option<bool>,
    pub admin_token: Option<Secret>,
    /// The names in `admin.allowed.hosts`.
    pub admin_hosts: Vec<String>,
    pub console: ConsoleSettings,
    /// Address of the schema registry; `None` disables it.
    pub registry_address: Option<SocketAddr>,
    /// The registry that the console uses instead of the node's own.
    pub console_registry_url: Option<String>,
    /// `USER:PASSWORD` for that registry.
    pub console_registry_login: Option<Secret>,
    pub log_format: LogFormat,
    /// Minimum level that is logged, as a `tracing` level name.
    pub log_level: String,
    pub is_in_maintenance: bool,
}

pub(super) fn read(reader: &Reader<'_>) -> Result<OperationSettings, SettingError> {
    let json = reader.text("log.format")? == "json";
    let given = |name| reader.text(name).map(|text| Some(text).filter(|it| !it.is_empty()));
    let switch = |name| (!reader.is_null(name)).then(|| reader.boolean(name)).transpose();
    Ok(OperationSettings {
        admin_address: admin_address(reader)?,
        admin_is_chosen: !reader.is_default("admin.listen"),
        admin_ssl: switch("admin.ssl.enable")?,
        admin_login: switch("admin.login.enable")?,
        admin_token: Some(reader.text("admin.login.token")?)
            .filter(|it| !it.is_empty())
            .map(Secret),
        admin_hosts: reader.list("admin.allowed.hosts")?,
        console: ConsoleSettings {
            is_enabled: reader.boolean("console.enable")?,
            shows_records: switch("console.records.enable")?,
            allows_changes: reader.boolean("console.changes.enable")?,
            allows_administration: reader.boolean("console.administration.enable")?,
        },
        registry_address: registry_address(reader)?,
        console_registry_url: given("console.schema.registry.url")?,
        console_registry_login: given("console.schema.registry.user.info")?.map(Secret),
        log_format: if json { LogFormat::Json } else { LogFormat::Text },
        log_level: reader.text("log.level")?,
        is_in_maintenance: reader.boolean("maintenance.enable")?,
    })
}

fn admin_address(reader: &Reader<'_>) -> Result<Option<SocketAddr>, SettingError> {
    let text = reader.text("admin.listen")?;
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| {
        let problem = "expected an address and a port, such as 127.0.0.1:9644, or nothing";
        reader.refuse("admin.listen", problem.to_owned())
    })
}

fn registry_address(reader: &Reader<'_>) -> Result<Option<SocketAddr>, SettingError> {
    let text = reader.text("schema.registry.listen")?;
    let numeric = match text.rsplit_once(':') {
        None if text.is_empty() => return Ok(None),
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some(("localhost", port)) => format!("127.0.0.1:{port}"),
        _ => text,
    };
    numeric.parse().map(Some).map_err(|_| {
        let problem = "expected an IP address or localhost, and a port, such as 0.0.0.0:8081";
        reader.refuse("schema.registry.listen", problem.to_owned())
    })
}
