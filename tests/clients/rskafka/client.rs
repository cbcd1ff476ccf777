//! An rskafka client with the verbs of ../README.md, except `join`: rskafka has no groups.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use serde_json::{Value, json};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Records per request.
const BATCH: usize = 200;
const PATIENCE: Duration = Duration::from_secs(60);

fn compression(name: &str) -> Outcome<Compression> {
    Ok(match name {
        "none" => Compression::NoCompression,
        "gzip" => Compression::Gzip,
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        _ => return Err(format!("no compression: {name}").into()),
    })
}

/// Parses an input line into a partition and a record.
fn parse(line: &str) -> Outcome<(i32, Record)> {
    let line: Value = serde_json::from_str(line)?;
    let bytes = |name: &str| BASE64_STANDARD.decode(line[name].as_str().unwrap_or_default());
    let (key, value) = (Some(bytes("k")?), Some(bytes("v")?));
    let partition = line["p"].as_i64().ok_or("no partition")?;
    let timestamp = DateTime::from_timestamp_nanos(UNIX_EPOCH.elapsed()?.as_nanos().try_into()?);
    let record = Record { key, value, headers: BTreeMap::new(), timestamp };
    Ok((i32::try_from(partition)?, record))
}

async fn produce(client: &Client, topic: &str, codec: &str, path: &str) -> Outcome<()> {
    let codec = compression(codec)?;
    let mut partitions = BTreeMap::<i32, Vec<Record>>::new();
    for line in BufReader::new(File::open(path)?).lines() {
        let (partition, record) = parse(&line?)?;
        partitions.entry(partition).or_default().push(record);
    }
    let mut acknowledged = 0;
    for (partition, records) in partitions {
        let unknown = UnknownTopicHandling::Retry;
        let partition = client.partition_client(topic, partition, unknown).await?;
        for batch in records.chunks(BATCH) {
            acknowledged += partition.produce(batch.to_vec(), codec).await?.len();
            eprintln!("acked {acknowledged}");
        }
    }
    Ok(())
}

async fn consume(client: &Client, topic: &str, count: usize) -> Outcome<()> {
    let topics = client.list_topics().await?;
    let found = topics.iter().find(|found| found.name == topic).ok_or("no such topic")?;
    let (mut out, mut left) = (std::io::stdout().lock(), count);
    for index in &found.partitions {
        let unknown = UnknownTopicHandling::Retry;
        let partition = client.partition_client(topic, *index, unknown).await?;
        let mut offset = 0;
        loop {
            let (records, end) = partition.fetch_records(offset, 1..1_000_000, 100).await?;
            for found in records {
                let text =
                    |bytes: Option<Vec<u8>>| BASE64_STANDARD.encode(bytes.unwrap_or_default());
                let (key, value) = (text(found.record.key), text(found.record.value));
                writeln!(out, "{}", json!({"p": index, "o": found.offset, "k": key, "v": value}))?;
                offset = found.offset + 1;
                left = left.checked_sub(1).ok_or("more records than there should be")?;
            }
            if offset >= end {
                break;
            }
        }
    }
    if left == 0 { Ok(()) } else { Err(format!("{left} of {count} records are missing").into()) }
}

/// Connects with the login of ../README.md. This program is built without TLS.
async fn client(bootstrap: &str) -> Outcome<Client> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let builder = ClientBuilder::new(vec![bootstrap.to_owned()]);
    let credentials = Credentials::new(variable("LOGIN_USER"), variable("LOGIN_PASSWORD"));
    let builder = match variable("LOGIN_MECHANISM").as_str() {
        "" => builder,
        "PLAIN" => builder.sasl_config(SaslConfig::Plain(credentials)),
        "SCRAM-SHA-256" => builder.sasl_config(SaslConfig::ScramSha256(credentials)),
        "SCRAM-SHA-512" => builder.sasl_config(SaslConfig::ScramSha512(credentials)),
        other => return Err(format!("no mechanism: {other}").into()),
    };
    Ok(builder.build().await?)
}

async fn run(words: &[&str]) -> Outcome<()> {
    match words {
        ["produce", bootstrap, topic, codec, path] => {
            produce(&client(bootstrap).await?, topic, codec, path).await
        }
        ["consume", bootstrap, topic, count] => {
            let (client, count) = (client(bootstrap).await?, count.parse()?);
            tokio::time::timeout(PATIENCE, consume(&client, topic, count)).await?
        }
        _ => Err(format!("no verb: {words:?}").into()),
    }
}

fn main() -> Outcome<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(&words))
}
