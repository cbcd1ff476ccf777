//! A damaged segment is repaired from another replica, and an intact one is never reported as
//! damaged.

use crate::io::simulated::{Rot, SimDisk};
use crate::model::Model;
use crate::store::Store;

pub(crate) fn check_file(disk: &SimDisk, rot: &Rot) -> Result<(), String> {
    disk.is_repaired(rot).then_some(()).ok_or_else(|| format!("{} stays damaged", rot.path))
}

pub(crate) fn check_alarms(model: &Model, store: &Store) -> Result<(), String> {
    match store.damaged_places() == 0 || model.has_rotten_segments() {
        true => Ok(()),
        false => Err("a scrub has found damage on a sound disk".to_owned()),
    }
}
