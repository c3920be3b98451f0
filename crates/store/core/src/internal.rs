//! Items of private modules that Quorate's other crates need.

pub use crate::{
    access::{
        isolation::{authorize, authorize_holdings, authorize_renewal},
        listing::{Visible, partial, range_need},
        lost_pools::has_lost_pool,
        quota::{
            QuotaUsage, account_usage, check_memory, check_process_bytes, class_usage,
            disk::{
                DiskBudget, disk_budget, disk_history_bytes_max, disk_refusal, is_disk_rule,
                reported_disks, store_capacity,
            },
            facts::{
                Presence, exclude, is_excluded, last_backup_ms, limit_prefix, presence,
                refuse_write, report_backup, report_disk, report_memory, report_presence,
                reported_memory,
            },
            prefix_quotas, record_bytes,
            shares::leaves_enough,
            store_quota,
        },
    },
    base::{invisible::invisible_character, shell::shell_word},
    cluster::action::MemberAction,
    dataflow::{
        apply::definition::{changes_options, define_network},
        definition::validate::{
            ATTEMPTS_MAX, SCALE_TARGET_PPM_MAX, STATE_TTL_MS_MAX, TIMEOUT_MS_MAX, parse_options,
            validate_config, validate_options,
        },
        shard::{
            PROTOCOL_LABEL, SHARDS_MAX, Shard, logical_id, logical_name, logical_spec, replaced_by,
            shard_counts, shard_of, sharded_spec,
        },
    },
    keys::{
        apply::validate::LABEL_BYTES_MAX,
        reserved::{
            ELECTIONS, LOCKS, NETWORKS, network_key, network_of_key, session_of_place, usage_prefix,
        },
    },
    registry::{
        policy::timing,
        unsettled::{
            irregular_in, moving_partitions, owned_by, started_unsettled, started_unsettled_in,
            unsettled, unsettled_in, with_unsettled_and_replicas,
        },
    },
    sessions::{
        apply::eviction::{Eviction, is_evicted},
        locks::{Contender, Recipe, contenders},
        protection::{close_or_evict, held_by, job_of_session, protected},
        requests::accounts::AccountUsage,
    },
    store::{
        history::of_key::{changes_of, went_down_at},
        rewind::rewound,
        size::process as process_bytes,
    },
    streams::notice::record::ACTION_PREFIX,
};

/// Returns the records that a need is about, if it is not about a whole area.
#[must_use]
pub fn needed_range(need: &crate::Need) -> Option<&crate::KeyRange> {
    need.range.as_ref()
}

/// Returns whether a small command at `time_ms` may push a large event out of the history, or turn
/// it into a gap, which takes long.
#[must_use]
pub fn may_trim_much(state: &crate::State, time_ms: u64) -> bool {
    const MARGIN_BYTES: u64 = 2 << 20;
    state.history.oldest_slow().is_some_and(|(event_ms, bytes)| {
        let bytes_max = state.history_bytes_max();
        let large_bytes: u64 = state.history.large(bytes_max).map(|(bytes, _)| bytes).sum();
        event_ms.saturating_add(state.settings.history_age_ms_max) < time_ms
            || bytes + MARGIN_BYTES > bytes_max
            || state.level >= crate::base::level::WITH_GAPS
                && large_bytes > bytes_max / 2
                && state.history.bytes() + MARGIN_BYTES > bytes_max
    })
}

/// What owners report about their partitions.
pub mod status {
    pub use crate::registry::status::{
        Abilities, ERROR_BYTES_MAX, REPORTS_MAX, Report, error_text, is_release_known, of_partition,
    };
}

/// Leases and named units of pools.
pub mod lease {
    pub use crate::allocations::grant::{
        ALLOWANCE_MS, Acquire, DEFAULT_TENANT, JOB_FIELD_BYTES_MAX, PoolCommand, USES_MAX, Units,
        Use, awaits_holder, can_restore, command_variables, covers, is_lease, removed_units,
        status_of, tenant_of, union, units_of, waits_for_grant,
    };
}

/// What partitions need, whether they have it, and the units that their owners hold.
pub mod needs {
    pub use crate::{
        allocations::{
            clearance::{Awaited, Clearance},
            holding::{has_new_needs, holding_of, is_outdated, records_of_grant, units_of_worker},
            needs::{Needs, limit_on, source_of},
        },
        base::level::WITH_NEEDS,
    };
}

/// Links between workers.
pub mod link {
    pub use crate::connections::link::{
        DEAD_MS, LINKS_MAX, LinkCommand, Trust, broken, incoming, outgoing, troubled, unknown,
    };
    pub use crate::connections::{
        apply::link::skipped_link_reports,
        edge::{
            EDGES_MAX, PEERS_MAX, SortedReports, edges_from, hosts, neighbor_sets,
            sort_peer_reports,
        },
    };
}

