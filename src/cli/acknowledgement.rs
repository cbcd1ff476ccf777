//! Says what an acknowledgement means for a topic.

use crate::client::configs::Setting;

pub(super) fn value<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|it| it.name == name)?.value.as_deref().filter(|it| !it.is_empty())
}

/// Says where a record was when it was acknowledged, as far as the topic's settings tell.
pub(super) fn acknowledgement(acks: i16, replicas: usize, settings: &[Setting]) -> String {
    let least = value(settings, "min.insync.replicas").and_then(|it| it.parse::<usize>().ok());
    let copies = match (acks, replicas, least) {
        (0, ..) => return "only sent: with acks=0 no broker confirms a record".to_owned(),
        (_, 1, _) => "1 copy".to_owned(),
        (1, ..) => format!("1 of {replicas} copies, the leader's"),
        (.., Some(least)) => {
            format!("all in-sync copies of {replicas}, at least {}", least.min(replicas))
        }
        (.., None) => format!("all in-sync copies of {replicas}"),
    };
    let disks = (replicas / 2 + 1).max(least.unwrap_or(1));
    let is_unclean = value(settings, "unclean.leader.election.enable") == Some("true");
    let place = match (value(settings, "ack.durability"), value(settings, "flush.messages")) {
        (Some("memory"), _) => "in memory (ack.durability=memory)",
        (Some("quorum"), _) if acks != 1 && disks < replicas && !is_unclean => {
            return format!("{copies}, on {disks} disks (ack.durability=quorum)");
        }
        (Some(_), _) => "on disk",
        (None, Some("1")) => "on disk (flush.messages=1)",
        (None, Some(_)) => "in memory (flush.messages is above 1)",
        (None, None) => "on disk or in memory: the cluster does not tell",
    };
    format!("{copies}, {place}")
}
