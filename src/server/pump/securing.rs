//! Gives TLS handshakes and SASL tokens to the login threads, and their results to the shard.

use std::collections::BTreeMap;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::{Arc, Weak};

use millstream_broker::gate::SessionCredential;
use millstream_security::rustls::ServerConnection;
use millstream_security::sasl::{ScramLogin, ServerExchange};
use millstream_security::tls::{self, TlsServer};

use super::{PlainLogin, Pump};
use crate::config::BrokerSettings;
use crate::metadata::{Image, resource_type};
use crate::security::{LoginCredentials, Security};
use crate::shard::{Input, LoginCheck, SecurityTrial};
use crate::socket::{Socket, Transport};
use crate::tls_stream::{HandshakeState, TlsStream};
use crate::types::{ClientFault, ConnectionId, LoginStep, Now, Principal, ShardId, Timestamp};
use crate::workers::Work;

const NOT_TLS: &str = "it does not speak TLS, which this listener does: set security.protocol to SSL \
    or SASL_SSL in the client";

/// The server's side of a TLS handshake in progress.
#[derive(Debug)]
pub(crate) struct Handshake {
    stream: Box<TlsStream>,
    server: Arc<TlsServer>,
    /// False on a SASL listener, where a certificate names no principal.
    maps_principal: bool,
}

/// Work for a login thread. It is skipped if the core has closed the socket meanwhile.
#[derive(Debug)]
pub(crate) struct LoginWork {
    token: u64,
    socket: Weak<OwnedFd>,
    is_for_nodes: bool,
    task: LoginTask,
}

/// The groups of login threads, each with its own queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LoginPool {
    Computing,
    /// For logins that may wait for an identity provider or for Kerberos.
    Blocking,
    /// A flood of clients must not keep nodes from connecting.
    Nodes,
}

#[derive(Debug)]
enum LoginTask {
    Tls(Handshake),
    Sasl(Box<dyn ServerExchange>, Box<LoginCheck>, Arc<Security>),
}

#[derive(Debug)]
pub(crate) enum LoginDone {
    Handshaking(Handshake, HandshakeState),
    /// With the expiry of the client's certificate, if it has one.
    Secured(Box<TlsStream>, Principal, Option<Timestamp>),
    NotSecured(ClientFault, String),
    Checked(Box<dyn ServerExchange>, LoginStep, Option<Box<PlainLogin>>),
}

impl LoginWork {
    pub(crate) fn pool(&self) -> LoginPool {
        match &self.task {
            _ if self.is_for_nodes => LoginPool::Nodes,
            LoginTask::Sasl(_, it, _) if matches!(it.mechanism, "OAUTHBEARER" | "GSSAPI") => {
                LoginPool::Blocking
            }
            _ => LoginPool::Computing,
        }
    }

    pub(crate) fn run(self) -> Option<(u64, LoginDone)> {
        let socket = self.socket.upgrade()?;
        let done = match self.task {
            LoginTask::Sasl(mut exchange, check, security) => {
                drop(socket);
                let step = exchange.step(&check.token.0, &LoginCredentials(&check, &security));
                let plain = match &step {
                    LoginStep::Accepted { principal, .. } if check.mechanism == "PLAIN" => {
                        Some(PlainLogin { listener: check.listener, user: principal.clone() })
                    }
                    _ => None,
                };
                LoginDone::Checked(exchange, step, plain.map(Box::new))
            }
            LoginTask::Tls(mut handshake) => match handshake.stream.shake_hands(socket.as_fd()) {
                HandshakeState::Complete => handshake.complete(),
                HandshakeState::NotTls => {
                    LoginDone::NotSecured(ClientFault::Plaintext, NOT_TLS.to_owned())
                }
                HandshakeState::Failed(error) => {
                    LoginDone::NotSecured(ClientFault::Handshake, tls::explain(&error, true))
                }
                state => LoginDone::Handshaking(handshake, state),
            },
        };
        Some((self.token, done))
    }
}

impl LoginDone {
    /// The credential that the client has just proven, if it can end while the connection is open.
    fn credential(&self) -> Option<SessionCredential> {
        match self {
            Self::Secured(_, _, expires) => {
                expires.map(|expires| SessionCredential::Certificate { expires })
            }
            Self::Checked(exchange, ..) => match exchange.scram_login()? {
                ScramLogin::User { mechanism, name, is_stored } => {
                    SessionCredential::scram_user(*mechanism, name, *is_stored)
                }
                ScramLogin::Token { id } => SessionCredential::delegation_token(id),
            },
            Self::Handshaking(..) | Self::NotSecured(..) => None,
        }
    }
}

