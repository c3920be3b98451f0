//! Fuzz tests for requests, as JSON and as protobuf. Accepted ones run against a state, which must
//! stay consistent.

use prost::Message as _;
use quorate_core::{
    ClusterId, Command, Identity, Level, RestoreEpoch, Stamp, State, apply,
    internal::etcd::{self, EtcdCommand},
};
use quorate_fuzz::Target;

use crate::{
    etcdserverpb as pb,
    json::Method,
    request,
    watch::{Step, Watches},
};

const TRANSACTIONS: [&str; 3] = [
    r#"{"success":[{"request_put":{"key":"YQ==","value":"MQ==","prev_kv":true}},{"request_put":{"key":"Yg=="}}]}"#,
    r#"{"compare":[{"key":"YQ==","range_end":"AA==","target":"MOD","result":"LESS","mod_revision":"9"}],
        "success":[{"request_delete_range":{"key":"YQ==","range_end":"Yg==","prev_kv":true}},
                   {"request_txn":{"success":[{"request_put":{"key":"Yg==","ignore_value":true,"lease":"7"}}]}}]}"#,
    r#"{"success":[{"request_range":{"key":"YQ==","range_end":"eg==","revision":2,"limit":1,"sort_order":"DESCEND",
        "sort_target":"VALUE","min_mod_revision":1,"max_create_revision":"8"}}]}"#,
];
const WATCH: &str = r#"{"create_request":{"key":"YQ==","range_end":"eg==","start_revision":"2","filters":["NODELETE"],
    "prev_kv":true,"fragment":true,"watch_id":"3"}}"#;

fn encoded(path: &str, json: &[u8]) -> Result<Vec<u8>, String> {
    let requests =
        Method::at(path).unwrap().requests(json).map_err(|it| it.message().to_owned())?;
    Ok(requests.concat())
}

/// Returns a state with a lease, two keys and a short history.
fn state() -> State {
    let mut state =
        State::new(Identity { cluster_id: ClusterId(7), restore_epoch: RestoreEpoch(0) });
    let grant = Command::Etcd(EtcdCommand::Grant { id: 7, ttl_seconds: 60 });
    for command in [Command::RaiseLevel { to: Level::NEWEST }, grant] {
        apply(&mut state, Stamp::at(0), &command).outcome.result.unwrap();
    }
    let puts = encoded("kv/txn", TRANSACTIONS[0].as_bytes()).unwrap();
    (0..2).fold(state, |state, _| transact(state, &puts).unwrap())
}

fn transact(mut state: State, bytes: &[u8]) -> Result<State, String> {
    let request = pb::TxnRequest::decode(bytes).map_err(|it| it.to_string())?;
    let txn =
        request::txn(request, 128).map_err(|it| tonic::Status::from(it).message().to_owned())?;
    if txn.only_reads() {
        etcd::read(&state, &txn).map_err(|it| it.to_string())?;
        return Ok(state);
    }
    let before = state.revision();
    let result =
        apply(&mut state, Stamp::at(0), &Command::Etcd(EtcdCommand::Txn(txn))).outcome.result;
    assert_eq!(state.check(), Ok(()));
    assert!(result.is_ok() || state.revision() == before, "a refused request changed the state");
    result.map(|_| state).map_err(|it| it.to_string())
}

#[test]
fn transactions_as_json() {
    let (state, samples) = (state(), TRANSACTIONS.map(|it| it.as_bytes().to_vec()));
    let tried = Target::new("etcd JSON", samples.into())
        .run(|json| transact(state.clone(), &encoded("kv/txn", json)?).map(drop));
    assert!(tried.refused() > 0 && tried.accepted() > 0, "{tried:?}");
}

#[test]
fn transactions_as_protobuf() {
    let samples = TRANSACTIONS.map(|it| encoded("kv/txn", it.as_bytes()).unwrap());
    let state = state();
    let tried = Target::new("etcd transactions", samples.into())
        .run(|bytes| transact(state.clone(), bytes).map(drop));
    assert!(tried.refused() > 0 && tried.accepted() > 0, "{tried:?}");
}

#[test]
fn watches_catch_up() {
    let (state, sample) = (state(), encoded("watch", WATCH.as_bytes()).unwrap());
    let tried = Target::new("etcd watches", vec![sample]).run(|bytes| {
        let request = pb::WatchRequest::decode(bytes).map_err(|it| it.to_string())?.request_union;
        let Some(pb::watch_request::RequestUnion::CreateRequest(request)) = request else {
            return Err("it creates no watch".into());
        };
        let mut watches = Watches::default();
        watches.create(request, Ok(|_, _| ()), &state);
        assert!((0..10).any(|_| matches!(watches.step(&state, state.revision()), Step::Idle)));
        Ok(())
    });
    assert!(tried.refused() > 0 && tried.accepted() > 0, "{tried:?}");
}
