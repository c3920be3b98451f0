//! `shards add`, `remove` and `sync`: change which shards a named set has.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
};

use anyhow::Result;
use quorate_core::{Name, PartitionId};

use super::list_file::{self, BadLine, Lines, List, looks_like_id};
use crate::{
    args::{ShardNames, ShardNeeds, ShardsSync},
    context::Context,
    explain::explain,
    failure::Failure,
    output::{note, shards::NamesRow, text},
};

/// The largest list. It has room for a full set of the longest names, in UTF-16.
const LIST_MIB_MAX: u64 = 64;
const VERBATIM_HINT: &str = "if the names really are like that, add --verbatim";

/// Refuses names that are invalid, or probably a mistake.
pub(super) fn check_new(args: &ShardNames, mode: Lines) -> Result<(), Failure> {
    check_names(args)?;
    let doubt = args.names.iter().find_map(|name| Some((name, looks_like_id(&args.set, name)?)));
    if let Some((name, cause)) = doubt.filter(|_| mode == Lines::Checked) {
        return Err(Failure::usage(format!("{name:?}: {cause}")).hint(VERBATIM_HINT));
    }
    Ok(())
}

pub(super) async fn add(
    context: &Context,
    args: ShardNames,
    needs: &ShardNeeds,
    resets_needs: bool,
) -> Result<()> {
    let mut call = context.client()?.add_shards(&args.set, args.names);
    call = call.needs(needs.amounts()?).requires(needs.labels()?);
    if resets_needs {
        call = call.reset_needs();
    }
    let done = call.await.map_err(|error| context.explain(&error))?;
    print(context, &NamesRow::new(&args.set, Some(done.revision()), done.value))
}

pub(super) async fn remove(context: &Context, args: ShardNames) -> Result<()> {
    check_names(&args)?;
    let ShardNames { set, names } = args;
    let done = context.client()?.remove_shards(&set, &names).await;
    let done = done.map_err(|error| context.explain(&error))?;

    let removed: BTreeSet<&String> = done.value.removed.iter().collect();
    for name in names.iter().filter(|name| !removed.contains(name)) {
        let cause = looks_like_id(&set, name).map(|it| format!(": {it}")).unwrap_or_default();
        note(&format!("warning: shard set {set} has no shard named {name:?}{cause}"));
    }
    print(context, &NamesRow::new(&set, Some(done.revision()), done.value))
}

pub(super) async fn sync(context: &Context, args: ShardsSync) -> Result<()> {
    let ShardsSync { set, file, dry_run, force, verbatim } = args;
    let List { names, trimmed } = read_list(&set, &file, Lines::new(verbatim))?;
    let client = context.client()?;

    // Trimming must not replace a shard whose name really has those spaces.
    if !trimmed.is_empty() {
        let preview = client.sync_shards(&set, &names).dry_run().force().await;
        let removed = preview.map_err(|error| context.explain(&error))?.value.removed;
        if let Some((name, &number)) = removed.iter().find_map(|it| trimmed.get_key_value(it)) {
            let cause = format!(
                "the shard {name:?} would be removed, since spaces around a name are ignored"
            );
            return Err(refusal(&file, &BadLine { number, cause, is_valid_name: true }).into());
        }
    }

    let mut call = client.sync_shards(&set, names);
    if dry_run {
        call = call.dry_run();
    }
    if force {
        call = call.force();
    }
    let done = call.await.map_err(|error| {
        let failure = explain(&error, &context.global.endpoints);
        if error.field() != "force" {
            return failure;
        }
        failure
            .hint("nothing was changed; check that the list is complete, because a failed export often leaves an empty or partial one")
            .hint("--dry-run --force lists what would be removed, and --force removes it")
    })?;
    let revision = (!dry_run).then(|| done.revision());
    print(context, &NamesRow::new(&set, revision, done.value))
}

fn check_names(args: &ShardNames) -> Result<(), Failure> {
    for name in &args.names {
        if let Err(rule) = PartitionId::named(args.set.clone(), name) {
            return Err(Failure::usage(format!("the name {:?} {rule}", text::shorten(name))));
        }
    }
    Ok(())
}

fn read_list(set: &Name, file: &Path, lines: Lines) -> Result<List, Failure> {
    let bytes = match file == Path::new("-") {
        true => read_bounded(io::stdin()),
        false => File::open(file).and_then(read_bounded),
    };
    let bytes =
        bytes.map_err(|error| Failure::usage(format!("cannot read {}: {error}", source(file))))?;
    list_file::parse(set, bytes, lines).map_err(|bad| refusal(file, &bad))
}

fn refusal(file: &Path, bad: &BadLine) -> Failure {
    let failure = Failure::usage(format!("{}, line {}: {}", source(file), bad.number, bad.cause))
        .hint("nothing was changed; the list must be plain text with one name per line");
    if bad.is_valid_name { failure.hint(VERBATIM_HINT) } else { failure }
}

fn source(file: &Path) -> String {
    if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() }
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = source.take((LIST_MIB_MAX << 20) + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 {
        return Err(io::Error::other(format!("a list has at most {LIST_MIB_MAX} MiB")));
    }
    Ok(bytes)
}

fn print(context: &Context, row: &NamesRow) -> Result<()> {
    context.output.lines(&row.lines(), row)
}
