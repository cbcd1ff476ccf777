"""A pytest plug-in that shortens the life of the metadata of kafka-python's consumers.

Version 3.0 loses the refresh for a new subscription if another Metadata request is in flight (see the TODO in
`ClusterMetadata.set_topics`). The consumer then has no partitions until its metadata expires, by default in five
minutes.
"""

from kafka import KafkaConsumer

KafkaConsumer.DEFAULT_CONFIG["metadata_max_age_ms"] = 200
