//! `millstream cluster`.

mod brokers;
mod bundle;
mod decommission;
mod dev;
mod doctor;
mod examination;
mod features;
mod health;
pub(super) mod maintenance;
mod recover;
mod self_test;
mod status;
mod voters;

use clap::{Args, Subcommand};

use super::CliError;
use super::json::Json;
use crate::verdict::Verdict;

/// Show a cluster, add and remove its nodes, or run one on this machine
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster dev --nodes 3
  millstream cluster status --watch
  millstream cluster health --wait
  millstream cluster doctor
  millstream cluster self-test
  millstream cluster decommission 4")]
pub(super) struct ClusterArgs {
    #[command(subcommand)]
    action: ClusterAction,
}

#[derive(Debug, Subcommand)]
enum ClusterAction {
    Status(status::StatusArgs),
    Health(health::HealthArgs),
    Doctor(doctor::DoctorArgs),
    SelfTest(self_test::SelfTestArgs),
    Bundle(bundle::BundleArgs),
    Dev(dev::DevArgs),
    Maintenance(maintenance::MaintenanceArgs),
    Decommission(decommission::DecommissionArgs),
    Drain(brokers::DrainArgs),
    Uncordon(brokers::UncordonArgs),
    Unregister(brokers::UnregisterArgs),
    ElectLeaders(brokers::ElectArgs),
    AddVoter(voters::AddVoterArgs),
    RemoveVoter(voters::RemoveVoterArgs),
    Features(features::FeaturesArgs),
    SetFeature(features::SetFeatureArgs),
    Recover(recover::RecoverArgs),
}

pub(super) fn run(args: &ClusterArgs) -> Result<(), CliError> {
    match &args.action {
        ClusterAction::Status(args) => status::run(args),
        ClusterAction::Health(args) => health::run(args),
        ClusterAction::Doctor(args) => doctor::run(args),
        ClusterAction::SelfTest(args) => self_test::run(args),
        ClusterAction::Bundle(args) => bundle::run(args),
        ClusterAction::Dev(args) => dev::run(args),
        ClusterAction::Maintenance(args) => maintenance::run(args),
        ClusterAction::Decommission(args) => decommission::run(args),
        ClusterAction::Drain(args) => brokers::drain(args),
        ClusterAction::Uncordon(args) => brokers::uncordon(args),
        ClusterAction::Unregister(args) => brokers::unregister(args),
        ClusterAction::ElectLeaders(args) => brokers::elect(args),
        ClusterAction::AddVoter(args) => voters::add(args),
        ClusterAction::RemoveVoter(args) => voters::remove(args),
        ClusterAction::Features(args) => features::list(args),
        ClusterAction::SetFeature(args) => features::set(args),
        ClusterAction::Recover(args) => recover::run(args),
    }
}

/// The field `verdict` of a check's JSON.
pub(super) fn verdict_json(verdict: Verdict) -> Json {
    serde_json::json!(verdict).as_str().map(Json::text).into()
}
