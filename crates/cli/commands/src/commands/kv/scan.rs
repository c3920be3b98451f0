//! Streams the entries of a prefix at one revision, in constant memory.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use quorate_client::{entries, internal::export};
use quorate_core::Revision;
use quorate_proto::v1::ExportedEntry;

use crate::{commands::Context, progress};

/// Passes the entries to `visit` in key order, a page at a time, and returns their revision.
pub(super) async fn scan(
    context: &Context,
    prefix: String,
    mut visit: impl FnMut(&[ExportedEntry]) -> Result<()>,
) -> Result<Revision> {
    let (client, done, explain) = (context.client()?, AtomicU64::new(0), |it| context.explain(&it));
    let total = client.count(entries(prefix.clone())).await.map_err(explain)?.value;
    let mut opened = export(&client, prefix.into()).await.map_err(explain)?;
    let reading = async {
        while let Some(entries) = opened.value.next().await.map_err(explain)? {
            visit(&entries)?;
            done.fetch_add(entries.len() as u64, Ordering::Relaxed);
        }
        Ok(opened.revision())
    };
    progress::while_running("keys read", &done, total, reading).await
}
