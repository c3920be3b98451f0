//! The lists of workers, cordons and sessions.

use std::collections::HashMap;

use quorate_core::{
    Key, KeyRange, Kind, Name, Need, Record, SessionId, State, Worker,
    internal::{job_of_session, needs::units_of_worker, partial, policy::cordons},
};
use quorate_plan::internal::WorkerLoads;
use quorate_proto::{
    ConvertError,
    convert::{needs::unit_names, record::record},
    v1,
};
use tonic::Status;

use super::{
    Header, List, Outcome,
    pager::{Pager, skip_to},
};

/// Never filtered by role: released commands that edit a network's state wait only for the workers in it.
impl List for v1::ListWorkersRequest {
    type Response = v1::ListWorkersResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Worker))
    }

    fn also_visits(&self) -> Option<KeyRange> {
        (!self.without_loads).then(|| KeyRange::all(Kind::Partition))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let mut loads = (!self.without_loads).then(|| WorkerLoads::of(state));
        let mut failure = None;
        let mut sessions = HashMap::new();
        let workers = pager.records(state, &self.range()?, |key, found| {
            let (name, session) = (key.id::<Worker>()?, found.value.session());
            let counts = session.map(|id| sessions.entry(id).or_insert_with(|| owned(state, id)));
            let load = loads.as_mut().map_or(Ok(None), |loads| loads.get(&name));
            let load_ppm = load.map_err(|error| failure = Some(error)).ok()?.unwrap_or(0);
            Some(v1::WorkerSummary {
                worker: Some(record(key, found)),
                partitions: counts.and_then(|it| it.get(&name).copied()).unwrap_or(0),
                load_ppm,
                units: units_of_worker(state, &name).map(unit_names).unwrap_or_default(),
            })
        });
        match failure {
            Some(error) => Err(Status::internal(error.to_string())),
            None => Ok(v1::ListWorkersResponse { header, workers }),
        }
    }
}

impl List for v1::ListCordonsRequest {
    type Response = v1::ListCordonsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(Need::read).map(partial)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Worker))
    }

    fn is_indexed(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let visible = pager.visible.clone();
        let names = cordons(state).filter(|name| visible.may_read(&Key::worker(name)));
        let names = names.map(|name| (name.to_string(), String::from(name)));
        Ok(Self::Response { header, workers: pager.section(|start| skip_to(start, names)) })
    }
}

impl List for v1::ListSessionsRequest {
    type Response = v1::ListSessionsResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(Need::read).map(partial)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::all(Kind::Session))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let visible = pager.visible.clone();
        let sessions = pager.section(|start| {
            let start = str::from_utf8(&start).ok().and_then(SessionId::parse);
            let ids = start.into_iter().chain(state.sessions_after(start).map(|(id, _)| id));
            let ids = ids.filter(|id| visible.shows(state, &Key::session(*id)));
            ids.map(|id| (id.to_string().into(), session(state, id)))
        });
        Ok(v1::ListSessionsResponse { header, sessions })
    }
}

pub(super) fn session(state: &State, id: SessionId) -> Option<v1::SessionSummary> {
    let session = state.session(id)?;
    Some(v1::SessionSummary {
        id: Some(id.into()),
        ttl_ms: session.ttl_ms,
        label: session.own_label().to_owned(),
        account: session.account().unwrap_or_default().to_owned(),
        held: u32::try_from(state.bound_to(id)?.len()).unwrap_or(u32::MAX),
        job: job_of_session(state, id).cloned().map(Into::into),
    })
}

/// Counts the partitions that each worker of a session owns, including those being released.
fn owned(state: &State, session: SessionId) -> HashMap<Name, u32> {
    let bound =
        |kind| state.bound_to(session).into_iter().flatten().filter(move |key| key.kind == kind);
    let mut workers = bound(Kind::Worker).filter_map(Key::id::<Worker>);
    if let (Some(only), None) = (workers.next(), workers.next()) {
        return [(only, u32::try_from(bound(Kind::Partition).count()).unwrap_or(u32::MAX))].into();
    }
    let mut counts = HashMap::new();
    for found in bound(Kind::Partition).filter_map(|key| state.get(key)) {
        if let Record::Partition(partition) = &found.value
            && let Some(owner) = &partition.owner
        {
            *counts.entry(owner.worker.clone()).or_default() += 1;
        }
    }
    counts
}
