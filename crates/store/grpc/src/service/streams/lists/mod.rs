//! Every list, whole or in pages (`ListService`).
//!
//! A list is defined once, as a [`List`], so both forms have the same permissions and items.
//!
//! All pages are read from the state of the first. The member retains that state if it has the
//! capacity, so a listing finishes even if writes turn the history over. Any member that lacks the
//! state rebuilds it from the history, so a listing survives a failover or a load balancer.
//!
//! Invariant: each page is authorized against the current state, never the retained one.

mod keys;
mod locks;
mod networks;
mod pager;
mod quotas;
mod records;
mod retained;
mod token;
mod view_pages;
pub(crate) mod views;
mod workers;

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use quorate_core::{
    KeyRange, Need, Revision, State,
    internal::{Visible, rewound},
};
use quorate_platform::task::{inherit, run_blocking};
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    v1::{self, list_page_request, list_page_response, list_service_server::ListService},
};
use quorate_replica::{
    header,
    outcome::Freshness,
    overload::cost::{PART, READ_MAX},
};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, async_trait};

use self::{
    pager::{Cursor, Pager, from_key},
    retained::{ACTIVE, Retained},
    token::Token,
};
use crate::rpc::status::panicked;
use crate::service::{
    Context,
    call::{
        caller::Caller,
        read::{Extent, Reader},
    },
    keys::page::{records_max, room},
};

const DEFAULT_PAGE_SIZE: u32 = 1_000;
/// Well below the 4 MiB that gRPC clients accept by default.
const PAGE_BYTES_MAX: usize = 1 << 20;

type Header = Option<v1::ResponseHeader>;
type Outcome<L> = Result<<L as List>::Response, Status>;

/// The request of a list.
pub(crate) trait List: Clone + Send + Sync + 'static {
    type Response: Message + 'static;

    /// Returns the records that the list is derived from.
    fn range(&self) -> Result<KeyRange, ConvertError>;

    /// With a partial need, `read` must filter by `Pager::visible`, as `Pager::records` does.
    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(Need::read)
    }

    /// Returns the request's own limit on the items of a response, if it has such a field.
    fn limit(&self) -> Option<u32> {
        None
    }

    /// Returns whether even a small page may visit the whole range.
    fn scans(&self) -> bool {
        false
    }

    /// Returns whether an index finds the items, so that the size of the range says nothing about the cost.
    fn is_indexed(&self) -> bool {
        false
    }

    /// Returns other records that each page visits in full.
    fn also_visits(&self) -> Option<KeyRange> {
        None
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self>;
}

/// Serves a list in one response.
pub(crate) async fn whole<L: List>(
    reader: &Reader,
    options: Option<v1::ReadOptions>,
    request: Request<L>,
) -> Result<Response<L::Response>, Status> {
    unpaged(reader, options, request, |_, _| Pager::unbounded()).await
}

/// Serves as much of a list as fits one page. Its response must be able to say that there is more.
pub(crate) async fn first_page<L: List>(
    reader: &Reader,
    options: Option<v1::ReadOptions>,
    request: Request<L>,
) -> Result<Response<L::Response>, Status> {
    let items_max = request.get_ref().limit().unwrap_or(u32::MAX).min(DEFAULT_PAGE_SIZE) as usize;
    let bytes_max = PAGE_BYTES_MAX.min(reader.response_bytes_max() / 2);
    let pager = move |_: &State, _| Pager::new(Cursor::default(), items_max, bytes_max);
    unpaged(reader, options, request, pager).await
}

/// Serves `ResourceService.ListAllocations`, which has limits but no token.
pub(crate) async fn allocations(
    reader: &Reader,
    request: Request<v1::ListAllocationsRequest>,
    bytes_max: usize,
) -> Result<Response<v1::ListAllocationsResponse>, Status> {
    let v1::ListAllocationsRequest { limit, read, .. } = *request.get_ref();
    let pager = move |state: &State, header| {
        let rest = v1::ListAllocationsResponse { header, allocations: vec![], more: true };
        let items_max = records_max(limit, state.settings().range_records_max);
        Pager::new(Cursor::default(), items_max, room(bytes_max, &rest))
    };
    unpaged(reader, read, request, pager).await
}