impl Handshake {
    fn complete(self) -> LoginDone {
        let chain = self.stream.connection.peer_certificates();
        let expires = tls::peer_expiry(chain);
        match self.server.principal(chain.filter(|_| self.maps_principal)) {
            Ok(principal) => LoginDone::Secured(self.stream, principal, expires),
            Err(error) => LoginDone::NotSecured(ClientFault::Handshake, error.0),
        }
    }
}

/// What this core has last exchanged with [`Security`]. Only the first core gives it metadata.
#[derive(Debug, Default)]
pub(super) struct Published {
    pub(super) sasl_renewals: u64,
    settings: Weak<BrokerSettings>,
    /// The images with the ACLs and with the alterations, and the journal's image.
    images: [Option<Weak<Image>>; 3],
    knows_alterations: bool,
    /// The last settings that were built from an image, since most images alter none.
    altered: Option<(Alterations, Arc<BrokerSettings>)>,
}

/// The altered settings of all brokers, and of this node.
type Alterations = [Arc<BTreeMap<String, String>>; 2];

impl Pump {
    /// The transport of a connection that `listener` has accepted.
    pub(super) fn transport_of(&self, listener: &str) -> Transport {
        let Some(server) = self.core.security.tls(listener) else { return Transport::Plain };
        let connection = ServerConnection::new(Arc::clone(&server.config));
        let stream = TlsStream::new(connection.expect("the configuration has no fragment size"));
        let maps_principal = self.core.security.sasl(listener).is_none();
        Transport::Handshaking(Box::new(Handshake { stream, server, maps_principal }))
    }

    /// Continues the handshake of a socket that may have become readable or writable.
    pub(super) fn continue_handshake(&mut self, token: u64) {
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        match std::mem::replace(&mut socket.transport, Transport::Away { has_news: false }) {
            Transport::Handshaking(handshake) => {
                self.core.door.order(work(token, socket, LoginTask::Tls(*handshake)));
            }
            _ => socket.transport = Transport::Away { has_news: true },
        }
    }

    pub(super) fn check_login(&mut self, check: Box<LoginCheck>) {
        let token = check.connection.get();
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        let begin = || self.core.security.sasl(&check.listener)?.begin(check.mechanism);
        let exchange = socket.exchange.take().filter(|_| !check.is_first).or_else(begin);
        match exchange.filter(|_| !self.core.security.is_closed(&check.listener)) {
            Some(exchange) => {
                let task = LoginTask::Sasl(exchange, check, Arc::clone(&self.core.security));
                self.core.door.order(work(token, socket, task));
            }
            None => {
                let cause =
                    format!("{} is enabled, but its settings could not be loaded", check.mechanism);
                let step = LoginStep::Rejected { message: cause.clone(), cause, user: None };
                let input =
                    Input::LoginChecked { connection: check.connection, step: Box::new(step) };
                self.core.shard.handle(crate::clock::now(), input);
            }
        }
    }

    pub(super) fn login_done(&mut self, now: Now, token: u64, done: LoginDone) {
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        let connection = ConnectionId::new(token);
        if let Some(credential) = done.credential().map(Box::new) {
            self.core.shard.handle(now, Input::CredentialProven { connection, credential });
        }
        let input = match done {
            LoginDone::Handshaking(_, HandshakeState::Gone) => {
                self.core.shard.handle(now, Input::Closed(connection));
                return self.close(token);
            }
            LoginDone::Handshaking(handshake, state) => {
                let before = std::mem::replace(
                    &mut socket.transport,
                    Transport::Handshaking(Box::new(handshake)),
                );
                if matches!(state, HandshakeState::NeedsRoom) {
                    self.driver.watch_writable(token, socket.raw());
                }
                if matches!(
                    (before, state),
                    (Transport::Away { has_news: true }, _) | (_, HandshakeState::Interrupted)
                ) {
                    self.make_ready(token);
                }
                return;
            }
            LoginDone::Secured(stream, principal, _) => {
                socket.transport = Transport::Tls(stream);
                // The first request may have arrived with the end of the handshake.
                self.make_ready(token);
                Input::Secured { connection, principal }
            }
            LoginDone::NotSecured(fault, problem) => {
                socket.discard_received();
                Input::NotSecured { connection, fault, problem }
            }
            LoginDone::Checked(exchange, step, plain_login) => {
                socket.plain_login = plain_login;
                socket.exchange = matches!(step, LoginStep::Challenge(_)).then_some(exchange);
                Input::LoginChecked { connection, step: Box::new(step) }
            }
        };
        self.core.shard.handle(now, input);
        self.review_plain_login(now, token);
    }

