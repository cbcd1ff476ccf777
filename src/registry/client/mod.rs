//! A blocking client of any registry that has Confluent's REST API, for the commands and the
//! console.

mod api;
mod failure;
mod framing;
mod http;
pub mod import;
mod model;
mod references;
mod url;

pub use self::api::{RegistryClient, RegistryTransport, in_parallel};
pub use self::failure::{RestFailure, printable};
pub use self::framing::{FramedData, RecordPart, SchemaLabel};
pub use self::http::{HttpRegistry, LoginSupplier, RestEndpoint, RestLogin};
pub use self::model::{RestReference, RestSchema, RestVersion, VersionChoice};
pub use self::url::{RegistryUrl, basic_login};
