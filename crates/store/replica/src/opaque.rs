//! A shared pointer that saves compile time.
//!
//! In each method of an `#[async_trait]`, the compiler proves again that every type that `self` reaches is `Send` and
//! `Sync`: the macro's lifetime bounds bypass its cache. A service reaches all of consensus, so that would be most of its
//! compile time. The proof stops at a trait object.

use std::{borrow::Borrow, ops::Deref, sync::Arc};

/// Like `Arc<T>`, at the cost of one indirect call for each access.
pub(crate) struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
