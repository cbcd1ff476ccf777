"""The serializers of confluent-kafka; see "Serializers" in ../README.md."""

import base64
import functools
import json
import os
import sys
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

import login

PLAN = json.load(sys.stdin)
USER = os.environ["LOGIN_USER"]
KAFKA = {"bootstrap.servers": PLAN["bootstrap"], **login.librdkafka()}
REGISTRY = SchemaRegistryClient({
    "url": PLAN["registry"], "ssl.ca.location": os.environ["LOGIN_AUTHORITY"], "timeout": 60,
    "basic.auth.user.info": f"{USER}:{os.environ['LOGIN_PASSWORD']}",
})


@functools.cache
def message_class(name: str) -> type:
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(PLAN["descriptors"])).file:
        # The code that protoc generates for Python has no default JSON names.
        messages = list(file.message_type)
        while messages:
            message = messages.pop()
            messages += message.nested_type
            for field in message.field:
                field.ClearField("json_name")
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def serialize(context: SerializationContext, options: dict[str, Any]) -> bytes:
    topic = PLAN["topics"][context.topic]
    if topic["type"] == "PROTOBUF":
        kind = message_class(topic["message"])
        return ProtobufSerializer(kind, REGISTRY, options)(json_format.ParseDict(topic["value"], kind()), context)
    name, text = topic["reference"]["name"], topic["reference"]["text"]
    version = REGISTRY.register_schema_full_response(name, Schema(text, topic["type"])).version
    schema = Schema(topic["schema"]["text"], topic["type"], [SchemaReference(name, name, version)])
    serializer = AvroSerializer if topic["type"] == "AVRO" else JSONSerializer
    return serializer(schema_registry_client=REGISTRY, schema_str=schema, conf=options)(topic["value"], context)


def deserialize(context: SerializationContext, data: bytes) -> Any:
    topic = PLAN["topics"][context.topic]
    if topic["type"] == "PROTOBUF":
        deserializer = ProtobufDeserializer(message_class(topic["message"]), schema_registry_client=REGISTRY)
        return json_format.MessageToDict(deserializer(data, context))
    kind = AvroDeserializer if topic["type"] == "AVRO" else JSONDeserializer
    return kind(schema_registry_client=REGISTRY, schema_str=None)(data, context)


def write() -> None:
    errors = []
    producer = Producer(KAFKA | {"enable.idempotence": True, "on_delivery": lambda error, _: errors.append(error)})
    for name in PLAN["topics"]:
        for form, options in (("id", {}), ("guid", {"schema.id.serializer": header_schema_id_serializer})):
            context = SerializationContext(name, MessageField.VALUE, [])
            producer.produce(name, serialize(context, options), f"{USER}-{form}", headers=context.headers)
    producer.flush()
    if any(errors):
        sys.exit(f"not delivered: {errors}")


def read() -> None:
    consumer = Consumer(KAFKA | {"group.id": USER, "enable.auto.commit": False})
    consumer.assign([TopicPartition(name, 0, OFFSET_BEGINNING) for name in PLAN["topics"]])
    for record in consumer.consume(PLAN["count"]):
        if record.error():
            raise KafkaException(record.error())
        value = deserialize(SerializationContext(record.topic(), MessageField.VALUE, record.headers()), record.value())
        print(json.dumps({"topic": record.topic(), "key": record.key().decode(), "value": value}))
    consumer.close()


{"write": write, "read": read}[sys.argv[1]]()
