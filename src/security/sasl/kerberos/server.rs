//! The server's side of GSSAPI. It needs its keytab, and never contacts the KDC.

use core::fmt;
use std::sync::Arc;

use super::gss::{Gss, GssContext, GssIdentity};
use super::rules::NameRules;
use super::{MODULE, NO_LAYER, java_configuration, keytab, store_file};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::jaas::{JaasContext, java_property};
use crate::sasl::{
    Credentials, GSSAPI, ServerExchange, ServerMechanism, accepted, invalid_credentials, rejected,
};
use crate::types::{LoginStep, Principal, SaslToken};

const RULES: &str = "sasl.kerberos.principal.to.local.rules";

#[derive(Debug)]
pub(in crate::sasl) struct KerberosServer {
    identity: GssIdentity,
    rules: NameRules,
}

impl KerberosServer {
    pub(in crate::sasl) fn load(
        options: &SecurityOptions,
        jaas: &JaasContext,
    ) -> Result<Arc<Self>, SecurityError> {
        let module = jaas.module(MODULE).ok_or_else(|| missing_module(options, jaas))?;
        let gss = Gss::get().map_err(SecurityError)?;
        let principal = module.get("principal").filter(|it| *it != "*");
        let own_realm = principal.and_then(|it| Some(it.rsplit_once('@')?.1.to_owned()));
        let realm = java_realm().or_else(|| gss.default_realm()).or(own_realm).unwrap_or_default();
        let qualified =
            |it: &str| if it.contains('@') { it.into() } else { format!("{it}@{realm}") };
        let store = keytab(module).map(store_file).transpose()?.map(|file| (c"keytab", file));
        let identity =
            GssIdentity { principal: principal.map(qualified), store: store.into_iter().collect() };
        gss.context(&identity, None).map_err(|problem| {
            let file = keytab(module).unwrap_or("of the system");
            jaas.refuse(&format!("cannot use the keytab {file}: {problem}"))
        })?;
        let rules = NameRules::parse(options.list(RULES), &realm)
            .map_err(|problem| SecurityError(format!("{}: {problem}", options.written(RULES))))?;
        Ok(Arc::new(Self { identity, rules }))
    }
}

fn missing_module(options: &SecurityOptions, jaas: &JaasContext) -> SecurityError {
    let needs =
        "com.sun.security.auth.module.Krb5LoginModule with the options keyTab and principal";
    match options.given("sasl.enabled.mechanisms") {
        Some(_) => jaas.refuse(&format!("GSSAPI needs {needs}")),
        None => SecurityError(format!(
            "sasl.enabled.mechanisms is not set for listener {}, and its default is GSSAPI \
             (Kerberos): set it, for example to SCRAM-SHA-512, or configure {needs} in {}",
            options.listener.as_deref().unwrap_or_default(),
            jaas.place
        )),
    }
}

/// The default realm that Java would use with `KAFKA_OPTS`, if that differs from the library's.
fn java_realm() -> Option<String> {
    java_property("java.security.krb5.realm").or_else(|| {
        let text = crate::files::read_text(java_configuration()?).ok()?;
        let mut settings = text.lines().filter_map(|line| line.split_once('='));
        let (_, realm) = settings.find(|(name, _)| name.trim() == "default_realm")?;
        Some(realm.trim().trim_matches('"').to_owned())
    })
}

impl ServerMechanism for Arc<KerberosServer> {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(KerberosExchange { server: Arc::clone(self), client: None, has_offered: false })
    }
}

struct KerberosExchange {
    server: Arc<KerberosServer>,
    /// The context and the principal, once the ticket has been accepted.
    client: Option<(GssContext, String)>,
    /// Whether the offer of security layers has been sent.
    has_offered: bool,
}

impl fmt::Debug for KerberosExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KerberosExchange")
    }
}

impl KerberosExchange {
    fn advance(&mut self, message: &[u8]) -> Result<LoginStep, String> {
        let (context, principal) = match &mut self.client {
            Some(client) => client,
            // The keytab is read for each login, so new keys need no restart.
            unknown @ None => {
                let mut context = Gss::get()?.context(&self.server.identity, None)?;
                let (reply, principal) = context.accept(message)?;
                let client = unknown.insert((context, principal));
                // The reply is empty if the client did not ask for mutual authentication.
                if !reply.is_empty() {
                    return Ok(LoginStep::Challenge(SaslToken(reply)));
                }
                client
            }
        };
        if !core::mem::replace(&mut self.has_offered, true) {
            return Ok(LoginStep::Challenge(SaslToken(context.seal(&NO_LAYER)?)));
        }
        let choice = context.unseal(message)?;
        let Some(([1, ..], identity)) = choice.split_first_chunk::<4>() else {
            return Err("the client wants a SASL security layer; use SASL_SSL instead".to_owned());
        };
        let user = self.server.rules.short_name(principal)?;
        let without_realm = principal.split('@').next().unwrap_or_default();
        if !["", principal, without_realm, &user].iter().any(|it| it.as_bytes() == identity) {
            return Err("the authorization id is another user".to_owned());
        }
        Ok(accepted(Principal::user(&user), Vec::new(), None))
    }
}

impl ServerExchange for KerberosExchange {
    fn step(&mut self, message: &[u8], _: &dyn Credentials) -> LoginStep {
        self.advance(message).unwrap_or_else(|cause| {
            let user = self.client.as_ref().map(|(_, principal)| principal.as_str());
            rejected(&invalid_credentials(GSSAPI), &cause, user)
        })
    }
}
