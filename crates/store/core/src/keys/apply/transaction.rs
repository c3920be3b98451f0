//! Transactions: evaluates the preconditions, then runs one of two lists of operations.
//!
//! Must not know about record kinds beyond those that [`super::validate`] accepts.

use std::sync::Arc;

use super::validate::{self, Path};
use crate::{
    base::key::{Key, KeyRange},
    cluster::setting::Settings,
    registry::apply::ownership,
    sessions::apply::session,
    store::{
        apply::draft::Draft,
        command::{Guard, Operation, Precondition, Test, Transaction},
        mutation::{Mutation, planted},
        record::{Entry, Record, Versioned},
        rejection::Rejection,
        reply::{KeyedRecord, OperationReply, TransactionReply},
        size,
    },
};

pub(crate) fn run(
    draft: &mut Draft<'_>,
    transaction: &Transaction,
) -> Result<TransactionReply, Rejection> {
    validate::transaction(draft.settings(), transaction)?;
    // A failed guard rejects the transaction. A failed precondition only selects its other list.
    for guard in &transaction.guards {
        match guard {
            Guard::Session(id) => session::require(draft, *id)?,
            Guard::Partition { .. } | Guard::Token { .. } if planted(Mutation::NoFencing) => {}
            Guard::Partition { id, epoch } => ownership::guard(draft, id, *epoch)?,
            Guard::Token { id, token } => ownership::guard_token(draft, id, *token)?,
        }
    }

    let mut meter = Meter { settings: draft.settings(), reads: 0, reply_bytes: 0 };
    let succeeded = all_hold(draft, &mut meter, &transaction.preconditions)?;
    let (list, operations) = if succeeded {
        ("success", &transaction.success)
    } else {
        ("failure", &transaction.failure)
    };

    let mut results = Vec::with_capacity(operations.len());
    for (index, operation) in operations.iter().enumerate() {
        let path = Path { list, index, step: validate::step(operation) };
        results.push(execute(draft, &mut meter, path, operation, &transaction.guards)?);
    }
    Ok(TransactionReply { succeeded, results })
}

/// Counts what a transaction costs against its limits.
struct Meter<'a> {
    settings: &'a Settings,
    reads: u64,
    reply_bytes: u64,
}

impl Meter<'_> {
    /// Counts one record as read.
    fn read(&mut self, path: Path) -> Result<(), Rejection> {
        self.reads += 1;
        let max = self.settings.transaction_reads_max;
        if self.reads <= max {
            return Ok(());
        }
        Err(Rejection::limit(path.to_string(), "transaction_reads_max", self.reads, max))
    }

    /// Counts a record's size towards the reply.
    fn reply(
        &mut self,
        path: Path,
        key: &Key,
        record: &Versioned<Record>,
    ) -> Result<(), Rejection> {
        self.reply_bytes += size::keyed(key, &record.value);
        let max = self.settings.reply_bytes_max;
        if self.reply_bytes <= max {
            return Ok(());
        }
        Err(Rejection::limit(path.to_string(), "reply_bytes_max", self.reply_bytes, max))
    }
}

fn all_hold(
    draft: &Draft<'_>,
    meter: &mut Meter<'_>,
    preconditions: &[Precondition],
) -> Result<bool, Rejection> {
    for (index, condition) in preconditions.iter().enumerate() {
        let path = Path { list: "preconditions", index, step: "target" };
        if !holds(draft, meter, path, condition)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn holds(
    draft: &Draft<'_>,
    meter: &mut Meter<'_>,
    path: Path,
    condition: &Precondition,
) -> Result<bool, Rejection> {
    let mut records = draft.range(&condition.target).map(|(_, record)| record).peekable();
    let wanted = |record: &Versioned<Record>| match (&condition.test, &record.value) {
        (Test::ModifiedAt(revision), _) => record.modified == *revision,
        (Test::Value(bytes), Record::Entry(entry)) => entry.value == bytes,
        (Test::Value(bytes), Record::Setting(text)) => text.as_bytes() == bytes,
        _ => false,
    };

    match condition.test {
        Test::Exists => Ok(records.peek().is_some()),
        Test::Absent => Ok(records.peek().is_none()),
        Test::ModifiedAt(_) | Test::Value(_) => {
            let any = records.peek().is_some();
            for record in records {
                meter.read(path)?;
                if !wanted(record) {
                    return Ok(false);
                }
            }
            Ok(any)
        }
    }
}

fn execute(
    draft: &mut Draft<'_>,
    meter: &mut Meter<'_>,
    path: Path,
    operation: &Operation,
    guards: &[Guard],
) -> Result<OperationReply, Rejection> {
    match operation {
        Operation::Get { range, limit } => get(draft, meter, path, range, *limit),
        Operation::Put { key, record, return_previous } => {
            if let Some(id) = record.session() {
                session::require(draft, id)?;
            }
            super::delete::check_replacement(draft, key, record.session(), guards)?;

            let previous = return_previous.then(|| draft.get(key).cloned()).flatten();
            if let Some(previous) = &previous {
                meter.reply(path, key, previous)?;
            }
            draft.put(key, stored(record));
            Ok(OperationReply::Put { previous })
        }
        Operation::Delete { range, return_previous } => {
            let previous = super::delete::run(draft, range, guards, |key, record| {
                meter.read(path)?;
                if *return_previous { meter.reply(path, key, record) } else { Ok(()) }
            })?;
            let deleted = previous.len() as u64;
            let previous = if *return_previous { previous } else { Vec::new() };
            Ok(OperationReply::Delete { deleted, previous })
        }
    }
}

/// Returns the record to store. A small value is copied, because a shared `Bytes` would permanently
/// cost 32 bytes more.
pub(crate) fn stored(record: &Record) -> Record {
    const COPIED_BYTES_MAX: usize = 1_024;
    match record {
        Record::Entry(Entry { value, session }) if value.len() <= COPIED_BYTES_MAX => {
            Record::Entry(Entry { value: value.to_vec().into(), session: *session })
        }
        other => other.clone(),
    }
}

fn get(
    draft: &Draft<'_>,
    meter: &mut Meter<'_>,
    path: Path,
    range: &KeyRange,
    limit: u32,
) -> Result<OperationReply, Rejection> {
    let limit_max = meter.settings.range_records_max;
    let limit = if limit == 0 { limit_max } else { limit_max.min(u64::from(limit)) };

    let mut records: Vec<KeyedRecord> = Vec::new();
    let found = draft.range(range);
    let mut more = false;
    for (key, record) in found {
        if records.len() as u64 == limit {
            more = true;
            break;
        }
        meter.read(path)?;
        meter.reply(path, key, record)?;
        records.push((key.clone(), Arc::clone(record)));
    }
    Ok(OperationReply::Get { records, more })
}
