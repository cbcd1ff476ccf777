//! `shard.cpus` and `worker.cpus`, as the kernel reports them for each thread.

use std::fs;

use millstream_testing::broker::{Broker, serve_command, with_defaults};
use millstream_testing::folder::Folder;
use rustix::thread::{CpuSet, sched_getaffinity};

use super::starting::started;

#[test]
fn threads_run_on_the_named_processors() {
    let mask = sched_getaffinity(None).unwrap();
    let cpus = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|it| mask.is_set(*it)));
    let (worker, shard) = (cpus[0], cpus[cpus.len() - 1]);
    let [shards, workers] = [format!("-sshard.cpus={shard}"), format!("-sworker.cpus={worker}")];
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "0", &shards, &workers, "-sio.driver=epoll"]);
    let line = format!("shards pinned to {shard}, other threads on {worker}\n");
    assert!(broker.greeting.contains(&line), "{}", broker.greeting);
    let misplaced = || {
        let tasks = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
        let states = tasks.flat_map(|task| fs::read_to_string(task.path().join("status")));
        Vec::from_iter(states.filter(|status| {
            let cpu = if status.starts_with("Name:\tshard-0\n") { shard } else { worker };
            !status.contains(&format!("Cpus_allowed_list:\t{cpu}\n"))
        }))
    };
    millstream_testing::waiting::eventually(misplaced, Vec::is_empty);
    broker.stop_cleanly();
}

#[test]
fn processors_that_cannot_be_used_are_refused_before_any_change() {
    let folder = Folder::on_disk();
    let data = folder.path().join("data");
    for (setting, expected) in [
        ("shard.cpus=1023", "shard.cpus names processors that are missing"),
        ("worker.cpus=1020-1023", "cpuset: 1020-1023"),
        ("shard.cpus=0-1", "cores=1 needs as many processors"),
        ("worker.cpus=all", "such as 2-15,18"),
    ] {
        let options = with_defaults(&["--data", data.to_str().unwrap(), "--set", setting]);
        let broker = Broker::launch(&mut serve_command(None, &options), None).unwrap();
        let ended = broker.greeted().err().unwrap();
        assert!(ended.errors.contains(expected) && !data.exists(), "{ended:?}");
    }
}
