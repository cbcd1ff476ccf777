//! Kafka's operations and resource types of ACLs. There is no authorizer, so every client has every
//! permission.

/// An operation, with its code in Kafka's `AclOperation`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclOperation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

/// A type of resource, with its code in Kafka's `ResourceType`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclResource {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

/// An ACL permission: an operation on the resources that a request names.
///
/// The API table lists the permission for each API's usual request. Kafka requires further or
/// different permissions in some cases, such as a follower's Fetch or the topics of an
/// OffsetCommit. Only the handler can detect these cases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Permission {
    pub operation: AclOperation,
    pub resource: AclResource,
}

impl AclResource {
    /// Returns this type's operations as a bit set indexed by code, the format of authorized
    /// operations in responses (KIP-430).
    pub const fn operations(self) -> i32 {
        use AclOperation::*;
        let mut operations: &[AclOperation] = match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        };
        let mut bits = 0;
        while let [first, rest @ ..] = operations {
            bits |= 1 << *first as i32;
            operations = rest;
        }
        bits
    }
}

/// The authorized operations of a response if the client did not request them.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;
pub(crate) const GROUP_OPERATIONS: i32 = AclResource::Group.operations();
pub(crate) const TOPIC_OPERATIONS: i32 = AclResource::Topic.operations();

/// Returns the authorized cluster operations for a response.
pub(crate) fn cluster_operations(is_requested: bool) -> i32 {
    if is_requested { AclResource::Cluster.operations() } else { NO_OPERATIONS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_have_the_bits_that_kafka_reports() {
        assert_eq!(AclResource::Cluster.operations(), 0b1_1111_1010_0000);
        assert_eq!(AclResource::Topic.operations(), 0b1101_1111_1000);
        assert_eq!(AclResource::Group.operations(), 0b1101_0100_1000);
    }
}