async fn unpaged<L: List>(
    reader: &Reader,
    options: Option<v1::ReadOptions>,
    request: Request<L>,
    pager: impl Fn(&State, Header) -> Pager + Copy + Send + Sync + 'static,
) -> Result<Response<L::Response>, Status> {
    let (list, caller) = reader.open(request);
    let (range, needs) = (list.range()?, [list.need()?]);
    let (view, _) = reader.view(options, &caller, &needs).await?;
    let is_filtered = !caller.identity.visible(&view.state, &needs)?.covers(&needs);
    let extent = if is_filtered { Extent::ALL } else { Extent::page(list.limit().unwrap_or(0)) };
    let cost = if list.is_indexed() { Some(PART) } else { extent.cost(&view.state, &range) };
    let cost = cost.max(cost_of_visiting(&view.state, list.also_visits().as_ref()));
    drop(view);
    let now_ms = reader.coordinator().now_ms();
    let read = move |state: &State, header, visible| {
        let mut pager = pager(state, Some(header));
        pager.visible = Arc::new(visible);
        pager.now_ms = now_ms;
        list.read(state, Some(header), &mut pager)
    };
    caller.fit(|| run(reader, &caller, &needs, cost, read.clone())).await.map(Response::new)
}

fn cost_of_visiting(state: &State, range: Option<&KeyRange>) -> Option<u64> {
    Extent::ALL.cost(state, range?)
}

/// Runs a read that `Reader::view` has authorized on the latest state, which is at least as fresh.
/// A heavy read, which has a `cost`, waits for a scan permit and stays off the threads of consensus.
async fn run<T: Send + 'static>(
    reader: &Reader,
    caller: &Caller,
    needs: &[Need],
    cost: Option<u64>,
    read: impl FnOnce(&State, v1::ResponseHeader, Visible) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let member = reader.coordinator().member_id();
    let Some(cost) = cost else {
        let view = reader.coordinator().view();
        caller.identity.check(&view.state, needs)?;
        let visible = caller.identity.visible(&view.state, needs)?;
        return read(&view.state, header::of_view(member, &view).into(), visible);
    };
    let (view, turn) = reader.acquire_permit(cost, caller, needs).await?;
    let visible = caller.identity.visible(&view.state, needs)?;
    let read = move || (read(&view.state, header::of_view(member, &view).into(), visible), turn);
    run_blocking(read).await.map_err(|_| panicked())?.0
}

/// Implements `ListService`.
pub(crate) struct Lists {
    reader: Reader,
    retained: Arc<Mutex<Retained>>,
    bytes_max: usize,
}

/// What is needed to read one page, whatever its list.
struct Page {
    /// The encoded list request without its read options.
    query: Vec<u8>,
    token: Option<Token>,
    size: u32,
    /// Whether `range_records_max` applies, as it does to the unpaged list.
    is_capped: bool,
    bytes_max: usize,
    retained: Arc<Mutex<Retained>>,
    range: KeyRange,
    needs: [Need; 1],
    scans: bool,
    is_indexed: bool,
    also_visits: Option<KeyRange>,
    read: Box<ReadList>,
}

type ReadList =
    dyn Fn(&State, Header, &mut Pager) -> Result<list_page_response::List, Status> + Send + Sync;

#[async_trait]
impl ListService for Lists {
    async fn page(
        &self,
        request: Request<v1::ListPageRequest>,
    ) -> Result<Response<v1::ListPageResponse>, Status> {
        let (mut request, caller) = self.reader.open(request);
        macro_rules! parse {
            ($($name:ident)+) => {
                match &mut request.list {
                    $(Some(list_page_request::List::$name(list)) => {
                        let (options, list) = (list.read.take(), list.to_owned());
                        (options, self.parse(&request, list, list_page_response::List::$name)?)
                    })+
                    _ => return Err(ConvertError::new("list", "required").into()),
                }
            };
        }
        let (options, page) = parse!(
            Range Networks Partitions Connections Workers Sessions Pools Allocations Holds Cordons
            Loads Alerts Access Quotas ShardSets Locks Folder
        );
        self.serve(Arc::new(page), options, &caller).await.map(Response::new)
    }
}

impl Lists {
    /// Creates the service, and spawns the task that expires retained states.
    pub(crate) fn start(context: &Context, reader: Reader) -> Self {
        let retained = Arc::<Mutex<Retained>>::default();
        let (expiring, shutdown) = (retained.clone(), context.shutdown.clone());
        context.tasks.spawn(inherit(async move {
            while shutdown.run_until_cancelled(sleep(ACTIVE)).await.is_some() {
                expiring.lock().expire(Instant::now());
            }
        }));
        // The other half is for the header and the token, which contains a key.
        let bytes_max = PAGE_BYTES_MAX.min(context.config.limits.response_bytes_max / 2);
        Self { reader, retained, bytes_max }
    }

