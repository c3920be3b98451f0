//! No session is lost while its holder can reach a member with a quorum.
//!
//! The holders run on the clients' host, and so does the monitor that asks each member for its status. A member names a
//! leader only while it is in contact with a quorum. If one did so throughout the last [`CHANCE`] before a loss, the holder
//! should have renewed its session there.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::MemberId;

use super::{Check, Finding, Found, Work, order::FINDINGS_MAX, starvation::Deadline};
use crate::history::{Line, Nanos, What};

/// With the default TTL, `quorate lock` tries to renew for 4.1 s before it stops its command. A member may name a leader for
/// a second after it has lost it.
const CHANCE: Duration = Duration::from_secs(3);
/// A member that leaves the monitor without a status for longer may be frozen or cut off.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// An unbroken series of a member's reports that it has a leader.
#[derive(Clone, Copy)]
struct Contact {
    first: Nanos,
    last: Nanos,
}

/// A run without a load balancer has nothing to check.
pub(crate) fn check(lines: &[Line]) -> Found {
    if !matches!(lines.first(), Some(Line { what: What::Start(start), .. }) if start.one_address) {
        return Found::default();
    }

    let mut contacts: BTreeMap<MemberId, Contact> = BTreeMap::new();
    let mut findings = Vec::new();
    let mut held = 0;
    for line in lines {
        let now = line.time;
        contacts.retain(|_, contact| now.since(contact.last) <= SILENCE_MAX);
        match &line.what {
            What::Status(status) if status.leader.is_some() => {
                contacts.entry(status.node).or_insert(Contact { first: now, last: now }).last = now;
            }
            What::Status(status) => drop(contacts.remove(&status.node)),
            What::Holder(event) if event.holds => held += 1,
            What::Holder(event) => {
                let usable = contacts.iter().find(|(_, it)| it.last.since(it.first) >= CHANCE);
                if let Some((member, contact)) = usable {
                    let message = format!(
                        "holder {} lost its session at {:.1}s, although host{member} had a quorum since {:.1}s",
                        event.holder,
                        now.seconds(),
                        contact.first.seconds(),
                    );
                    let finding = Finding::invalid(Check::Sessions, message).shown_by([line.index]);
                    findings.push(finding.due(Deadline::Between(now.minus(CHANCE), now)));
                }
            }
            _ => {}
        }
    }
    findings.truncate(FINDINGS_MAX);
    Found { findings, work: vec![Work { name: "sessions held", done: held, needed: 1 }] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{check::sample::History, history::HolderEvent};

    /// The findings on a session that is lost after 10 s. `status` says whether member 1 has a leader in each half second,
    /// or that it is silent.
    fn findings(status: impl Fn(u64) -> Option<bool>) -> usize {
        let mut history = History::started(0, 0, 0);
        if let What::Start(start) = &mut history.lines[0].what {
            start.one_address = true;
        }
        history.add(What::Holder(HolderEvent { holder: 0, holds: true }));
        for tick in 1..=20 {
            let first = history.lines.len();
            if let Some(has_leader) = status(tick) {
                history.status(1, 2, 1, 1, 1);
                if let What::Status(status) = &mut history.lines[first].what {
                    status.leader = has_leader.then_some(MemberId(2));
                }
            }
            if tick == 20 {
                history.add(What::Holder(HolderEvent { holder: 0, holds: false }));
            }
            for line in &mut history.lines[first..] {
                line.time = Nanos(tick * 500_000_000);
            }
        }
        check(&history.lines).findings.len()
    }

    #[test]
    fn a_loss_needs_an_outage_that_lasted_until_shortly_before_it() {
        assert_eq!(findings(|_| Some(true)), 1);
        assert_eq!(findings(|tick| Some(tick >= 14)), 1);
        assert_eq!(findings(|tick| Some(tick >= 15)), 0);
        assert_eq!(findings(|tick| Some(tick < 12)), 0);
        assert_eq!(findings(|tick| (tick < 12).then_some(true)), 0);
        assert_eq!(findings(|tick| (!(12..17).contains(&tick)).then_some(true)), 0);
    }
}
