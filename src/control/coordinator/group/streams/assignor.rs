//! The sticky task assignor of streams groups.
//!
//! An active task stays with its owner if the owner is below its fair share of tasks. Any other
//! task goes to a member that has a standby copy of it, or else to the least loaded member. A
//! standby never runs in the same process as its active task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Role, Task, TaskId};
use crate::types::CollectTree as _;

/// A member as the assignor sees it.
#[derive(Clone, Debug)]
pub(super) struct Assignee<'a> {
    /// The member's process id. Threads of one process share a state directory.
    pub(super) process: &'a str,
    /// The member's current target assignment.
    pub(super) has: Arc<BTreeSet<Task>>,
}

/// A subtopology as the assignor sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part<'a> {
    pub(super) subtopology: &'a Arc<str>,
    pub(super) tasks: i32,
    /// Whether the tasks have state, and can therefore have standbys.
    pub(super) is_stateful: bool,
}

/// The input of the assignor.
#[derive(Clone, Debug)]
pub(super) struct Work<'a> {
    pub(super) members: Vec<Assignee<'a>>,
    pub(super) parts: Vec<Part<'a>>,
    pub(super) standby_replicas: usize,
}

/// Returns each member's target tasks, in the order of `work.members`.
pub(super) fn assign(work: &Work<'_>) -> Vec<BTreeSet<Task>> {
    if work.members.is_empty() {
        return Vec::new();
    }
    let mut distribution = Distribution::new(work);
    distribution.assign_active(work);
    distribution.assign_standbys(work);
    distribution.assigned
}

impl Work<'_> {
    fn tasks(&self, wanted: impl Fn(&Part<'_>) -> bool) -> Vec<TaskId> {
        let parts = self.parts.iter().filter(|part| wanted(part));
        let tasks = parts.flat_map(|part| {
            let id = |partition| TaskId { subtopology: Arc::clone(part.subtopology), partition };
            (0..part.tasks).map(id)
        });
        tasks.collect()
    }

    /// The members that currently hold each task in `role`.
    fn holders(&self, role: Role) -> BTreeMap<&TaskId, Vec<usize>> {
        let mut holders = BTreeMap::<&TaskId, Vec<usize>>::new();
        for (member, assignee) in self.members.iter().enumerate() {
            for task in assignee.has.iter().filter(|task| task.role == role) {
                holders.entry(&task.id).or_default().push(member);
            }
        }
        holders
    }
}

/// Computes the fair share of tasks per member. When a member reaches the share, that member and
/// its tasks are taken out of the calculation, so that the remaining tasks are also spread evenly.
#[derive(Clone, Copy, Debug)]
struct Share {
    tasks: usize,
    members: usize,
}

impl Share {
    fn size(self) -> usize {
        self.tasks.div_ceil(self.members.max(1))
    }

    /// Records that a member now has `count` tasks.
    fn took(&mut self, count: usize) {
        if count == self.size() {
            self.tasks = self.tasks.saturating_sub(count);
            self.members = self.members.saturating_sub(1);
        }
    }
}

#[derive(Debug, Default)]
struct Process {
    /// The process's threads as (task count, member index), least loaded first.
    members: BTreeSet<(usize, usize)>,
    tasks: BTreeSet<TaskId>,
}

impl Process {
    /// Tasks per thread, scaled by one million.
    fn load(&self) -> usize {
        self.tasks.len() * 1_000_000 / self.members.len()
    }
}

/// The assignment under construction.
struct Distribution {
    assigned: Vec<BTreeSet<Task>>,
    /// The process of each member.
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// All processes as (load, process index), least loaded first.
    by_load: BTreeSet<(usize, usize)>,
}

