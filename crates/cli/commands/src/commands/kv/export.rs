//! `kv export`: entries as JSON lines.

use anyhow::Result;
use quorate_json::bytes_field;
use quorate_proto::v1::ExportedEntry;
use serde::{Serialize, Serializer, ser::SerializeMap as _};

use super::scan::scan;
use crate::{
    commands::Context,
    output::{note, text::count},
};

struct Line<'a>(&'a ExportedEntry);

impl Serialize for Line<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        bytes_field::KEY.serialize(&mut map, &self.0.key)?;
        bytes_field::VALUE.serialize(&mut map, &self.0.value)?;
        if self.0.expires_at_ms > 0 {
            map.serialize_entry("expires_at_ms", &self.0.expires_at_ms)?;
        }
        map.end()
    }
}

pub(super) async fn run(context: &Context, prefix: String) -> Result<()> {
    let (mut all, mut bound) = (0, 0);
    let revision = scan(context, prefix, |entries| {
        all += entries.len() as u64;
        bound += entries.iter().filter(|it| it.bound).count() as u64;
        let text = entries
            .iter()
            .filter(|it| !it.bound)
            .map(|it| Ok(serde_json::to_string(&Line(it))? + "\n"));
        context.output.bytes(text.collect::<Result<String>>()?.as_bytes())
    })
    .await?;
    note(&format!("exported {} at revision {revision}", count(all - bound, "key")));
    if bound > 0 {
        note(&format!("left out {} bound to a session or lease", count(bound, "key")));
    }
    Ok(())
}
