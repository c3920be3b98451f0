//! Renders the simulation as SVG: one panel per load, with the instances needed and the instances
//! running.

use std::fmt::Write as _;

use super::Outcome;

const LEFT: usize = 40;
const TOP: usize = 84;
const PANEL: (usize, usize) = (380, 130);
const GAP: (usize, usize) = (60, 64);
const COLUMNS: usize = 2;
const STYLE: &str = "text{font:12px sans-serif;fill:#222}.head{font-weight:bold}.end{text-anchor:end}\
                     .middle{text-anchor:middle}path{fill:none}.grid{stroke:#e4e4e4}\
                     .needed{stroke:#d9822b;stroke-width:1.4}.given{stroke:#1f5fa8;stroke-width:1.6}";

pub(super) fn draw(outcomes: &[Outcome]) -> String {
    let (width, rows) = (LEFT + COLUMNS * (PANEL.0 + GAP.0), outcomes.len().div_ceil(COLUMNS));
    let height = TOP + rows * (PANEL.1 + GAP.1);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} {height}\">\n\
         <style>{STYLE}</style>\n<rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n\
         <text class=\"head\" x=\"{LEFT}\" y=\"24\">Instances that run (blue) and that the load needs at its target (orange)</text>\n"
    );
    for (at, outcome) in outcomes.iter().enumerate() {
        let x = LEFT + at % COLUMNS * (PANEL.0 + GAP.0);
        panel(&mut svg, outcome, (x, TOP + at / COLUMNS * (PANEL.1 + GAP.1)));
    }
    svg.push_str("</svg>\n");
    svg
}

fn panel(svg: &mut String, outcome: &Outcome, (x, y): (usize, usize)) {
    let minutes = &outcome.followed.minutes;
    let most = minutes.iter().map(|(given, needed, _)| given.max(needed)).max();
    let most = most.copied().unwrap_or(1).next_multiple_of(10) as usize;
    let (right, bottom) = (x + PANEL.0, y + PANEL.1);
    let mut add = |line: std::fmt::Arguments<'_>| {
        writeln!(svg, "{line}").expect("a String takes everything");
    };
    add(format_args!(
        "<text class=\"head\" x=\"{x}\" y=\"{}\">{}</text>",
        y - 10,
        outcome.load.name
    ));
    for instances in (0..=most).step_by(10) {
        let at = bottom - instances * PANEL.1 / most;
        add(format_args!("<path class=\"grid\" d=\"M{x} {at}H{right}\"/>"));
        add(format_args!(
            "<text class=\"end\" x=\"{}\" y=\"{}\">{instances}</text>",
            x - 6,
            at + 4
        ));
    }
    let hours = minutes.len() / 60;
    for hour in (0..=hours).step_by((hours / 4).max(1)) {
        let at = x + hour * PANEL.0 / hours.max(1);
        add(format_args!(
            "<text class=\"middle\" x=\"{at}\" y=\"{}\">{hour} h</text>",
            bottom + 16
        ));
    }
    for class in ["needed", "given"] {
        let mut path = String::new();
        let mut drawn = None;
        for (minute, (given, needed, _)) in minutes.iter().enumerate() {
            let instances = if class == "given" { *given } else { *needed };
            if drawn.replace(instances) == Some(instances) {
                continue;
            }
            let across = x + minute * PANEL.0 / minutes.len();
            let up = bottom - instances as usize * PANEL.1 / most;
            let line =
                if path.is_empty() { format!("M{across} {up}") } else { format!("H{across}V{up}") };
            path.push_str(&line);
        }
        add(format_args!("<path class=\"{class}\" d=\"{path}H{right}\"/>"));
    }
}
