//! Protobuf schemas, given as text or as a `FileDescriptorProto` in base64.
//!
//! `read` turns either form into the `model`. `link` resolves and checks it, and adds a copy from
//! `lower` to a pool of prost-reflect. The text and the descriptor come from the model, while
//! compatibility and the conversion of records use the pool.

#[cfg(test)]
mod acceptance_tests;
mod check;
mod clashes;
mod compatibility;
mod decode;
mod disguise;
mod encode;
mod extensions;
mod link;
mod lower;
mod model;
mod options;
mod print;
mod read;
mod resolve;
#[cfg(test)]
mod tests;
mod wire;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};

pub(crate) use self::encode::MessageEncoder;
use self::link::ProtoLinker;
use self::model::ProtoFile;
use self::options::ProtoOptions;
use self::print::ProtoPrinter;
use crate::faults::SchemaFaults;
use crate::{DEPTH_MAX, ReadDirection, SOURCE_BYTES_MAX, SchemaFormat, SchemaImport, SchemaSource};

const NO_MESSAGE: &str = "the schema has no message";
const ERROR_CHARS_MAX: usize = 1000;

pub(crate) struct ProtobufSchema {
    file: ProtoFile,
    /// The file in its pool, then its public imports.
    exported: Vec<FileDescriptor>,
    options_pool: DescriptorPool,
    text: String,
    normalized: String,
}

impl ProtobufSchema {
    fn build(
        text: &str,
        imports: &[SchemaImport],
        faults: &mut SchemaFaults,
    ) -> Result<Self, String> {
        let mut file = read::read_file(text, faults)?;
        let mut linker = ProtoLinker::new(imports);
        linker.link(&mut file, faults)?;
        let options_pool = linker.options_pool(&mut file);
        let print =
            |normalize| ProtoPrinter::print(&file, &linker.symbols, &options_pool, normalize);
        let (text, normalized) = (print(false)?, print(true)?);
        let imported: usize = imports.iter().map(|it| it.text.len()).sum();
        if text.len().max(normalized.len()) + imported > SOURCE_BYTES_MAX {
            return Err(print::too_large());
        }
        // No client can load a descriptor whose import has no reference.
        file.retain_imports(|it| !linker.missing.contains(it));
        Ok(Self { file, exported: linker.exported_files(), options_pool, text, normalized })
    }

    /// The `FileDescriptorProto` in base64. JavaScript needs its JSON names and absolute type names.
    pub(crate) fn serialized(&self) -> String {
        let mut file = ProtoFile { name: "default".to_owned(), ..self.file.clone() };
        file.each_message(|_, message| message.add_synthetic_oneofs());
        file.each_options(&mut |kind, scope, encoded| {
            let options = ProtoOptions::read(&self.options_pool, kind, scope, encoded);
            *encoded = options.map(|it| it.encoded()).unwrap_or_default();
        });
        BASE64_STANDARD.encode(file.encode_to_vec())
    }

    pub(crate) fn encoder(&self, message: Option<&str>) -> Result<MessageEncoder, String> {
        MessageEncoder::new(self.file_of_records()?, message).map_err(displayable)
    }

    /// A file without messages stands for its public import.
    fn file_of_records(&self) -> Result<&FileDescriptor, &'static str> {
        self.exported.iter().find(|it| it.messages().len() > 0).ok_or(NO_MESSAGE)
    }
}

impl SchemaFormat for ProtobufSchema {
    fn read(source: &SchemaSource, faults: &mut SchemaFaults) -> Result<Self, String> {
        let schema = Self::build(&source.text, &source.imports, faults).map_err(displayable)?;
        if schema.text == source.text || !(faults.are_sought() || read::is_descriptor(&source.text))
        {
            return Ok(schema);
        }
        // The registry stores the printed text, so that text must be valid. This also applies the
        // parser's rules to descriptors.
        let text = schema.text.clone();
        drop(schema);
        Self::build(&text, &source.imports, faults)
            .map_err(|error| displayable(format!("in the schema's formatted text, {error}")))
    }

    fn print(&self, normalize: bool) -> String {
        if normalize { &self.normalized } else { &self.text }.clone()
    }

    fn incompatibilities(&self, old: &Self, direction: ReadDirection) -> Vec<String> {
        compatibility::incompatibilities(&self.exported, &old.exported, direction)
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        self.encoder(message)?.encode(json)
    }

    fn decode(&self, data: &[u8]) -> Result<String, String> {
        decode::decode(self.file_of_records()?, data).map_err(displayable)
    }
}

fn too_deep() -> String {
    format!("the record is nested more than {DEPTH_MAX} levels deep")
}

/// Errors quote the input, which can be long and contain control characters.
fn displayable(error: String) -> String {
    error.chars().take(ERROR_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
