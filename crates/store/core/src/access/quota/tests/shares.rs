//! One account's sessions and cached replies leave room for the others.

use super::*;
use crate::{AccessChange, Attribution, Reply, Role, sessions::apply::eviction::Eviction};

struct Teams(State);

impl Teams {
    /// The accounts `shop` and `ads`, in a store of 32 MiB.
    fn at(level: Level) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: level });
        accept(&mut state, &set_quota(QuotaId::Store, Some(32 * MIB)));
        accept(&mut state, &write("large", 500_000, None));
        accept(&mut state, &write("small", 3_500, None));

        let role = Role { permissions: ["write keys".parse().unwrap()].into() };
        accept(&mut state, &Command::SetAccess(AccessChange::PutRole { name: name("team"), role }));
        for team in ["shop", "ads"] {
            let roles = [name("team")].into();
            let account = AccessChange::PutAccount { name: AccountName::new(team).unwrap(), roles };
            accept(&mut state, &Command::SetAccess(account));
        }
        Self(state)
    }

    fn send(&mut self, team: &str, command: Command, call: Option<Call>) -> Result<Reply, Reason> {
        let who = Attribution { account: AccountName::new(team).unwrap(), is_limited: true };
        let request = Request { command, call, origin: Origin::default().by(&who) };
        apply_request(&mut self.0, Stamp::at(1), &request).outcome.result.map_err(|it| it.reason)
    }

    fn open(&mut self, team: &str) -> Result<SessionId, Reason> {
        match self.send(team, Command::OpenSession { ttl_ms: 5_000, label: "".into() }, None)? {
            Reply::OpenSession { id, .. } => Ok(id),
            reply => panic!("{reply:?}"),
        }
    }

    fn open_all(&mut self, team: &str) -> Vec<SessionId> {
        iter::from_fn(|| self.open(team).ok()).collect()
    }

    /// Reads a key in a new session, without acknowledging, until that fails. Returns the number of reads.
    fn hoard(&mut self, team: &str, key: &'static str) -> usize {
        let session = self.open(team).unwrap();
        let read = one(Operation::Get { range: KeyRange::Single(Key::entry(key)), limit: 1 });
        (1..).take_while(|it| self.send(team, read.clone(), call(session, *it)).is_ok()).count()
    }
}

fn call(session: SessionId, serial: u64) -> Option<Call> {
    Some(Call { session, serial: Serial(serial), acknowledged: Serial(0), digest: 0 })
}

#[test]
fn cached_replies_take_nothing_from_data_and_leave_half_for_other_accounts() {
    let mut teams = Teams::at(Level::NEWEST);
    assert_eq!(teams.hoard("shop", "large"), 21);
    let mut teams = Teams(reloaded(&teams.0));
    assert_eq!(teams.hoard("shop", "large"), 0);

    assert_eq!(fill(&mut teams.0, |at| write(at, 1_000_000, None)), 33);
    assert_eq!(teams.hoard("ads", "large"), 10);
    assert_eq!(teams.0.check(), Ok(()));
}

#[test]
fn level_10_counts_replies_against_data() {
    let mut teams = Teams::at(Level::new(10));
    assert_eq!(teams.hoard("shop", "large") + teams.hoard("shop", "large"), 74);
    assert_eq!(fill(&mut teams.0, |at| write(at, 1, None)), 0);
}

#[test]
fn the_minimal_replies_of_many_sessions_do_not_stop_another_account() {
    let mut teams = Teams::at(Level::NEWEST);
    let mut windows: Vec<_> = (0..500).map(|_| teams.hoard("shop", "small")).collect();
    windows.dedup();
    assert_eq!((windows[1], windows.last()), (8, Some(&1)));
    assert_eq!(teams.hoard("ads", "large"), 5);
}

#[test]
fn an_eviction_frees_large_replies_and_no_retry_is_applied_again() {
    let mut teams = Teams::at(Level::NEWEST);
    let session = teams.open("shop").unwrap();
    let range = KeyRange::Single(Key::entry("large"));
    let take = one(Operation::Delete { range, return_previous: true });
    teams.send("shop", take.clone(), call(session, 1)).unwrap();
    let put = write("large", 500_000, None);
    let first = teams.send("shop", put.clone(), call(session, 3));

    accept(&mut teams.0, &Command::Evict(Eviction::Session(session)));
    let mut teams = Teams(reloaded(&teams.0));
    assert!(account_usage(&teams.0).next().unwrap().1.reply_bytes < 1_000);
    let revision = teams.0.revision();
    assert_eq!(teams.send("shop", take.clone(), call(session, 1)), Err(Reason::SessionExpired));
    assert_eq!(teams.send("shop", put.clone(), call(session, 3)), first);
    assert_eq!(teams.send("shop", take, call(session, 4)), Err(Reason::QuotaExceeded));
    assert_eq!(teams.0.revision(), revision);

    teams.send("shop", put, call(session, 2)).expect("the holder may act until its lease ends");
    assert_eq!(teams.0.check(), Ok(()));
    accept(&mut teams.0, &Command::CloseSession { id: session });
    assert_eq!(account_usage(&teams.0).count(), 0);
}

#[test]
fn no_account_takes_the_last_sessions() {
    for (level, counts) in [(Level::new(10), [100, 0]), (Level::NEWEST, [89, 9])] {
        let mut teams = Teams::at(level);
        let limit = put(Key::setting(&name("sessions_max")), Record::Setting("100".into()));
        accept(&mut teams.0, &limit);
        assert_eq!(["shop", "ads"].map(|it| teams.open_all(it).len()), counts);
    }
}

#[test]
fn the_sessions_of_one_account_fill_neither_the_store_nor_its_reserve() {
    let mut teams = Teams::at(Level::NEWEST);
    accept(&mut teams.0, &set_quota(QuotaId::Store, Some(2 * MIB)));
    teams.open_all("shop");
    teams.send("ads", write("ad", 100_000, None), None).unwrap();

    accept(&mut teams.0, &set_quota(QuotaId::Store, Some(1)));
    assert!(!teams.open_all("shop").is_empty(), "sessions work in a full store");
    assert!(teams.open_all("ads").len() > 100);
}
