//! A worker's side of a suspension: watches the suspension keys of each network that it runs, and
//! confirms once it has complied.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures::future::{BoxFuture, join_all};
use quorate_client::{Client, Error, internal::LiveWatch};
use quorate_core::{
    Filter, Kind, Name, Revision,
    internal::deployment::{
        DRAIN, DRAINED, confirmations_prefix, journal_key, lock_key, orders_prefix, pause_key,
    },
};
use tokio::{
    sync::mpsc,
    task,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::Journal;
use crate::{
    flow::{PeerId, ProcessName},
    problems::{ProblemKind, Problems},
    shared_flow::SharedFlow,
    store::read_prefix,
};

/// How long a drain runs before its first report of progress.
const FIRST_REPORT_AFTER: Duration = Duration::from_millis(200);
/// How often progress is reported, and the problem of an interrupted command is renewed.
const REPORT_EVERY: Duration = Duration::from_secs(1);
const ORDERS_MAX: usize = 16;

/// The state that the suspension keys demand of a network's workers.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Order {
    Run,
    /// Drain the network. `Drain` and `Stop` carry the revision of the lock.
    Drain(Revision),
    Stop(Revision),
    /// An indefinite drain, with the revision of the pause key.
    Pause(Revision),
    /// The command ended before its change was complete.
    Interrupted(Journal),
}

impl Order {
    /// Whether processes may run.
    fn allows(&self) -> bool {
        matches!(self, Self::Run | Self::Drain(_) | Self::Pause(_))
    }
}

/// An order, and whether a pause has drained the network, with the task that read them.
type Delivery = (Name, task::Id, (Order, bool));

/// The suspension state of each network that this worker runs.
#[derive(Debug)]
pub(crate) struct Suspensions {
    client: Client,
    own: PeerId,
    flow: SharedFlow,
    problems: Problems,
    networks: BTreeMap<Name, Followed>,
    orders: (mpsc::Sender<Delivery>, mpsc::Receiver<Delivery>),
}

#[derive(Debug)]
struct Followed {
    /// The process that an alert names.
    process: ProcessName,
    /// `None` until loaded, so nothing may start.
    order: Option<Order>,
    is_drained: bool,
    follower: AbortOnDropHandle<()>,
    /// The task that confirms or reports the current order.
    response: Option<AbortOnDropHandle<()>>,
}

impl Suspensions {
    pub(crate) fn new(client: Client, own: PeerId, flow: SharedFlow, problems: Problems) -> Self {
        Self {
            client,
            own,
            flow,
            problems,
            networks: BTreeMap::new(),
            orders: mpsc::channel(ORDERS_MAX),
        }
    }

    /// Waits until a network's order changes. The flag is true if the network resumes, and so may
    /// have been changed. Cancel safe.
    pub(crate) async fn changed(&mut self) -> (Name, bool) {
        loop {
            let (network, from, (order, is_drained)) =
                self.orders.1.recv().await.expect("`self` has a sender");
            let followed = self.networks.get_mut(&network);
            let Some(followed) = followed.filter(|it| it.follower.abort_handle().id() == from)
            else {
                continue;
            };
            followed.is_drained = is_drained;
            if followed.order.as_ref() != Some(&order) {
                let has_ended = match (&followed.order, &order) {
                    (None, _) | (_, Order::Stop(_) | Order::Interrupted(_)) => false,
                    (Some(before), Order::Drain(_) | Order::Pause(_)) => !before.allows(),
                    (Some(_), Order::Run) => true,
                };
                (followed.order, followed.response) = (Some(order), None);
                return (network, has_ended);
            }
        }
    }

    /// Returns whether the network of a process may run, and starts to watch that network.
    pub(crate) fn allows(&mut self, process: &ProcessName) -> bool {
        let followed = self.networks.entry(process.network.clone()).or_insert_with(|| {
            let task = follow(self.client.clone(), process.network.clone(), self.orders.0.clone());
            let follower = AbortOnDropHandle::new(tokio::spawn(task));
            Followed {
                process: process.clone(),
                order: None,
                is_drained: false,
                follower,
                response: None,
            }
        });
        followed.order.as_ref().is_some_and(Order::allows)
    }

    /// Whether the sources, timers and callers of a network must stop.
    pub(crate) fn drains(&self, network: &Name) -> bool {
        matches!(self.order(network), Some(Order::Drain(_) | Order::Pause(_)))
    }

    /// Whether a pause has drained the network, so that no caller has anything to redeliver.
    pub(crate) fn is_drained(&self, network: &Name) -> bool {
        self.drains(network) && self.networks[network].is_drained
    }

    fn order(&self, network: &Name) -> Option<&Order> {
        self.networks.get(network)?.order.as_ref()
    }

    /// Withdraws a confirmation after a process has started, since it may have messages to finish.
    pub(crate) fn withdraw(&mut self, network: &Name) {
        self.networks.entry(network.clone()).and_modify(|it| it.response = None);
    }

