//! The effects of splitting and merging partitions, as text and as JSON. Pure.

use quorate_core::{
    Name,
    registry::plan::{PartitionChange, Reshaping},
};
use serde_json::{Value, json};

use super::text::{count, percent, shorten};

/// Formats a split or merge as text. `revision` is the revision that applied it, or `None` for a
/// dry run.
pub(crate) fn reshaping_text(it: &Reshaping, revision: Option<u64>) -> String {
    let changes = match revision {
        Some(revision) => format!("changed at revision {revision}"),
        None => "would change".to_owned(),
    };
    let mut out = format!(
        "Network {} {changes}: partitions {} -> {}, traffic between partitions {} -> {} bytes/s.\n",
        it.network,
        it.partitions_before,
        it.partitions_after,
        it.cut_rate_before,
        it.cut_rate_after
    );
    for change in &it.changes {
        out += &format!("\n{}", change_text(change));
    }
    out
}

fn change_text(it: &PartitionChange) -> String {
    let owner = it.owner.as_ref().map_or("no owner".to_owned(), |owner| format!("owner {owner}"));
    let mut out = match (it.load_ppm_before, it.processes, it.stops.is_empty()) {
        (before, 0, _) => format!("{}  is removed; its load was {}\n", it.id, percent(before)),
        (0, processes, true) => {
            let (processes, load) =
                (count(processes.into(), "process"), percent(it.load_ppm_after));
            format!("{}  is new: {processes}, load {load}, {owner}\n", it.id)
        }
        (before, processes, _) => {
            let (before, after) = (percent(before), percent(it.load_ppm_after));
            let processes = count(processes.into(), "process");
            format!("{}  changes: {processes}, load {before} -> {after}, {owner}\n", it.id)
        }
    };
    for (what, ids) in [("removed", &it.stops), ("added", &it.starts)] {
        if !ids.is_empty() {
            let number = count(ids.len() as u64, "process");
            let ids: Vec<&str> = ids.iter().map(Name::as_str).collect();
            out += &format!("  {number} {what}: {}\n", shorten(&ids.join(", ")));
        }
    }
    out
}

/// Converts a split or merge to JSON.
pub(crate) fn reshaping_json(it: &Reshaping) -> Value {
    let change = |it: &PartitionChange| {
        json!({
            "id": it.id.to_string(),
            "owner": it.owner,
            "processes": it.processes,
            "stops": it.stops,
            "starts": it.starts,
            "load_ppm_before": it.load_ppm_before,
            "load_ppm_after": it.load_ppm_after,
        })
    };
    json!({
        "network": it.network,
        "partitions_before": it.partitions_before,
        "partitions_after": it.partitions_after,
        "cut_rate_before": it.cut_rate_before,
        "cut_rate_after": it.cut_rate_after,
        "changes": it.changes.iter().map(change).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::PartitionId;

    use super::*;

    #[test]
    fn who_has_to_restart_what_is_told() {
        let name = |text: &str| Name::new(text).unwrap();
        let id = |index| PartitionId::new(name("net"), index);
        let kept = PartitionChange {
            id: id(0),
            owner: Some(name("w1")),
            starts: vec![],
            stops: vec![name("b")],
            processes: 1,
            load_ppm_before: 500_000,
            load_ppm_after: 250_000,
        };
        let new = PartitionChange {
            id: id(2),
            owner: None,
            starts: vec![name("b")],
            stops: vec![],
            processes: 1,
            load_ppm_before: 0,
            load_ppm_after: 250_000,
        };
        let reshaping = Reshaping {
            network: name("net"),
            partitions_before: 2,
            partitions_after: 3,
            cut_rate_before: 10,
            cut_rate_after: 20,
            changes: vec![kept, new],
        };
        let text = reshaping_text(&reshaping, Some(7));
        let expected = "\
Network net changed at revision 7: partitions 2 -> 3, traffic between partitions 10 -> 20 bytes/s.

net/0  changes: 1 process, load 50.0% -> 25.0%, owner w1
  1 process removed: b

net/2  is new: 1 process, load 25.0%, no owner
  1 process added: b
";
        assert_eq!(text, expected);
        assert!(
            reshaping_text(&reshaping, None)
                .starts_with("Network net would change: partitions 2 -> 3")
        );
        assert_eq!(reshaping_json(&reshaping)["changes"][0]["stops"][0], "b");
    }
}
