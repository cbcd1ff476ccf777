//! The server's side of OAUTHBEARER: validates a token's signature and claims.

use core::fmt;
use std::sync::Arc;

use serde_json::json;

use super::endpoint::ProviderEndpoint;
use super::jwt::Jwt;
use super::keys::ProviderKeys;
use super::{MODULE, SEPARATOR, module, number, refuse};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::jaas::JaasContext;
use crate::sasl::scram::messages::gs2_header;
use crate::sasl::{
    Credentials, OAUTHBEARER, OTHER_IDENTITY, SERVER_HANDLER, ServerExchange, ServerMechanism,
    accepted, invalid_credentials, kafka_class, now, rejected, shown,
};
use crate::types::{LoginStep, Principal, SaslToken, Timestamp};

const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const UNSECURED_HANDLER: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";
/// Bounds the JSON that a client can have parsed before its login.
const TOKEN_BYTES_MAX: usize = 128 * 1024;

enum TokenTrust {
    Signed {
        keys: ProviderKeys,
        audiences: Vec<String>,
        issuer: Option<String>,
    },
    /// Kafka's default, for development: a token is valid without a signature.
    Unsecured {
        scope_claim: String,
        required_scopes: Vec<String>,
    },
}

pub(in crate::sasl) struct TokenValidator {
    trust: TokenTrust,
    subject_claim: String,
    skew_ms: i64,
}

impl fmt::Debug for TokenValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenValidator")
    }
}

