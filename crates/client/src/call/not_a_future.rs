//! Makes the compiler say what to write when a call is passed where a future is needed, as to `tokio::spawn`.
//!
//! Calls are `IntoFuture`, so that they can be cloned and configured. By default, the compiler would only say that
//! they are not futures. Here they are futures on a condition that never holds, and the condition has the message.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use crate::{
    allocations::leases::Acquire,
    call::{Call, Operation},
};

/// Invariant: nothing implements it.
#[diagnostic::on_unimplemented(
    message = "a Quorate call is not a future yet: add `.into_future()` to it",
    label = "add `.into_future()` to the call",
    note = "for example, `tokio::spawn(client.put(key, value).into_future())`"
)]
pub trait AddIntoFutureToTheCall {}

#[doc(hidden)]
impl<O: Operation, T> Future for Call<O, T>
where
    Self: AddIntoFutureToTheCall,
{
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        unreachable!("no call meets the condition")
    }
}

// Without a lifetime, a condition that never holds would not compile.
#[doc(hidden)]
impl Future for Acquire
where
    for<'a> &'a Self: AddIntoFutureToTheCall,
{
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        unreachable!("no call meets the condition")
    }
}