/// Shard sets, and how their workers register.
pub mod shard_set {
    pub use crate::{
        base::level::WITH_SETS,
        dataflow::apply::former_set::create,
        registry::{
            apply::{
                set::{check_no_remnant, require_named, size_after},
                worker::is_registered,
            },
            set::{
                Members, SHARDS, SHARDS_MAX, ShardSet, definition_key,
                filling::{CONVERTER_LABEL, SHARDS_PER_REVISION_MAX, is_filling, missing_shards},
                former, has_options, lineage, names, options_of, refuse_as_network,
                workers::{
                    RESIZABLE_LABEL, SETS_LABEL, WorkerOptions, initial_count, is_dedicated,
                    is_resizable, knows_sets, set_of, sets_of, shard_set_label, shown_worker,
                    worker_name,
                },
            },
        },
    };
}

/// Standbys.
pub mod replicas {
    pub use crate::registry::apply::ownership::last_copy;
    pub use crate::registry::standbys::{
        ReplicaStep, STANDBYS_MAX, is_replicated, keeps_standbys, of_partition, promotable,
        standby, standbys_of, wanted_standbys,
    };
}

/// The gaps that large changes leave in the history.
pub mod gaps {
    pub use crate::store::history::gaps::{first_retained, gaps_since, oldest_in};
}

/// What a restored or recovered cluster asks of a state.
pub mod restore {
    pub use crate::base::id::RESTORE_EPOCH_MAX;
    pub use crate::cluster::restore::{
        leases::{
            Lease, UNKNOWN_TTL_MS, Waits, has_bound_keys, holders_ttl_ms, restored_with_keys,
        },
        numbers::{
            BLIND_RAISE, RestoreNumbers, SwitchNumbers, unused_revision, wait_for_epoch,
            with_raised_revision,
        },
        switch::{LastSwitch, awaited_ttl_ms, founding_identity},
        writes::{LastWrite, last_write},
    };
}

/// Sessions that open together with their first write.
pub mod provisional {
    pub use crate::sessions::provisional::{ProvisionalId, provisional_id};
}

/// What change streams ask of a state.
pub mod watch {
    pub use crate::store::work::visited;
    pub use crate::streams::watch::{
        Candidates, Deletions, Facet, Projection, Selection, Subject, Topic, missed_nothing,
    };
}

/// How the rows of views are computed.
pub mod view {
    pub use crate::streams::{
        view::{
            grant::bare_grant,
            join::{View, row, stored_range},
            path::pending_path,
            route::{shard_of_key, unowned_route},
            source::{Source, endpoint},
        },
        watch::Rows,
    };
}

/// Entries with a time to live.
pub mod expiry {
    pub use crate::keys::expiry::{
        Deadline, EXPIRED_KEYS_MAX, ExpiryCommand, TTL_MS_MAX, Ttls, expires_at_ms, next_expiry_ms,
        transaction_of, validate_ttl,
    };
}

/// What the ownership policies remember, and their commands.
pub mod policy {
    pub use crate::registry::{
        labels::{NETWORK_VALUE, names_networks, network_label, serves, service_labels},
        options::{HOLD_MS_MAX, ownership_options},
        policy::{
            Breaker, Continuity, Drain, FAILED_SESSIONS_MAX, Handoff, Lifetime, Motion, MoveStage,
            PROBATION_CRASHES, PartitionFacts, PolicyCommand, PolicyRecord, PolicySnapshot,
            PolicyStep, PolicySubject, Purpose, SUSPECT_CRASHES, Share, Standing, StateLoss,
            Suspect, WARM_UP_LABEL, WarmUp, active, active_in, alone, breaker, completed_in,
            continuity, cordons, departures_in, digest, due, expects_worker, has_announced_stop,
            is_cordoned, is_enabled, is_owed, is_served, is_stopping, is_warming_up, lifetime,
            needs_gate, needs_room, of_partition, of_partitions, of_partitions_in,
            of_partitions_where, plans_shares, reserved_for, serves_any, share_of, suspects,
        },
    };

    /// The obstacle to a partition whose network requires spread, in the zone of `other`.
    #[must_use]
    pub fn zone_is_taken(other: &crate::PartitionId) -> crate::registry::plan::Obstacle {
        crate::registry::plan::Obstacle::Label {
            label: format!("{}{other}", crate::registry::component::ZONE_WITHOUT_LABEL),
        }
    }
}

/// The check whether another worker has room for a partition.
pub mod room {
    pub use crate::{
        base::level::WITH_ROOM,
        registry::room::{Lack, Room, is_protected, safe_cordon, without_room},
    };
}

/// The entries through which a running network is changed.
pub mod deployment {
    pub use crate::dataflow::deployment::{
        AWAITED_CALLER, DRAIN, DRAINED, Deployment, Found, PendingDefinition, STOP, below,
        callers_prefix, confirmations_prefix, counted_up_to, deploy_prefix, find, has_fired,
        has_offset, journal_key, lock_key, orders_prefix, paths_key, pause_key, pending_key,
        source_id, two_numbers,
    };
}

/// The state machine's support for etcd's v3 API.
pub mod etcd {
    pub use crate::keys::etcd::{
        Compare, EtcdCommand, EtcdReply, Fault, KeyValue, Op, Operand, Relation, Selection,
        SortField, Txn, imported, is_compacted, key_value, lease_id, leases, newest_before,
        newest_until, oldest_start, oldest_start_in, read, session_of_lease,
    };
}
