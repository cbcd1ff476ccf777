//! A broker whose responses a test can alter or hold back.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use millstream::protocol::ApiKey;
use millstream_testing::node::Node;

/// Starts a broker that advertises a proxy. `intercept` gets each request, and its response before
/// the client does. Both frames lack their length prefix.
pub fn start_behind_proxy(
    options: &[&str],
    intercept: impl Fn(&[u8], &mut Vec<u8>) + Clone + Send + 'static,
) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap();
    let advertised = format!("advertised.listeners=PLAINTEXT://{proxy}");
    let mut node = Node::start_with(&[options, &["--set", &advertised]].concat());
    node.proxy = Some(proxy);
    let address = node.address;
    thread::spawn(move || {
        for (client, intercept) in listener.incoming().flatten().map(|it| (it, intercept.clone())) {
            thread::spawn(move || relay(client, address, intercept));
        }
    });
    node
}

pub fn has_key(request: &[u8], key: ApiKey) -> bool {
    request[..2] == key.key().to_be_bytes()
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn relay(
    mut client: TcpStream,
    broker: SocketAddr,
    intercept: impl Fn(&[u8], &mut Vec<u8>),
) -> io::Result<()> {
    let framed = |frame: &[u8]| [&(frame.len() as u32).to_be_bytes(), frame].concat();
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = read_frame(&mut client)?;
        broker.write_all(&framed(&request))?;
        let mut response = read_frame(&mut broker)?;
        intercept(&request, &mut response);
        client.write_all(&framed(&response))?;
    }
}
