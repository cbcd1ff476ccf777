//! Damages the files that a run has left.

use super::World;
use crate::io::FileName;
use crate::plan::Plan;
use crate::settings::directories;
use crate::wal::SLOT_NAMES;

/// The checkpoint files in `wal` or `lanes`.
fn slots_in(world: &mut World, parent: &FileName) -> Vec<FileName> {
    let mut slots = Vec::new();
    for log in world.names_in(parent).iter().map(|name| parent.join(name)) {
        let names = world.names_in(&log).into_iter();
        slots.extend(names.filter(|it| SLOT_NAMES.contains(&&**it)).map(|it| log.join(&it)));
    }
    slots
}

/// The first checkpoint after a start lets the broker remove the earlier logs. If it is damaged
/// later, it must not pass for a torn write.
#[test]
fn damage_to_the_only_checkpoint_of_a_log_loses_no_record() {
    let mut refusals = [0, 0];
    for seed in 1..=6 {
        let plan = Plan::parse(seed, "several-disks").unwrap();
        let mut world = World::new(crate::config_of(plan, 1));
        world.run_clients().unwrap();
        let before = world.read_all().unwrap();
        for (disk, name) in ["wal", "lanes"].into_iter().enumerate() {
            let parent = FileName::new(&directories(plan)[disk]).join(name);
            let Ok([slot]) = <[_; 1]>::try_from(slots_in(&mut world, &parent)) else { continue };
            let rot = world.disks.disk(disk).rot(slot, |bytes| bytes[0] ^= 1).unwrap();
            let after = world.read_all().or_else(|refusal| {
                assert!(refusal.message.contains("Nothing was changed"), "{seed}: {refusal}");
                refusals[disk] += 1;
                world.disks.disk(disk).restore(&rot);
                world.read_all()
            });
            assert!(after.unwrap() == before, "{seed}: damage in {name} has changed the records");
        }
    }
    assert!(!refusals.contains(&0), "{refusals:?}");
}
