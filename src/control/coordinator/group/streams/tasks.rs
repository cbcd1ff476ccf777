//! Tasks. A task runs one subtopology on one partition index of its input topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Ownership;

/// The role in which a member holds a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    /// The member processes the task's records.
    Active,
    /// The member keeps a copy of the task's state.
    Standby,
    /// The member restores the task's state in order to take it over.
    Warmup,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct TaskId {
    pub(crate) subtopology: Arc<str>,
    pub(crate) partition: i32,
}

/// A task and the role in which a member holds it.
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
    /// The partition index of each task.
    pub partitions: Vec<i32>,
}

/// A member's tasks, by role.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberTasks {
    pub active: Vec<SubtopologyTasks>,
    pub standby: Vec<SubtopologyTasks>,
    pub warmup: Vec<SubtopologyTasks>,
}

impl<'a> FromIterator<&'a Task> for MemberTasks {
    /// Groups tasks by role and subtopology. The input must be sorted.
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

/// The members that hold each task, including tasks that are still being revoked.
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

    /// Whether member `id` may take a task. An active task can have only one owner. Also, two
    /// threads of one process cannot hold the same task in any role, because they share a state
    /// directory. `shares` returns whether a given member runs in the same process as `id`.
    pub(super) fn is_free(&self, task: &Task, id: &str, shares: impl Fn(&str) -> bool) -> bool {
        let holders = self.members.get(&task.id).into_iter().flatten();
        let mut others = holders.filter(|(holder, _)| **holder != *id);
        !others.any(|(holder, role)| {
            (*role == Role::Active && task.role == Role::Active) || shares(holder)
        })
    }
}
