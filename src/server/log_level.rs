//! Passes an altered `log.level` on to the process's log subscriber.

use std::sync::OnceLock;

type LevelSetter = Box<dyn Fn(&str) + Send + Sync>;

/// Global, like the subscriber that it controls.
static SETTER: OnceLock<LevelSetter> = OnceLock::new();

/// Has `setter` called with `log.level` whenever the broker's settings may have changed. Only the
/// first call takes effect.
pub fn follow_log_level(setter: impl Fn(&str) + Send + Sync + 'static) {
    SETTER.get_or_init(|| Box::new(setter));
}

pub(crate) fn publish(level: &str) {
    if let Some(setter) = SETTER.get() {
        setter(level);
    }
}
