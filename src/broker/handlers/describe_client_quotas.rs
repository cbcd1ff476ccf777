//! DescribeClientQuotas: the quotas of the entities that match a filter (KIP-546).
//!
//! Every component of the filter must match. With `strict`, the entity must have no other parts.

use std::collections::BTreeMap;

use crate::controller::QUOTA_ENTITY_TYPES;
use crate::handlers::refusals::refuse;
use crate::metadata::QuotaEntity;
use crate::protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
    EntryData, ValueData,
};
use crate::protocol::{Array, ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};

/// How a filter component matches the entity's name of the same type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Match<'a> {
    Name(&'a str),
    Default,
    Any,
}

type Filter<'a> = BTreeMap<&'a str, Match<'a>>;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeClientQuotasRequest, "a DescribeClientQuotas");
    let filter = match filter(&request.components) {
        Ok(filter) => filter,
        Err((code, message)) => return refuse(ctx, frame, (code, &message)),
    };
    let mut entries = ArrayWriter::of::<DescribeClientQuotasResponse<'_>>(ctx.version);
    let all = ctx.image.quotas.iter();
    for (entity, quotas) in all.filter(|(entity, _)| matches(&filter, request.strict, entity)) {
        let parts =
            Vec::from_iter(entity.iter().map(|(kind, name)| EntityData {
                entity_type: kind,
                entity_name: name.as_deref(),
            }));
        let values = quotas.iter().map(|(key, value)| ValueData { key, value: value.get() });
        let values = Vec::from_iter(values);
        entries.push(&EntryData { entity: Array::new(&parts), values: Array::new(&values) });
    }
    ctx.write_around(entries, |entries| DescribeClientQuotasResponse {
        entries: Some(entries),
        ..Default::default()
    });
    Handled::Responded
}

fn filter<'a>(
    components: &Array<'a, ComponentData<'a>>,
) -> Result<Filter<'a>, (ErrorCode, String)> {
    let invalid = |reason: String| (ErrorCode::InvalidRequest, reason);
    let mut filter = Filter::new();
    for component in components {
        let ComponentData { entity_type, match_type, r#match: name } = component;
        if entity_type.is_empty() {
            return Err(invalid("the filter has a component without a type".to_owned()));
        }
        let wanted = match (match_type, name) {
            (0, Some(name)) => Match::Name(name),
            (1, None) => Match::Default,
            (2, None) => Match::Any,
            (0, None) => return Err(invalid(format!("{entity_type}: the name is missing"))),
            (1 | 2, Some(_)) => {
                return Err(invalid(format!("{entity_type}: a name does not go with this match")));
            }
            (other, _) => return Err(invalid(format!("there is no match of type {other}"))),
        };
        if !QUOTA_ENTITY_TYPES.contains(&entity_type) {
            let reason = format!("{entity_type}: expected user, client-id or ip");
            return Err((ErrorCode::UnsupportedVersion, reason));
        }
        if filter.insert(entity_type, wanted).is_some() {
            return Err(invalid(format!("the filter names {entity_type} twice")));
        }
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        let reason = "quotas are for an ip, or else for users and client-ids";
        return Err(invalid(reason.to_owned()));
    }
    Ok(filter)
}

fn matches(filter: &Filter<'_>, strict: bool, entity: &QuotaEntity) -> bool {
    let fits = |(kind, wanted): (&&str, &Match<'_>)| {
        entity.get(*kind).is_some_and(|name| match wanted {
            Match::Name(wanted) => name.as_deref() == Some(*wanted),
            Match::Default => name.is_none(),
            Match::Any => true,
        })
    };
    filter.iter().all(fits) && (!strict || entity.len() == filter.len())
}
