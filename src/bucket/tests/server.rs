//! An object store on loopback that speaks enough of the three protocols. It checks no signature.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StoreKind {
    /// Demands the quotes of an ETag, and refuses checksums.
    Strict,
    Ceph,
    NeverMatching,
    WithoutConditions,
    ObjectLock,
    /// Demands SSE-KMS with the key `k`.
    Encrypting,
    /// Plays its own proxy, which demands the login `a:b`.
    BehindProxy,
    /// The first download sends nothing, or only its headers.
    Stalling {
        sends_head: bool,
    },
    Google,
    Azure,
}

struct StoreRequest {
    method: String,
    path: String,
    /// The headers, and the parameters of the query.
    fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl StoreRequest {
    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Self> {
        let mut lines =
            reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
        let first = lines.next()?.replace("%2F", "/").replace("%2D", "-");
        let (method, target) = first.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let field = |text: &str, separator: &str| {
            let (name, value) = text.split_once(separator).unwrap_or((text, ""));
            (name.to_lowercase(), value.to_owned())
        };
        let query = query.split('&').map(|it| field(it, "="));
        let fields: BTreeMap<_, _> = lines.map(|it| field(&it, ": ")).chain(query).collect();
        let mut body = vec![0; fields.get("content-length").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        Some(Self { method: method.to_owned(), path: path.to_owned(), fields, body })
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }
}

/// The status, the header lines and the body.
type StoreResponse = (u16, String, Vec<u8>);

fn refusal(status: u16, code: &str, message: &str) -> StoreResponse {
    let body =
        format!("<Error><Code>{code}</Code><Message>{message}\nRequestId:1</Message></Error>");
    (status, String::new(), body.into())
}

fn success(generation: u32, body: impl Into<Vec<u8>>) -> StoreResponse {
    let version = format!("ETag: \"t{generation}\"\r\nx-goog-generation: {generation}");
    (200, format!("{version}\r\nLast-Modified: {DATE}\r\n"), body.into())
}

struct StoreState {
    kind: StoreKind,
    objects: BTreeMap<String, (u32, Vec<u8>)>,
    /// The parts of the only upload, by number or by Azure's block id.
    parts: BTreeMap<String, Vec<u8>>,
    generation: u32,
}

/// Starts a store with the bucket `b`, and returns its address.
pub(super) fn start(kind: StoreKind) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let state =
        StoreState { kind, objects: BTreeMap::new(), parts: BTreeMap::new(), generation: 0 };
    let state = Arc::new(Mutex::new(state));
    thread::spawn(move || {
        for stream in listener.incoming() {
            let state = Arc::clone(&state);
            thread::spawn(move || serve(&stream?, &state));
        }
    });
    address
}

fn serve(mut stream: &TcpStream, state: &Mutex<StoreState>) -> io::Result<()> {
    let (mut reader, mut is_tunnel) = (BufReader::new(stream), false);
    stream.set_nodelay(true)?;
    while let Some(request) = StoreRequest::read(&mut reader) {
        is_tunnel |= request.field("proxy-authorization") == Some("Basic YTpi");
        let mut state = state.lock().unwrap();
        let (status, headers, body) = match &*request.method {
            "CONNECT" => success(0, ""),
            _ => state.refuse(&request, is_tunnel).unwrap_or_else(|| state.answer(&request)),
        };
        let head =
            format!("HTTP/1.1 {status} S\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        match state.kind {
            StoreKind::Stalling { sends_head } if request.method == "GET" => {
                state.kind = StoreKind::Strict;
                stream.write_all(if sends_head { head.as_bytes() } else { b"" })?;
            }
            _ => stream.write_all(&[head.into(), body].concat())?,
        }
    }
    Ok(())
}

impl StoreState {
    fn refuse(&self, request: &StoreRequest, is_tunnel: bool) -> Option<StoreResponse> {
        let (is_put, has_sum) = (request.method == "PUT", request.has("x-amz-checksum-sha256"));
        let creates = request.has("uploads") || (is_put && !request.has("uploadid"));
        let is_encrypted = request.field("x-amz-server-side-encryption") == Some("aws:kms")
            && request.field("x-amz-server-side-encryption-aws-kms-key-id") == Some("k");
        let exists = request.path.starts_with("/b");
        Some(match self.kind {
            StoreKind::Azure if !exists => refusal(404, "ContainerNotFound", "gone"),
            _ if !exists => refusal(404, "NoSuchBucket", "gone"),
            StoreKind::Strict if is_put && has_sum => refusal(400, "InvalidArgument", ""),
            StoreKind::ObjectLock if is_put && !has_sum => {
                refusal(400, "InvalidRequest", "needs Content-MD5 or x-amz-checksum-")
            }
            StoreKind::Encrypting if creates && !is_encrypted => refusal(403, "AccessDenied", ""),
            StoreKind::WithoutConditions if request.has("if-none-match") => {
                refusal(501, "NotImplemented", "")
            }
            StoreKind::BehindProxy if !is_tunnel => refusal(403, "AccessDenied", ""),
            _ => return None,
        })
    }

