// kafkajs with the verbs of ../README.md.
const fs = require('fs')
const readline = require('readline')
const { Kafka, CompressionTypes, CompressionCodecs, logLevel } = require('kafkajs')

CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy')
const lz4 = require('lz4js')
const { hash } = require('lz4js/xxh32.js')
// lz4js does not say that blocks are independent, and Kafka refuses others. There is only one block here.
function independent(frame) {
  frame[4] |= 0x20
  frame[6] = hash(0, frame, 4, 2) >> 8
  return frame
}
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: async encoder => independent(Buffer.from(lz4.compress(encoder.buffer))),
  decompress: async buffer => Buffer.from(lz4.decompress(buffer)),
})
const zstd = require('@bokuweb/zstd-wasm')
const zstdReady = zstd.init()
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: async encoder => (await zstdReady, Buffer.from(zstd.compress(encoder.buffer, 3))),
  decompress: async buffer => (await zstdReady, Buffer.from(zstd.decompress(buffer))),
})

const COMPRESSION = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.Snappy,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD,
}
// Records of one request.
const STEP = 500

function client(bootstrap) {
  const retry = { initialRetryTime: 50, maxRetryTime: 500, retries: 200 }
  const { LOGIN_MECHANISM, LOGIN_USER, LOGIN_PASSWORD, LOGIN_AUTHORITY, LOGIN_CERTIFICATE, LOGIN_KEY } = process.env
  const read = path => (path ? fs.readFileSync(path) : undefined)
  return new Kafka({
    brokers: [bootstrap],
    logLevel: logLevel.NOTHING,
    retry,
    ssl: LOGIN_AUTHORITY ? { ca: read(LOGIN_AUTHORITY), cert: read(LOGIN_CERTIFICATE), key: read(LOGIN_KEY) } : false,
    sasl: LOGIN_MECHANISM ? { mechanism: LOGIN_MECHANISM, username: LOGIN_USER, password: LOGIN_PASSWORD } : undefined,
    // The default of 10 s exceeds the tests' sessions, so kafkajs would log in again before each request.
    reauthenticationThreshold: 1000,
  })
}

async function produce(bootstrap, topic, compression, file) {
  const producer = client(bootstrap).producer({ idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  const lines = fs.readFileSync(file, 'ascii').trimEnd().split('\n')
  for (let start = 0; start < lines.length; start += STEP) {
    const messages = lines.slice(start, start + STEP).map(line => {
      const { p, k, v } = JSON.parse(line)
      return { partition: p, key: Buffer.from(k, 'base64'), value: Buffer.from(v, 'base64') }
    })
    // One call for each partition. A retry leaves out the brokers that have answered, and so loses the
    // records of a partition that has moved to one of them, also with Apache Kafka.
    const partitions = [...new Set(messages.map(message => message.partition))]
    await Promise.all(partitions.map(partition => producer.send({
      topic,
      compression: COMPRESSION[compression],
      acks: -1,
      messages: messages.filter(message => message.partition === partition),
    })))
    process.stderr.write(`acked ${start + messages.length}\n`)
  }
  await producer.disconnect()
}

async function join(bootstrap, topic, groupId) {
  const consumer = client(bootstrap).consumer({ groupId, sessionTimeout: 6000, heartbeatInterval: 1000 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    eachBatch: async ({ batch, resolveOffset, heartbeat }) => {
      for (const { offset, key, value } of batch.messages) {
        const line = { p: batch.partition, o: Number(offset), k: key.toString('base64'), v: value.toString('base64') }
        fs.writeSync(1, JSON.stringify(line) + '\n')
        resolveOffset(offset)
      }
      await heartbeat()
    },
  })
  process.stdin.resume()
  await new Promise(ended => process.stdin.on('end', ended))
  await consumer.disconnect()
}

async function transact(bootstrap, topic) {
  const producer = client(bootstrap).producer({
    transactionalId: topic, transactionTimeout: 600000, idempotent: true, maxInFlightRequests: 1,
  })
  await producer.connect()
  let open
  const steps = {
    begin: async () => { open = await producer.transaction() },
    send: (partition, value) => open.send({ topic, messages: [{ partition: Number(partition), key: value, value }] }),
    offset: offset => open.sendOffsets({ consumerGroupId: topic, topics: [{ topic, partitions: [{ partition: 0, offset }] }] }),
    commit: () => open.commit(),
    abort: () => open.abort(),
  }
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...words] = line.split(' ')
    await steps[name](...words)
    console.log('done')
  }
}

const [verb, ...rest] = process.argv.slice(2)
const verbs = { produce, join, transact }
if (!verbs[verb]) {
  console.error('kafkajs consumes only as a member of a group')
  process.exit(2)
}
verbs[verb](...rest).then(
  () => process.exit(0),
  error => { console.error(error); process.exit(1) },
)
