//! Notifies the service manager, if there is one (sd_notify(3)). A failed notification does not
//! stop the broker.

use std::thread;

use sd_notify::NotifyState;

use crate::runtime::Observer;

/// Tells the service manager that the broker is ready. If the manager's watchdog is enabled, starts
/// a thread that pings the watchdog as long as every core responds.
pub(super) fn ready(observer: Observer) {
    tell(&[NotifyState::Ready]);
    let Some(interval) = sd_notify::watchdog_enabled() else { return };
    let pause = interval / 3;
    let watch = move || {
        loop {
            // If a core does not respond, skip this ping. The manager decides when to give up.
            if observer.stage(pause).is_some() {
                tell(&[NotifyState::Watchdog]);
            }
            thread::sleep(pause);
        }
    };
    // Without this thread, the manager kills the broker when the watchdog times out.
    if let Err(error) = thread::Builder::new().name("watchdog".to_owned()).spawn(watch) {
        tracing::error!(%error, "no thread for the watchdog");
    }
}

/// Reports that the broker is shutting down.
pub(super) fn stopping() {
    tell(&[NotifyState::Stopping]);
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager does not listen");
    }
}
