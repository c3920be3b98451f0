//! Rows that show the holders and waiters of locks.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_core::SessionId;
use quorate_proto::v1;
use serde::Serialize;

use super::{Row, Table, pools::time_since, text, views::words};

/// A session that holds a lock, or waits for it. What is unknown is null.
#[derive(Debug, Serialize)]
pub(crate) struct ContenderRow {
    /// `lock` and `key`, or `lock_base64` and `key_base64` if they are not UTF-8.
    #[serde(flatten)]
    names: BTreeMap<String, String>,
    #[serde(skip)]
    lock_cell: String,
    /// 0 for the holder.
    position: u64,
    token: i64,
    queued_ms: Option<u64>,
    etcd: bool,
    session: Option<String>,
    account: Option<String>,
    label: Option<String>,
    user: Option<String>,
    host: Option<String>,
    program: Option<String>,
}

impl ContenderRow {
    pub(crate) fn new(contender: v1::Contender) -> Self {
        let known = |text: String| Some(text).filter(|text| !text.is_empty());
        let session = contender.session.unwrap_or_default();
        let job = session.job.unwrap_or_default();
        Self {
            names: [field("lock", &contender.lock), field("key", &contender.key)].into(),
            lock_cell: text::cell(&contender.lock),
            position: contender.position,
            token: contender.token,
            queued_ms: contender.queued_ms,
            etcd: contender.etcd,
            session: session.id.map(|id| SessionId::from(id).to_string()),
            account: known(session.account),
            label: known(session.label),
            user: known(job.user),
            host: known(job.host),
            program: known(job.program),
        }
    }

    /// Formats it as `USER@HOST PROGRAM (ACCOUNT: LABEL)`, without what is unknown.
    fn client(&self) -> String {
        let [user, host, program] =
            [&self.user, &self.host, &self.program].map(|part| part.as_deref().unwrap_or_default());
        let job = text::job(user, host, program);

        let names: Vec<_> = [&self.account, &self.label].into_iter().flatten().cloned().collect();
        let names = names.join(": ");
        let names = if job.is_empty() || names.is_empty() { names } else { format!("({names})") };
        text::cell(words(&[&job, &names]).as_bytes())
    }
}

fn field(name: &str, bytes: &[u8]) -> (String, String) {
    match str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.to_owned()),
        Err(_) => (format!("{name}_base64"), BASE64_STANDARD.encode(bytes)),
    }
}

impl Row for ContenderRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("LOCK", |row| &row.lock_cell);
        table.left("STATE", |row| match row.position {
            0 => "holds".to_owned(),
            position => format!("waits #{position}"),
        });
        table.right("QUEUED", |row| text::or_dash(row.queued_ms.map(time_since)));
        table.left("SESSION", |row| text::or_dash(row.session.as_ref()));
        table.right("TOKEN", |row| row.token);
        table.text("CLIENT", Self::client);
        table.optional(&["TOKEN"]);
    }
}