    fn answer(&mut self, request: &StoreRequest) -> StoreResponse {
        let key = request.path.strip_prefix("/b/").unwrap_or_default();
        if let Some(part) = request.field("partnumber").or(request.field("blockid")) {
            let id = part.replace("%3D", "=").replace("%2B", "+");
            self.parts.insert(id, request.body.clone());
            return success(0, "");
        }
        match &*request.method {
            "GET" if request.has("prefix") => self.list(&request.fields["prefix"]),
            "GET" => self.get(key, request.field("range")),
            "DELETE" if self.objects.remove(key).is_some() => success(0, ""),
            "DELETE" => refusal(404, "NoSuchKey", ""),
            "POST" if request.has("uploads") => success(0, "<R><UploadId>u</UploadId></R>"),
            "POST" if key.is_empty() => self.delete(str::from_utf8(&request.body).unwrap()),
            _ if !self.may_write(key, request) => refusal(412, "PreconditionFailed", ""),
            _ => {
                let bytes = if request.has("uploadid") || request.has("comp") {
                    let words = str::from_utf8(&request.body).unwrap().split(['<', '>']);
                    words.filter_map(|it| self.parts.remove(it)).collect::<Vec<_>>().concat()
                } else {
                    request.body.clone()
                };
                self.generation += 1;
                self.objects.insert(key.to_owned(), (self.generation, bytes));
                success(self.generation, "<R><ETag>t</ETag></R>")
            }
        }
    }

    fn may_write(&self, key: &str, request: &StoreRequest) -> bool {
        let generation = self.objects.get(key).map_or(0, |it| it.0);
        let fits = |name, current: String| request.field(name).is_none_or(|it| it == current);
        match self.kind {
            StoreKind::Google => fits("x-goog-if-generation-match", generation.to_string()),
            _ if request.has("if-none-match") => generation == 0,
            StoreKind::Ceph => fits("if-match", format!("t{generation}")),
            StoreKind::NeverMatching => !request.has("if-match"),
            _ => fits("if-match", format!("\"t{generation}\"")),
        }
    }

    fn get(&self, key: &str, range: Option<&str>) -> StoreResponse {
        let Some((generation, bytes)) = self.objects.get(key) else {
            return refusal(404, "NoSuchKey", "");
        };
        let Some(range) = range.and_then(|it| it.strip_prefix("bytes=")?.split_once('-')) else {
            return success(*generation, bytes.clone());
        };
        let [first, last] = [range.0, range.1].map(|it| it.parse::<usize>().unwrap());
        let (_, headers, body) = success(*generation, &bytes[first..=last]);
        (206, format!("{headers}Content-Range: bytes {first}-{last}/{}\r\n", bytes.len()), body)
    }

    fn list(&self, prefix: &str) -> StoreResponse {
        let is_azure = self.kind == StoreKind::Azure;
        let row = |name: &str| match (name.split_once('/'), is_azure) {
            (Some((it, _)), true) => format!("<BlobPrefix><Name>{prefix}{it}/</Name></BlobPrefix>"),
            (Some((it, _)), false) => {
                format!("<CommonPrefixes><Prefix>{prefix}{it}/</Prefix></CommonPrefixes>")
            }
            (None, true) => format!(
                "<Blob><Name>{prefix}{name}</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
                 <Content-Length>1</Content-Length><Content-Type/></Properties></Blob>"
            ),
            (None, false) => format!(
                "<Contents><Key>{prefix}{name}</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        };
        let rows: String =
            self.objects.keys().filter_map(|it| it.strip_prefix(prefix)).map(row).collect();
        let rows = if is_azure { format!("<Blobs>{rows}</Blobs>") } else { rows };
        success(0, format!("<R>{rows}</R>"))
    }

    fn delete(&mut self, batch: &str) -> StoreResponse {
        if self.kind != StoreKind::Azure {
            self.objects.retain(|key, _| !batch.contains(&format!("<Key>{key}</Key>")));
            return success(0, "<DeleteResult><Deleted><Key>k</Key></Deleted></DeleteResult>");
        }
        let keys = batch.lines().filter_map(|it| it.strip_prefix("DELETE /b/")?.split(' ').next());
        let mut body = String::new();
        for (id, key) in keys.enumerate() {
            let status = self.objects.remove(key).map_or(404, |_| 202);
            body += &format!("--x\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status} S\r\n\r\n");
        }
        (202, "Content-Type: multipart/mixed; boundary=x\r\n".to_owned(), (body + "--x--").into())
    }
}
