//! Tasks: each does the work of a subtopology for the partitions of one number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Ownership;

/// What a task is to the member that has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    /// It does the work.
    Active,
    /// It keeps a copy of the state.
    Standby,
    /// It gathers the state, to take over.
    Warmup,
}

/// Which task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct TaskId {
    pub(crate) subtopology: Arc<str>,
    pub(crate) partition: i32,
}

/// A task of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Task {
    pub(crate) role: Role,
    pub(crate) id: TaskId,
}

impl Task {
    pub(super) fn new(role: Role, subtopology: &Arc<str>, partition: i32) -> Self {
        Self { role, id: TaskId { subtopology: Arc::clone(subtopology), partition } }
    }
}

/// Tasks of one subtopology.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubtopologyTasks {
    pub subtopology: Arc<str>,
    /// The numbers of the tasks, which are those of partitions.
    pub partitions: Vec<i32>,
}

/// The tasks of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberTasks {
    /// Those that do the work.
    pub active: Vec<SubtopologyTasks>,
    /// Those that keep a copy of the state.
    pub standby: Vec<SubtopologyTasks>,
    /// Those that gather the state, to take over.
    pub warmup: Vec<SubtopologyTasks>,
}

impl<'a> FromIterator<&'a Task> for MemberTasks {
    /// Tasks come in their order.
    fn from_iter<I: IntoIterator<Item = &'a Task>>(tasks: I) -> Self {
        let mut all = Self::default();
        for Task { role, id } in tasks {
            let of_role = match role {
                Role::Active => &mut all.active,
                Role::Standby => &mut all.standby,
                Role::Warmup => &mut all.warmup,
            };
            if of_role.last().is_none_or(|last| last.subtopology != id.subtopology) {
                let subtopology = Arc::clone(&id.subtopology);
                of_role.push(SubtopologyTasks { subtopology, partitions: Vec::new() });
            }
            of_role.last_mut().expect("pushed above").partitions.push(id.partition);
        }
        all
    }
}

/// Who has each task, or still has to give it up.
#[derive(Clone, Debug, Default)]
pub(super) struct Holders {
    members: BTreeMap<TaskId, BTreeSet<(Arc<str>, Role)>>,
}

impl Holders {
    pub(super) fn owned(
        &mut self,
        member: &Arc<str>,
        before: Option<&Ownership>,
        after: Option<&Ownership>,
    ) {
        for task in before.into_iter().flat_map(Ownership::all) {
            if let Some(members) = self.members.get_mut(&task.id) {
                members.remove(&(Arc::clone(member), task.role));
                if members.is_empty() {
                    self.members.remove(&task.id);
                }
            }
        }
        for task in after.into_iter().flat_map(Ownership::all) {
            let members = self.members.entry(task.id.clone()).or_default();
            members.insert((Arc::clone(member), task.role));
        }
    }

    /// Whether a member may have a task: nobody else does its work, and no other thread of the same
    /// process has anything of it, for they share a directory. `shares` says of a member whether it is
    /// such a thread.
    pub(super) fn is_free(&self, task: &Task, id: &str, shares: impl Fn(&str) -> bool) -> bool {
        let holders = self.members.get(&task.id).into_iter().flatten();
        let mut others = holders.filter(|(holder, _)| **holder != *id);
        !others.any(|(holder, role)| {
            (*role == Role::Active && task.role == Role::Active) || shares(holder)
        })
    }
}
