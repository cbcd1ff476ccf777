# Each case is sent in every version of its API by every user, in the order of this file.
#
#   request         fields as in schema/kafka; those of other versions are ignored
#   from, to        limit the versions; `newest` leaves one
#   by              limits the users
#   show, hide      add and remove fields of the outcome
#   silent          there is no response; the outcome is whether the connection stays open
#   until           repeats the request until the outcome has this text
#   keep            defines `$name` as a field of the response
#   before          steps that the admin takes before each request
#
# `$unique` differs for each request. Users with a single permission, such as `topic-read`, are
# added by the driver. Their ACLs cover the names that begin with `in-`.

users:
  none: []
  "*": [ALLOW DESCRIBE TOPIC public]
  producer: [ALLOW WRITE TOPIC in-*, ALLOW WRITE TRANSACTIONAL_ID in-*]
  consumer: [ALLOW READ TOPIC in-*, ALLOW READ GROUP in-*]
  processor: [ALLOW READ TOPIC in-*, ALLOW READ GROUP in-*, ALLOW WRITE TRANSACTIONAL_ID in-*]
  committer: [ALLOW READ GROUP in-*, ALLOW WRITE TRANSACTIONAL_ID in-*]
  observer: [ALLOW DESCRIBE TOPIC in-*, ALLOW DESCRIBE GROUP in-*, ALLOW DESCRIBE TRANSACTIONAL_ID in-*]
  cleaner: [ALLOW READ TOPIC in-*, ALLOW DELETE GROUP in-*]
  creator: [ALLOW DESCRIBE TOPIC in-*, ALLOW CREATE TOPIC in-*, ALLOW READ GROUP in-*]
  cluster-creator: [ALLOW DESCRIBE TOPIC in-*, ALLOW CREATE CLUSTER kafka-cluster, ALLOW READ GROUP in-*]
  configurer: [ALLOW CREATE TOPIC in-*, ALLOW DESCRIBE_CONFIGS TOPIC in-*]
  literal: [ALLOW ALL TOPIC in-topic, ALLOW READ GROUP in-group, ALLOW WRITE TRANSACTIONAL_ID in-txn]
  wildcard: [ALLOW READ TOPIC *, ALLOW WRITE TOPIC *, ALLOW READ GROUP *, ALLOW DESCRIBE TRANSACTIONAL_ID *]
  denied-one: [ALLOW ALL TOPIC in-*, DENY ALL TOPIC in-topic, ALLOW READ GROUP in-*, DENY READ GROUP in-group]
  denied-prefix: [ALLOW WRITE TOPIC in-topic, ALLOW READ TOPIC in-topic, DENY WRITE TOPIC in*]
  denied-describe: [ALLOW ALL TOPIC in-*, DENY DESCRIBE TOPIC *, ALLOW READ GROUP in-*]
  this-host: [ALLOW WRITE TOPIC in-* 127.0.0.1, ALLOW READ TOPIC in-*, DENY READ TOPIC in-* 192.0.2.1]
  other-host: [ALLOW WRITE TOPIC in-* 192.0.2.1, ALLOW ALTER TOPIC in-*, DENY ALTER TOPIC in-* 127.0.0.1]

