//! The ways in which a client obtains its token.

use core::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::endpoint::ProviderEndpoint;
use super::jwt::{Jwt, signed_part};
use super::{assertion, is_true, module, refuse};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::jaas::{JaasContext, LoginModule};
use crate::sasl::{kafka_class, now};

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const UNSECURED_HANDLER: &str = "OAuthBearerUnsecuredLoginCallbackHandler";
/// Assumed if neither the provider nor the token states a lifetime.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(60);

pub(super) enum TokenSource {
    Fixed(String),
    File(ProviderEndpoint),
    Unsecured { claims: Value, lifetime_seconds: u32 },
    Provider(Box<TokenGrant>),
}

/// A request to the token endpoint.
pub(super) struct TokenGrant {
    endpoint: ProviderEndpoint,
    authorization: Option<String>,
    form: Vec<(&'static str, String)>,
    /// The form field for an assertion, and the settings that describe the assertion.
    assertion: Option<(&'static str, SecurityOptions)>,
}

impl TokenSource {
    pub(super) fn load(
        options: &SecurityOptions,
        jaas: &JaasContext,
    ) -> Result<Self, SecurityError> {
        if let Some(token) = options.get("sasl.oauthbearer.token") {
            return Ok(Self::Fixed(token.to_owned()));
        }
        let module = module(jaas);
        let handler = kafka_class(options, "sasl.login.callback.handler.class")?;
        let has_claims = module.with_prefix("unsecuredLogin").next().is_some();
        if handler.map_or(has_claims, |handler| handler == UNSECURED_HANDLER) {
            return Self::unsecured(&module).map_err(|problem| jaas.refuse(&problem));
        }
        match ProviderEndpoint::load(options, TOKEN_URL, &module)? {
            Some(endpoint) if endpoint.is_file() => Ok(Self::File(endpoint)),
            Some(endpoint) => {
                Ok(Self::Provider(TokenGrant::load(endpoint, options, &module)?.into()))
            }
            None => Err(refuse(options, TOKEN_URL, "OAUTHBEARER needs this URL to obtain a token")),
        }
    }

    fn unsecured(module: &LoginModule) -> Result<Self, String> {
        let mut claims = json!({});
        for (name, value) in module.with_prefix("unsecuredLoginStringClaim_") {
            claims[name] = value.into();
        }
        for (name, value) in module.with_prefix("unsecuredLoginNumberClaim_") {
            let invalid = |_| format!("unsecuredLoginNumberClaim_{name}: expected a number");
            claims[name] = value.trim().parse::<f64>().map_err(invalid)?.into();
        }
        for (name, value) in module.with_prefix("unsecuredLoginListClaim_") {
            // The first character is the delimiter.
            let items = value.chars().next().map(|delimiter| value.split(delimiter).skip(1));
            claims[name] = items.into_iter().flatten().collect();
        }
        let subject = module.get("unsecuredLoginPrincipalClaimName").map_or("sub", str::trim);
        if !claims[subject].is_string() {
            return Err(format!("an unsecured token needs unsecuredLoginStringClaim_{subject}"));
        }
        let lifetime = module.get("unsecuredLoginLifetimeSeconds").unwrap_or("3600").parse();
        let lifetime = lifetime.map_err(|_| "unsecuredLoginLifetimeSeconds: expected a number")?;
        Ok(Self::Unsecured { claims, lifetime_seconds: lifetime })
    }

    /// Returns a token and its lifetime, which is zero if it should not be cached.
    pub(super) fn obtain(&self) -> Result<(String, Duration), SecurityError> {
        let token = match self {
            Self::Provider(grant) => return grant.request(),
            Self::Fixed(token) => token.clone(),
            Self::File(file) => {
                let bytes = file.get().map_err(|problem| unavailable(file, &problem))?;
                String::from_utf8_lossy(&bytes).trim().to_owned()
            }
            Self::Unsecured { claims, lifetime_seconds } => {
                let (mut claims, now) = (claims.clone(), now().get() / 1000);
                claims["iat"] = now.into();
                claims["exp"] = (now + i64::from(*lifetime_seconds)).into();
                signed_part(&json!({"alg": "none"}), &claims) + "."
            }
        };
        Ok((token, Duration::ZERO))
    }
}

fn unavailable(endpoint: &ProviderEndpoint, problem: &str) -> SecurityError {
    SecurityError(format!("cannot get an OAuth token from {endpoint}: {problem}"))
}

impl TokenGrant {
    fn load(
        endpoint: ProviderEndpoint,
        options: &SecurityOptions,
        module: &LoginModule,
    ) -> Result<Self, SecurityError> {
        // The second name of each setting is librdkafka's.
        let value = |settings: &[&str], option: &str| {
            let setting = settings.iter().find_map(|setting| options.get(setting));
            setting.or(module.get(option).map(str::trim)).map(str::to_owned)
        };
        let id = value(&[CLIENT_ID, "sasl.oauthbearer.client.id"], "clientId");
        let secret = value(&[CLIENT_SECRET, "sasl.oauthbearer.client.secret"], "clientSecret");
        let mut grant = Self { endpoint, authorization: None, form: Vec::new(), assertion: None };
        let mut kind = "client_credentials";
        let retriever = kafka_class(options, "sasl.oauthbearer.jwt.retriever.class")?;
        if retriever == Some("JwtBearerJwtRetriever") {
            kind = "urn:ietf:params:oauth:grant-type:jwt-bearer";
            grant.assertion = Some(("assertion", options.clone()));
        } else if assertion::is_configured(options) {
            let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
            grant.form.push(("client_assertion_type", kind.to_owned()));
            grant.form.extend(id.map(|id| ("client_id", id)));
            grant.assertion = Some(("client_assertion", options.clone()));
        } else {
            let needs = |setting| refuse(options, setting, "the token endpoint needs this setting");
            let mut pair =
                [id.ok_or_else(|| needs(CLIENT_ID))?, secret.ok_or_else(|| needs(CLIENT_SECRET))?];
            if is_true(options, "sasl.oauthbearer.header.urlencode") {
                pair = pair.map(|it| form_encoded(&it));
            }
            grant.authorization = Some(format!("Basic {}", STANDARD.encode(pair.join(":"))));
        }
        grant.form.push(("grant_type", kind.to_owned()));
        grant.form.extend(value(&["sasl.oauthbearer.scope"], "scope").map(|it| ("scope", it)));
        Ok(grant)
    }

    fn request(&self) -> Result<(String, Duration), SecurityError> {
        let mut form = self.form.clone();
        if let Some((field, options)) = &self.assertion {
            form.push((field, assertion::create(options)?));
        }
        let form: Vec<_> =
            form.iter().map(|(name, it)| format!("{name}={}", form_encoded(it))).collect();
        let body = self.endpoint.post(self.authorization.as_deref(), &form.join("&"));
        let body = body.map_err(|problem| unavailable(&self.endpoint, &problem))?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = json["access_token"].as_str().or(json["id_token"].as_str()).map(str::trim);
        let missing = || unavailable(&self.endpoint, "the response has no access_token");
        let token = token.filter(|token| !token.is_empty()).ok_or_else(missing)?;
        let expires = Jwt::parse(token).and_then(|jwt| jwt.time("exp").ok()?);
        let by_claim = expires.map(|it| it.get().saturating_sub(now().get()).max(0).unsigned_abs());
        let by_response = json["expires_in"].as_u64().map(Duration::from_secs);
        let lifetime = by_claim.map(Duration::from_millis).into_iter().chain(by_response).min();
        Ok((token.to_owned(), lifetime.unwrap_or(LIFETIME_DEFAULT)))
    }
}

fn form_encoded(text: &str) -> String {
    let encoded = text.bytes().map(|byte| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte) => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    });
    encoded.collect()
}
