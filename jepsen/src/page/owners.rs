//! Draws who owned each shard when, and its acts, below the faults.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    frame::{Frame, LEFT, WIDTH},
    legend,
    series::{Series, host_names},
    svg::{Anchor, Class, Drawing, Rect},
    timeline::{LETTER, fault_class, title},
};
use crate::check::program::{
    ownership::stale_acts,
    service::{Act, Service},
};

const SHARDS_MAX: usize = 64;
const ROW: f64 = 17.0;
/// The height of the row of faults, with the space below it.
const TOP: f64 = 24.0;
/// Acts that are closer than this share of the run are drawn as one bar.
const RESOLUTION: f64 = 1.0 / 250.0;
/// The margin has room for the end of a longer name.
const LABEL_LETTERS_MAX: usize = 10;
const COLOURS: [Class; 9] = [
    "owner-0", "owner-1", "owner-2", "owner-3", "owner-4", "owner-5", "owner-6", "owner-7",
    "owner-8",
];

/// The shards that are drawn.
#[derive(Debug, Clone, Default)]
pub(super) struct Owners {
    lanes: Vec<Lane>,
    /// The number of all shards.
    shards: usize,
}

#[derive(Debug, Clone, Default)]
struct Lane {
    shard: String,
    grants: Vec<Bar>,
    acts: Vec<Bar>,
    stale_acts: Vec<Bar>,
}

/// A period in seconds.
#[derive(Debug, Clone)]
struct Bar {
    from: f64,
    until: f64,
    owner: String,
    detail: String,
}

impl Owners {
    pub(super) fn of(service: &Service, seconds: f64) -> Self {
        let mut lanes: BTreeMap<&str, Lane> = BTreeMap::new();
        for grant in service.grants() {
            let lane = lanes.entry(&grant.partition).or_default();
            lane.shard.clone_from(&grant.partition);
            lane.grants.push(Bar {
                from: grant.from.time.seconds(),
                until: grant.until.map_or(seconds, |it| it.seconds()),
                owner: grant.holder.name(),
                detail: format!("epoch {}", grant.holder.epoch),
            });
            lane.acts.extend(bars(service.acts_of(grant), &grant.holder.name(), seconds));
        }
        for stale in stale_acts(service) {
            let bars = bars(stale.acts.into_iter(), &stale.grant.holder.name(), seconds);
            lanes.entry(&stale.grant.partition).or_default().stale_acts.extend(bars);
        }

        let shards = lanes.len();
        let mut lanes: Vec<Lane> = lanes.into_values().collect();
        lanes.sort_by_key(|it| (it.stale_acts.is_empty(), it.acts.is_empty(), it.shard.len()));
        lanes.truncate(SHARDS_MAX);
        // Shorter names first puts numbers in their order.
        lanes.sort_by_cached_key(|it| (it.shard.len(), it.shard.clone()));
        Self { lanes, shards }
    }

    pub(super) fn has_acts(&self) -> bool {
        self.lanes.iter().any(|it| !it.acts.is_empty())
    }
}

/// Empty for a run without shards.
pub(super) fn section(series: &Series) -> String {
    let Owners { lanes, shards } = &series.owners;
    if lanes.is_empty() {
        return String::new();
    }
    let names: BTreeSet<&str> =
        lanes.iter().flat_map(|it| &it.grants).map(|it| &*it.owner).collect();
    let colours: BTreeMap<&str, Class> =
        names.into_iter().zip(COLOURS.into_iter().cycle()).collect();
    let frame = Frame::new(series.seconds);
    let mut drawing = Drawing::new(WIDTH);
    let bottom = TOP + ROW * lanes.len() as f64;
    frame.verticals(&mut drawing, 0.0, bottom);
    faults(&mut drawing, &frame, series);

    for (number, lane) in lanes.iter().enumerate() {
        let top = TOP + ROW * number as f64;
        let hidden = lane.shard.chars().count().saturating_sub(LABEL_LETTERS_MAX);
        let label: String = lane.shard.chars().skip(hidden).collect();
        drawing.text((LEFT - 6.0, top + 12.0), Anchor::End, "label", &label);
        let mut draw = |bar: &Bar, class: Class, height: f64| {
            let Bar { from, until, owner, detail } = bar;
            let (x, width) = frame.span(*from, *until);
            let text = format!("{}, {owner}: {detail} ({from:.1} s to {until:.1} s)", lane.shard);
            drawing.rect(Rect { x, y: top + (ROW - height) / 2.0, width, height }, class, &text);
        };
        lane.grants.iter().for_each(|bar| draw(bar, colours[&*bar.owner], ROW - 2.0));
        lane.acts.iter().for_each(|bar| draw(bar, "act", 2.0));
        lane.stale_acts.iter().for_each(|bar| draw(bar, "stale", 7.0));
    }
    frame.time_axis(&mut drawing, bottom);

    let mut keys: Vec<(&str, &str)> = colours.iter().map(|(name, class)| (*class, *name)).collect();
    keys.extend(series.owners.has_acts().then_some(("act", "acts")));
    if lanes.iter().any(|it| !it.stale_acts.is_empty()) {
        keys.push(("stale", "acts of a former owner"));
    }
    let part = if lanes.len() < *shards {
        format!(" ({} of {shards})", lanes.len())
    } else {
        String::new()
    };
    let drawing = drawing.finish(bottom + 30.0, "the owners and acts of each shard");
    format!("<h2>Owners of shards{part}</h2>\n{}{drawing}", legend(&keys))
}

fn faults(drawing: &mut Drawing, frame: &Frame, series: &Series) {
    drawing.text((LEFT - 6.0, 13.0), Anchor::End, "node", "faults");
    for fault in &series.faults {
        let (x, width) = frame.span(fault.from, fault.until);
        drawing.rect(
            Rect { x, y: 0.0, width, height: ROW },
            fault_class(fault.class),
            &title(fault),
        );
        let texts = [
            format!("{} {}", fault.class, host_names(&fault.nodes)),
            fault.kind.clone(),
            fault.class.to_owned(),
        ];
        if let Some(text) = texts.iter().find(|text| text.len() as f64 * LETTER < width) {
            drawing.text((x + width / 2.0, 12.0), Anchor::Middle, "term", text);
        }
    }
}

fn bars<'a>(acts: impl Iterator<Item = &'a Act>, owner: &str, seconds: f64) -> Vec<Bar> {
    let mut times: Vec<f64> = acts.map(|it| it.at.seconds()).collect();
    times.sort_by(f64::total_cmp);
    let runs = times.chunk_by(|one, next| next - one < seconds * RESOLUTION);
    runs.map(|run| Bar {
        from: run[0],
        until: run[run.len() - 1],
        owner: owner.to_owned(),
        detail: format!("{} acts", run.len()),
    })
    .collect()
}
