//! The matrix of links between workers. It shows the workers with most trouble, so its size does not grow with the fleet.

use std::{cmp::Reverse, collections::BTreeMap, fmt::Write as _};

use quorate_core::{Link, LinkId, LinkState, Name};

use super::{Table, text};

/// The most workers in the grid, and links in the list below it.
const WORKERS_MAX: usize = 16;
const LINKS_MAX: usize = 20;
/// The most characters of a name in the grid.
const NAME_MAX: usize = 26;

/// What a link looks like. A later one is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Look {
    Up,
    Unknown,
    Flapping,
    Broken,
}

impl Look {
    const ALL: [Self; 4] = [Self::Up, Self::Unknown, Self::Flapping, Self::Broken];

    fn of(link: &Link, now_ms: u64) -> Self {
        match link.state() {
            // A link that is down counts as broken, however often it has come back.
            LinkState::Broken => Self::Broken,
            _ if link.is_flapping(now_ms) => Self::Flapping,
            LinkState::Up => Self::Up,
            _ => Self::Unknown,
        }
    }

    fn mark_and_word(self) -> (char, &'static str) {
        match self {
            Self::Up => ('+', "up"),
            Self::Unknown => ('?', "unknown"),
            Self::Flapping => ('~', "flapping"),
            Self::Broken => ('X', "broken"),
        }
    }
}

/// Formats the totals, the grid, and a list of the worst links that are not up. With `lists_all`, the list has every link.
pub(crate) fn matrix(links: &BTreeMap<LinkId, &Link>, lists_all: bool, now_ms: u64) -> String {
    let looks = links.iter().filter(|(id, _)| !id.is_local());
    let looks: BTreeMap<&LinkId, Look> = looks.map(|(id, it)| (id, Look::of(it, now_ms))).collect();
    if looks.is_empty() {
        return "no links: no connection runs between two workers, or no worker of a set has reported on one\n".to_owned();
    }
    // For each worker, its failing links and its unknown ones.
    let mut troubles = BTreeMap::<&Name, (usize, usize)>::new();
    for (worker, look) in looks.iter().flat_map(|(id, look)| [(&id.from, *look), (&id.to, *look)]) {
        let (failing, unknown) = troubles.entry(worker).or_default();
        *failing += usize::from(look > Look::Unknown);
        *unknown += usize::from(look == Look::Unknown);
    }
    let total = |look: Look| {
        let ((mark, word), count) =
            (look.mark_and_word(), looks.values().filter(|it| **it == look).count());
        format!("{count} {word} ({mark})")
    };
    let [count, workers] = [(looks.len(), "link"), (troubles.len(), "worker")]
        .map(|(n, noun)| text::count(n as u64, noun));
    let mut out = format!("{count} between {workers}: {}\n\n", Look::ALL.map(total).join(", "));

    let mut listed: Vec<_> = looks.iter().map(|(id, look)| (*id, *look)).collect();
    listed.sort_by_key(|(id, look)| {
        (Reverse(*look), Reverse(troubles[&id.from].max(troubles[&id.to])))
    });
    let mut shown: Vec<&Name> = Vec::new();
    for worker in listed.iter().flat_map(|(id, _)| [&id.to, &id.from]) {
        if shown.len() < WORKERS_MAX && !shown.contains(&worker) {
            shown.push(worker);
        }
    }
    shown.sort();
    out += &grid(&shown, &looks);
    if shown.len() < troubles.len() {
        let _ = writeln!(
            out,
            "and {} more workers; --worker NAME shows the links of one",
            troubles.len() - shown.len()
        );
    }
    listed.retain(|(_, look)| lists_all || *look != Look::Up);
    let more =
        listed.split_off(if lists_all { listed.len() } else { LINKS_MAX.min(listed.len()) }).len();
    if !listed.is_empty() {
        let _ = write!(out, "\n{}", list(&listed, links, now_ms));
    }
    if more > 0 {
        let _ = writeln!(out, "and {more} more that are not up; --all lists every link");
    }
    out
}

fn grid(workers: &[&Name], looks: &BTreeMap<&LinkId, Look>) -> String {
    // Generated names differ at their ends.
    let label = |name: &Name| match name.as_str().len().checked_sub(NAME_MAX) {
        Some(excess @ 1..) => format!("..{}", &name.as_str()[excess + 2..]),
        _ => name.to_string(),
    };
    let corner = "from \\ to";
    let width = workers.iter().map(|it| label(it).len()).fold(corner.len(), usize::max);
    let mut out = format!("   {corner:<width$}");
    (1..=workers.len()).for_each(|number| _ = write!(out, "{number:>3}"));
    for (number, from) in (1..).zip(workers) {
        let _ = write!(out, "\n{number:>2} {:<width$}", label(from));
        for to in workers {
            let look = looks.get(&LinkId::new((*from).clone(), (*to).clone()));
            let _ = write!(out, "{:>3}", look.map_or('.', |it| it.mark_and_word().0));
        }
    }
    out + "\n"
}

