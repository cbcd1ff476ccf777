//! The client's side of GSSAPI, with a keytab or with the tickets of `kinit`.

use std::sync::Mutex;

use super::gss::{Gss, GssContext, GssIdentity};
use super::{MODULE, NO_LAYER, c_text, java_configuration, keytab, store_file};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::client::{ClientExchange, ClientMechanism};
use crate::sasl::jaas::JaasContext;
use crate::sasl::scram::random_text;
use crate::sasl::{GSSAPI, lock};

const SERVICE: &str = "sasl.kerberos.service.name";

#[derive(Debug)]
pub(in crate::sasl) struct KerberosClient {
    service: String,
    /// Locked while tickets are obtained, because the connections share one ticket cache.
    identity: Mutex<GssIdentity>,
}

impl KerberosClient {
    pub(in crate::sasl) fn load(options: &SecurityOptions) -> Result<Self, SecurityError> {
        let jaas = JaasContext::load(options, GSSAPI)?;
        let module = jaas.module(MODULE).cloned().unwrap_or_default();
        let service = options.get(SERVICE).or(module.get("serviceName"));
        let is_chosen = options.get("sasl.mechanism").or(options.get("sasl.mechanisms")).is_some();
        if jaas.module(MODULE).is_none() && options.listener.is_some() {
            return Err(jaas.refuse(
                "this node logs in at other nodes with GSSAPI, the default of \
                 sasl.mechanism.inter.broker.protocol and sasl.mechanism.controller.protocol: set \
                 them to another mechanism, or configure Krb5LoginModule with keyTab and principal",
            ));
        }
        if jaas.module(MODULE).is_none() && service.is_none() && !is_chosen {
            return Err(SecurityError(
                "sasl.mechanism is not set, and its default is GSSAPI (Kerberos): set it to PLAIN, \
                 SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI"
                    .to_owned(),
            ));
        }
        Gss::get().map_err(SecurityError)?;
        let is = |option, value: &str| {
            module.get(option).is_some_and(|it| it.eq_ignore_ascii_case(value))
        };
        let in_jaas = keytab(&module).filter(|_| !is("useKeyTab", "false"));
        let mut store = Vec::new();
        if let Some(file) = options.get("sasl.kerberos.keytab").or(in_jaas) {
            // The library renews these tickets from the keytab, and the user's own stay untouched.
            store.push((c"client_keytab", store_file(file)?));
            store.push((c"ccache", c_text(format!("MEMORY:{}", random_text()))?));
        } else if let Some(file) = module.get("ticketCache") {
            store.push((c"ccache", store_file(file)?));
        }
        let principal = options.get("sasl.kerberos.principal").or(module.get("principal"));
        let identity = GssIdentity { principal: principal.map(str::to_owned), store };
        Ok(Self { service: service.unwrap_or("kafka").to_owned(), identity: identity.into() })
    }
}

impl ClientMechanism for KerberosClient {
    fn begin(&self, host: &str) -> Result<Box<dyn ClientExchange>, SecurityError> {
        let identity = lock(&self.identity);
        let start = || {
            let target = format!("{}@{host}", self.service);
            let mut context = Gss::get()?.context(&identity, Some(&target))?;
            let (ticket, _) = context.initiate(&[])?;
            Ok(KerberosLogin { context, phase: KerberosPhase::Start(ticket) })
        };
        let login = start().map_err(|problem: String| {
            let hint = match java_configuration() {
                Some(file) => format!("set the environment variable KRB5_CONFIG={file}"),
                None => format!("check kinit or the keytab, krb5.conf and {SERVICE}"),
            };
            let service = &self.service;
            SecurityError(format!(
                "cannot get a Kerberos ticket for {service}/{host}: {problem}; {hint}"
            ))
        })?;
        Ok(Box::new(login))
    }
}

enum KerberosPhase {
    Start(Vec<u8>),
    TicketSent,
    /// The server has proven its identity, and offers its security layers next.
    Established,
    Complete,
}

struct KerberosLogin {
    context: GssContext,
    phase: KerberosPhase,
}

impl KerberosLogin {
    fn advance(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let (token, phase) = match &mut self.phase {
            KerberosPhase::Start(ticket) => (core::mem::take(ticket), KerberosPhase::TicketSent),
            KerberosPhase::TicketSent => match self.context.initiate(reply)? {
                (token, true) => (token, KerberosPhase::Established),
                (token, false) => (token, KerberosPhase::TicketSent),
            },
            KerberosPhase::Established => match self.context.unseal(reply)?[..] {
                [layers, _, _, _] if layers & NO_LAYER[0] != 0 => {
                    (self.context.seal(&NO_LAYER)?, KerberosPhase::Complete)
                }
                _ => return Err("the broker requires a SASL security layer".to_owned()),
            },
            KerberosPhase::Complete => return Ok(None),
        };
        self.phase = phase;
        Ok(Some(token))
    }
}

impl ClientExchange for KerberosLogin {
    fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        self.advance(reply).map_err(|it| SecurityError(format!("GSSAPI login failed: {it}")))
    }
}
