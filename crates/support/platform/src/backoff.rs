//! Exponential backoff between retries.

use std::time::Duration;

/// Delays that double from a minimum up to a maximum.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays grow from `min` to `max`.
    #[must_use]
    pub fn new(min: Duration, max: Duration) -> Self {
        Self { min, next: min, max }
    }

    /// Creates a backoff whose delays grow from 100 ms to `max`.
    #[must_use]
    pub fn up_to(max: Duration) -> Self {
        Self::new(Duration::from_millis(100), max)
    }

    /// Returns the next delay without advancing.
    #[must_use]
    pub fn peek(&self) -> Duration {
        self.next
    }

    /// Returns the next delay, and doubles the following one up to the maximum.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Starts again from the minimum.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_millis()), [20, 40, 80, 100, 100]);
        backoff.reset();
        assert_eq!(backoff.peek().as_millis(), 20);
    }
}
