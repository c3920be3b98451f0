//! WfFormat 1.5 and 1.6, the JSON of recorded scientific workflows
//! (<https://github.com/wfcommons/WfFormat>).
//!
//! Each task becomes a process. Its component is the command's program, or the task's name if the
//! program is absent or a script. It needs `avgCPU` / 100 cores (falling back to `coreCount`,
//! then 1) and `memoryInBytes` (default 0). Each parent-child pair becomes an edge, whichever side
//! declares it. The edge's rate is the total size of the files that the parent writes and the child
//! reads, so its unit is bytes per run.
//!
//! Invariants: the fields used are validated; all others are ignored, including the workflow's
//! name.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, NetworkSpec, PartitionPolicy, Process, Resources, dataflow::network::COMPONENT_BYTES_MAX,
};

use super::{
    canonical::Processes,
    field::{Field, Invalid},
    task_ids::TaskIds,
};

/// Supported schema versions. The fields used here are the same in both.
const VERSIONS: [&str; 2] = ["1.5", "1.6"];
/// Versions that WfFormat's own migration tool converts to 1.5.
const OLD: [&str; 5] = ["1.0", "1.1", "1.2", "1.3", "1.4"];
const MILLIS_PER_CORE: u64 = 1000;
/// `avgCPU` is in percent of a core.
const MILLIS_PER_PERCENT: f64 = 10.0;

/// Reads a network from a document.
pub(super) fn network(root: &Field<'_, '_>) -> Result<NetworkSpec, Invalid> {
    check_version(&root.required("schemaVersion")?)?;
    let workflow = root.required("workflow")?;
    let specification = workflow.required("specification")?;
    let tasks = specification.required("tasks")?;
    let ids = TaskIds::of(&tasks)?;
    let mut processes = Processes::default();
    for task in tasks.items()? {
        let id = ids.named_by(&task.required("id")?)?;
        let component = match task.optional("name")? {
            Some(name) => name.bounded_text(COMPONENT_BYTES_MAX)?.to_owned(),
            None => id.to_string(),
        };
        let cpu = (cpu_millis(), MILLIS_PER_CORE);
        let process = Process { needs: [cpu].into_iter().collect(), ..Process::new(id, component) };
        processes.add(process, &task)?;
    }
    if let Some(execution) = workflow.optional("execution")? {
        add_recorded(&execution, &ids, &mut processes)?;
    }
    let sizes = specification.optional("files")?.map_or(Ok(BTreeMap::new()), |f| sizes(&f))?;
    let connections = connections(&tasks, &ids, &sizes)?;
    processes.into_spec(connections, PartitionPolicy::default(), &tasks)
}

fn check_version(field: &Field<'_, '_>) -> Result<(), Invalid> {
    let version = field.text()?;
    if VERSIONS.contains(&version) {
        return Ok(());
    }
    let known = VERSIONS.map(|version| format!("{version:?}")).join(" or ");
    let mut rule = format!("must be {known}, is {version:?}");
    if OLD.contains(&version) {
        rule.push_str("; tools/wfcommons-migrate-instance.py of wfcommons/WfFormat converts it");
    }
    Err(field.invalid(rule))
}

fn cpu_millis() -> Name {
    Name::new(Resources::CPU_MILLIS).expect("the constant is a valid name")
}

fn memory_bytes() -> Name {
    Name::new(Resources::MEMORY_BYTES).expect("the constant is a valid name")
}

/// Sets the processes' needs and components from the recorded execution.
fn add_recorded(
    execution: &Field<'_, '_>,
    ids: &TaskIds<'_>,
    processes: &mut Processes,
) -> Result<(), Invalid> {
    let Some(tasks) = execution.optional("tasks")? else { return Ok(()) };
    let mut seen = BTreeSet::new();
    for task in tasks.items()? {
        let field = task.required("id")?;
        let id = ids.named_by(&field)?;
        if !seen.insert(id.clone()) {
            return Err(field.invalid(format!("{:?} was recorded already", id.as_str())));
        }
        let Some(process) = processes.get_mut(&id) else { continue };
        for (key, millis_each) in [("avgCPU", MILLIS_PER_PERCENT), ("coreCount", 1_000.0)] {
            if let Some(used) = task.optional(key)? {
                let millis = whole((used.amount()? * millis_each).round(), &used)?;
                process.needs.set(cpu_millis(), millis);
                break;
            }
        }
        if let Some(memory) = task.optional("memoryInBytes")? {
            process.needs.set(memory_bytes(), whole(memory.amount()?.ceil(), &memory)?);
        }
        let Some(command) = task.optional("command")? else { continue };
        if let Some(program) = command.optional("program")?
            && !is_script(program.text()?)
        {
            process.component = program.bounded_text(COMPONENT_BYTES_MAX)?.to_owned();
        }
    }
    Ok(())
}

