// Confluent's serializers for JavaScript, over kafkajs; see "Serializers" in ../README.md.
const fs = require('fs')
const https = require('https')
const { Kafka, logLevel } = require('kafkajs')
const protobuf = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
// The package's index would load the SDKs that package.json leaves out.
const { SchemaRegistryClient } = require('@confluentinc/schemaregistry/dist/schemaregistry-client')
const { AvroSerializer, AvroDeserializer } = require('@confluentinc/schemaregistry/dist/serde/avro')
const { JsonSerializer, JsonDeserializer } = require('@confluentinc/schemaregistry/dist/serde/json')
const { ProtobufSerializer, ProtobufDeserializer } = require('@confluentinc/schemaregistry/dist/serde/protobuf')
const { HeaderSchemaIdSerializer, SerdeType } = require('@confluentinc/schemaregistry/dist/serde/serde')

/** @typedef {{name: string, text: string}} SchemaFile */
/** @typedef {{type: string, schema: SchemaFile, reference: SchemaFile, message: string, value: object}} Topic */

/** @type {{bootstrap: string, registry: string, descriptors: string, count: number, topics: Object<string, Topic>}} */
const plan = JSON.parse(fs.readFileSync(0, 'utf8'))
const { LOGIN_MECHANISM: mechanism, LOGIN_USER: username, LOGIN_PASSWORD: password } = process.env
const ssl = { ca: fs.readFileSync(process.env.LOGIN_AUTHORITY) }
const kafka = new Kafka({
  brokers: [plan.bootstrap],
  logLevel: logLevel.NOTHING,
  retry: { initialRetryTime: 50, maxRetryTime: 500, retries: 200 },
  connectionTimeout: 30000,
  ssl,
  sasl: { mechanism, username, password },
})
const registry = new SchemaRegistryClient({
  baseURLs: [plan.registry],
  basicAuthCredentials: { credentialsSource: 'USER_INFO', userInfo: `${username}:${password}` },
  createAxiosDefaults: { httpsAgent: new https.Agent(ssl) },
})

/** @type {(name: string, topic: Topic, options: object, headers: object) => Promise<Buffer>} */
async function serialize(name, topic, options, headers) {
  if (topic.type === 'PROTOBUF') {
    const files = protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(plan.descriptors, 'base64'))
    const type = protobuf.createFileRegistry(files).getMessage(topic.message)
    const serializer = new ProtobufSerializer(registry, SerdeType.VALUE, { ...options, autoRegisterSchemas: true })
    serializer.registry.add(type)
    return serializer.serialize(name, protobuf.fromJson(type, topic.value), headers)
  }
  const { type: schemaType, reference } = topic
  const { version } = await registry.registerFullResponse(reference.name, { schemaType, schema: reference.text })
  const references = [{ name: reference.name, subject: reference.name, version }]
  await registry.register(`${name}-value`, { schemaType, schema: topic.schema.text, references })
  const Serializer = { AVRO: AvroSerializer, JSON: JsonSerializer }[schemaType]
  const serializer = new Serializer(registry, SerdeType.VALUE, { ...options, useLatestVersion: true, validate: true })
  return serializer.serialize(name, topic.value, headers)
}

/** @type {(name: string, message: import('kafkajs').KafkaMessage) => Promise<object>} */
async function deserialize(name, message) {
  const { type } = plan.topics[name]
  const Deserializer = { AVRO: AvroDeserializer, JSON: JsonDeserializer, PROTOBUF: ProtobufDeserializer }[type]
  const deserializer = new Deserializer(registry, SerdeType.VALUE, { validate: true })
  const value = await deserializer.deserialize(name, message.value, message.headers)
  return type === 'PROTOBUF' ? protobuf.toJson(deserializer.fileRegistry.getMessage(value.$typeName), value) : value
}

/** @type {() => Promise<void>} */
async function write() {
  const producer = kafka.producer({ idempotent: true })
  await producer.connect()
  for (const [name, topic] of Object.entries(plan.topics)) {
    for (const [form, options] of [['id', {}], ['guid', { schemaIdSerializer: HeaderSchemaIdSerializer }]]) {
      const headers = {}
      const value = await serialize(name, topic, options, headers)
      await producer.send({ topic: name, messages: [{ key: `${username}-${form}`, value, headers }] })
    }
  }
  await producer.disconnect()
}

/** @type {() => Promise<void>} */
async function read() {
  const consumer = kafka.consumer({ groupId: username, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topics: Object.keys(plan.topics), fromBeginning: true })
  const records = []
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))
    consumer.run({ eachMessage: async record => records.push(record) === plan.count && resolve() }).catch(reject)
  })
  await consumer.disconnect()
  for (const { topic, message } of records) {
    console.log(JSON.stringify({ topic, key: message.key.toString(), value: await deserialize(topic, message) }))
  }
}

const verbs = { write, read }
verbs[process.argv[2]]()
