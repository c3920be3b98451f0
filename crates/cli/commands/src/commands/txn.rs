//! `kv txn`: parses a transaction from text, commits it and prints its results.

use std::{
    fmt::Display,
    fs,
    io::{self, Read},
    mem,
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{Client, TransactionBuilder};
use quorate_core::{
    KeyRange, Operation, OperationReply, Record, Transaction, TransactionReply, base::text_file,
};
use serde::Serialize;

use super::{Context, kv::delete::refuse_reserved, wildcard};
use crate::{
    args::{KvTxn, Selection},
    failure::Failure,
    output::{records::EntryRow, text},
    txn,
};

/// The output of a transaction.
#[derive(Serialize)]
struct TxnRow {
    succeeded: bool,
    revision: u64,
    results: Vec<ResultRow>,
}

/// The result of one operation.
#[derive(Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum ResultRow {
    /// Records that were read.
    Get { records: Vec<EntryRow>, more: bool },
    /// A record was written.
    Put,
    /// Records were deleted.
    Delete { deleted: u64 },
}

/// Runs `kv txn`. Fails if a condition is false and there is no `else` branch.
pub(super) async fn run(context: &Context, args: KvTxn) -> Result<()> {
    let source = read(&args)?;
    let source_lines = source.iter().flat_map(|text| text.lines());
    let transaction = txn::parse(source_lines).map_err(|error| {
        Failure::usage(format!("line {}: {}", error.line, error.message))
            .hint("`quorate kv txn --help` describes the format of the lines")
    })?;
    check_prefixes(context, &transaction).await?;
    check_deletions(context, &transaction).await?;
    let has_else = !transaction.failure.is_empty();
    let builder = match args.ttl {
        Some(ttl) => expiring(&context.client()?, transaction, ttl),
        None => context.client()?.transaction_of(transaction),
    };
    let done = builder.commit().await.map_err(|error| context.explain(&error))?;
    let row = row(done.revision().get(), done.value);
    if row.succeeded || has_else {
        return context.output.lines(lines(&row).trim_end(), &row);
    }
    if context.output.is_json() {
        context.output.one("", &row)?;
    }
    Err(Failure::rejected(
        "an `if` line is false and there is no `else`: nothing was changed [PRECONDITION_FAILED]",
    )
    .into())
}

async fn check_prefixes(context: &Context, transaction: &Transaction) -> Result<()> {
    let operations = transaction.success.iter().chain(&transaction.failure);
    let ranges = operations.filter_map(|operation| match operation {
        Operation::Get { range, .. } | Operation::Delete { range, .. } => Some(range),
        Operation::Put { .. } => None,
    });
    let ranges: Vec<_> =
        transaction.preconditions.iter().map(|it| &it.target).chain(ranges).collect();
    for range in ranges {
        if let KeyRange::Prefix(_, prefix) = range {
            wildcard::check_prefix(context, prefix).await?;
        }
    }
    Ok(())
}

/// Refuses what `kv delete` refuses.
async fn check_deletions(context: &Context, transaction: &Transaction) -> Result<()> {
    for operation in transaction.success.iter().chain(&transaction.failure) {
        let selection = match operation {
            Operation::Delete { range: KeyRange::Single(key), .. } => {
                str::from_utf8(&key.bytes).map(Selection::Key)
            }
            Operation::Delete { range: KeyRange::Prefix(_, prefix), .. } => {
                str::from_utf8(prefix).map(Selection::Prefix)
            }
            _ => continue,
        };
        if let Ok(selection) = selection {
            refuse_reserved(context, selection).await?;
        }
    }
    Ok(())
}

/// Gives a TTL to every put of a parsed transaction.
fn expiring(client: &Client, mut parsed: Transaction, ttl: Duration) -> TransactionBuilder {
    let add = |builder: TransactionBuilder, operation| match operation {
        Operation::Get { range, .. } => builder.get(range),
        Operation::Delete { range, .. } => builder.delete(range),
        Operation::Put { key, record: Record::Entry(it), .. } => {
            builder.put(key, it.value).ttl(ttl)
        }
        Operation::Put { .. } => unreachable!("the text form puts only entries"),
    };
    let (success, failure) = (mem::take(&mut parsed.success), mem::take(&mut parsed.failure));
    let builder = success.into_iter().fold(client.transaction_of(parsed), add);
    failure.into_iter().fold(builder.or_else(), add)
}

/// Reads the transaction's text from the arguments, standard input or a file.
fn read(args: &KvTxn) -> Result<Vec<String>> {
    if let Some(file) = &args.file {
        let shown = file.display();
        let bytes = fs::read(file)
            .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
        return Ok(vec![decode(bytes, shown)?]);
    }
    if !args.lines.is_empty() && args.lines != ["-"] {
        return Ok(args.lines.clone());
    }
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(vec![decode(bytes, "standard input")?])
}

fn decode(bytes: Vec<u8>, source: impl Display) -> Result<String> {
    Ok(text_file::decode(bytes).map_err(|error| Failure::usage(format!("{source}: {error}")))?)
}

fn row(revision: u64, reply: TransactionReply) -> TxnRow {
    let result = |result| match result {
        OperationReply::Get { records, more } => ResultRow::Get {
            records: records.iter().map(|(key, r)| EntryRow::new(key.bytes.clone(), r)).collect(),
            more,
        },
        OperationReply::Put { .. } => ResultRow::Put,
        OperationReply::Delete { deleted, .. } => ResultRow::Delete { deleted },
    };
    let results = reply.results.into_iter().map(result).collect();
    TxnRow { succeeded: reply.succeeded, revision, results }
}

/// Formats the result for display: which branch ran, then one line per operation result.
fn lines(row: &TxnRow) -> String {
    let branch = if row.succeeded { "then" } else { "else" };
    let mut lines = format!("ran `{branch}` at revision {}\n", row.revision);
    for result in &row.results {
        match result {
            ResultRow::Put => lines.push_str("put     done\n"),
            ResultRow::Delete { deleted } => lines.push_str(&format!("delete  {deleted}\n")),
            ResultRow::Get { records, .. } if records.is_empty() => {
                lines.push_str("get     not found\n");
            }
            ResultRow::Get { records, more } => {
                for record in records {
                    let value = record.value.as_deref().map(text::short_cell).unwrap_or_default();
                    lines.push_str(&format!("get     {} = {value}\n", text::cell(&record.key)));
                }
                if *more {
                    lines.push_str("get     ... and more\n");
                }
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn results_are_shown_in_order() {
        let entry = EntryRow {
            key: Bytes::from_static(b"k"),
            value: Some(Bytes::from_static(b"v")),
            created: 1,
            modified: 2,
            version: 2,
        };
        let row = TxnRow {
            succeeded: true,
            revision: 7,
            results: vec![
                ResultRow::Put,
                ResultRow::Get { records: vec![entry], more: false },
                ResultRow::Get { records: vec![], more: false },
                ResultRow::Delete { deleted: 3 },
            ],
        };
        assert_eq!(
            lines(&row),
            "ran `then` at revision 7\nput     done\nget     k = v\nget     not found\ndelete  3\n"
        );
        assert_eq!(
            serde_json::to_string(&row).unwrap(),
            concat!(
                r#"{"succeeded":true,"revision":7,"results":[{"op":"put"},"#,
                r#"{"op":"get","records":[{"key":"k","value":"v","created":1,"modified":2,"version":2}],"more":false},"#,
                r#"{"op":"get","records":[],"more":false},{"op":"delete","deleted":3}]}"#
            )
        );
    }
}
