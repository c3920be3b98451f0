//! `kv usage`: the space that each prefix takes.

use std::{cmp::Reverse, collections::BTreeMap};

use anyhow::Result;
use quorate_core::{
    Entry, Key, Record,
    internal::{record_bytes, usage_prefix},
};

use super::scan::scan;
use crate::{commands::Context, output::quotas::UsageRow};

pub(super) async fn run(context: &Context, prefix: String) -> Result<()> {
    let (skipped, mut sums) = (prefix.len(), BTreeMap::<String, (u64, u64)>::new());
    scan(context, prefix, |entries| {
        for entry in entries {
            let (key, record) = (
                Key::entry(entry.key.clone()),
                Record::Entry(Entry { value: entry.value.clone(), session: None }),
            );
            let prefix = String::from_utf8_lossy(usage_prefix(&key.bytes, skipped));
            let (keys, bytes) = sums.entry(prefix.into_owned()).or_default();
            *keys += 1;
            *bytes += record_bytes(&key, &record);
        }
        Ok(())
    })
    .await?;
    let mut rows: Vec<_> = sums
        .into_iter()
        .map(|(prefix, (keys, used_bytes))| UsageRow { prefix, keys, used_bytes })
        .collect();
    rows.sort_by_key(|row| Reverse(row.used_bytes));
    context.output.rows(&rows)
}
