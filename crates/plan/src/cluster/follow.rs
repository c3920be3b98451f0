//! Incremental updates of a view, so that a reconcile pass costs time proportional to the changes.
//!
//! Invariant: an updated view equals a rebuilt one, except for its ties and the `rests` flags that the caller set.

use quorate_core::{
    Connection, ConnectionId, Key, KeyRange, Kind, Load, LoadId, Partition, RecordValue, State,
    Throughput,
};

use super::{
    from_state::{Implied, observed, partition_spec, rate},
    view::ClusterView,
};

impl ClusterView {
    /// Applies the `changed` keys of the state that this view was built from: loads, throughput and
    /// partition locations. Returns false if anything else that matters changed; the view must then
    /// be rebuilt.
    #[must_use]
    pub fn follow<'a>(
        &mut self,
        state: &State,
        changed: impl IntoIterator<Item = &'a Key>,
    ) -> bool {
        let mut implied = None;
        changed.into_iter().all(|key| match key.kind {
            Kind::Load => self.follow_load(state, key),
            Kind::Throughput => self.follow_throughput(state, key),
            Kind::Partition => {
                let implied = implied.get_or_insert_with(|| Implied::of(state));
                self.follow_partition(state, implied, key)
            }
            Kind::Worker | Kind::Network | Kind::Connection | Kind::Setting => false,
            // These determine which networks a worker may run.
            Kind::Role | Kind::Account => false,
            _ => true,
        })
    }

    fn follow_load(&mut self, state: &State, key: &Key) -> bool {
        let Some(LoadId::Partition(id)) = key.id::<Load>() else { return true };
        let Some(partition) = self.partition(&id) else { return true };
        let observed = observed(state, &id);
        if observed.is_some() && self.observed.is_none() {
            // The first load changes the unit of all usage.
            return false;
        }
        self.change(partition, |view| {
            view.partitions[partition as usize].observed_ppm = observed;
            view.observe(partition);
        });
        // A deleted load may have been the last observed one, so it forces a rebuild.
        observed.is_some()
    }

    fn follow_throughput(&mut self, state: &State, key: &Key) -> bool {
        let Some(id) = key.id::<Throughput>() else { return true };
        let rate_of = |id: &ConnectionId| {
            let connection = state.get(&Key::connection(id))?;
            let [from, _] = id.ends();
            let connection = Connection::of(&connection.value)?;
            Some(rate(state.get(&Key::throughput(&from)), connection))
        };
        let range = KeyRange::from_partition(&id);
        let leaving = state.range(&range).filter_map(|(key, _)| key.as_connection());
        leaving.into_iter().all(|there| {
            let back = ConnectionId { from: there.to, to: there.from, ..there.clone() };
            let rates = [rate_of(&there), rate_of(&back)].into_iter().flatten();
            let [from, to] = there.ends().map(|id| self.partition(&id));
            from.zip(to).is_some_and(|ends| self.set_rate(ends, rates))
        })
    }

    fn follow_partition(&mut self, state: &State, implied: &Implied, key: &Key) -> bool {
        let Some(id) = key.as_partition() else { return true };
        let spec = state.get(key).and_then(|record| {
            let partition = Partition::of(&record.value)?;
            let found = (id.clone(), partition, record.modified);
            partition_spec(state, self.counted, implied, found)
        });
        let (number, spec) = match (self.partition(&id), spec) {
            (Some(number), Some(spec)) => (number, spec),
            (None, None) => return true,
            _ => return false,
        };
        let known = &self.partitions[number as usize];
        if known.demand != spec.demand
            || known.apart != spec.apart
            || known.requires != spec.requires
            || (spec.observed_ppm.is_some() && self.observed.is_none())
        {
            return false;
        }
        self.change(number, |view| {
            view.worker_of[number as usize] =
                spec.worker.as_ref().and_then(|worker| view.worker(worker));
            view.partitions[number as usize] = spec;
            view.observe(number);
        });
        true
    }

    /// Updates a partition's usage from its observed load.
    fn observe(&mut self, partition: u32) {
        if let Some(observed) = &mut self.observed {
            observed.update(partition as usize, &self.partitions[partition as usize], &self.needs);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::{
        Command, EdgeThroughput, Level, ProcessThroughput,
        fixtures::{accept, chain, empty_state, name, partition},
    };

    use super::*;

    #[test]
    fn traffic_that_was_measured_is_followed() {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        accept(&mut state, &Command::ApplyNetwork(chain("n", 3)));
        let mut view = ClusterView::of(&state).unwrap();
        let exchanged =
            |view: &ClusterView, with| view.neighbors(1).iter().find(|it| it.0 == with).unwrap().1;
        assert_eq!((exchanged(&view, 0), exchanged(&view, 2)), (1, 1), "as declared");
        for (bytes, rate) in [(50_000, 5_000), (0, 1)] {
            let sent = EdgeThroughput {
                to: name("p2"),
                messages: 5,
                bytes,
                unfinished: 0,
                oldest_ms: 0,
                is_full: false,
            };
            let process = ProcessThroughput {
                process: name("p1"),
                instances: 1,
                interval_ms: 10_000,
                busy_us: 0,
                handled: 5,
                arrived: 0,
                waiting: 0,
                sent: vec![sent],
            };
            let seen = Throughput { processes: vec![process] };
            let id = partition("n/1");
            accept(
                &mut state,
                &Command::ReportThroughput { seen: vec![(id.clone(), Arc::new(seen))] },
            );
            assert!(view.follow(&state, [&Key::throughput(&id)]));
            assert_eq!((exchanged(&view, 0), exchanged(&view, 2)), (1, rate));
            assert_eq!(format!("{view:?}"), format!("{:?}", ClusterView::of(&state).unwrap()));
        }
    }
}
