//! Reads what principals did from the brokers' audit logs.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::acl::{AclOperation, AclResource};
use crate::cli::CliError;
use crate::types::Principal;

/// A longer line is read in pieces, which count as damaged lines.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// An operation of a principal on a resource.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LoggedAccess {
    pub(super) principal: Principal,
    pub(super) resource: AclResource,
    /// Empty for any resource of the type.
    pub(super) name: String,
    pub(super) operation: AclOperation,
}

#[derive(Deserialize)]
struct AuditLine {
    event: String,
    outcome: Option<String>,
    principal: Option<String>,
    host: Option<String>,
    operation: Option<String>,
    resource_type: Option<String>,
    resource_name: Option<String>,
    count: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct AuditSummary {
    /// Each access, with the hosts that it came from.
    pub(super) accesses: BTreeMap<LoggedAccess, BTreeSet<IpAddr>>,
    /// The number of events that the brokers could not write.
    pub(super) dropped: u64,
    pub(super) damaged_lines: u64,
    /// Lines of denied requests that were left out.
    pub(super) denied_lines: u64,
}

impl AuditSummary {
    /// Reads the files and their predecessors.
    pub(super) fn read(files: &[PathBuf], takes_denied: bool) -> Result<Self, CliError> {
        let mut paths = BTreeSet::new();
        for file in files {
            let mut predecessor = file.clone().into_os_string();
            predecessor.push(".1");
            paths.extend(Some(PathBuf::from(predecessor)).filter(|path| path.exists()));
            paths.insert(file.clone());
        }
        let mut summary = Self::default();
        for path in &paths {
            let read = summary.read_file(path, takes_denied);
            read.map_err(|error| CliError::io(path.display(), &error))?;
        }
        Ok(summary)
    }

    fn read_file(&mut self, path: &Path, takes_denied: bool) -> io::Result<()> {
        let mut file = BufReader::new(File::open(path)?);
        let (mut line, mut has_events, mut damaged) = (Vec::new(), false, 0);
        while (&mut file).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
            // The broker may be writing the last line right now.
            let is_torn = !line.ends_with(b"\n") && file.fill_buf()?.is_empty();
            match serde_json::from_slice(&line).ok().and_then(|it| self.add(it, takes_denied)) {
                Some(()) => has_events = true,
                None if is_torn || line.trim_ascii().is_empty() => {}
                None => damaged += 1,
            }
            line.clear();
        }
        self.damaged_lines += damaged;
        if damaged > 0 && !has_events {
            return Err(io::Error::other("not an audit log: name the file of audit.log.file"));
        }
        Ok(())
    }

    /// `None` if a field is missing or invalid.
    fn add(&mut self, line: AuditLine, takes_denied: bool) -> Option<()> {
        match (&*line.event, line.outcome.as_deref()) {
            ("dropped", _) => self.dropped = self.dropped.saturating_add(line.count.unwrap_or(1)),
            ("access", Some("denied")) if !takes_denied => self.denied_lines += 1,
            ("access", Some("allowed" | "denied" | "would_deny")) => {
                let access = LoggedAccess {
                    principal: Principal::parse(&line.principal?)?,
                    resource: AclResource::from_name(&line.resource_type?)?,
                    name: line.resource_name?,
                    operation: AclOperation::from_name(&line.operation?)?,
                };
                let host: IpAddr = line.host?.parse().ok()?;
                self.accesses.entry(access).or_default().insert(host.to_canonical());
            }
            ("access", _) => return None,
            _ => {}
        }
        Some(())
    }
}
