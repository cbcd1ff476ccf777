//! Compares validity, printed texts, verdicts and data with Apache Avro's Java library.

use std::io::Write as _;
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millstream::prng::Prng;
use millstream::schemas::{ParsedSchema, ReadDirection, SchemaImport, SchemaSource, SchemaType};

use super::avro_pairs;

fn ask_java(pairs: &[[String; 2]]) -> String {
    let mut oracle = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/schemas/avro/run"));
    let oracle = oracle.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut oracle = oracle.spawn().unwrap();
    let mut input = oracle.stdin.take().unwrap();
    let lines: String = pairs.iter().map(|it| it.join("\t") + "\n").collect();
    let writer = std::thread::spawn(move || input.write_all(lines.as_bytes()));
    let output = oracle.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    writer.join().unwrap().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn source(line: &str) -> SchemaSource {
    let import = |text: &str| SchemaImport { name: "other".into(), text: text.into() };
    let mut imports: Vec<_> = line.split(" | ").map(import).collect();
    SchemaSource { kind: SchemaType::Avro, text: imports.pop().unwrap().text, imports }
}

/// Java's text is empty if it refuses the schema.
fn parse_like_java(line: &str, java_text: &str) -> Option<ParsedSchema> {
    let parsed = ParsedSchema::parse(&source(line), true);
    let text = parsed.as_ref().map(|it| it.print(false));
    assert!(
        text.as_deref().unwrap_or("") == java_text,
        "{line}\nours: {text:?}\nJava: {java_text}"
    );
    parsed.ok()
}

fn assert_same_data(line: &str, schema: &ParsedSchema, base64: &str, json: &str) {
    let data = BASE64_STANDARD.decode(base64).unwrap();
    for json in [json, &schema.decode(&data).expect(line)] {
        assert_eq!(schema.encode(json, None).as_ref(), Ok(&data), "{line}\n{json}");
    }
}

fn assert_stable_text(line: &str, schema: &ParsedSchema, normalize: bool) {
    let printed = SchemaSource { text: schema.print(normalize), ..source(line) };
    let again = ParsedSchema::parse(&printed, true).map(|it| it.print(normalize));
    assert_eq!(again, Ok(printed.text), "{line}");
}

#[derive(Default, Debug)]
struct Agreements {
    invalid_pairs: usize,
    valid_pairs: usize,
    /// Of two verdicts for each valid pair.
    compatible: usize,
    values: usize,
}

fn compare(pairs: &[[String; 2]]) -> Agreements {
    let (answers, mut agreed) = (ask_java(pairs), Agreements::default());
    assert_eq!(answers.lines().count(), pairs.len());
    for (pair, answer) in pairs.iter().zip(answers.lines()) {
        let java: Vec<_> = answer.split('\t').collect();
        let [Some(old), Some(new)] = [0, 1].map(|it| parse_like_java(&pair[it], java[it])) else {
            agreed.invalid_pairs += 1;
            continue;
        };
        agreed.valid_pairs += 1;
        for (direction, verdict) in
            [(ReadDirection::Backward, java[2]), (ReadDirection::Forward, java[3])]
        {
            let reasons = new.incompatibilities(&old, direction);
            assert_eq!(
                reasons.is_empty(),
                verdict == "true",
                "{direction:?} {reasons:?}\n{}",
                pair.join("\n")
            );
            agreed.compatible += usize::from(reasons.is_empty());
        }
        if let [base64, json] = java[4..] {
            assert_same_data(&pair[1], &new, base64, json);
            assert_stable_text(&pair[1], &new, agreed.values % 2 == 0);
            agreed.values += 1;
        }
    }
    println!("{agreed:?}");
    agreed
}

#[test]
fn java_agrees_on_10_000_generated_pairs() {
    let seed = std::env::var("AVRO_SEED").map_or(1, |it| it.parse().unwrap());
    let mut random = Prng::new(seed);
    let pairs = std::iter::repeat_with(|| avro_pairs::pair(&mut random));
    let agreed = compare(&pairs.filter(|[old, new]| old != new).take(10_800).collect::<Vec<_>>());
    assert!(agreed.valid_pairs >= 10_000 && agreed.invalid_pairs >= 200, "{agreed:?}");
    assert!((7000..14_000).contains(&agreed.compatible) && agreed.values >= 2000, "{agreed:?}");
}

#[test]
fn java_agrees_on_unusual_schemas() {
    let lines =
        include_str!("../../schemas/avro/unusual.txt").lines().filter(|it| !it.starts_with('#'));
    let pairs = lines.map(|it| it.split_once(" -> ").unwrap_or((it, it)));
    let agreed = compare(&pairs.map(|(old, new)| [old.into(), new.into()]).collect::<Vec<_>>());
    assert!(agreed.valid_pairs >= 40 && agreed.invalid_pairs >= 40, "{agreed:?}");
}
