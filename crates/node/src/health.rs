//! Health checks, which the leader runs and turns into alerts. Add your own with [`HealthCheck`].
//!
//! ```
//! use quorate_node::{
//!     core::{Name, Severity},
//!     health::{Finding, Findings, HealthCheck, HealthContext},
//! };
//!
//! /// There must be a worker.
//! struct SomeWorker;
//!
//! #[async_trait::async_trait]
//! impl HealthCheck for SomeWorker {
//!     fn name(&self) -> Name {
//!         Name::new("some_worker").expect("a valid name")
//!     }
//!
//!     async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
//!         let none = (context.state().workers() == 0)
//!             .then(|| ("workers".into(), Finding::new(Severity::Warning, "there is none")));
//!         Ok(none.into_iter().collect())
//!     }
//! }
//! ```

pub use quorate_control::health::{
    Checks, Finding, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope,
};
pub use quorate_replica::members::{MemberInfo, Standing};
pub use quorate_storage::Mark;
