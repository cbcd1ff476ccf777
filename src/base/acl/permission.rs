//! Kafka's operations and resource types of ACLs.

/// Declares an enum with Kafka's wire codes and names.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name {
            $($variant = $code,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub const fn code(self) -> i8 {
                self as i8
            }

            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.code() == code)
            }

            /// Kafka's name, such as `DESCRIBE_CONFIGS`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            /// Parses a name, ignoring case, hyphens and underscores.
            pub fn from_name(name: &str) -> Option<Self> {
                let plain = |text: &str| text.replace(['-', '_'], "").to_ascii_uppercase();
                Self::ALL.iter().copied().find(|it| plain(it.name()) == plain(name))
            }
        }
    };
}

coded! {
    /// An operation, with its code in Kafka's `AclOperation`. Only ACLs name `All`; requests do not.
    AclOperation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// A type of resource, with its code in Kafka's `ResourceType`.
    AclResource {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded! {
    /// How an ACL's resource name is matched, with its code in Kafka's `PatternType`.
    AclPattern {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

coded! {
    /// The effect of an ACL, with its code in Kafka's `AclPermissionType`.
    AclEffect {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// An operation on the resources that a request names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Permission {
    pub operation: AclOperation,
    pub resource: AclResource,
}

impl AclOperation {
    /// Whether an ACL that allows this operation also allows `asked`. A denial implies nothing.
    pub fn implies(self, asked: Self) -> bool {
        match asked {
            _ if self == Self::All || self == asked => true,
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

impl AclResource {
    /// The operations that apply to this type of resource.
    pub const fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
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
        }
    }

    /// [`AclResource::operations`] as a bit set indexed by code, the format of authorized
    /// operations in responses (KIP-430).
    pub const fn operation_bits(self) -> i32 {
        let (mut operations, mut bits) = (self.operations(), 0);
        while let [first, rest @ ..] = operations {
            bits |= 1 << *first as i32;
            operations = rest;
        }
        bits
    }
}
