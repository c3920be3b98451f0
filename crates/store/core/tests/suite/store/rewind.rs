//! A rewound state has the records and indexes that the state had at that revision.

use proptest::prelude::*;
use quorate_core::{Kind, Pool, State, internal::rewound};

use crate::generate::{IDENTITY, steps};

proptest! {
    #![proptest_config(crate::cases(96))]

    #[test]
    fn every_revision_in_the_history_can_be_rebuilt(steps in steps(40)) {
        let (mut state, mut earlier) = (State::new(IDENTITY), Vec::new());
        for step in &steps {
            earlier.push(state.clone());
            step.run(&mut state);
        }
        prop_assert!(rewound(&state, state.revision().next()).is_none());
        for then in earlier {
            let Some(past) = rewound(&state, then.revision()) else {
                prop_assert!(then.revision().next() < state.history().oldest());
                continue;
            };
            prop_assert!(past.records().eq(then.records()));
            prop_assert!(past.sessions().eq(then.sessions()));
            for name in then.records_of(Kind::Pool).filter_map(|(key, _)| key.id::<Pool>()) {
                prop_assert_eq!(past.pool_use(&name), then.pool_use(&name));
            }
            for id in then.records().filter_map(|(key, _)| key.as_partition()) {
                prop_assert_eq!(past.connections_of(&id), then.connections_of(&id));
            }
        }
    }
}
