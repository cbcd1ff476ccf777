//! The pseudo-settings `millstream.figures/QUERY`, by which the console and the commands read a
//! broker's figures. They need only the client's listener and credentials, so no admin port has to
//! be reachable. Like that port's pages, they need DESCRIBE on the cluster.

use super::super::refusals::Reason;
use crate::acl::AclOperation;
use crate::config::{FIGURES, Source};
use crate::metadata::resource_type;
use crate::partitions::Answer;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::FigureOrder;
use crate::request::context::{Context, Frame, Handled, Pending, Step};

/// A document is cut into values of this size, since a string of the protocol is below 32 KiB.
const VALUE_BYTES_MAX: usize = 32_000;

#[derive(Debug)]
struct DescribeFigures;

/// Returns the query if the request names one such setting of this broker, and nothing else.
pub(super) fn query<'a>(
    ctx: &Context<'_>,
    request: &DescribeConfigsRequest<'a>,
) -> Option<&'a str> {
    let resource = request.resources.iter().next().filter(|_| request.resources.len() == 1)?;
    let keys = resource.configuration_keys.filter(|keys| keys.len() == 1)?;
    let query = keys.iter().next()?.strip_prefix(FIGURES)?;
    let is_own = resource.resource_name == ctx.view.identity.node.to_string();
    (is_own && resource.resource_type == resource_type::BROKER).then_some(query)
}

pub(super) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>, query: &str) -> Handled {
    let pending = DescribeFigures;
    if !ctx.may_on_cluster(frame.requester, AclOperation::Describe) {
        let denial = (
            ErrorCode::ClusterAuthorizationFailed,
            "a broker's figures need DESCRIBE on the cluster",
        );
        pending.respond(ctx, Err(denial));
        return Handled::Responded;
    }
    let order = FigureOrder { reply: ctx.reply(0), query: query.to_owned() };
    ctx.state.watch.figure_orders.push(order);
    Handled::wait_for(pending)
}

impl DescribeFigures {
    fn respond(&self, ctx: &mut Context<'_>, document: Result<&str, Reason<'_>>) {
        let (mut rest, mut configs) = (document.unwrap_or_default(), Vec::new());
        while !rest.is_empty() {
            let value;
            (value, rest) = rest.split_at(rest.floor_char_boundary(VALUE_BYTES_MAX));
            configs.push(DescribeConfigsResourceResult {
                name: FIGURES,
                value: Some(value),
                read_only: true,
                config_source: super::source_number(Source::Default),
                ..Default::default()
            });
        }
        let (node, (code, message)) =
            (ctx.view.identity.node.to_string(), document.err().unwrap_or((ErrorCode::None, "")));
        let results = [DescribeConfigsResult {
            error_code: code.code(),
            error_message: Some(message),
            resource_type: resource_type::BROKER,
            resource_name: &node,
            configs: Array::new(&configs),
        }];
        let response =
            DescribeConfigsResponse { results: Array::new(&results), ..Default::default() };
        ctx.write(&response);
    }
}

impl Pending for DescribeFigures {
    fn answered(&mut self, ctx: &mut Context<'_>, _: u32, answer: Answer) -> Step {
        let document = answer_of!(answer, Answer::Figures);
        let failure = (
            ErrorCode::InvalidRequest,
            "the query is unknown, or the broker is too busy to answer it",
        );
        self.respond(ctx, document.as_deref().ok_or(failure));
        Step::Responded
    }

    /// A connection that has a query pending sends no further ones, since each may yield megabytes.
    fn memory_bytes(&self) -> Option<usize> {
        Some(2 << 20)
    }
}
