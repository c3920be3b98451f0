//! Replicas agree: there is one state per log index, and one leader per term.

use std::collections::BTreeMap;

/// Remembers the first report for each key, and returns it if `report` contradicts it.
///
/// `value` selects the part of a report that must be equal; the rest identifies the reporter.
pub fn contradicted<K: Ord, R: Copy, V: PartialEq>(
    first_reports: &mut BTreeMap<K, R>,
    key: K,
    report: R,
    value: impl Fn(R) -> V,
) -> Option<R> {
    let first = *first_reports.entry(key).or_insert(report);
    (value(first) != value(report)).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_compared_with_the_first_for_their_key() {
        let mut first = BTreeMap::new();
        let mut report = |key, report: (u8, char)| contradicted(&mut first, key, report, |it| it.0);
        assert_eq!(report(1, (7, 'a')), None);
        assert_eq!(report(1, (7, 'b')), None);
        assert_eq!(report(2, (8, 'b')), None);
        assert_eq!(report(1, (8, 'c')), Some((7, 'a')));
        assert_eq!(report(1, (8, 'd')), Some((7, 'a')));
    }
}