    fn parse<L: List>(
        &self,
        request: &v1::ListPageRequest,
        list: L,
        wrap: fn(L::Response) -> list_page_response::List,
    ) -> Result<Page, ConvertError> {
        let mut query = Vec::new();
        request.list.iter().for_each(|list| list.encode(&mut query));
        let token = match request.page_token.as_str() {
            "" => None,
            text => Some(Token::parse(text, &query)?),
        };
        let sizes =
            [request.page_size, list.limit().unwrap_or(0)].into_iter().filter(|size| *size > 0);
        let now_ms = self.reader.coordinator().now_ms();
        Ok(Page {
            query,
            token,
            size: sizes.min().unwrap_or(DEFAULT_PAGE_SIZE),
            is_capped: list.limit().is_some(),
            bytes_max: self.bytes_max,
            retained: self.retained.clone(),
            range: list.range()?,
            needs: [list.need()?],
            scans: list.scans(),
            is_indexed: list.is_indexed(),
            also_visits: list.also_visits(),
            read: Box::new(move |state, header, pager| {
                pager.now_ms = now_ms;
                list.read(state, header, pager).map(wrap)
            }),
        })
    }

    async fn serve(
        &self,
        page: Arc<Page>,
        options: Option<v1::ReadOptions>,
        caller: &Caller,
    ) -> Result<v1::ListPageResponse, Status> {
        let (view, header) = self.reader.view(options, caller, &page.needs).await?;
        let cost = page.cost(&view.state, &caller.identity.visible(&view.state, &page.needs)?);
        let cost = cost.max(cost_of_visiting(&view.state, page.also_visits.as_ref()));
        drop(view);
        if let Some(token) = &page.token {
            token.check_cluster(&header)?;
            let caught_up = Freshness::AtLeast(Revision(token.revision));
            self.reader.view_at(caught_up, caller, &page.needs).await?;
        }
        let build = || {
            let own = page.clone();
            run(&self.reader, caller, &page.needs, cost, move |state, header, visible| {
                own.respond(state, header, visible)
            })
        };
        let response = caller.fit(build).await?;
        if let Some(token) = page.token.as_ref().filter(|_| response.next_page_token.is_empty()) {
            self.retained.lock().release(Revision(token.revision));
        }
        Ok(response)
    }
}

impl Page {
    /// Estimates the cost. Returns `None` if the page is light.
    fn cost(&self, current: &State, visible: &Visible) -> Option<u64> {
        let scans = self.scans || !visible.covers(&self.needs);
        let extent = if scans { Extent::ALL } else { Extent::page(self.size) };
        match (&self.token, self.retained_state()) {
            (None, _) if self.is_indexed => Some(PART),
            (None, _) => extent.cost(current, &self.range),
            (Some(token), Some(state)) if !scans => {
                extent.cost(&state, &from_key(&self.range, token.key.clone()))
            }
            (Some(_), _) => Some(READ_MAX),
        }
    }

    fn retained_state(&self) -> Option<State> {
        let revision = Revision(self.token.as_ref()?.revision);
        self.retained.lock().get(revision, Instant::now())
    }

    fn respond(
        &self,
        current: &State,
        mut header: v1::ResponseHeader,
        visible: Visible,
    ) -> Result<v1::ListPageResponse, Status> {
        let mut start = Cursor::default();
        if let Some(token) = &self.token {
            (header.revision, header.log_index) = (token.revision, token.log_index);
            start = Cursor { section: token.section, key: token.key.clone() };
        }
        let v1::ResponseHeader { cluster_id, restore_epoch, revision, log_index, .. } = header;
        let retained = self.retained_state();
        let is_retained = retained.is_some();
        let state = match self.token {
            None => Some(current.clone()),
            Some(_) => retained.or_else(|| rewound(current, Revision(revision))),
        };
        let state = state.ok_or_else(|| expired(revision))?;
        let cap = if self.is_capped { current.settings().range_records_max } else { u64::MAX };
        let items_max = records_max(self.size, cap);
        let mut pager = Pager::new(start, items_max, self.bytes_max);
        pager.visible = Arc::new(visible);
        let mut response = v1::ListPageResponse {
            list: Some((self.read)(&state, Some(header), &mut pager)?),
            ..Default::default()
        };
        if let Some(Cursor { section, key }) = pager.next {
            let next = Token { cluster_id, restore_epoch, revision, log_index, section, key };
            response.next_page_token = next.text(&self.query);
            if !is_retained {
                self.retained.lock().acquire(&state, Instant::now());
            }
        }
        Ok(response)
    }
}

fn expired(revision: u64) -> ErrorDetails {
    let message = format!(
        "the page token has expired, because revision {revision} is no longer in the history: \
         list again without a token"
    );
    ErrorDetails::new(Reason::Compacted, message)
}
