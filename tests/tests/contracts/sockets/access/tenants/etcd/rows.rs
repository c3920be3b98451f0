//! The requests of etcd's API that aim at `payroll`, and who may make each. `payroll` finally sends its own in this
//! order, so those that destroy something come last.

use serde_json::{Value, json};

use super::{FOREIGN_LEASE as LEASE, OWN_LEASE};
use crate::sockets::{
    access::tenants::rows::{
        Access::{Accounts, Filtered, Operators, Owner, Public},
        Row, rows,
    },
    etcd::b,
};

/// `leader`: `payroll`'s place in its election. `past`: a revision at which it had its keys.
pub(super) fn all(leader: &Value, past: u64) -> Vec<Row> {
    let parts = [of_cluster(), of_keys(past), of_transactions(), of_turns(leader), of_leases()];
    parts.into_iter().flatten().collect()
}

fn of_cluster() -> Vec<Row> {
    rows! {
        Accounts "Cluster/MemberList" {}
        Accounts "Maintenance/Alarm" {}
        Accounts "Maintenance/Status" {}
        Accounts "Maintenance/Defragment" {}
        Accounts "Auth/AuthStatus" {}
        Public "Auth/Authenticate" { "name": "payroll", "password": "wrong" }
    }
}

fn of_keys(past: u64) -> Vec<Row> {
    let [key, start, end, own, unbounded] =
        ["payroll/key", "payroll/", "payroll0", "shop/", "\0"].map(b);
    let own_end = b("shop0");
    rows! {
        Accounts "KV/Range" { "key": b("shared/"), "range_end": b("shared0") }
        Owner "KV/Range" { "key": key }
        Owner "KV/Range" { "key": key, "serializable": true }
        Owner "KV/Range" { "key": key, "revision": past }
        Owner "KV/Range" { "key": b("payroll/absent") }
        Owner "KV/Range" { "key": start, "range_end": end, "count_only": true }
        Operators "KV/Range" { "key": start, "range_end": own_end, "keys_only": true }
        Operators "KV/Range" { "key": own, "range_end": unbounded }
        Operators "KV/Range" { "key": unbounded, "range_end": unbounded }
        Filtered "KV/Range" { "key": own, "range_end": start }
        Owner "Watch/Watch" { "create_request": { "key": key } }
        Owner "Watch/Watch" { "create_request": { "key": start, "range_end": end, "start_revision": past, "prev_kv": true } }
        Operators "Watch/Watch" { "create_request": { "key": own, "range_end": unbounded } }
        Operators "Watch/Watch" { "create_request": { "range_end": unbounded } }
        Accounts "Watch/Watch" { "progress_request": {} }
        Owner "KV/Put" { "key": key, "ignore_value": true, "prev_kv": true }
        Owner "KV/Put" { "key": b("payroll/new") }
        Owner "KV/DeleteRange" { "key": b("payroll/new"), "prev_kv": true }
        Operators "KV/DeleteRange" { "key": start, "range_end": own_end }
        Operators "KV/DeleteRange" { "key": own, "range_end": unbounded }
        Operators "KV/Compact" { "revision": past }
    }
}

/// Each forbidden part in either branch, and nested in either branch. Without comparisons, `failure` is not taken.
fn of_transactions() -> Vec<Row> {
    let key = b("payroll/new");
    let parts = [
        json!({ "request_range": { "key": b("payroll/key") } }),
        json!({ "request_put": { "key": key } }),
        json!({ "request_delete_range": { "key": key } }),
        json!({ "request_txn": { "compare": [{ "key": key, "target": "VALUE", "value": b("guess") }] } }),
    ];
    let in_branches = parts.into_iter().flat_map(|part| {
        rows! {
            Owner "KV/Txn" { "success": [part] }
            Owner "KV/Txn" { "failure": [part] }
            Owner "KV/Txn" { "success": [{ "request_txn": { "failure": [part] } }] }
            Owner "KV/Txn" { "failure": [{ "request_txn": { "success": [part] } }] }
            Owner "KV/Txn" { "success": [{ "request_put": { "key": b("shared/new") } }], "failure": [part] }
        }
    });
    let compares = rows! {
        Owner "KV/Txn" { "compare": [{ "key": key, "version": 0 }] }
        Operators "KV/Txn" { "compare": [{ "key": b("shop/"), "range_end": b("\0"), "version": 0 }] }
    };
    in_branches.chain(compares).collect()
}

fn of_turns(leader: &Value) -> Vec<Row> {
    let [lock, election] = ["payroll/lock", "payroll/election"].map(b);
    rows! {
        Owner "Lock/Lock" { "name": lock, "lease": LEASE }
        Owner "Lock/Lock" { "name": b("shared/lock"), "lease": LEASE }
        Operators "Lock/Lock" { "name": lock, "lease": OWN_LEASE }
        Owner "Lock/Unlock" { "key": b(&format!("payroll/lock/{LEASE:x}")) }
        Owner "Election/Campaign" { "name": b("payroll/other"), "lease": LEASE }
        Owner "Election/Campaign" { "name": b("shared/election"), "lease": LEASE }
        Operators "Election/Campaign" { "name": election, "lease": OWN_LEASE }
        Owner "Election/Leader" { "name": election }
        Owner "Election/Observe" { "name": election }
        Owner "Election/Proclaim" { "leader": leader, "value": b("secret") }
        Owner "Election/Resign" { "leader": leader }
    }
}

/// Both tenants may write `shared/leased`, which has `payroll`'s lease.
fn of_leases() -> Vec<Row> {
    let [leased, new] = ["shared/leased", "shared/new"].map(b);
    rows! {
        Accounts "Lease/LeaseGrant" { "TTL": 600 }
        Filtered "Lease/LeaseGrant" { "TTL": 600, "ID": LEASE }
        Accounts "Lease/LeaseLeases" {}
        Owner "KV/Put" { "key": new, "lease": LEASE }
        Owner "KV/Put" { "key": leased, "ignore_lease": true }
        Owner "KV/Txn" { "success": [{ "request_txn": { "success": [{ "request_put": { "key": new, "lease": LEASE } }] } }] }
        Owner "Lease/LeaseKeepAlive" { "ID": LEASE }
        Owner "Lease/LeaseTimeToLive" { "ID": LEASE }
        Owner "Lease/LeaseTimeToLive" { "ID": LEASE, "keys": true }
        Owner "Lease/LeaseRevoke" { "ID": LEASE }
    }
}