    /// Confirms the network's current order, once all of `drained` have completed.
    pub(crate) fn confirm(&mut self, network: &Name, drained: Vec<BoxFuture<'static, ()>>) {
        let followed = self.networks.get_mut(network);
        let Some(followed) = followed.filter(|it| it.response.is_none()) else { return };
        let response = match &followed.order {
            None | Some(Order::Run) => return,
            Some(
                order @ (Order::Drain(revision) | Order::Stop(revision) | Order::Pause(revision)),
            ) => {
                let key = if matches!(order, Order::Pause(_)) { pause_key } else { lock_key };
                let confirmation = Confirmation {
                    client: self.client.clone(),
                    own: self.own.clone(),
                    network: network.clone(),
                    order: (key(network), *revision),
                };
                tokio::spawn(confirmation.run(self.flow.clone(), drained))
            }
            Some(Order::Interrupted(journal)) => {
                let problems = self.problems.of_process(followed.process.clone());
                let text = format!(
                    "the network is suspended because `{}` was interrupted; run it again",
                    journal.command
                );
                tokio::spawn(async move {
                    loop {
                        problems.note(ProblemKind::Stuck, &text);
                        sleep(REPORT_EVERY).await;
                    }
                })
            }
        };
        followed.response = Some(AbortOnDropHandle::new(response));
    }

    /// Stops watching a network of which the worker no longer owns any partition.
    pub(crate) fn forget(&mut self, network: &Name) {
        self.networks.remove(network);
    }
}

/// The watch only triggers reads, which are linearizable.
async fn follow(client: Client, network: Name, orders: mpsc::Sender<Delivery>) {
    let key_prefix = orders_prefix(&network).into();
    let filter = Filter { kinds: vec![Kind::Entry], key_prefix, ..Filter::default() };
    let mut watch = LiveWatch::new(&client, filter);
    while !orders.is_closed() {
        watch.next_revision().await;
        match read(&client, &network).await {
            Ok(order) => drop(orders.send((network.clone(), task::id(), order)).await),
            Err(error) => watch.restart(&error),
        }
    }
}

async fn read(client: &Client, network: &Name) -> Result<(Order, bool), Error> {
    let prefix = orders_prefix(network);
    let found = read_prefix(client, &prefix).await?.entries;
    let entry = |key: String| found.iter().find(|it| it.suffix == key[prefix.len()..]);
    let pause = entry(pause_key(network));
    let order = match (entry(lock_key(network)), entry(journal_key(network))) {
        (None, None) => pause.map_or(Order::Run, |it| Order::Pause(it.modified)),
        (None, Some(journal)) => Order::Interrupted(Journal::decode(&journal.value)),
        (Some(lock), None) if lock.value == DRAIN => Order::Drain(lock.modified),
        (Some(lock), _) => Order::Stop(lock.modified),
    };
    Ok((order, pause.is_some_and(|it| it.value == DRAINED)))
}

/// A worker's response to one order.
struct Confirmation {
    client: Client,
    own: PeerId,
    network: Name,
    /// The key and revision of the order.
    order: (String, Revision),
}

impl Confirmation {
    /// Reports progress until all of `drained` have ended, and then confirms.
    async fn run(self, flow: SharedFlow, drained: Vec<BoxFuture<'static, ()>>) {
        let (mut drained, mut pause, mut reported) =
            (pin!(join_all(drained)), FIRST_REPORT_AFTER, None);
        while timeout(pause, &mut drained).await.is_err() {
            let progress @ (in_flight, handled) = flow.with(|flow| flow.progress(&self.network));
            if reported.replace(progress) != Some(progress) {
                self.write(format!("draining {in_flight} {handled}")).await;
            }
            pause = REPORT_EVERY;
        }
        self.write(self.order.1.to_string()).await;
    }

    async fn write(&self, value: String) {
        let Self { client, own, network, order } = self;
        let key = format!("{}{}", confirmations_prefix(network), own.worker);
        loop {
            let current = client.transaction().when_modified_at(&order.0, order.1);
            let Err(error) = current.put_bound(&key, value.clone(), own.session).commit().await
            else {
                return;
            };
            tracing::warn!(%error, %network, "cannot confirm the suspension of the network");
            sleep(REPORT_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_core::{SessionId, fixtures::name};

    use super::*;
    use crate::{
        flow::{FlowLimits, WindowLimits},
        testing::{cancelling, unanswered_client},
    };

    #[tokio::test(start_paused = true)]
    async fn an_order_survives_cancellation() {
        let (client, _server) = unanswered_client();
        let own = PeerId { worker: name("w"), session: SessionId::default() };
        let caller = WindowLimits { messages_max: 1, bytes_max: 1 };
        let flow = SharedFlow::new(FlowLimits { memory_bytes_max: 1, hops_max: 1, caller });
        let mut suspensions = Suspensions::new(client, own, flow, Problems::default());
        let process = ProcessName { network: name("n"), process: name("p") };
        assert!(!suspensions.allows(&process));
        assert!(suspensions.changed().now_or_never().is_none());

        let follower = suspensions.networks[&process.network].follower.abort_handle().id();
        suspensions.orders.0.try_send((name("n"), follower, (Order::Run, false))).unwrap();
        let changed = cancelling("the order", async || suspensions.changed().await).await;
        assert_eq!(changed, (name("n"), false));
        assert!(suspensions.allows(&process));
    }
}
