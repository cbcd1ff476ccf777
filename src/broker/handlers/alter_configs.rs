//! AlterConfigs and IncrementalAlterConfigs (KIP-339): change the settings of topics, brokers,
//! groups and client metrics subscriptions.
//!
//! AlterConfigs replaces all of a resource's overrides. Both APIs return one result per resource,
//! after every shard has applied the new settings.

use std::collections::BTreeSet;

use super::audit_trail::{ChangeAuthor, setting_name, setting_value, short_name};
use super::dead_letter_access;
use super::refusals::Reason;
use super::screening::{Screening, settings_denial, submit};
use crate::acl::AclOperation;
use crate::config::{Operation, is_mirror_setting};
use crate::controller::{Alteration, Answer, Command, SettingChange, drop_repeated_marks};
use crate::metadata::{Image, resource_type};
use crate::protocol::messages::alter_configs::{self, AlterConfigsRequest, AlterConfigsResponse};
use crate::protocol::messages::incremental_alter_configs::{
    self, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::alter_settings_error_code;

/// Limit on the audited removals of settings that a resource does not have. A few are recorded,
/// since another client may be adding such a setting.
const NEEDLESS_REMOVALS_MAX: usize = 16;
const MIRROR_DENIED: Reason<'static> = (
    ErrorCode::ClusterAuthorizationFailed,
    "a change of the settings mirror.* needs ALTER on the cluster",
);

/// An AlterConfigs or IncrementalAlterConfigs request that waits for the controller's result.
#[derive(Debug)]
struct AlterConfigs {
    incremental: bool,
    /// Resource types and names, in request order.
    resources: Vec<(i8, String)>,
    screening: Screening,
    author: ChangeAuthor,
    /// The submitted alterations, if they are audited. Only accepted ones are described, so that
    /// refused ones cannot hide them.
    audited: Vec<Alteration>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AlterConfigsRequest, "an AlterConfigs");
    let alterations = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| SettingChange {
            name: config.name.to_owned(),
            operation: Some(Operation::Set),
            value: config.value.map(str::to_owned),
        });
        Alteration {
            resource_type: resource.resource_type,
            resource: resource.resource_name.to_owned(),
            changes: changes.collect(),
            replaces: true,
            author: ctx.has_authorizer().then(|| frame.requester.clone()),
        }
    });
    let alterations = alterations.collect();
    begin(ctx, frame, false, alterations, request.validate_only)
}

pub(crate) fn handle_incremental(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, IncrementalAlterConfigsRequest, "an IncrementalAlterConfigs");
    let alterations = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| SettingChange {
            name: config.name.to_owned(),
            operation: Operation::from_code(config.config_operation),
            value: config.value.map(str::to_owned),
        });
        Alteration {
            resource_type: resource.resource_type,
            resource: resource.resource_name.to_owned(),
            changes: changes.collect(),
            replaces: false,
            author: ctx.has_authorizer().then(|| frame.requester.clone()),
        }
    });
    let alterations = alterations.collect();
    begin(ctx, frame, true, alterations, request.validate_only)
}

fn begin(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    incremental: bool,
    mut alterations: Vec<Alteration>,
    validate_only: bool,
) -> Handled {
    let resource = |it: &Alteration| (it.resource_type, it.resource.clone());
    let resources = alterations.iter().map(resource).collect();
    alterations.iter_mut().for_each(|it| drop_repeated_marks(ctx.image, it));
    let screening = Screening::apply(ctx, &mut alterations, resource, |ctx, it| {
        let denial = denial(ctx, frame, it)?;
        Some(malformation(it).unwrap_or(denial))
    });
    let audited = match ctx.has_audit_file() && !validate_only {
        true => alterations.iter().map(|it| without_padding(ctx.image, it)).collect(),
        false => Vec::new(),
    };
    let author = ChangeAuthor::of(ctx, frame);
    let unasked = screening.refuses_all().then(|| Answer::Altered(Vec::new()));
    let request = AlterConfigs { incremental, resources, screening, author, audited };
    submit(ctx, Command::AlterSettings { alterations, validate_only }, unasked, request)
}

/// The settings of mirrors need ALTER on the cluster, and all others ALTER_CONFIGS on their resource.
fn denial(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    alteration: &Alteration,
) -> Option<Reason<'static>> {
    let Alteration { resource_type: kind, resource, changes, replaces, .. } = alteration;
    let of_mirrors = changes.iter().filter(|it| is_mirror_setting(&it.name)).count();
    if of_mirrors > 0 && matches!(*kind, resource_type::TOPIC | resource_type::BROKER) {
        if !ctx.may_on_cluster(frame.requester, AclOperation::Alter) {
            return Some(MIRROR_DENIED);
        }
        if of_mirrors == changes.len() && !replaces {
            return None;
        }
    }
    settings_denial(ctx, frame, AclOperation::AlterConfigs, (*kind, resource))
        .or_else(|| dead_letter_access::denial(ctx, frame.requester, alteration))
}

