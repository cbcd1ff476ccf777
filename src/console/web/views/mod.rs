//! The data of the console's pages. A page consists of parts, each of which may fail alone.

mod access;
mod groups;
mod health;
mod latency;
mod mirrors;
mod subjects;
mod topic_groups;
mod topics;

use serde::de::DeserializeOwned;

use super::document::Document;
use super::failure::ApiError;
use super::query::UrlQuery;
use super::registry_link::ConsoleRegistry;
use super::viewer::{Identity, Rights, Viewer};
use crate::client::Cluster;
use crate::client::configs::Resource;
use crate::insight::figures::{self, NodeAnswers};
use crate::registry::client::RegistryClient;
use crate::runtime::FigureQuery;

#[derive(Debug)]
enum ViewPart<'a> {
    Health {
        shows_settings: bool,
    },
    /// Of one node or of all, over these minutes.
    History(Option<i32>, u32),
    Settings(Resource),
    Topics,
    Topic(&'a str),
    TopicLatency(&'a str),
    TopicObjectives(&'a str),
    TopicGroups(&'a str),
    Groups,
    Group(&'a str),
    Mirrors,
    Mirror(&'a str),
    Subjects,
    Subject(&'a str),
    Objectives,
    SlowRequests,
    Transactions,
    Users,
    Acls,
}

fn parts<'a>(
    path: &str,
    query: &'a UrlQuery,
    rights: Rights,
) -> Result<Vec<(&'static str, ViewPart<'a>)>, ApiError> {
    use ViewPart::*;
    let minutes = if query.get("minutes") == Some("10") { latency::SHORT_MINUTES } else { 60 };
    let health = Health { shows_settings: rights.details.is_ok() };
    Ok(match path {
        "overview" => vec![("health", health), ("history", History(None, minutes))],
        "nodes" => vec![("health", health)],
        "node" => {
            let node = query
                .required("name")?
                .parse()
                .map_err(|_| ApiError::invalid("a node's id is a number"))?;
            vec![
                ("history", History(Some(node), minutes)),
                ("settings", Settings(Resource::Broker(node))),
            ]
        }
        "topics" => vec![("topics", Topics)],
        "topic" => {
            let name = query.required("name")?;
            vec![
                ("topic", Topic(name)),
                ("latency", TopicLatency(name)),
                ("objectives", TopicObjectives(name)),
                ("groups", TopicGroups(name)),
                ("settings", Settings(Resource::Topic(name.to_owned()))),
            ]
        }
        "groups" => vec![("groups", Groups)],
        "group" => vec![("group", Group(query.required("name")?))],
        "mirrors" => vec![("mirrors", Mirrors)],
        "mirror" => vec![("mirror", Mirror(query.required("name")?))],
        "schemas" => vec![("schemas", Subjects)],
        "subject" => vec![("subject", Subject(query.required("name")?))],
        "latency" => vec![
            ("objectives", Objectives),
            ("history", History(None, minutes)),
            ("slow", SlowRequests),
        ],
        "transactions" => vec![("transactions", Transactions)],
        "access" => vec![("users", Users), ("acls", Acls)],
        _ => return Err(ApiError::not_found("there is no such view")),
    })
}

/// The registry, or the reason why a viewer does not get it.
type RegistryGrant = Result<RegistryClient, ApiError>;

/// The registry does not see the viewer's credentials, so a broker checks that they are still valid.
fn logged_in(cluster: &mut Cluster, viewer: &Viewer, registry: &RegistryGrant) -> RegistryGrant {
    if viewer.identity != Identity::Node {
        cluster.brokers()?;
    }
    registry.clone()
}

impl ViewPart<'_> {
    fn make(
        &self,
        cluster: &mut Cluster,
        viewer: &Viewer,
        registry: &RegistryGrant,
    ) -> Result<Document, ApiError> {
        match self {
            Self::Health { shows_settings } => {
                health::document(cluster, &viewer.moves, *shows_settings)
            }
            Self::History(node, minutes) => latency::history(cluster, *node, *minutes),
            Self::Settings(resource) => access::settings(cluster, resource),
            Self::Topics => topics::list(cluster),
            Self::Topic(name) => topics::one(cluster, name),
            Self::TopicLatency(name) => topics::latency(cluster, name),
            Self::TopicObjectives(name) => Ok(latency::objectives(cluster)?.only("topic", name)),
            Self::TopicGroups(name) => topic_groups::list(cluster, name),
            Self::Groups => groups::list(cluster),
            Self::Group(id) => groups::one(cluster, id),
            Self::Mirrors => mirrors::list(cluster),
            Self::Mirror(name) => mirrors::one(cluster, name),
            Self::Subjects => subjects::list(&logged_in(cluster, viewer, registry)?),
            Self::Subject(name) => subjects::one(&logged_in(cluster, viewer, registry)?, name),
            Self::Objectives => latency::objectives(cluster),
            Self::SlowRequests => latency::slow_requests(cluster),
            Self::Transactions => groups::transactions(cluster),
            Self::Users => access::users(cluster),
            Self::Acls => access::acls(cluster),
        }
    }
}

/// Returns a JSON object with a field for each part.
pub(super) fn answer(
    viewer: &Viewer,
    rights: Rights,
    registry: &ConsoleRegistry,
    path: &str,
    query: &UrlQuery,
    viewers: u32,
) -> Result<String, ApiError> {
    let registry = registry.client(rights.schemas);
    if path == "schema" {
        let client = viewer.ask(|cluster| logged_in(cluster, viewer, &registry))?;
        return Ok(subjects::version(&client, query)?.to_string());
    }
    let (parts, mut fields) = (parts(path, query, rights)?, Vec::new());
    viewer.follow_membership();
    for (name, part) in parts {
        let is_detail = matches!(part, ViewPart::Settings(_) | ViewPart::Users | ViewPart::Acls);
        let is_of_registry = matches!(part, ViewPart::Subjects | ViewPart::Subject(_));
        // Viewers without a login share their documents, but not their rights.
        let outcome = match (rights.details, &registry) {
            (Err(reason), _) if is_detail => Err(ApiError::forbidden(reason)),
            (_, Err(error)) if is_of_registry => Err(error.clone()),
            _ => viewer.document(format!("{part:?}"), viewers, &|cluster| {
                part.make(cluster, viewer, &registry)
            }),
        };
        let text = match outcome {
            Ok(document) => document.render(query),
            Err(error) if error.needs_login() => return Err(error),
            Err(error) => error.to_json().to_string(),
        };
        fields.push(format!("\"{name}\":{text}"));
    }
    Ok(format!("{{{}}}", fields.join(",")))
}

/// Asks for figures that only enrich a view, so a refusal becomes a note.
fn optional_figures<T: DeserializeOwned>(
    cluster: &mut Cluster,
    query: &FigureQuery,
) -> NodeAnswers<T> {
    figures::ask_all(cluster, query)
        .unwrap_or_else(|error| NodeAnswers { answers: Vec::new(), gaps: vec![error.cause()] })
}
