//! The web console: static pages, and a JSON API that asks the cluster as a Kafka client with the
//! viewer's credentials. It runs inside the broker, where a panic would stop the process.

mod administration;
mod assets;
mod changes;
mod document;
mod failure;
mod query;
mod records;
mod registry_link;
mod route;
mod sessions;
mod viewer;
mod views;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::failure::ApiError;
use self::query::UrlQuery;
use self::registry_link::ConsoleRegistry;
use self::route::{ClusterAccess, LoginForm};
use self::sessions::Sessions;
use self::viewer::{Rights, Viewer};
use crate::registry::Registry;
use crate::runtime::{Observer, Site, SiteLogin, SiteRequest, SiteResponse, ViewerAction};

const JSON: &str = "application/json";

/// The console of one node.
#[derive(Debug)]
pub struct Console {
    observer: Observer,
    sessions: Arc<Sessions>,
    searches: records::SearchPlaces,
    registry: ConsoleRegistry,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::invalid(format!("the request is malformed: {error}")))
}

impl Site for Console {
    fn answer(&self, request: &SiteRequest) -> SiteResponse {
        let Some(path) = request.path.strip_prefix("/api/") else {
            return assets::answer(&request.path);
        };
        let mut login = None;
        let (status, body) = match self.call(path, request, &mut login) {
            Ok(body) => (200, body),
            Err(error) => (error.status, error.to_json().to_string()),
        };
        SiteResponse { status, content_type: JSON, body: body.into_bytes(), login }
    }
}

impl Console {
    pub fn new(observer: Observer, registry: Option<Arc<Registry>>) -> Self {
        let registry = ConsoleRegistry::new(&observer.security().settings(), registry);
        Self {
            observer,
            sessions: Arc::default(),
            searches: records::SearchPlaces::default(),
            registry,
        }
    }

    fn call(
        &self,
        path: &str,
        request: &SiteRequest,
        login: &mut Option<SiteLogin>,
    ) -> Result<String, ApiError> {
        let access = ClusterAccess::new(&self.observer);
        let document = match (path, request.body.as_deref()) {
            ("session", None) => self.describe_session(&access, request),
            ("login", Some(body)) => self.log_in(&access, &parse(body)?, request, login)?,
            ("logout", Some(_)) => {
                self.sessions.end(&request.session);
                json!({})
            }
            _ => {
                let viewer = self.viewer(&access, request)?;
                let answer = self.serve(&access, &viewer, path, request);
                // The password has changed or the token has expired.
                if answer.as_ref().is_err_and(ApiError::needs_login) {
                    self.sessions.end(&request.session);
                }
                return answer;
            }
        };
        Ok(document.to_string())
    }

    fn serve(
        &self,
        access: &ClusterAccess<'_>,
        viewer: &Viewer,
        path: &str,
        request: &SiteRequest,
    ) -> Result<String, ApiError> {
        let rights = access.rights(viewer, request.is_local);
        let Some(body) = request.body.as_deref() else {
            access.check_host(viewer, request.host, ViewerAction::Describe)?;
            let query = UrlQuery::parse(&request.query);
            return views::answer(
                viewer,
                rights,
                &self.registry,
                path,
                &query,
                self.sessions.active_viewers(),
            );
        };
        let document = if path == "records" {
            rights.records.map_err(ApiError::forbidden)?;
            let search: records::RecordSearch = parse(body)?;
            access.check_host(viewer, request.host, ViewerAction::Read(&search.topic))?;
            records::search(viewer, &self.searches, self.registry.decoder(rights.schemas), &search)?
        } else if let Some(action) = administration::action(path) {
            rights.administration.map_err(ApiError::forbidden)?;
            access.check_host(viewer, request.host, ViewerAction::Change)?;
            let done = viewer.ask(|cluster| action(cluster, body));
            viewer.forget_documents();
            json!({ "done": done? })
        } else {
            rights.changes.map_err(ApiError::forbidden)?;
            access.check_host(viewer, request.host, ViewerAction::Change)?;
            changes::make(viewer, path, body)?
        };
        Ok(document.to_string())
    }

    fn viewer(
        &self,
        access: &ClusterAccess<'_>,
        request: &SiteRequest,
    ) -> Result<Arc<Viewer>, ApiError> {
        match self.sessions.find(&request.session) {
            Some(viewer) => Ok(viewer),
            None if access.needs_login() => Err(ApiError::no_login("log in first")),
            None => Ok(self.sessions.share(access.without_user())),
        }
    }

    fn describe_session(&self, access: &ClusterAccess<'_>, request: &SiteRequest) -> Value {
        let viewer = self.viewer(access, request).ok().map(|viewer| {
            let Rights { records, changes, administration, .. } =
                access.rights(&viewer, request.is_local);
            json!({
                "name": viewer.identity.name(),
                "has_session": self.sessions.find(&request.session).is_some(),
                "has_registry": self.registry.is_set(),
                "records_refusal": records.err(),
                "changes_refusal": changes.err(),
                "administration_refusal": administration.err(),
            })
        });
        json!({ "version": env!("CARGO_PKG_VERSION"), "node": access.node(), "login": access.login_methods(), "viewer": viewer })
    }

    fn log_in(
        &self,
        access: &ClusterAccess<'_>,
        form: &LoginForm,
        request: &SiteRequest,
        login: &mut Option<SiteLogin>,
    ) -> Result<Value, ApiError> {
        let viewer = access.log_in(form, request.is_certified);
        if !form.is_empty() {
            let failure = viewer.as_ref().err().map(|error| error.message.clone());
            *login = Some(SiteLogin {
                user: Some(form.user.clone()).filter(|it| !it.is_empty()),
                failure,
            });
        }
        Ok(json!({ "session": self.sessions.begin(viewer?) }))
    }
}
