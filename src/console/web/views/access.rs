//! Settings, users and ACLs.

use serde_json::{Value, json};

use crate::acl::AclResource;
use crate::client::configs::{self, Resource, Setting};
use crate::client::{self, Cluster};
use crate::insight::doctor::without_url_secrets;
use crate::protocol::ErrorCode;
use crate::types::ColdSort as _;
use crate::web::document::Document;
use crate::web::failure::ApiError;

pub(super) fn settings(cluster: &mut Cluster, resource: &Resource) -> Result<Document, ApiError> {
    let mut settings = configs::describe(cluster, resource)?;
    let is_default = |it: &Setting| it.source_name() == "default";
    settings.cold_sort_by_key(|it| (!it.is_own(resource), is_default(it)));
    let changed = settings.partition_point(|it| !is_default(it));
    let rows = settings.iter().map(|it| {
        let value = if it.is_sensitive {
            Some("(hidden)".to_owned())
        } else {
            it.value.as_deref().map(without_url_secrets)
        };
        [json!(it.name), value.into(), it.source_name().into(), json!(it.no_effect)]
    });
    let columns = &["name", "value", "source", "no_effect"];
    let all = Document::default().with("settings", columns, rows.clone());
    Ok(match resource {
        Resource::Topic(_) => all.with("changed", columns, rows.clone().take(changed)).with(
            "defaults",
            columns,
            rows.skip(changed),
        ),
        _ => all,
    })
}

pub(super) fn users(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let rows = client::users::list(cluster, None)?.into_iter().map(|(name, credentials)| {
        let mechanisms = credentials
            .keys()
            .map(|code| if *code == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" });
        [name.into(), mechanisms.collect::<Vec<_>>().join(", ").into()]
    });
    Ok(Document::default().with("users", &["user", "mechanisms"], rows))
}

pub(super) fn acls(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let (acls, notes) = match client::acls::list(cluster) {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => (
            Default::default(),
            vec!["the brokers have no authorizer, so every client may do everything"],
        ),
        acls => (acls?, Vec::new()),
    };
    let rows = acls.iter().map(|it| {
        [
            &*it.principal,
            &it.host,
            it.effect.name(),
            it.operation.name(),
            it.resource.name(),
            it.pattern.name(),
            &it.name,
        ]
        .map(Value::from)
    });
    let columns = &[
        "principal",
        "host",
        "permission",
        "operation",
        "resource_type",
        "pattern",
        "resource_name",
    ];
    let operations = AclResource::ALL.iter().map(|resource| {
        let names = resource.operations().iter().map(|it| it.name());
        json!([resource.name(), names.chain(["ALL"]).collect::<Value>()])
    });
    let facts = json!({
        "has_authorizer": notes.is_empty(),
        "notes": notes,
        "operations": operations.collect::<Value>(),
    });
    Ok(Document::new(facts).with("acls", columns, rows))
}
