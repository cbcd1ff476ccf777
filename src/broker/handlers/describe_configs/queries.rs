//! Answers the queries of DescribeNode that arrive as names of settings. This adapter is frozen.

use super::super::describe_node::{NodeAnswer, answer};
use crate::acl::AclOperation;
use crate::config::Source;
use crate::metadata::resource_type;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use crate::protocol::{
    Array, FIGURES, FigureQuery, HIDDEN_TOPICS, ID_SHORTAGE, Message as _, NodeQuery,
};
use crate::request::context::{Context, Frame, Handled};

/// A document is cut into values of this size, since a string of the protocol is below 32 KiB.
const VALUE_BYTES_MAX: usize = 32_000;

/// `None` unless the request has the names of one query, and nothing else.
pub(super) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Option<Handled> {
    let resources = DescribeConfigsRequest::decode(frame.body, frame.version).ok()?.resources;
    let resource = resources.iter().next().filter(|_| resources.len() == 1)?;
    let keys =
        resource.configuration_keys.filter(|_| resource.resource_type == resource_type::BROKER)?;
    let query = match Vec::from_iter(keys.iter().take(3))[..] {
        [HIDDEN_TOPICS] if resource.resource_name.is_empty() => Some(NodeQuery::HiddenTopics),
        _ if resource.resource_name != ctx.view.identity.node.to_string() => return None,
        [name] if name.starts_with(FIGURES) => {
            FigureQuery::of_setting(name).map(NodeQuery::Figures)
        }
        ref names
            if names == ID_SHORTAGE
                && ctx.holds_on_cluster(frame.requester, AclOperation::DescribeConfigs) =>
        {
            Some(NodeQuery::IdShortage)
        }
        _ => return None,
    };
    Some(answer(ctx, frame, query, encode))
}

fn encode(ctx: &mut Context<'_>, answer: NodeAnswer<'_>) {
    let (node, mut values) = (ctx.view.identity.node.to_string(), Vec::new());
    let mut result = DescribeConfigsResult {
        resource_type: resource_type::BROKER,
        resource_name: &node,
        ..Default::default()
    };
    match answer {
        NodeAnswer::Figures(mut rest) => {
            result.error_message = Some("");
            while !rest.is_empty() {
                let value;
                (value, rest) = rest.split_at(rest.floor_char_boundary(VALUE_BYTES_MAX));
                values.push((FIGURES, Some(value.to_owned())));
            }
        }
        NodeAnswer::IdShortage(counts) => {
            values.extend(ID_SHORTAGE.into_iter().zip(counts.map(|it| Some(it.to_string()))));
        }
        NodeAnswer::HiddenTopics(count) => {
            result.resource_name = "";
            values.push((HIDDEN_TOPICS, count.map(|it| it.to_string())));
        }
        NodeAnswer::Refused((code, message)) => {
            (result.error_code, result.error_message) = (code.code(), Some(message));
        }
    }
    let configs =
        Vec::from_iter(values.iter().map(|(name, value)| DescribeConfigsResourceResult {
            name,
            value: value.as_deref(),
            read_only: true,
            config_source: super::source_number(Source::Default),
            ..Default::default()
        }));
    let results = [DescribeConfigsResult { configs: Array::new(&configs), ..result }];
    let response = DescribeConfigsResponse { results: Array::new(&results), ..Default::default() };
    ctx.write(&response);
}
