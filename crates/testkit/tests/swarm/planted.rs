//! The oracle finds planted bugs of suspension. They affect the whole process, so run this test alone.

use quorate_core::mutation::{InternalMutation, plant};

#[test]
#[ignore = "slow"]
fn a_holder_that_ignores_its_suspension_is_found() {
    for mutation in [InternalMutation::ActsWhileSuspended, InternalMutation::ResumesUnconfirmed] {
        mutation.plant();
        let find = |seed| Some((seed, crate::run(seed).findings.remove("two owners")?));
        let found = (0..60).find_map(find);
        plant(None);
        println!("{mutation:?}: {found:?}");
        assert!(found.is_some(), "{mutation:?} has escaped");
    }
}
