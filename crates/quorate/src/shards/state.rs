//! The user's state of a shard, with its type erased.

use std::{any::Any, sync::Arc};

use tokio_util::sync::{CancellationToken, DropGuard};

use crate::user_value::UserValue;

/// Cheap to clone, and safe to drop on any thread.
#[derive(Debug, Clone)]
pub(super) struct AnyState(Arc<UserValue<Contents>>);

/// The fields are dropped in this order.
struct Contents {
    value: Arc<dyn Any + Send + Sync>,
    dropped: CancellationToken,
    _notify: DropGuard,
}

impl AnyState {
    /// Must be called on the user's runtime.
    pub(super) fn new<S: Send + Sync + 'static>(state: S) -> Self {
        let dropped = CancellationToken::new();
        let _notify = dropped.clone().drop_guard();
        Self(Arc::new(UserValue::new(Contents { value: Arc::new(state), dropped, _notify })))
    }

    pub(super) fn get<S: 'static>(&self) -> Option<&S> {
        self.0.value.downcast_ref()
    }

    pub(super) fn shared<S: Send + Sync + 'static>(&self) -> Arc<S> {
        self.0.value.clone().downcast().expect("the callbacks produce an S")
    }

    /// Returns the state, unless it is shared.
    pub(super) fn into_inner<S: Send + Sync + 'static>(self) -> Option<S> {
        Arc::into_inner(Arc::into_inner(self.0)?.into_inner().value.downcast().ok()?)
    }

    /// Completes when all clones are gone and the destructor has run.
    pub(super) fn dropped(&self) -> impl Future<Output = ()> + use<> {
        self.0.dropped.clone().cancelled_owned()
    }
}
