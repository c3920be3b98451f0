//! Draws a witness on a time axis of its own, below the faults that were active around it.

use super::{
    frame::{Frame, LEFT, RIGHT_EDGE, WIDTH},
    series::{FaultBar, Series},
    svg::{Anchor, Class, Drawing, Rect, escape},
    timeline::fault_class,
};
use crate::check::witness::Witness;

const ROW: f64 = 38.0;
const BAR: f64 = 12.0;
/// The approximate width of a character.
const LETTER: f64 = 7.4;

/// The first section of an invalid run's page.
pub(super) fn section(witness: &Witness, series: &Series) -> String {
    let times = witness.events.iter().flat_map(|it| [Some(it.from), it.until]).flatten();
    let [first, last] =
        [times.clone().min(), times.max()].map(|it| it.unwrap_or_default().seconds());
    let margin = ((last - first) * 0.15).max(0.002);
    let (from, until) = ((first - margin).max(0.0), last + margin);
    let is_around = |bar: &&FaultBar| witness.faults.iter().any(|(id, _)| *id == bar.id);
    let faults: Vec<&FaultBar> = series.faults.iter().filter(is_around).collect();
    let (frame, mut drawing) = (Frame::between(from, until), Drawing::new(WIDTH));
    let height = ROW * (faults.len() + witness.events.len()) as f64 + 8.0;
    frame.verticals(&mut drawing, 0.0, height);
    let mut top = 0.0;
    let mut row = |label: &str, (from, until): (f64, f64), class: Class, text: &str| {
        let (x, width) = frame.span(from, until);
        drawing.text((LEFT - 12.0, top + ROW - 4.0), Anchor::End, "label", label);
        drawing.rect(
            Rect { x, y: top + ROW - BAR - 2.0, width: width.max(4.0), height: BAR },
            class,
            text,
        );
        let left = x.min(RIGHT_EDGE - text.chars().count() as f64 * LETTER).max(LEFT);
        drawing.text((left, top + ROW - BAR - 7.0), Anchor::Start, "event", text);
        top += ROW;
    };
    for fault in faults {
        let whom = if fault.cut.is_empty() { fault.victims() } else { fault.links() };
        let text = format!("{}, {:.1} s to {:.1} s: {whom}", fault.kind, fault.from, fault.until);
        row("fault", (fault.from, fault.until), fault_class(fault.class), &text);
    }
    for (number, event) in (1..).zip(&witness.events) {
        let (end, class) = event.until.map_or((until, "info"), |it| (it.seconds(), "leads"));
        row(&format!("event {number}"), (event.from.seconds(), end), class, &event.text);
    }
    frame.time_axis(&mut drawing, height);
    let lines: Vec<String> =
        witness.events.iter().chain(&witness.moves).map(ToString::to_string).collect();
    format!(
        "<section class=\"witness\">\n<h2>Invalid: {}</h2>\n{}<pre>{}</pre>\n</section>\n",
        escape(&witness.title),
        drawing.finish(height + 30.0, "the shortest evidence, and the faults around it"),
        escape(&lines.join("\n"))
    )
}
