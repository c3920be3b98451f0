//! The alert about clients that keep retrying a call which their roles do not allow.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_core::{Name, Severity};
use quorate_replica::security::Denials;
use tokio::time::Instant;

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext, Scope};

/// Reports the denials that persist on this coordinator.
pub(crate) struct AccessDenied(pub(crate) Arc<Denials>);

#[async_trait]
impl HealthCheck for AccessDenied {
    fn name(&self) -> Name {
        Name::new("access_denied").expect("the text is a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Member
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let lasting = self.0.lasting(Instant::now());
        if lasting.is_empty() {
            return Ok(Findings::new());
        }
        let message = format!("clients keep retrying denied calls: {}", lasting.join("; "));
        let finding =
            Finding { value: lasting.len() as u64, ..Finding::new(Severity::Warning, message) };
        Ok([(context.member().to_string(), finding)].into())
    }
}