impl Distribution {
    fn new(work: &Work<'_>) -> Self {
        let mut places = BTreeMap::<&str, usize>::new();
        let mut processes: Vec<Process> = Vec::new();
        let mut process_of = Vec::with_capacity(work.members.len());
        for (member, assignee) in work.members.iter().enumerate() {
            let place = *places.entry(assignee.process).or_insert(processes.len());
            if place == processes.len() {
                processes.push(Process::default());
            }
            processes[place].members.insert((0, member));
            process_of.push(place);
        }
        let by_load = (0..processes.len()).map(|process| (0, process)).collect_tree();
        let assigned = vec![BTreeSet::new(); work.members.len()];
        Self { assigned, process_of, processes, by_load }
    }

    fn count(&self, member: usize) -> usize {
        self.assigned[member].len()
    }

    /// Whether the member's process has neither the active task nor a standby of it.
    fn lacks(&self, member: usize, task: &TaskId) -> bool {
        !self.processes[self.process_of[member]].tasks.contains(task)
    }

    fn give(&mut self, member: usize, role: Role, id: TaskId) {
        let (count, place) = (self.count(member), self.process_of[member]);
        let process = &mut self.processes[place];
        self.by_load.remove(&(process.load(), place));
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.tasks.insert(id.clone());
        self.by_load.insert((process.load(), place));
        self.assigned[member].insert(Task { role, id });
    }

    /// Gives a task to the least loaded thread of the least loaded process that does not have the
    /// task yet. Returns false if there is no such process.
    fn give_to_least(&mut self, role: Role, id: TaskId) -> bool {
        let mut places = self.by_load.iter().map(|(_, place)| &self.processes[*place]);
        let process = places.find(|process| !process.tasks.contains(&id));
        let Some(&(_, member)) = process.and_then(|it| it.members.first()) else { return false };
        self.give(member, role, id);
        true
    }

    fn assign_active(&mut self, work: &Work<'_>) {
        let mut tasks = work.tasks(|_| true);
        let mut share = Share { tasks: tasks.len(), members: work.members.len() };
        // Sort by partition, so that a member keeps a partition's tasks across subtopologies.
        tasks.sort_by_key(|task| task.partition);
        for holders in [work.holders(Role::Active), work.holders(Role::Standby)] {
            tasks.retain(|task| {
                let former = holders.get(task).into_iter().flatten().copied();
                let former = former.min_by_key(|member| self.count(*member));
                let Some(member) = former.filter(|it| self.count(*it) < share.size()) else {
                    return true;
                };
                self.give(member, Role::Active, task.clone());
                share.took(self.count(member));
                false
            });
        }
        tasks.sort();
        for task in tasks {
            assert!(self.give_to_least(Role::Active, task), "nobody has it, and there are members");
        }
    }

