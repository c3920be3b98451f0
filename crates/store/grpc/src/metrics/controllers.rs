//! Metrics of the leader's controllers: their actions and hold reasons.

use prometheus::proto::MetricFamily;
use quorate_control::activity::{Activity, ControllerCounts, ControllerName};

use super::family::{counter, counters, float, gauge, gauge_sample, gauges, times};

/// Returns the metrics of all controllers. The assigner has only its planning time here; its work
/// shows in `quorate_partitions`.
pub(super) fn families(activity: &Activity) -> Vec<MetricFamily> {
    let counted = ControllerName::ALL.into_iter().filter(|it| *it != ControllerName::Assigner);
    let counted = counted
        .flat_map(|controller| of_controller(controller, &activity.counts(controller)))
        .chain([planning(activity)]);
    counted.collect()
}

fn planning(activity: &Activity) -> MetricFamily {
    let labels = ControllerName::ALL.map(|it| [("controller", it.as_str())]);
    let planned = ControllerName::ALL.map(|it| activity.counts(it).planned);
    times(
        "quorate_controller_planning_seconds_total",
        "Time that controllers on this coordinator spent in reconcile passes.",
        labels.iter().map(|it| &it[..]).zip(planned),
    )
}

fn of_controller(controller: ControllerName, counts: &ControllerCounts) -> Vec<MetricFamily> {
    let name = controller.as_str().replace('-', "_");
    let held = controller.hold_reasons().iter().map(|reason| {
        let is = f64::from(u8::from(counts.held == Some(*reason)));
        gauge_sample(&[("reason", reason.as_str())], is)
    });
    let mut families = vec![
        counter(
            &format!("quorate_{name}_looks_total"),
            &format!("Reconcile passes of the {controller} on this coordinator."),
            counts.looks,
        ),
        counter(
            &format!("quorate_{name}_refused_total"),
            &format!(
                "Changes by the {controller} that were refused: a concurrent change or a limit."
            ),
            counts.refused,
        ),
        gauges(
            &format!("quorate_{name}_held"),
            &format!("1 for the reason that most recently kept the {controller} from acting."),
            held.collect(),
        ),
    ];
    families.extend(actions(controller, &name, counts));
    if controller == ControllerName::ConnectionManager {
        families.push(gauge(
            "quorate_connection_manager_waiting",
            "Connections that wait for a report or for the end of their back-off.",
            float(u64::try_from(counts.waiting).unwrap_or(u64::MAX)),
        ));
    }
    families
}

/// Returns a controller's action counts, as one labelled counter or as one counter per action.
fn actions(controller: ControllerName, name: &str, counts: &ControllerCounts) -> Vec<MetricFamily> {
    let count = |action| counts.done.get(action).copied().unwrap_or(0);
    let (metric, label, help) = match controller {
        ControllerName::Distributor => {
            let each = controller.actions().iter().map(|action| {
                let help = match *action {
                    "required" => "Partitions whose required allocation this coordinator changed.",
                    "granted" => "Allocations that this coordinator granted.",
                    "revoked" => {
                        "Grants that this coordinator revoked for a tenant below its guarantee."
                    }
                    _ => "Grants that this coordinator ended, because they were revoked or idle.",
                };
                counter(&format!("quorate_distributor_{action}_total"), help, count(*action))
            });
            return each.collect();
        }
        ControllerName::Balancer => {
            ("moves", "reason", "Moves of partitions that this coordinator started, by reason.")
        }
        ControllerName::ConnectionManager => (
            "changes",
            "state",
            "Connections that this coordinator changed, by new state: connecting (retried), \
             broken (not reported in time) or failed (retries exhausted).",
        ),
        _ => ("actions", "action", "Changes made by this controller on this coordinator."),
    };
    let labels: Vec<_> = controller.actions().iter().map(|action| [(label, *action)]).collect();
    let done = controller.actions().iter().zip(&labels);
    let done = done.map(|(action, labels)| (labels.as_slice(), count(*action)));
    vec![counters(&format!("quorate_{name}_{metric}_total"), help, done)]
}
