//! Strategies that divide a dataflow network into partitions. Add your own with [`BalanceStrategy`].

pub use quorate_plan::{
    Assignment, BalanceStrategy, DuplicateStrategy, Edge, MalformedAssignment, NetworkView,
    NoPlace, PartitionRequest, Seed, Strategies, StrategyFailure, Tag, TagKey, UnknownStrategy,
    ViewError,
};