fn list(listed: &[(&LinkId, Look)], links: &BTreeMap<LinkId, &Link>, now_ms: u64) -> String {
    let mut table = Table::new(listed);
    table.left("FROM", |(id, _)| &id.from);
    table.left("TO", |(id, _)| &id.to);
    table.left("STATE", |(id, look)| match look {
        Look::Broken if links[*id].is_flapping(now_ms) => "broken, flapping",
        _ => look.mark_and_word().1,
    });
    table.right("AGE", |(id, _)| age(now_ms.saturating_sub(links[*id].since_ms)));
    table.right("CONNECTIONS", |(id, _)| match links[*id].connections {
        0 if links[*id].carries_sets => "of sets".to_owned(),
        count => count.to_string(),
    });
    table.prose("ERROR", |(id, look)| error(links[*id], *look));
    table.to_string()
}

fn error(link: &Link, look: Look) -> String {
    match (link.from.state, link.error()) {
        (_, None) if look == Look::Flapping => format!("none now; {} breaks", link.breaks),
        (_, None) => String::new(),
        (LinkState::Broken, Some(error)) => error.to_owned(),
        (_, Some(error)) => format!("the receiver reports: {error}"),
    }
}

fn age(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min")];
    let (unit_ms, unit) =
        units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms).unwrap_or((1_000, "s"));
    format!("{} {unit}", ms / unit_ms)
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;

    fn link(state: LinkState) -> Link {
        let mut link = Link::default();
        (link.from.state, link.connections) = (state, 2);
        link.from.error = if state == LinkState::Broken { "refused".into() } else { String::new() };
        link
    }

    #[test]
    fn a_matrix_shows_direction_state_age_and_error() {
        let [up, broken, unknown] =
            [LinkState::Up, LinkState::Broken, LinkState::Unknown].map(link);
        let all = [("a", "a", &up), ("a", "b", &broken), ("b", "a", &up), ("b", "c", &unknown)];
        let links = all.map(|(from, to, it)| (LinkId::new(name(from), name(to)), it)).into();
        assert_eq!(
            matrix(&links, false, 180_000),
            "3 links between 3 workers: 1 up (+), 1 unknown (?), 0 flapping (~), 1 broken (X)\n\n   \
             from \\ to  1  2  3\n 1 a          .  X  .\n 2 b          +  .  ?\n 3 c          .  .  .\n\n\
             FROM  TO  STATE      AGE  CONNECTIONS  ERROR\n\
             a     b   broken   3 min            2  refused\n\
             b     c   unknown  3 min            2\n"
        );
    }

    #[test]
    fn a_flapping_link_counts_as_broken_while_it_is_down() {
        let [mut up, mut down] = [LinkState::Up, LinkState::Broken].map(link);
        up.breaks = 3;
        down.breaks = 3;
        let all = [("a", "b", &down), ("b", "a", &up)];
        let links = all.map(|(from, to, it)| (LinkId::new(name(from), name(to)), it)).into();
        let text = matrix(&links, false, 0);
        assert!(text.contains("1 flapping (~), 1 broken (X)"), "{text}");
        assert!(text.contains("a     b   broken, flapping"), "{text}");
    }

    #[test]
    fn a_thousand_workers_fit_on_a_screen_with_the_unreachable_one() {
        let [up, broken] = [LinkState::Up, LinkState::Broken].map(link);
        let worker = |number: usize| name(&format!("a-long-name-of-a-deployment-{number:04}"));
        let from = |at| {
            [
                (LinkId::new(worker(at), worker((at + 1) % 1_000)), &up),
                (LinkId::new(worker(at), worker(777)), &broken),
            ]
        };
        let text = matrix(&(0..1_000).flat_map(from).collect(), false, 0);
        let grid: Vec<_> = text.lines().skip(2).take(WORKERS_MAX + 1).collect();
        assert!(grid.iter().all(|it| it.len() <= 80) && text.lines().count() < 70, "{text}");
        assert_eq!(grid.iter().filter(|it| it.ends_with('X')).count(), WORKERS_MAX - 1, "{text}");
        assert!(
            grid[WORKERS_MAX].contains("-0777") && text.contains("and 979 more that are not up"),
            "{text}"
        );
    }
}
