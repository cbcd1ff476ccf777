//! The turns that a results directory keeps for `--resume`.

use std::fs;
use std::path::{Path, PathBuf};

use millstream::load::report::Manifest;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::figures::Figures;

/// The turns of one peer under one workload.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PeerTurns {
    /// Describes the workload, the peer and its binary. Turns with another setup are not resumed.
    pub(crate) setup: String,
    /// The figures of the good turns.
    pub(crate) rounds: Vec<Figures>,
    /// The errors of the failed turns.
    pub(crate) failures: Vec<String>,
    /// The manifest of the last good turn.
    pub(crate) manifest: Manifest,
}

impl PeerTurns {
    pub(crate) fn path(results: &Path, title: &str, peer: &str) -> PathBuf {
        results.join("turns").join(format!("{title},{}.json", peer.replace('/', "_")))
    }

    pub(crate) fn resume(&mut self, path: &Path) -> Result<()> {
        if path.exists() {
            let kept: Self = serde_json::from_slice(&fs::read(path)?)?;
            if kept.setup == self.setup {
                *self = kept;
            } else {
                eprintln!(
                    "{}: not resumed: the binary or the workload has changed",
                    path.display()
                );
            }
        }
        Ok(())
    }

    pub(crate) fn keep(&self, path: &Path) -> Result<()> {
        path.parent().map(fs::create_dir_all).transpose()?;
        Ok(fs::write(path, serde_json::to_vec(self)?)?)
    }
}
