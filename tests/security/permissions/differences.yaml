# Where Kafka's outcome of `case` has the text `kafka`, Millstream's has the text `millstream`.
# `layout` and `users` limit an entry. The test fails if an entry no longer applies.

- case: Metadata with automatic creation
  kafka: (!UNKNOWN_TOPIC_OR_PARTITION in-$unique)
  millstream: (in-$unique ok)
  reason: Millstream responds after it has created the topic, which saves the client a retry.
- case: IncrementalAlterConfigs of loggers
  kafka: (1 ok)
  millstream: (!INVALID_CONFIG 1)
  reason: Millstream does not have Kafka's loggers. The permission is the same.
- case: ListOffsets of a follower
  layout: forwarding
  users: [cluster-all, cluster-cluster_action]
  kafka: (!TOPIC_AUTHORIZATION_FAILED in-topic)
  millstream: (in-topic ok)
  reason: CLUSTER_ACTION is enough for all of replication. It already allows reading every record.
- case: Fetch of a follower
  layout: single
  kafka: "!NOT_LEADER_OR_FOLLOWER"
  millstream: "!TOPIC_AUTHORIZATION_FAILED"
  reason: A standalone broker has no followers. It serves the request as a consumer's, so it also needs READ.
- case: Fetch of a follower
  layout: forwarding
  kafka: "!NOT_LEADER_OR_FOLLOWER in-topic"
  millstream: "!UNSUPPORTED_VERSION in-topic"
  reason: Followers must name topics by id. The permission is the same.
- case: Fetch of a follower
  layout: forwarding
  kafka: "!NOT_LEADER_OR_FOLLOWER $in-topic"
  millstream: "!UNKNOWN_LEADER_EPOCH $in-topic"
  reason: A broker that is not a replica gets another retriable error. The permission is the same.
- case: UnregisterController
  layout: forwarding
  kafka: "!CONTROLLER_ID_NOT_REGISTERED"
  millstream: "!UNSUPPORTED_VERSION"
  reason: A new cluster has metadata.version 30, and Kafka's has 33. The permission is the same.
- case: AddRaftVoter
  layout: single
  kafka: "!INCONSISTENT_CLUSTER_ID"
  millstream: "!UNSUPPORTED_VERSION"
  reason: A standalone broker has no quorum. The permission is the same.
- case: RemoveRaftVoter
  layout: single
  kafka: "!INCONSISTENT_CLUSTER_ID"
  millstream: "!UNSUPPORTED_VERSION"
  reason: A standalone broker has no quorum. The permission is the same.