/// The faults that a Kafka broker reports before it forwards a request, and so before a denial.
fn malformation(alteration: &Alteration) -> Option<Reason<'static>> {
    let Alteration { resource_type, changes, replaces, .. } = alteration;
    let mut names = BTreeSet::new();
    let problem = if !changes.iter().all(|it| names.insert(&it.name)) {
        "the request alters a setting twice"
    } else if changes.iter().any(|it| it.value.is_none() && it.operation != Some(Operation::Delete))
    {
        "the value of a setting is missing"
    } else if *replaces && *resource_type == resource_type::BROKER_LOGGER {
        "levels of loggers are not replaced as a whole"
    } else {
        return None;
    };
    Some((ErrorCode::InvalidRequest, problem))
}

/// Copies an alteration, except the removals beyond [`NEEDLESS_REMOVALS_MAX`].
fn without_padding(image: &Image, alteration: &Alteration) -> Alteration {
    let resource = alteration.resource.as_str();
    let is_stored = |name: &str| match alteration.resource_type {
        resource_type::TOPIC => {
            image.topic_named(resource).is_some_and(|it| it.settings.contains_key(name))
        }
        other => image.settings(other, resource).is_some_and(|it| it.contains_key(name)),
    };
    let (needless, others): (Vec<&SettingChange>, Vec<&SettingChange>) = alteration
        .changes
        .iter()
        .partition(|it| it.operation == Some(Operation::Delete) && !is_stored(&it.name));
    let changes = others.into_iter().chain(needless.into_iter().take(NEEDLESS_REMOVALS_MAX));
    Alteration {
        resource: resource.to_owned(),
        changes: changes.cloned().collect(),
        author: None,
        ..*alteration
    }
}

/// Describes an alteration for the audit log. Each setting has its own description, so that a long
/// value cannot hide the next setting.
fn describe(alteration: &Alteration) -> impl Iterator<Item = String> {
    let Alteration { resource, changes, replaces, .. } = alteration;
    let resource = short_name(resource);
    let target = match alteration.resource_type {
        resource_type::TOPIC => format!("the topic {resource}"),
        resource_type::GROUP => format!("the group {resource}"),
        resource_type::CLIENT_METRICS => format!("the metrics subscription {resource}"),
        _ if resource.is_empty() => "all brokers".to_owned(),
        _ => format!("node {resource}"),
    };
    let verb = if *replaces { "replaced" } else { "altered" };
    let reset = (*replaces && changes.is_empty()).then(|| "all removed".to_owned());
    let changes = changes.iter().map(describe_change).chain(reset);
    changes.map(move |change| format!("{verb} the settings of {target}: {change}"))
}

fn describe_change(SettingChange { name, operation, value }: &SettingChange) -> String {
    let value = setting_value(name, value.as_deref().unwrap_or_default());
    let name = setting_name(name);
    match operation {
        Some(Operation::Set) | None => format!("{name}={value}"),
        Some(Operation::Append) => format!("{name}+={value}"),
        Some(Operation::Subtract) => format!("{name}-={value}"),
        Some(Operation::Delete) => format!("{name} removed"),
    }
}

impl Pending for AlterConfigs {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Altered);
        for (alteration, _) in self.audited.iter().zip(&results).filter(|it| it.1.is_ok()) {
            for description in describe(alteration) {
                self.author.record(ctx, ErrorCode::None.code(), || description);
            }
        }
        let results = self.screening.merge(results, alter_settings_error_code);
        let failures = results.iter().map(|result| result.as_ref().err()).zip(&self.resources);
        // The two APIs have different types with the same fields.
        macro_rules! respond {
            ($api:ident, $response:ident) => {{
                let rows =
                    failures.map(|(failure, (kind, name))| $api::AlterConfigsResourceResponse {
                        error_code: failure.map_or(0, |(code, _)| code.code()),
                        error_message: failure.map(|(_, message)| &**message),
                        resource_type: *kind,
                        resource_name: name,
                    });
                let rows = Vec::from_iter(rows);
                ctx.write(&$response { responses: Array::new(&rows), ..Default::default() });
            }};
        }
        match self.incremental {
            true => respond!(incremental_alter_configs, IncrementalAlterConfigsResponse),
            false => respond!(alter_configs, AlterConfigsResponse),
        }
        Step::Responded
    }
}
