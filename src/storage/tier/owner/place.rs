//! Tells a broker from a copy of its disks, which has the same stamps.

use core::fmt;

use crate::config::Endpoint;
use crate::record::crc32c;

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
        let [path, host] = [path, advertised.host.as_bytes()].map(|text| crc32c(text).into());
        Self { born, inode, path, host, port: advertised.port.into() }
    }

    /// Whether this is the broker that ran at `earlier`. It may have a new path or a new port.
    pub fn continues(self, earlier: Self) -> bool {
        // Some file systems number their inodes anew at each mount.
        let is_same_directory = match self.born != 0 && earlier.born != 0 {
            true => self.born == earlier.born,
            false => self.inode == earlier.inode,
        };
        is_same_directory
            && self.host == earlier.host
            && (self.path == earlier.path || self.port == earlier.port)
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
