//! Plans, layouts and explanations.

use quorate_core::{
    Key, PartitionId, Revision,
    registry::plan::{
        Alternative, Basis, EvacuationCause, Explanation, GranularityLimit, Layout, Move,
        MoveReason, Obstacle, Occupancy, PartitionLayout, PlacementReason, Plan, ProcessMove,
        ProcessReason, RejectedPartition, Standing, Verdict, WorkerStanding,
    },
};

use super::{
    ConvertError, Within, decode_enum, each,
    fields::{Field, fields, message_field},
    name, nested, optional_name,
    write::partition_id,
};
use crate::v1;

/// The subjects of the rule `NOT_ACTIVE`.
const DOWN: &str = "down";
const DRAINING: &str = "draining";

impl From<&Plan> for v1::Plan {
    fn from(plan: &Plan) -> Self {
        let wave = |moves: &Vec<Move>| v1::Wave { moves: moves.iter().map(Into::into).collect() };
        let record = |(key, modified): &(Key, Revision)| v1::BasisRecord {
            key: Some(key.clone().into()),
            modified: modified.get(),
        };
        Self {
            targets: plan.basis.targets.iter().map(Into::into).collect(),
            basis: plan.basis.records.iter().map(record).collect(),
            before: Some((&plan.before).into()),
            after: Some((&plan.after).into()),
            waves: plan.waves.iter().map(wave).collect(),
            rejected: plan.rejected.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<v1::Plan> for Plan {
    type Error = ConvertError;

    fn try_from(plan: v1::Plan) -> Result<Self, ConvertError> {
        let record = |record: v1::BasisRecord| {
            let key = nested(record.key, "key")?;
            Ok((key, Revision(record.modified)))
        };
        let wave = |wave: v1::Wave| each(wave.moves, "moves", TryInto::try_into);
        Ok(Self {
            basis: Basis {
                records: each(plan.basis, "basis", record)?,
                targets: each(plan.targets, "targets", TryInto::try_into)?,
            },
            before: nested(plan.before, "before")?,
            after: nested(plan.after, "after")?,
            waves: each(plan.waves, "waves", wave)?,
            rejected: each(plan.rejected, "rejected", TryInto::try_into)?,
        })
    }
}

fields!(Occupancy = v1::Occupancy { worker, partitions, newest });

impl From<&Move> for v1::PartitionMove {
    fn from(one: &Move) -> Self {
        let subject = match &one.reason {
            MoveReason::Label { label } => label.clone(),
            MoveReason::Overload { resource } => resource.to_string(),
            MoveReason::AntiAffinity { group } => group.to_string(),
            MoveReason::Reserved { partition } => partition.to_string(),
            _ => String::new(),
        };
        Self {
            partition: one.partition.to_string(),
            from: one.from.as_ref().map(ToString::to_string).unwrap_or_default(),
            to: one.to.to_string(),
            reason: one.reason.number(),
            subject,
            text: one.reason.to_string(),
            gain: one.gain,
            cost: one.cost,
            waits_for: one.waits_for.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<v1::PartitionMove> for Move {
    type Error = ConvertError;

    fn try_from(one: v1::PartitionMove) -> Result<Self, ConvertError> {
        let unknown = || ConvertError::new("reason", format!("unknown value {}", one.reason));
        let reason = match v1::MoveReason::try_from(one.reason).map_err(|_| unknown())? {
            v1::MoveReason::Unspecified => return Err(unknown()),
            v1::MoveReason::Place => MoveReason::Place,
            v1::MoveReason::Draining => MoveReason::Evacuate(EvacuationCause::Draining),
            v1::MoveReason::Down => MoveReason::Evacuate(EvacuationCause::Down),
            v1::MoveReason::Label => MoveReason::Label { label: one.subject },
            v1::MoveReason::Overload => {
                MoveReason::Overload { resource: name(&one.subject, "subject")? }
            }
            v1::MoveReason::AntiAffinity => {
                MoveReason::AntiAffinity { group: name(&one.subject, "subject")? }
            }
            v1::MoveReason::Reserved => {
                MoveReason::Reserved { partition: partition_id(&one.subject, "subject")? }
            }
            v1::MoveReason::Balance => MoveReason::Balance,
            v1::MoveReason::Traffic => MoveReason::Traffic,
        };
        Ok(Self {
            partition: partition_id(&one.partition, "partition")?,
            from: optional_name(&one.from, "from")?,
            to: name(&one.to, "to")?,
            reason,
            gain: one.gain,
            cost: one.cost,
            waits_for: each(one.waits_for, "waits_for", |text| partition_id(&text, ""))?,
        })
    }
}

fields!(RejectedPartition = v1::RejectedPartition { partition, blocked });
message_field!(Obstacle = v1::Blocked);

impl From<&Obstacle> for v1::Blocked {
    fn from(blocked: &Obstacle) -> Self {
        let (subject, amount) = match blocked {
            Obstacle::Label { label } => (label.clone(), 0),
            Obstacle::Full { partitions_max } => (String::new(), *partitions_max),
            Obstacle::Capacity { resource, missing } => (resource.to_string(), *missing),
            Obstacle::AntiAffinity { group, .. } => (group.to_string(), 0),
            Obstacle::Down => (DOWN.to_owned(), 0),
            Obstacle::Draining => (DRAINING.to_owned(), 0),
            _ => (String::new(), 0),
        };
        let partition = match blocked {
            Obstacle::AntiAffinity { partition, .. } | Obstacle::Reserved { partition } => {
                partition.to_string()
            }
            _ => String::new(),
        };
        Self { rule: blocked.number(), subject, amount, text: blocked.to_string(), partition }
    }
}

impl TryFrom<v1::Blocked> for Obstacle {
    type Error = ConvertError;

    fn try_from(blocked: v1::Blocked) -> Result<Self, ConvertError> {
        let unknown = || ConvertError::new("rule", format!("unknown value {}", blocked.rule));
        Ok(match v1::BlockedRule::try_from(blocked.rule).map_err(|_| unknown())? {
            v1::BlockedRule::Unspecified => return Err(unknown()),
            v1::BlockedRule::NoWorker => Self::NoWorker,
            v1::BlockedRule::NotActive => match blocked.subject.as_str() {
                DOWN => Self::Down,
                DRAINING => Self::Draining,
                _ => Self::NotActive,
            },
            v1::BlockedRule::Label => Self::Label { label: blocked.subject },
            v1::BlockedRule::Reserved => {
                Self::Reserved { partition: partition_id(&blocked.partition, "partition")? }
            }
            v1::BlockedRule::Pool => Self::Pool { reason: blocked.text },
            v1::BlockedRule::Full => Self::Full { partitions_max: blocked.amount },
            v1::BlockedRule::Capacity => {
                let resource = name(&blocked.subject, "subject")?;
                Self::Capacity { resource, missing: blocked.amount }
            }
            v1::BlockedRule::AntiAffinity => Self::AntiAffinity {
                group: name(&blocked.subject, "subject")?,
                partition: partition_id(&blocked.partition, "partition")?,
            },
        })
    }
}

fields!(Standing = v1::Standing { workers, deviation_ppm, traffic });
fields!(WorkerStanding = v1::WorkerStanding { worker, partitions, load_ppm });

impl From<&Alternative> for v1::Alternative {
    fn from(other: &Alternative) -> Self {
        let worker = other.worker.to_string();
        match &other.verdict {
            Verdict::Blocked(blocked) => {
                Self { worker, blocked: Some(blocked.into()), ..Self::default() }
            }
            Verdict::Possible { traffic, load_ppm, over_ppm } => Self {
                worker,
                blocked: None,
                traffic: *traffic,
                load_ppm: *load_ppm,
                over_ppm: *over_ppm,
            },
        }
    }
}

impl TryFrom<v1::Alternative> for Alternative {
    type Error = ConvertError;

    fn try_from(other: v1::Alternative) -> Result<Self, ConvertError> {
        let v1::Alternative { worker, blocked, traffic, load_ppm, over_ppm } = other;
        let verdict = match blocked {
            Some(blocked) => Verdict::Blocked(blocked.try_into().within("blocked")?),
            None => Verdict::Possible { traffic, load_ppm, over_ppm },
        };
        Ok(Self { worker: name(&worker, "worker")?, verdict })
    }
}

impl From<PlacementReason> for v1::PlacementReason {
    fn from(reason: PlacementReason) -> Self {
        Self {
            cause: reason.cause,
            text: reason.text,
            worker: reason.worker.map(String::from).unwrap_or_default(),
            until_ms: reason.until_ms.unwrap_or(0),
            left_ms: reason.left_ms.unwrap_or(0),
        }
    }
}

impl TryFrom<v1::PlacementReason> for PlacementReason {
    type Error = ConvertError;

    fn try_from(reason: v1::PlacementReason) -> Result<Self, ConvertError> {
        let has_deadline = reason.until_ms > 0;
        Ok(Self {
            worker: optional_name(&reason.worker, "worker")?,
            cause: reason.cause,
            text: reason.text,
            until_ms: has_deadline.then_some(reason.until_ms),
            left_ms: has_deadline.then_some(reason.left_ms),
        })
    }
}

/// Decodes the explanation of a partition's placement.
///
/// # Errors
/// [`ConvertError`] if the response is malformed.
pub fn explanation(
    partition: PartitionId,
    answer: v1::ExplainPartitionResponse,
) -> Result<Explanation, ConvertError> {
    Ok(Explanation {
        partition,
        worker: optional_name(&answer.worker, "worker")?,
        leaving: optional_name(&answer.leaving, "leaving")?,
        reason: answer.reason.map(PlacementReason::try_from).transpose().within("reason")?,
        traffic: answer.traffic,
        load_ppm: answer.load_ppm,
        fair_ppm: answer.fair_ppm,
        others: each(answer.others, "others", TryInto::try_into)?,
    })
}

fields!(PartitionLayout = v1::LaidOutPartition { id, processes, demand, load_ppm });

impl From<&Layout> for v1::Layout {
    fn from(layout: &Layout) -> Self {
        Self {
            partitions: layout.partitions.iter().map(Into::into).collect(),
            deviation_ppm: layout.deviation_ppm,
            limited_by: layout
                .limited
                .as_ref()
                .map_or_else(String::new, |it| it.process.to_string()),
            limited_ppm: layout.limited.as_ref().map_or(0, |it| it.share_ppm),
        }
    }
}

impl TryFrom<v1::Layout> for Layout {
    type Error = ConvertError;

    fn try_from(layout: v1::Layout) -> Result<Self, ConvertError> {
        let partitions = each(layout.partitions, "partitions", TryInto::try_into)?;
        let limited = optional_name(&layout.limited_by, "limited_by")?;
        let share_ppm = layout.limited_ppm;
        let limited = limited.map(|process| GranularityLimit { process, share_ppm });
        Ok(Self { partitions, deviation_ppm: layout.deviation_ppm, limited })
    }
}

fields!(ProcessMove = v1::ProcessMove { process, from, to, reason, gain, cost });

impl Field<i32> for ProcessReason {
    fn encode(&self) -> i32 {
        self.number()
    }

    fn decode(number: i32) -> Result<Self, ConvertError> {
        decode_enum(number, |number| Self::ALL.into_iter().find(|reason| reason.number() == number))
    }
}