/// Detects a task's whole script in the `program` field, where some recorders put it.
fn is_script(program: &str) -> bool {
    program.len() > COMPONENT_BYTES_MAX || program.contains('\n')
}

/// 2^53, which is exact as an `f64`. Larger measurements are treated as errors.
const MEASURED_MAX: f64 = 9_007_199_254_740_992.0;

fn whole(number: f64, field: &Field<'_, '_>) -> Result<u64, Invalid> {
    if number > MEASURED_MAX {
        return Err(field.invalid(format!("must be at most {MEASURED_MAX}")));
    }
    #[expect(clippy::cast_possible_truncation, reason = "0 to 2^53, and whole")]
    #[expect(clippy::cast_sign_loss, reason = "an amount is at least 0")]
    Ok(number as u64)
}

/// Reads the file sizes, by file id.
fn sizes<'d>(files: &Field<'d, '_>) -> Result<BTreeMap<&'d str, u64>, Invalid> {
    let mut sizes = BTreeMap::new();
    for file in files.items()? {
        let id = file.required("id")?;
        let size = file.required("sizeInBytes")?.integer(0, u64::MAX)?;
        if sizes.insert(id.text()?, size).is_some() {
            return Err(id.invalid(format!("{:?} is listed already", id.text()?)));
        }
    }
    Ok(sizes)
}

/// Collects all edges with their rates.
fn connections<'d>(
    tasks: &Field<'d, '_>,
    ids: &TaskIds<'_>,
    sizes: &BTreeMap<&str, u64>,
) -> Result<BTreeMap<(Name, Name), u64>, Invalid> {
    let mut edges: BTreeMap<(Name, Name), u64> = BTreeMap::new();
    let mut total = 0_u64;
    let mut writers: BTreeMap<&'d str, BTreeSet<Name>> = BTreeMap::new();
    for task in tasks.items()? {
        let id = ids.named_by(&task.required("id")?)?;
        for parent in list(task.optional("parents")?.as_ref())? {
            edges.insert((ids.named_by(&parent)?, id.clone()), 0);
        }
        for child in list(task.optional("children")?.as_ref())? {
            edges.insert((id.clone(), ids.named_by(&child)?), 0);
        }
        for file in list(task.optional("outputFiles")?.as_ref())? {
            writers.entry(file.text()?).or_default().insert(id.clone());
        }
    }
    for task in tasks.items()? {
        let id = ids.named_by(&task.required("id")?)?;
        let mut read = BTreeSet::new();
        for file in list(task.optional("inputFiles")?.as_ref())? {
            let name = file.text()?;
            let writers = writers.get(name).filter(|_| read.insert(name)).into_iter().flatten();
            for writer in writers {
                let Some(rate) = edges.get_mut(&(writer.clone(), id.clone())) else { continue };
                let size = sizes.get(name).ok_or_else(|| file.invalid(UNLISTED))?;
                let sum = total.checked_add(*size);
                total = sum.ok_or_else(|| file.invalid(RATES_OVERFLOW))?;
                *rate += size;
            }
        }
    }
    Ok(edges)
}

const UNLISTED: &str = "must be listed with its size in workflow.specification.files";
const RATES_OVERFLOW: &str = "the sum of all rates must be below 2^64";

/// Iterates over an optional list.
fn list<'d, 'p>(
    field: Option<&'p Field<'d, '_>>,
) -> Result<impl Iterator<Item = Field<'d, 'p>>, Invalid> {
    Ok(field.map(Field::items).transpose()?.into_iter().flatten())
}