    fn assign_standbys(&mut self, work: &Work<'_>) {
        let copies = work.standby_replicas.min(self.processes.len() - 1);
        if copies == 0 {
            return;
        }
        let tasks = work.tasks(|part| part.is_stateful);
        let all = self.assigned.iter().map(BTreeSet::len).sum::<usize>() + tasks.len() * copies;
        let most = all.div_ceil(work.members.len());
        let (active, standby) = (work.holders(Role::Active), work.holders(Role::Standby));
        let mut left = Vec::new();
        for task in tasks {
            for _ in 0..copies {
                let former = [&active, &standby].into_iter().flat_map(|holders| holders.get(&task));
                let mut former = former.flatten().copied();
                let has_room = |it: &usize| self.count(*it) < most && self.lacks(*it, &task);
                match former.find(has_room) {
                    Some(member) => self.give(member, Role::Standby, task.clone()),
                    None => left.push(task.clone()),
                }
            }
        }
        for task in left {
            assert!(self.give_to_least(Role::Standby, task), "fewer copies than other processes");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    /// A test application whose threads are spread over processes and start without tasks.
    struct Application {
        parts: Vec<(Arc<str>, i32, bool)>,
        threads: Vec<(String, Arc<BTreeSet<Task>>)>,
        copies: usize,
    }

    impl Application {
        fn random(prng: &mut Prng) -> Self {
            let parts = 1 + prng.below(3);
            let parts = (0..parts)
                .map(|part| (part.to_string().into(), 1 + prng.below(8) as i32, prng.percent(50)));
            let parts = parts.collect();
            let processes = 1 + prng.below(4);
            let threads = 1 + prng.below(3);
            let threads = (0..processes * threads)
                .map(|thread| (format!("p{}", thread % processes), Arc::default()));
            Self { parts, threads: threads.collect(), copies: prng.below(3) as usize }
        }

        fn assign(&mut self) -> Vec<BTreeSet<Task>> {
            let members = self.threads.iter();
            let members =
                members.map(|(process, has)| Assignee { process, has: Arc::clone(has) }).collect();
            let parts = self.parts.iter().map(|(subtopology, tasks, is_stateful)| Part {
                subtopology,
                tasks: *tasks,
                is_stateful: *is_stateful,
            });
            let parts = parts.collect();
            let work = Work { members, parts, standby_replicas: self.copies };
            let assigned = assign(&work);
            for ((_, has), assigned) in self.threads.iter_mut().zip(&assigned) {
                *has = Arc::new(assigned.clone());
            }
            assigned
        }

        /// Asserts that each task has one active owner, and its standbys in other processes.
        fn check(&self, assigned: &[BTreeSet<Task>]) {
            let processes: BTreeSet<&String> = self.threads.iter().map(|it| &it.0).collect();
            for (subtopology, tasks, is_stateful) in &self.parts {
                for partition in 0..*tasks {
                    let count = |role| {
                        let task = Task::new(role, subtopology, partition);
                        assigned.iter().filter(|has| has.contains(&task)).count()
                    };
                    let copies = self.copies.min(processes.len() - 1) * usize::from(*is_stateful);
                    assert_eq!((count(Role::Active), count(Role::Standby)), (1, copies));
                }
            }
            let mut seen = BTreeSet::new();
            for ((process, _), has) in self.threads.iter().zip(assigned) {
                for task in has {
                    assert!(seen.insert((process, &task.id)), "{process} has {task:?} twice");
                }
            }
            let counts: Vec<usize> = assigned
                .iter()
                .map(|has| has.iter().filter(|task| task.role == Role::Active).count())
                .collect();
            let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
            assert!(most - least <= 1, "{counts:?}");
        }
    }

    #[test]
    fn tasks_are_shared_evenly_and_stay_where_they_are() {
        let mut prng = Prng::new(1);
        for _ in 0..3000 {
            let mut application = Application::random(&mut prng);
            let first = application.assign();
            application.check(&first);
            assert_eq!(application.assign(), first, "nothing has changed since");
            // When a process joins, the only tasks that move are the ones it receives.
            application.copies = 0;
            let before = application.assign();
            application.threads.push(("new".to_owned(), Arc::default()));
            let after = application.assign();
            application.check(&after);
            for (before, after) in before.iter().zip(&after) {
                assert!(after.is_subset(before), "{before:?} to {after:?}");
            }
        }
    }

    #[test]
    fn a_copy_takes_over_when_its_process_is_all_that_is_left() {
        let mut application = Application {
            parts: vec![("0".into(), 3, true)],
            threads: (0..3).map(|process| (format!("p{process}"), Arc::default())).collect(),
            copies: 1,
        };
        let before = application.assign();
        let (_, gone) = application.threads.remove(0);
        let after = application.assign();
        application.check(&after);
        for task in gone.iter().filter(|task| task.role == Role::Active) {
            let holds =
                |has: &BTreeSet<Task>, role| has.contains(&Task { role, id: task.id.clone() });
            let copy = before.iter().position(|has| holds(has, Role::Standby)).unwrap();
            assert!(holds(&after[copy - 1], Role::Active), "{before:?} to {after:?}");
        }
    }
}
