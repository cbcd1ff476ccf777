//! DescribeConfigs and DescribeAcls at a source. Kafka before 2.0 is asked in version 0, which our
//! messages lack, and its responses are rewritten as version 1.

use super::acls::SourceAcls;
use super::settings::needed_settings;
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::metadata::resource_type;
use crate::protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use crate::protocol::{ApiKey, Array, Call, Reader};

/// The `config_source` of a topic's own setting, and of a default.
pub(super) const SET_ON_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;
/// Matches everything in a filter of ACLs.
const ANY: i8 = 1;
const ACL_BYTES_MAX: usize = 64 << 20;

pub(super) fn settings_call<'a>(
    topics: impl Iterator<Item = &'a str>,
    only_needed: bool,
    is_old: bool,
) -> Call {
    let needed = Vec::from_iter(needed_settings());
    let resources = Vec::from_iter(topics.map(|resource_name| DescribeConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name,
        configuration_keys: only_needed.then(|| Array::new(&needed)),
    }));
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    if is_old { without_last_byte(&Call::new(1..=1, &request)) } else { Call::new(1..=4, &request) }
}

/// Version 1 of DescribeConfigs has added `include_synonyms`.
fn without_last_byte(call: &Call) -> Call {
    let (_, body) = call.newest();
    Call::encoded(call.api(), 0, body[..body.len() - 1].to_vec())
}

pub(super) fn acls_call(is_old: bool) -> Call {
    if is_old {
        // The resource type, three null strings, the operation and the permission.
        let body = [ANY, -1, -1, -1, -1, -1, -1, ANY, ANY].map(i8::cast_unsigned);
        return Call::encoded(ApiKey::DescribeAcls, 0, body.to_vec());
    }
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    Call::new(1..=3, &request)
}

/// Fails as a whole, since the ACL that is left out could be a denial.
pub(super) fn source_acls(response: &DescribeAclsResponse<'_>) -> Result<SourceAcls, &'static str> {
    let (mut acls, mut bytes) = (SourceAcls::default(), 0);
    for described in response.resources {
        let resource = AclResource::from_code(described.resource_type);
        let Some(resource @ (AclResource::Topic | AclResource::Group)) = resource else { continue };
        let pattern =
            AclPattern::from_code(described.pattern_type).ok_or("a pattern type is unknown")?;
        for it in described.acls {
            // No request here needs an operation that is unknown here.
            let Some(operation) = AclOperation::from_code(it.operation) else { continue };
            let effect =
                AclEffect::from_code(it.permission_type).ok_or("a permission type is unknown")?;
            let [name, principal, host] =
                [described.resource_name, it.principal, it.host].map(str::to_owned);
            bytes += size_of::<Acl>() + name.len() + principal.len() + host.len();
            if bytes > ACL_BYTES_MAX {
                return Err("there are too many");
            }
            acls.insert(Acl { resource, pattern, name, principal, host, operation, effect });
        }
    }
    acls.is_listed = true;
    Ok(acls)
}

/// Copies the fields of a response of version 0.
struct VersionUpgrade<'a> {
    old: Reader<'a>,
    new: Vec<u8>,
}

impl VersionUpgrade<'_> {
    fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.old.chunk::<N>().ok().inspect(|it| self.new.extend_from_slice(it))
    }

    fn string(&mut self) -> Option<()> {
        let length = usize::try_from(i16::from_be_bytes(self.fixed()?)).unwrap_or(0);
        self.new.extend_from_slice(self.old.take(length).ok()?);
        Some(())
    }

    fn array(&mut self, element: fn(&mut Self) -> Option<()>) -> Option<()> {
        (0..i32::from_be_bytes(self.fixed()?)).try_for_each(|_| element(self))
    }

    /// An error code with its message.
    fn error(&mut self) -> Option<()> {
        self.fixed::<2>().and_then(|_| self.string())
    }

    /// A resource's type and name.
    fn resource(&mut self) -> Option<()> {
        self.fixed::<1>().and_then(|_| self.string())
    }

    fn settings(&mut self) -> Option<()> {
        self.error()?;
        self.resource()?;
        self.array(|it| {
            it.string()?;
            it.string()?;
            let [is_read_only, is_default, is_sensitive] = it.old.chunk().ok()?;
            let source = if is_default == 0 { SET_ON_TOPIC } else { DEFAULT };
            // The zeros are an empty array of synonyms.
            it.new.extend([is_read_only, source.cast_unsigned(), is_sensitive, 0, 0, 0, 0]);
            Some(())
        })
    }

    fn acls(&mut self) -> Option<()> {
        self.resource()?;
        self.new.push(AclPattern::Literal as u8);
        self.array(|it| {
            it.string()?;
            it.string()?;
            it.fixed::<2>().map(drop)
        })
    }
}

/// Rewrites a DescribeConfigs or DescribeAcls response of version 0. `None` if it is malformed.
pub fn as_version_1(api: ApiKey, body: &[u8]) -> Option<Vec<u8>> {
    let mut upgrade = VersionUpgrade { old: Reader::new(body), new: Vec::new() };
    let _throttle_time = upgrade.fixed::<4>()?;
    match api {
        ApiKey::DescribeConfigs => upgrade.array(VersionUpgrade::settings)?,
        _ => upgrade.error().and_then(|()| upgrade.array(VersionUpgrade::acls))?,
    }
    Some(upgrade.new)
}