impl TokenValidator {
    /// `is_local` says that no other machine can present a token.
    pub(in crate::sasl) fn load(
        options: &SecurityOptions,
        jaas: &JaasContext,
        is_local: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Arc<Self>, SecurityError> {
        kafka_class(options, "sasl.oauthbearer.jwt.validator.class")?;
        let Some(endpoint) = ProviderEndpoint::load(options, KEYS_URL, &module(jaas))? else {
            return Self::unsecured(options, jaas, is_local, warnings).map(Arc::new);
        };
        let audiences: Vec<_> = options.list(AUDIENCE).map(str::to_owned).collect();
        let issuer = options.get(ISSUER).map(str::to_owned);
        if audiences.is_empty() {
            warnings.push(format!("{AUDIENCE} is not set: only tokens without aud are accepted"));
        }
        if issuer.is_none() {
            warnings.push(format!("{ISSUER} is not set: a token may name any issuer"));
        }
        let skew: Option<u32> = number(options, "sasl.oauthbearer.clock.skew.seconds")?;
        let keys = ProviderKeys::start(endpoint, options, warnings)?;
        Ok(Arc::new(Self {
            trust: TokenTrust::Signed { keys, audiences, issuer },
            subject_claim: options.get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").into(),
            skew_ms: i64::from(skew.unwrap_or(0)) * 1000,
        }))
    }

    /// Only the settings that select Kafka's unsecured validator select this one. Kafka also selects
    /// it if the URL of the keys is just forgotten, so for other machines it must be named.
    fn unsecured(
        options: &SecurityOptions,
        jaas: &JaasContext,
        is_local: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SecurityError> {
        let handler = kafka_class(options, SERVER_HANDLER)?;
        let is_wanted = handler.is_none_or(|it| it == UNSECURED_HANDLER);
        // Kafka ignores a broker's JAAS line without the mechanism's prefix.
        let written = options.written("sasl.jaas.config");
        let is_ignored = jaas.place == written && !written.contains(".oauthbearer.");
        let Some(module) = jaas.module(MODULE).filter(|_| is_wanted && !is_ignored) else {
            let problem = "OAUTHBEARER needs the URL of the identity provider's keys";
            return Err(refuse(options, KEYS_URL, problem));
        };
        if handler.is_none() && !is_local {
            let problem = format!(
                "OAUTHBEARER needs the URL of the identity provider's keys, or anybody can log in as \
                 any user. To accept unsigned tokens from other machines on purpose, set \
                 {SERVER_HANDLER}=org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
                 {UNSECURED_HANDLER}"
            );
            return Err(refuse(options, KEYS_URL, &problem));
        }
        warnings.push(format!(
            "OAUTHBEARER accepts UNSIGNED tokens, so ANYBODY can log in as any user: set {KEYS_URL}"
        ));
        let option = |name: &str, default| {
            let value = module.get(&format!("unsecuredValidator{name}")).map(str::trim);
            value.filter(|value| !value.is_empty()).unwrap_or(default).to_owned()
        };
        let skew_ms = option("AllowableClockSkewMs", "0").parse::<u32>().map_err(|_| {
            jaas.refuse("unsecuredValidatorAllowableClockSkewMs: expected a number")
        })?;
        let scopes = option("RequiredScope", "");
        Ok(Self {
            trust: TokenTrust::Unsecured {
                scope_claim: option("ScopeClaimName", "scope"),
                required_scopes: scopes.split_whitespace().map(str::to_owned).collect(),
            },
            subject_claim: option("PrincipalClaimName", "sub"),
            skew_ms: skew_ms.into(),
        })
    }

    pub(in crate::sasl) fn verifies_signatures(&self) -> bool {
        matches!(self.trust, TokenTrust::Signed { .. })
    }

    /// Returns the principal and the end of a valid token.
    pub(in crate::sasl) fn validate(
        &self,
        token: &str,
    ) -> Result<(Principal, Timestamp), TokenFault> {
        let parsed = (token.len() <= TOKEN_BYTES_MAX).then(|| Jwt::parse(token)).flatten();
        let token = parsed.ok_or_else(|| TokenFault::invalid("the token is not a JWT", None))?;
        // The name is not trimmed: to the provider, "admin " is another account than "admin".
        let user = token.claims[&self.subject_claim].as_str();
        let user = user.filter(|user| !user.trim().is_empty());
        let invalid = |cause: String| TokenFault::invalid(&cause, user);
        self.check_origin(&token).map_err(invalid)?;
        let expires = self.check_times(&token).map_err(invalid)?;
        let user =
            user.ok_or_else(|| invalid(format!("the token has no claim {}", self.subject_claim)))?;
        if let TokenTrust::Unsecured { scope_claim, required_scopes } = &self.trust {
            let texts = token.texts(scope_claim);
            let has = |scope: &str| texts.iter().flat_map(|it| it.split(' ')).any(|it| it == scope);
            if let Some(scope) = required_scopes.iter().find(|scope| !has(scope)) {
                let reply =
                    json!({"status": "insufficient_scope", "scope": required_scopes.join(" ")});
                let fault = invalid(format!("the token lacks the scope {scope}"));
                return Err(TokenFault { reply: reply.to_string(), ..fault });
            }
        }
        Ok((Principal::user(user), expires))
    }

    fn check_origin(&self, token: &Jwt<'_>) -> Result<(), String> {
        let is_unsigned = token.algorithm() == "none" || token.signature.is_empty();
        let TokenTrust::Signed { keys, audiences, issuer } = &self.trust else {
            return match token.algorithm() == "none" && token.signature.is_empty() {
                true => Ok(()),
                false => Err(format!("the token is signed, but {KEYS_URL} is not set")),
            };
        };
        if is_unsigned {
            return Err("the token has no signature".to_owned());
        }
        if !token.header["crit"].is_null() {
            return Err("the token has a critical header that is not supported".to_owned());
        }
        keys.verify(token)?;
        let named = token.texts("aud");
        let is_for_us = match audiences.is_empty() {
            true => token.claims["aud"].is_null(),
            false => audiences.iter().any(|audience| named.contains(&audience.as_str())),
        };
        if !is_for_us {
            let named = shown(&named.join(", "));
            return Err(format!("the token's audience {named:?} is not in {AUDIENCE}"));
        }
        let named = token.claims["iss"].as_str();
        if issuer.is_some() && named != issuer.as_deref() {
            let named = shown(named.unwrap_or_default());
            return Err(format!("the token's issuer {named:?} is not {ISSUER}"));
        }
        Ok(())
    }

    fn check_times(&self, token: &Jwt<'_>) -> Result<Timestamp, String> {
        let now = now().get();
        let is_future = |time: Timestamp| time.get() > now + self.skew_ms;
        let expires = token.time("exp")?.ok_or("the token has no claim exp")?;
        let issued = token.time("iat")?;
        let is_signed = self.verifies_signatures();
        if expires.get() <= now - self.skew_ms {
            Err(format!("the token expired {} s ago", now.saturating_sub(expires.get()) / 1000))
        } else if is_signed && issued.is_none() {
            Err("the token has no claim iat".to_owned())
        } else if issued.is_some_and(|issued| issued > expires) {
            Err("the token expires before it was issued".to_owned())
        } else if token.time("nbf")?.is_some_and(is_future)
            || (!is_signed && issued.is_some_and(is_future))
        {
            Err("the token is not valid yet; compare the clocks".to_owned())
        } else {
            Ok(expires)
        }
    }
}

#[derive(Debug)]
pub(in crate::sasl) struct TokenFault {
    /// The error for the client, in JSON. It does not have the cause.
    reply: String,
    pub(in crate::sasl) cause: String,
    user: Option<String>,
}

impl TokenFault {
    fn invalid(cause: &str, user: Option<&str>) -> Self {
        let reply = json!({"status": "invalid_token"}).to_string();
        Self { reply, cause: cause.to_owned(), user: user.map(shown) }
    }
}

impl ServerMechanism for Arc<TokenValidator> {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(TokenExchange { validator: Arc::clone(self), fault: None })
    }
}

#[derive(Debug)]
struct TokenExchange {
    validator: Arc<TokenValidator>,
    /// Set once the error has been sent. The login fails at the client's acknowledgement.
    fault: Option<TokenFault>,
}

/// Returns the authorization id and the token. Extensions are ignored.
fn parse_message(message: &[u8]) -> Option<(Option<String>, &str)> {
    let (identity, fields) = gs2_header(str::from_utf8(message).ok()?)?;
    let mut fields = fields.strip_prefix(SEPARATOR)?.strip_suffix("\x01\x01")?.split(SEPARATOR);
    let (scheme, token) = fields.find_map(|it| it.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((identity, token.trim_start()))
}

impl ServerExchange for TokenExchange {
    fn step(&mut self, message: &[u8], _: &dyn Credentials) -> LoginStep {
        if let Some(failure) = self.pending_failure() {
            return failure;
        }
        let Some((identity, token)) = parse_message(message) else {
            let message = invalid_credentials(OAUTHBEARER);
            return rejected(&message, "malformed OAUTHBEARER message", None);
        };
        match self.validator.validate(token) {
            Ok((principal, _)) if identity.is_some_and(|it| it != principal.name()) => {
                let cause = "the authorization id is another user";
                rejected(OTHER_IDENTITY, cause, Some(principal.name()))
            }
            Ok((principal, expires)) => accepted(principal, Vec::new(), Some(expires)),
            Err(fault) => {
                let reply = SaslToken(fault.reply.clone().into_bytes());
                self.fault = Some(fault);
                LoginStep::Challenge(reply)
            }
        }
    }

    fn pending_failure(&self) -> Option<LoginStep> {
        let fault = self.fault.as_ref()?;
        Some(rejected(&fault.reply, &fault.cause, fault.user.as_deref()))
    }
}
