"""Where Millstream deliberately answers otherwise than Kafka 4.3.1. An entry that no longer applies fails the case."""

import collections

# In these steps of the scenario, Millstream's transcript has the text `millstream` where Kafka's has `kafka`.
Difference = collections.namedtuple("Difference", "scenario steps kafka millstream reason")

SERVER_ERROR = "(error_code=-1)"
UNKNOWN_TOPIC = "(acquisition_lock_timeout_ms=60000 responses=[(topic_id={} partitions=[(error_code=100)])])"

DIFFERENCES = [
    Difference(
        "strangers", ["an unknown topic"], SERVER_ERROR, UNKNOWN_TOPIC.format("no such topic id"),
        "Kafka fails the whole request with UNKNOWN_SERVER_ERROR. UNKNOWN_TOPIC_ID lets the other partitions go on.",
    ),
    Difference(
        "log_start", ["a deleted topic"], SERVER_ERROR, UNKNOWN_TOPIC.format("log_start"),
        "The id of a deleted topic is unknown too.",
    ),
    Difference(
        "log_start", ["from the log start"], "8-15x1", "10-15x1",
        "Kafka acquires the whole batch that has the log start. Millstream does not deliver deleted records.",
    ),
    Difference(
        "latest", ["before the first acknowledgement"], "start_offset=-1 lag=-1", "start_offset=4",
        "Millstream stores the start offset before it delivers, so that a new leader skips no record.",
    ),
    Difference(
        "heartbeats", ["the previous epoch"], "None", "(topic_partitions=[(topic_id=heartbeats partitions=[0])])",
        "The member has missed the response with its assignment, so Millstream sends that again.",
    ),
    Difference(
        "offsets", ["an empty group id"], SERVER_ERROR,
        "(topics=[(topic_name=offsets topic_id=offsets partitions=[(start_offset=-1 lag=-1)])])",
        "Kafka fails with UNKNOWN_SERVER_ERROR. Millstream answers as for any group that does not exist.",
    ),
    Difference(
        "state_mistakes", [f"{verb} an unknown {it}" for verb in ("read", "write") for it in ("topic", "partition")],
        "error_code=42", "error_code=3", "The consumers of a topic that is being deleted get a retriable error.",
    ),
    Difference(
        "state_epochs", ["read the start that was moved back", "summarize the start that was moved back"],
        "start_offset=11", "start_offset=17", "A write that arrives late must not bring acknowledged records back.",
    ),
]