setup:
  - api: CreateTopics
    request:
      topics:
        - {name: in-topic, num_partitions: 1, replication_factor: 1}
    keep: {in-topic: /topics/0/topic_id}
  - api: CreateTopics
    request:
      topics:
        - {name: out-topic, num_partitions: 1, replication_factor: 1}
    keep: {out-topic: /topics/0/topic_id}
  - api: CreateTopics
    request:
      topics:
        - {name: public, num_partitions: 1, replication_factor: 1}
    keep: {public: /topics/0/topic_id}
  - api: Produce
    request:
      acks: -1
      timeout_ms: 10000
      topic_data:
        - {topic_id: $in-topic, partition_data: [{records: $batch}]}
        - {topic_id: $out-topic, partition_data: [{records: $batch}]}
  - {api: FindCoordinator, request: {key_type: 0, coordinator_keys: [in-group]}}
  - {api: FindCoordinator, request: {key_type: 1, coordinator_keys: [in-txn]}}
  - {api: FindCoordinator, request: {key_type: 2, coordinator_keys: ["in-state:AAAAAAAAAAEAAAAAAAAAAg:0"]}}
  - api: OffsetCommit
    request:
      group_id: in-group
      topics: &committed
        - {topic_id: $in-topic, partitions: [{committed_offset: 1}]}
        - {topic_id: $out-topic, partitions: [{committed_offset: 1}]}
  - {api: OffsetCommit, request: {group_id: out-group, topics: *committed}}
  - api: ConsumerGroupHeartbeat
    request: {group_id: in-consumers, member_id: m, rebalance_timeout_ms: 900000, topic_partitions: [], subscribed_topic_names: [in-topic]}
    until: $in-topic
  - api: ConsumerGroupHeartbeat
    request: {group_id: in-consumers-of-out, member_id: m, rebalance_timeout_ms: 900000, topic_partitions: [], subscribed_topic_names: [out-topic]}
    until: $out-topic
  - api: StreamsGroupHeartbeat
    request: &streams
      group_id: in-streams
      member_id: m
      rebalance_timeout_ms: 900000
      process_id: p
      active_tasks: []
      standby_tasks: []
      warmup_tasks: []
      topology: {subtopologies: [{subtopology_id: s, source_topics: [in-topic]}]}
  - api: StreamsGroupHeartbeat
    request:
      <<: *streams
      group_id: in-streams-of-out
      topology: {subtopologies: [{subtopology_id: s, source_topics: [out-topic]}]}
  - api: ShareGroupHeartbeat
    request: {group_id: in-shares, member_id: m, subscribed_topic_names: [in-topic]}
    until: $in-topic
  - api: ShareGroupHeartbeat
    request: {group_id: in-shares-of-out, member_id: m, subscribed_topic_names: [out-topic]}
    until: $out-topic
  - {api: InitProducerId, request: {transactional_id: out-txn, transaction_timeout_ms: 900000}}
  - api: InitProducerId
    request: {transactional_id: in-txn, transaction_timeout_ms: 900000}
    keep: {producer: /producer_id, epoch: /producer_epoch}
  - api: AddPartitionsToTxn
    to: 3
    request:
      v3_and_below_transactional_id: in-txn
      v3_and_below_producer_id: $producer
      v3_and_below_producer_epoch: $epoch
      v3_and_below_topics: [{name: in-topic, partitions: [0]}, {name: out-topic, partitions: [0]}]
  - api: AddOffsetsToTxn
    request: {transactional_id: in-txn, producer_id: $producer, producer_epoch: $epoch, group_id: in-group}
  - api: CreateDelegationToken
    request: {owner_principal_type: User, owner_principal_name: in-owner, max_lifetime_ms: -1}
    keep: {token: /hmac}
  - {api: DescribeDelegationToken, show: [principal_name], until: in-owner}
  - api: AlterUserScramCredentials
    request:
      upsertions:
        - {name: scram-user, mechanism: 1, iterations: 4096, salt: abcd, salted_password: abababababababababababababababababababababababababababababababab}
  - {api: DescribeUserScramCredentials, until: scram-user}