    /// Reports the failed login of a client that has left instead of acknowledging its error.
    pub(super) fn report_abandoned_login(&mut self, now: Now, token: u64) {
        let exchange = self.sockets.get(&token).and_then(|socket| socket.exchange.as_ref());
        if let Some(LoginStep::Rejected { cause, .. }) =
            exchange.and_then(|it| it.pending_failure())
        {
            let (connection, problem) =
                (ConnectionId::new(token), format!("the login failed: {cause}"));
            self.core
                .shard
                .handle(now, Input::NotSecured { connection, fault: ClientFault::Login, problem });
        }
    }

    pub(super) fn order_trial(&self, connection: ConnectionId, trial: Box<SecurityTrial>) {
        let security = Arc::clone(&self.core.security);
        self.core.door.order(Work::Try { connection, trial, security });
    }

    /// The settings with the newest alterations that this core knows.
    fn altered_settings(&mut self) -> Arc<BrokerSettings> {
        let (shard, known) = (&self.core.shard, &mut self.published.altered);
        let settings = shard.settings();
        let Some(image) = shard.image_with_alterations() else { return Arc::clone(settings) };
        let of = |name: &str| image.settings(resource_type::BROKER, name).cloned();
        let stored = [of(""), of(&settings.node_id.to_string())].map(Option::unwrap_or_default);
        known.take_if(|(alterations, _)| *alterations != stored);
        let (_, altered) = known.get_or_insert_with(|| {
            let altered = settings.altered_fitting(&stored[0], &stored[1]);
            (stored, Arc::new(altered))
        });
        Arc::clone(altered)
    }

    /// Loads the stored alterations before this core opens listeners.
    pub(super) fn apply_security(&mut self, is_for_controller: bool) {
        let (settings, is_first) =
            (self.altered_settings(), self.core.shard.id() == ShardId::FIRST);
        // Without the broker role, only the first core knows the alterations.
        if is_first || settings.cluster.as_ref().is_none_or(|it| it.is_broker) {
            self.core.security.apply(&settings, !is_for_controller);
        }
        if is_first && !is_for_controller {
            self.core.security.warn_of_unread();
        }
    }

    /// On the first core: passes altered settings, ACLs and credentials on to other threads.
    pub(super) fn publish_security(&mut self) {
        let shard = &self.core.shard;
        if shard.id() != ShardId::FIRST {
            return;
        }
        let (settings, known) = (shard.settings(), &mut self.published);
        let images = [shard.image_with_acls(), shard.image_with_alterations(), Some(shard.image())];
        let known_images = known.images.each_ref().map(|it| it.as_ref().map(Weak::as_ptr));
        if known.settings.as_ptr() == Arc::as_ptr(settings)
            && known.knows_alterations == shard.knows_alterations()
            && known_images == images.map(|it| it.map(Arc::as_ptr))
        {
            return;
        }
        known.knows_alterations = shard.knows_alterations();
        known.settings = Arc::downgrade(settings);
        known.images = images.map(|it| it.map(Arc::downgrade));
        self.core.security.note_credentials(shard.image());
        crate::log_level::publish(&settings.operation.log_level);
        let settings = self.altered_settings();
        let carried = self.core.shard.image_with_acls().map(|it| &it.carried);
        self.core.security.publish(&settings, carried);
        if self.published.knows_alterations {
            self.core.security.note_alterations_read();
        }
    }
}

fn work(token: u64, socket: &Socket, task: LoginTask) -> Work {
    let (socket, is_for_nodes) = (Arc::downgrade(&socket.descriptor()), socket.is_for_nodes);
    Work::Login(Box::new(LoginWork { token, socket, is_for_nodes, task }))
}
