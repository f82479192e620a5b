//! A segment's prefetch window: the amount that may be delivered before the application takes it. Pure.
//!
//! On shared and key-shared subscriptions the default window follows the application's rate, so that a worker with long jobs
//! leaves the backlog to others. The server cannot see that rate before the first settle.

use std::time::Duration;

/// Most messages of credit: each one may come as a delivery of its own.
const MESSAGES_MAX: u64 = 100_000;
const MESSAGES_DEFAULT: u64 = 20_000;
/// The initial and minimum size of an adaptive window, in messages.
const ADAPTIVE_MESSAGES_MIN: u64 = 16;
/// It doubles when half of it was handed out faster than this, and halves when that took longer than [`SLOW`].
const FAST: Duration = Duration::from_secs(1);
const SLOW: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    /// The most that an adaptive window grows to; none: it is fixed.
    grows_to: Option<u64>,
}

impl Default for Window {
    fn default() -> Self {
        Self::adaptive(MESSAGES_DEFAULT, 8 * 1024 * 1024)
    }
}

impl Window {
    /// A window that the application has chosen.
    pub(crate) fn new(messages: u64, bytes: u64) -> Self {
        Self {
            messages: messages.clamp(1, MESSAGES_MAX),
            bytes: bytes.clamp(64 * 1024, 1 << 30),
            grows_to: None,
        }
    }

    /// A default window: at most this large, and smaller while shared work is slow.
    pub(crate) fn adaptive(messages: u64, bytes: u64) -> Self {
        Self { messages, bytes, grows_to: Some(messages) }
    }

    /// Whether the application has left the choice to the SDK.
    pub(super) fn is_default(self) -> bool {
        self.grows_to.is_some()
    }

    /// The window of a new stream. `shares_work`: other consumers can take what this one leaves.
    pub(super) fn at_open(self, shares_work: bool) -> Self {
        let grows_to = self.grows_to.filter(|_| shares_work);
        let messages = if grows_to.is_some() { ADAPTIVE_MESSAGES_MIN } else { self.messages };
        Self { messages, grows_to, ..self }
    }

    /// The next window, given the time in which half of this one was handed out.
    pub(super) fn after_half(self, time: Duration) -> Self {
        let Some(most) = self.grows_to else { return self };
        let messages = match time {
            time if time < FAST => (self.messages * 2).min(most),
            time if time > SLOW => (self.messages / 2).max(ADAPTIVE_MESSAGES_MIN),
            _ => self.messages,
        };
        Self { messages, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(window: Window, halves: u32, seconds: u64) -> Window {
        (0..halves).fold(window, |window, _| window.after_half(Duration::from_secs(seconds)))
    }

    #[test]
    fn only_the_default_window_of_shared_work_follows_the_rate_within_its_bounds() {
        let fast = after(Window::default().at_open(true), 20, 0);
        let sizes = [fast, after(fast, 20, 2), after(fast, 1, 5), after(fast, 20, 5)];
        assert_eq!(sizes.map(|window| window.messages), [20_000, 20_000, 10_000, 16]);
        assert_eq!(after(Window::default().at_open(false), 20, 5).messages, 20_000);
        assert_eq!(after(Window::new(100, 0).at_open(true), 20, 0).messages, 100);
        assert_eq!(after(Window::adaptive(1_000, 0).at_open(true), 20, 0).messages, 1_000);
    }
}
