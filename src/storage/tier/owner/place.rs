//! Tells a broker from a copy of its disks, which has the same stamps.

use core::fmt;

use crate::config::Endpoint;
use crate::record::crc32c;

const LOOPBACK: u64 = 0;

/// Where a broker runs. A copy of the files has another directory. A clone of the block device has
/// the same one, but it runs on another host, or beside the original under another path and port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerPlace {
    /// The data directory's birth time in nanoseconds; 0 if the file system does not tell it.
    born: u64,
    inode: u64,
    /// Checksums of the directory's path and of the advertised host.
    path: u64,
    host: u64,
    port: u64,
}

impl BrokerPlace {
    pub fn new(born: u64, inode: u64, path: &[u8], advertised: &Endpoint) -> Self {
        let is_local = matches!(&*advertised.host, "localhost" | "127.0.0.1");
        let host = if is_local { LOOPBACK } else { crc32c(advertised.host.as_bytes()).into() };
        let path = crc32c(path).into();
        Self { born, inode, path, host, port: advertised.port.into() }
    }

    /// The place of a broker that has a lasting name, because its advertised host changes.
    #[must_use]
    pub fn on_host(self, id: &str) -> Self {
        Self { host: crc32c(id.as_bytes()).into(), ..self }
    }

    /// Whether this is the broker that ran at `earlier`. It may have a new path or a new port.
    pub fn continues(self, earlier: Self) -> bool {
        // Some file systems number their inodes anew at each mount.
        let is_same_directory = match self.born != 0 && earlier.born != 0 {
            true => self.born == earlier.born,
            false => self.inode == earlier.inode,
        };
        // A broker leaves the loopback address when it grows into a cluster.
        let is_same_host = self.host == earlier.host;
        is_same_directory
            && (self.path == earlier.path && (is_same_host || earlier.host == LOOPBACK)
                || self.port == earlier.port && is_same_host)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-').map(|field| u64::from_str_radix(field, 16).ok());
        let [born, inode, path, host, port] = [(); 5].map(|()| fields.next().flatten());
        Some(Self { born: born?, inode: inode?, path: path?, host: host?, port: port? })
    }
}

impl fmt::Display for BrokerPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { born, inode, path, host, port } = self;
        write!(f, "{born:x}-{inode:x}-{path:x}-{host:x}-{port:x}")
    }
}