cases:
  # Listings come first, because later cases create topics and groups.
  - {api: Metadata, what: of all topics, request: {include_topic_authorized_operations: true, include_cluster_authorized_operations: true}, hide: [partitions, topic_id]}
  - {api: DescribeTopicPartitions, what: of all topics, hide: [partitions, topic_id]}
  - {api: ListGroups}
  - {api: ListTransactions}
  - {api: ListConfigResources, from: 1, request: {resource_types: [2]}}
  - {api: ListConfigResources, what: of client metrics, to: 0}
  - {api: DescribeDelegationToken, show: [principal_name]}
  # Kafka never responds if it denies a null list of users.
  - {api: DescribeUserScramCredentials, request: {users: []}}
  - api: DescribeAcls
    request: {resource_type_filter: 2, resource_name_filter: public, operation: 1, permission_type: 1}
  - {api: DescribeLogDirs, request: {topics: [{topic: out-topic, partitions: [0]}]}}
  - {api: DescribeCluster, request: {include_cluster_authorized_operations: true}}
  - {api: DescribeClientQuotas}
  - api: DescribeQuorum
    request: {topics: [{topic_name: __cluster_metadata, partitions: [{partition_index: 0}]}]}
    hide: [nodes]
  - {api: ListPartitionReassignments, request: {topics: []}}
  - {api: ApiVersions, request: {client_software_name: test, client_software_version: one}, hide: [api_keys]}
  - {api: GetTelemetrySubscriptions}
  - {api: PushTelemetry}

  # Topics
  - api: Metadata
    what: by name
    request:
      topics: [{name: in-topic}, {name: out-topic}, {name: public}]
      include_topic_authorized_operations: true
  - api: Metadata
    what: of missing topics
    from: 4
    request:
      topics: [{name: in-missing}, {name: out-missing}, {name: in-?}]
      allow_auto_topic_creation: false
      include_topic_authorized_operations: true
  - api: Metadata
    what: by id
    from: 12
    request: {topics: [{topic_id: $in-topic}, {topic_id: $out-topic}, {topic_id: dead}]}
  - api: DescribeTopicPartitions
    what: by name
    request: {topics: [{name: in-topic}, {name: out-topic}, {name: in-missing}, {name: out-missing}]}
  - api: Fetch
    request:
      topics: &fetched
        - {topic: in-topic, topic_id: $in-topic, partitions: [{partition_max_bytes: 100}]}
        - {topic: out-topic, topic_id: $out-topic, partitions: [{partition_max_bytes: 100}]}
        - {topic: in-missing, topic_id: dead, partitions: [{partition: 0}]}
        - {topic: out-missing, topic_id: beef, partitions: [{partition: 0}]}
  - api: Fetch
    what: of missing partitions
    newest: true
    request: {topics: [{topic_id: $in-topic, partitions: [{partition: 9}]}, {topic_id: $out-topic, partitions: [{partition: 9}]}]}
  - {api: Fetch, what: with a session, from: 12, to: 13, request: {session_epoch: 0, topics: *fetched}}
  - api: Fetch
    what: of a debugging tool
    from: 13
    request:
      replica_id: -2
      replica_state: {replica_id: -2}
      topics: &fetched-one
        - {topic: in-topic, topic_id: $in-topic, partitions: [{partition_max_bytes: 100}]}
  - {api: Fetch, what: of a follower, from: 12, request: {replica_id: 7, replica_state: {replica_id: 7}, topics: *fetched-one}}
  - api: ListOffsets
    request:
      replica_id: -1
      topics:
        - {name: in-topic, partitions: [{timestamp: -2}, {partition_index: 9, timestamp: -2}]}
        - {name: out-topic, partitions: [{timestamp: -2}, {partition_index: 9, timestamp: -2}]}
        - {name: in-missing, partitions: [{timestamp: -2}]}
        - {name: out-missing, partitions: [{timestamp: -2}]}
  - api: ListOffsets
    what: of a follower
    newest: true
    request: {replica_id: 7, topics: [{name: in-topic, partitions: [{timestamp: -2}]}]}
  - api: OffsetForLeaderEpoch
    request:
      replica_id: -1
      topics:
        - {topic: in-topic, partitions: [{partition: 0}]}
        - {topic: out-topic, partitions: [{partition: 0}]}
        - {topic: in-missing, partitions: [{partition: 0}]}
        - {topic: out-missing, partitions: [{partition: 0}]}
  - api: DescribeProducers
    request:
      topics:
        - {name: in-topic, partition_indexes: [0]}
        - {name: out-topic, partition_indexes: [0]}
        - {name: in-missing, partition_indexes: [0]}
        - {name: out-missing, partition_indexes: [0]}
  - api: DeleteRecords
    request:
      timeout_ms: 10000
      topics:
        - {name: in-topic, partitions: [{offset: 0}]}
        - {name: out-topic, partitions: [{offset: 0}]}
        - {name: in-missing, partitions: [{offset: 0}]}
        - {name: out-missing, partitions: [{offset: 0}]}
  - api: Produce
    request:
      acks: 1
      timeout_ms: 10000
      topic_data:
        - {name: in-topic, topic_id: $in-topic, partition_data: [{records: $batch}, {index: 9, records: $batch}]}
        - {name: out-topic, topic_id: $out-topic, partition_data: [{records: $batch}, {index: 9, records: $batch}]}
        - {name: in-missing, topic_id: dead, partition_data: [{records: $batch}]}
        - {name: out-missing, topic_id: beef, partition_data: [{records: $batch}]}
  - api: Produce
    what: without acks
    newest: true
    silent: true
    request:
      topic_data: &plain [{topic_id: $in-topic, partition_data: [{records: $batch}]}]
  - {api: Produce, what: with invalid acks, newest: true, request: {acks: 5, topic_data: *plain}}
  - {api: Produce, what: with an unused transactional id, newest: true, request: {acks: 1, transactional_id: out-txn, topic_data: *plain}}
  - api: Produce
    what: in a transaction
    from: 10
    request:
      acks: -1
      timeout_ms: 10000
      transactional_id: in-txn
      topic_data: &transactional
        - {name: in-topic, topic_id: $in-topic, partition_data: [{records: $transactional-batch}]}
        - {name: out-topic, topic_id: $out-topic, partition_data: [{records: $transactional-batch}]}
  - {api: Produce, what: without its transactional id, newest: true, request: {acks: -1, topic_data: *transactional}}

  # Groups
  - {api: FindCoordinator, what: of groups, request: {key: in-group, coordinator_keys: [in-group, out-group]}}
  - {api: FindCoordinator, what: of transactions, from: 1, request: {key_type: 1, key: in-txn, coordinator_keys: [in-txn, out-txn]}}
  - api: DescribeGroups
    request: {groups: [in-group, out-group, in-missing, out-missing], include_authorized_operations: true}
    show: [group_state]
  - api: ConsumerGroupDescribe
    request: {group_ids: [in-consumers, in-consumers-of-out, in-missing, out-missing], include_authorized_operations: true}
    show: [subscribed_topic_names]
    hide: [topic_id]
  - api: StreamsGroupDescribe
    request: {group_ids: [in-streams, in-streams-of-out, in-missing, out-missing], include_authorized_operations: true, include_topology_description: true}
    show: [source_topics, topology_description_status, assignor_name]
  - {api: StreamsGroupTopologyDescriptionUpdate, request: {group_id: in-streams, member_id: m}}
  - api: OffsetFetch
    what: by topic
    show: [committed_offset]
    request:
      group_id: in-group
      topics:
        - {name: in-topic, partition_indexes: [0]}
        - {name: out-topic, partition_indexes: [0]}
        - {name: out-missing, partition_indexes: [0]}
      groups:
        - group_id: in-group
          topics: &offsets
            - {name: in-topic, topic_id: $in-topic, partition_indexes: [0]}
            - {name: out-topic, topic_id: $out-topic, partition_indexes: [0]}
            - {name: out-missing, topic_id: beef, partition_indexes: [0]}
        - {group_id: out-group, topics: *offsets}
  - api: OffsetFetch
    what: of all topics
    from: 2
    request: {group_id: in-group, topics: null, groups: [{group_id: in-group}, {group_id: out-group}]}
  - api: OffsetCommit
    request:
      group_id: in-group
      topics:
        - {name: in-topic, topic_id: $in-topic, partitions: [{committed_offset: 1}, {partition_index: 9}]}
        - {name: out-topic, topic_id: $out-topic, partitions: [{committed_offset: 1}, {partition_index: 9}]}
        - {name: in-missing, topic_id: dead, partitions: [{committed_offset: 1}]}
        - {name: out-missing, topic_id: beef, partitions: [{committed_offset: 1}]}
  - api: OffsetDelete
    request:
      group_id: in-group
      topics:
        - {name: public, partitions: [{partition_index: 0}]}
        - {name: in-topic, partitions: [{partition_index: 0}]}
        - {name: in-missing, partitions: [{partition_index: 0}]}
        - {name: out-missing, partitions: [{partition_index: 0}]}
  - api: JoinGroup
    request: {group_id: in-$unique, session_timeout_ms: 60000, rebalance_timeout_ms: 60000, protocol_type: test, protocols: [{name: p}]}
  - {api: SyncGroup, request: {group_id: in-group, member_id: m, protocol_type: test, protocol_name: p}}
  - {api: Heartbeat, request: {group_id: in-group, member_id: m}}
  - {api: LeaveGroup, request: {group_id: in-group, member_id: m, members: [{member_id: m}]}}
  - {api: DeleteGroups, request: {groups_names: [in-consumers, out-group, in-missing, out-missing]}}
  - api: ConsumerGroupHeartbeat
    request: &consumer
      group_id: in-$unique
      member_id: m
      rebalance_timeout_ms: 60000
      topic_partitions: []
      subscribed_topic_names: [in-topic, in-missing]
  - {api: ConsumerGroupHeartbeat, what: with a hidden topic, request: {<<: *consumer, subscribed_topic_names: [in-topic, out-topic]}}
  - api: ConsumerGroupHeartbeat
    what: with an expression
    from: 1
    by: [consumer, wildcard, denied-one]
    request: {<<: *consumer, subscribed_topic_names: null, subscribed_topic_regex: .*-topic|public}
    until: $public
  # Without records to acquire, the outcomes do not depend on the share coordinator.
  - api: ShareFetch
    request:
      group_id: in-shares
      member_id: m
      max_records: 0
      topics:
        - {topic_id: $in-topic, partitions: [{partition_index: 0}]}
        - {topic_id: $out-topic, partitions: [{partition_index: 0}]}
  - api: ShareAcknowledge
    before:
      - {api: ShareFetch, request: {group_id: in-shares, member_id: m}}
    request:
      group_id: in-shares
      member_id: m
      share_session_epoch: 1
      topics:
        - topic_id: $in-topic
          partitions: &accepted [{acknowledgement_batches: [{acknowledge_types: [1]}]}]
        - {topic_id: $out-topic, partitions: *accepted}
  - {api: StreamsGroupHeartbeat, request: {<<: *streams, group_id: in-$unique}, hide: [status]}
  - api: StreamsGroupHeartbeat
    what: with task offsets
    by: [consumer]
    hide: [status]
    show: [task_offset_interval_ms, topology_description_required]
    request: {<<: *streams, group_id: in-$unique, task_offsets: [{subtopology_id: s, offset: 1}], task_end_offsets: []}
  - api: StreamsGroupHeartbeat
    what: with a hidden topic
    hide: [status]
    request:
      <<: *streams
      group_id: in-$unique
      topology: {subtopologies: [{subtopology_id: s, source_topics: [in-topic], state_changelog_topics: [{name: out-topic}]}]}
  - api: StreamsGroupHeartbeat
    what: with a missing changelog
    by: [consumer, creator, cluster-creator]
    show: [status_detail]
    request:
      <<: *streams
      group_id: in-$unique
      topology: {subtopologies: [{subtopology_id: s, source_topics: [in-topic], state_changelog_topics: [{name: in-$unique}]}]}

  # Share groups
  - api: ShareGroupHeartbeat
    request: &share {group_id: in-shares, member_id: m, subscribed_topic_names: [in-topic]}
    hide: [assignment]
  - {api: ShareGroupHeartbeat, what: with a hidden topic, request: {<<: *share, group_id: in-shares-of-out, subscribed_topic_names: [out-topic]}, hide: [assignment]}
  - api: ShareGroupDescribe
    request: {group_ids: [in-shares, in-shares-of-out, in-missing, out-missing], include_authorized_operations: true}
    show: [subscribed_topic_names]
    hide: [topic_id]
  - api: DescribeShareGroupOffsets
    what: by topic
    request:
      groups:
        - group_id: in-shares
          topics: &shared
            - {topic_name: in-topic, partitions: [0]}
            - {topic_name: out-topic, partitions: [0]}
            - {topic_name: in-missing, partitions: [0]}
            - {topic_name: out-missing, partitions: [0]}
        - {group_id: out-missing, topics: *shared}
  - api: DescribeShareGroupOffsets
    what: of all topics
    request: {groups: [{group_id: in-shares, topics: null}, {group_id: in-shares-of-out, topics: null}, {group_id: out-missing, topics: null}]}
  # Kafka tells the id of a topic that the client may not read.
  - api: AlterShareGroupOffsets
    hide: [topic_id]
    request:
      group_id: in-idle-shares
      topics:
        - {topic_name: in-topic, partitions: [{partition_index: 0}, {partition_index: 9}]}
        - {topic_name: out-topic, partitions: [{partition_index: 0}]}
        - {topic_name: in-missing, partitions: [{partition_index: 0}]}
        - {topic_name: out-missing, partitions: [{partition_index: 0}]}
  # The case above has created the group, which has no state for these topics.
  - api: DeleteShareGroupOffsets
    request: {group_id: in-idle-shares, topics: [{topic_name: public}, {topic_name: in-missing}, {topic_name: out-missing}]}

  # Transactions
  - {api: DescribeTransactions, request: {transactional_ids: [in-txn, out-txn, in-missing, out-missing]}}
  - {api: InitProducerId, what: for idempotence}
  - {api: InitProducerId, what: for transactions, request: {transactional_id: in-$unique, transaction_timeout_ms: 60000}}
  - api: AddPartitionsToTxn
    request:
      v3_and_below_transactional_id: in-txn
      v3_and_below_producer_id: $producer
      v3_and_below_producer_epoch: $epoch
      v3_and_below_topics: [{name: in-topic, partitions: [0]}]
    to: 3
  - api: AddPartitionsToTxn
    what: with hidden topics
    request:
      v3_and_below_transactional_id: in-txn
      v3_and_below_producer_id: $producer
      v3_and_below_producer_epoch: $epoch
      v3_and_below_topics:
        - {name: in-topic, partitions: [0]}
        - {name: out-topic, partitions: [0]}
        - {name: in-missing, partitions: [0]}
        - {name: __consumer_offsets, partitions: [0]}
    to: 3
  - api: AddPartitionsToTxn
    what: of a broker
    from: 4
    request:
      transactions:
        - {transactional_id: in-txn, producer_id: $producer, producer_epoch: $epoch, verify_only: true, topics: [{name: in-topic, partitions: [0]}]}
  - {api: AddOffsetsToTxn, request: {transactional_id: in-txn, producer_id: $producer, producer_epoch: $epoch, group_id: in-group}}
  - api: TxnOffsetCommit
    request:
      transactional_id: in-txn
      group_id: in-group
      producer_id: $producer
      producer_epoch: $epoch
      topics:
        - {name: in-topic, topic_id: $in-topic, partitions: [{committed_offset: 1}]}
        - {name: out-topic, topic_id: $out-topic, partitions: [{committed_offset: 1}]}
        - {name: in-missing, topic_id: dead, partitions: [{committed_offset: 1}]}
        - {name: out-missing, topic_id: beef, partitions: [{committed_offset: 1}]}
  - api: TxnOffsetCommit
    what: with a wrong member epoch
    from: 5
    by: [processor]
    request: &wrong-epoch
      transactional_id: in-txn
      group_id: in-streams
      member_id: m
      generation_id_or_member_epoch: 99
      producer_id: $producer
      producer_epoch: $epoch
      topics: [{name: in-topic, topic_id: $in-topic, partitions: [{committed_offset: 1}]}]
  - api: TxnOffsetCommit
    what: to a missing group
    from: 5
    by: [processor]
    request: {<<: *wrong-epoch, group_id: in-missing}
  - {api: EndTxn, request: {transactional_id: in-txn, producer_id: 999999}}
  - api: WriteTxnMarkers
    what: that aborts
    request: {markers: [{producer_id: 999999, topics: [{name: out-topic, partition_indexes: [0]}]}]}
  - api: WriteTxnMarkers
    what: that commits
    request: {markers: [{producer_id: 999998, transaction_result: true, topics: [{name: out-topic, partition_indexes: [0]}]}]}

  # The state of share partitions
  - api: FindCoordinator
    what: of share partitions
    from: 5
    request: {key_type: 2, coordinator_keys: ["in-state:AAAAAAAAAAEAAAAAAAAAAg:0", in-state]}
  - api: InitializeShareGroupState
    request: &state {group_id: in-state, topics: [{topic_id: $in-topic, partitions: [{partition: 0}]}]}
  - {api: ReadShareGroupState, request: *state}
  - {api: WriteShareGroupState, request: *state}
  - {api: ReadShareGroupStateSummary, request: *state}
  - {api: DeleteShareGroupState, request: *state}

  # Administration
  - api: DescribeConfigs
    hide: [configs]
    request:
      resources:
        - {resource_type: 2, resource_name: in-topic, configuration_keys: [retention.ms]}
        - {resource_type: 2, resource_name: out-topic, configuration_keys: [retention.ms]}
        - {resource_type: 2, resource_name: in-missing}
        - {resource_type: 2, resource_name: out-missing}
        - {resource_type: 4, resource_name: "1", configuration_keys: [node.id]}
        - {resource_type: 8, resource_name: "1", configuration_keys: [root]}
        - {resource_type: 16, resource_name: metrics}
        - {resource_type: 32, resource_name: in-group}
        - {resource_type: 32, resource_name: out-group}
  - api: AlterConfigs
    request: &altered
      validate_only: true
      resources:
        - {resource_type: 2, resource_name: in-topic, configs: [{name: retention.ms, value: "1000"}]}
        - {resource_type: 2, resource_name: out-topic, configs: [{name: retention.ms, value: "1000"}]}
        - {resource_type: 2, resource_name: in-missing, configs: [{name: retention.ms, value: "1000"}]}
        - {resource_type: 2, resource_name: out-missing, configs: [{name: retention.ms, value: "1000"}]}
        - {resource_type: 16, resource_name: metrics, configs: [{name: interval.ms, value: "1000"}]}
        - {resource_type: 32, resource_name: in-group, configs: [{name: consumer.heartbeat.interval.ms, value: "6000"}]}
        - {resource_type: 32, resource_name: out-group, configs: [{name: consumer.heartbeat.interval.ms, value: "6000"}]}
  - {api: IncrementalAlterConfigs, request: *altered}
  - api: IncrementalAlterConfigs
    what: of brokers
    newest: true
    request:
      validate_only: true
      resources:
        - {resource_type: 4, resource_name: "", configs: [{name: log.retention.ms, value: "1000"}]}
        - {resource_type: 4, resource_name: "1", configs: [{name: log.retention.ms, value: "1000"}]}
  - api: IncrementalAlterConfigs
    what: of loggers
    newest: true
    request: {validate_only: true, resources: [{resource_type: 8, resource_name: "1", configs: [{name: root, value: INFO}]}]}
  - api: CreateTopics
    show: [num_partitions, topic_config_error_code]
    hide: [configs, topic_id]
    request:
      validate_only: true
      topics:
        - {name: in-topic, num_partitions: 1, replication_factor: 1}
        - {name: out-topic, num_partitions: 1, replication_factor: 1}
        - {name: in-missing, num_partitions: 1, replication_factor: 1}
        - {name: out-missing, num_partitions: 1, replication_factor: 1}
  - api: CreatePartitions
    request:
      validate_only: true
      timeout_ms: 10000
      topics: [{name: in-topic, count: 2}, {name: out-topic, count: 2}, {name: in-missing, count: 2}, {name: out-missing, count: 2}]
  - api: AlterReplicaLogDirs
    request: {dirs: [{path: /missing, topics: [{name: in-topic, partitions: [0]}]}]}
  - {api: ElectLeaders, request: {topic_partitions: [{topic: in-topic, partitions: [0]}]}}
  - api: AlterPartitionReassignments
    request: {topics: [{name: in-topic, partitions: [{replicas: [1]}]}]}
  - api: AlterClientQuotas
    request:
      validate_only: true
      entries: [{entity: [{entity_type: user, entity_name: nobody}], ops: [{key: producer_byte_rate, value: 1000}]}]
  - {api: AlterUserScramCredentials, request: {deletions: [{name: nobody, mechanism: 1}]}}
  - api: CreateAcls
    request:
      creations: [{resource_type: 2, resource_name: unused, principal: "User:nobody", host: "*", operation: 3, permission_type: 3}]
  - api: DeleteAcls
    request: {filters: [{resource_type_filter: 2, resource_name_filter: absent, operation: 1, permission_type: 1}]}
  - {api: CreateDelegationToken, what: for oneself, by: [none], request: {owner_principal_type: null, owner_principal_name: null, max_lifetime_ms: -1}}
  - {api: CreateDelegationToken, what: for another user, from: 3, request: {owner_principal_type: User, owner_principal_name: in-owner, max_lifetime_ms: -1}}
  - {api: RenewDelegationToken, request: {hmac: $token, renew_period_ms: -1}}
  - {api: ExpireDelegationToken, request: {hmac: $token, expiry_time_period_ms: 900000}}
  - api: UpdateFeatures
    from: 1
    request: {validate_only: true, feature_updates: [{feature: group.version, max_version_level: 1}]}
  - {api: UnregisterBroker, request: {broker_id: 99}}
  - {api: UnregisterController, request: {controller_id: 99}}
  - {api: AddRaftVoter, request: {cluster_id: another, timeout_ms: 1000, voter_id: 99}}
  - {api: RemoveRaftVoter, request: {cluster_id: another, voter_id: 99}}
  - api: Metadata
    what: with automatic creation
    from: 12
    to: 12
    hide: [partitions, topic_id]
    request: {topics: [{name: in-$unique}]}
  - api: DeleteTopics
    what: that are missing
    request:
      timeout_ms: 10000
      topic_names: [in-missing, out-missing]
      topics: [{name: in-missing}, {name: out-missing}, {topic_id: dead}]
  - api: DeleteTopics
    what: by name
    from: 5
    before: &doomed
      - api: CreateTopics
        request: {topics: [{name: in-doomed, num_partitions: 1, replication_factor: 1}]}
        keep: {in-doomed: /topics/0/topic_id}
    request: {timeout_ms: 10000, topic_names: [in-doomed], topics: [{name: in-doomed}]}
  - {api: DeleteTopics, what: by id, from: 6, before: *doomed, request: {timeout_ms: 10000, topics: [{topic_id: $in-doomed}]}}

  # Logins come last, because they may close the connection.
  - {api: SaslAuthenticate, newest: true, request: {auth_bytes: ab}}
  - {api: SaslHandshake, newest: true, request: {mechanism: UNKNOWN}}
