//! Tells the program which workers to dial, and passes on what it observes.

use std::collections::BTreeMap;

use quorate_client::{
    Client,
    internal::{LinkKeeper, when_some},
};
use quorate_core::{ConnectionObservation, Epoch, LinkId, Name, SessionId};

use super::protocol::{Event, LinkLine};

/// The links of a program that keeps its own connections.
pub(super) struct Links {
    client: Client,
    worker: Name,
    keeper: Option<(SessionId, LinkKeeper)>,
    /// The workers that the program was told to dial, with the epochs of their links.
    told: BTreeMap<Name, Epoch>,
    has_news: bool,
}

impl Links {
    pub(super) fn new(client: &Client, worker: &Name) -> Self {
        Self {
            client: client.clone(),
            worker: worker.clone(),
            keeper: None,
            told: BTreeMap::new(),
            has_news: false,
        }
    }

    /// Waits until the links have changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        when_some(self.keeper.as_mut().map(|(_, keeper)| keeper.changed())).await;
        self.has_news = true;
    }

    /// Returns what the program does not know yet about the links of the worker's current session.
    pub(super) fn events(&mut self, session: Option<SessionId>) -> Vec<Event> {
        if self.keeper.as_ref().map(|it| it.0) != session {
            self.keeper = session.map(|id| (id, LinkKeeper::start(&self.client, &self.worker, id)));
            self.has_news = true;
        }
        if !std::mem::take(&mut self.has_news) {
            return Vec::new();
        }
        let (mut former, mut events) = (std::mem::take(&mut self.told), Vec::new());
        if let Some((_, keeper)) = &self.keeper {
            for (id, link) in keeper.links().into_iter().filter(|(id, _)| id.from == self.worker) {
                if id.is_local() {
                    keeper.observe(&id, Some(link.epoch), ConnectionObservation::Up);
                    continue;
                }
                if former.remove(&id.to) != Some(link.epoch) {
                    let (address, epoch) = (link.to.address.clone(), link.epoch.to_string());
                    events.push(Event::Dial {
                        to: id.to.to_string(),
                        address,
                        epoch,
                        token: link.epoch.token(),
                    });
                }
                self.told.insert(id.to, link.epoch);
            }
        }
        former.into_keys().map(|to| Event::HangUp { to: to.into() }).chain(events).collect()
    }

    /// Handles `link`. The error is a message for the program's author.
    pub(super) fn observe(
        &self,
        LinkLine { from, to, assignment, observed }: LinkLine,
    ) -> Result<(), String> {
        let name = |text: &str| Name::new(text).map_err(|error| error.to_string());
        let id = match (from, to) {
            (None, Some(to)) => LinkId::new(self.worker.clone(), name(&to)?),
            (Some(from), None) => LinkId::new(name(&from)?, self.worker.clone()),
            _ => {
                return Err(
                    "`link` needs either `to` or `from`, with the name of the other worker"
                        .to_owned(),
                );
            }
        };
        if id.is_local() {
            return Err(format!("{} is this worker: name the other one", self.worker));
        }
        let seen = observed.read()?;
        let links = self.keeper.as_ref().map(|(_, keeper)| keeper.links()).unwrap_or_default();
        let epoch = assignment.epoch(links.get(&id).map(|link| link.epoch))?;
        if let Some((_, keeper)) = &self.keeper {
            keeper.observe(&id, epoch, seen);
        }
        Ok(())
    }
}
