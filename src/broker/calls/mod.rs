//! Builds the requests that a broker sends to other nodes on behalf of its clients, and decodes the
//! responses. The shard decides when to send a request, and `peers` transports it.

pub(crate) mod arrays;
pub(crate) mod broker;
pub(crate) mod controller;
pub(crate) mod end_offsets;
pub(crate) mod letters;
pub(crate) mod mirror_changes;
mod producer_ids;
pub(crate) mod share_state;

pub use self::producer_ids::ProducerIds;

/// The kind of DescribeNode whose `name` is an order of `millstream cluster self-test`.
pub const SELF_TEST_KIND: i8 = 101;
/// The kind of DescribeNode by which a broker measures the network. Its payload follows the request.
pub const PAYLOAD_KIND: i8 = 102;
/// The kind of DescribeNode by which a schema registry opens a connection. A broker that answers it
/// honors `millstream_log_end` in Produce. The document is the name of its inter-broker listener.
pub const REGISTRY_GREETING_KIND: i8 = 103;
/// The kind of DescribeNode by which a schema registry has `_schemas` created.
pub const REGISTRY_TOPIC_KIND: i8 = 104;
/// The listener of the connections from the schema registry in the same process. The names of
/// configured listeners are in upper case.
pub const REGISTRY_LISTENER: &str = "schema-registry";
