//! Two read-only broker settings from which `cluster status` learns whether a broker lacks memory
//! for transactional ids. Computing their values queries all of the broker's transaction
//! coordinators, so they are returned only for a request that names exactly these two keys.

use crate::config::{ID_SHORTAGE, Source};
use crate::coordinator::transaction::{TransactionRequest, TransactionResponse};
use crate::metadata::resource_type;
use crate::partitions::CoordinatorRequest;
use crate::protocol::Array;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use crate::request::context::{Context, Handled};
use crate::request::coordinator_call::{CallingApi, Respond};
use crate::request::coordinator_topics::CoordinatorKind;

#[derive(Debug)]
struct DescribeShortage;

pub(super) fn is_asked(ctx: &Context<'_>, request: &DescribeConfigsRequest<'_>) -> bool {
    request.resources.len() == 1
        && request.resources.iter().all(|it| {
            it.resource_type == resource_type::BROKER
                && it.configuration_keys.is_some_and(|keys| keys.iter().eq(ID_SHORTAGE))
                && it.resource_name == ctx.view.identity.node.to_string()
        })
}

pub(crate) fn handle(ctx: &mut Context<'_>) -> Handled {
    let questions = CoordinatorKind::Transactions.partitions(ctx).map(|id| {
        (Some(id), CoordinatorRequest::Transactions(Box::new(TransactionRequest::Shortage)))
    });
    let api = CallingApi::Transactions(Box::new(DescribeShortage));
    ctx.call_coordinators(questions, api).into()
}

impl Respond<TransactionResponse> for DescribeShortage {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let (mut expired_early, mut refused) = (0, 0);
        // Skip error answers: they come from coordinators that are still loading or have moved.
        for answer in answers {
            if let TransactionResponse::Shortage(shortage) = answer {
                expired_early += shortage.expired_early;
                refused += shortage.refused;
            }
        }
        let values = [expired_early, refused].map(|count| count.to_string());
        let configs = [0, 1].map(|at| DescribeConfigsResourceResult {
            name: ID_SHORTAGE[at],
            value: Some(&values[at]),
            read_only: true,
            config_source: super::source_number(Source::Default),
            ..Default::default()
        });
        let node = ctx.view.identity.node.to_string();
        let results = [DescribeConfigsResult {
            resource_type: resource_type::BROKER,
            resource_name: &node,
            configs: Array::new(&configs),
            ..Default::default()
        }];
        let response =
            DescribeConfigsResponse { results: Array::new(&results), ..Default::default() };
        ctx.write(&response);
    }
}
