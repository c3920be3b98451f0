//! Parses `calls.txt`.

use std::{fs, time::Duration};

/// Relative to the package, in whose directory tests run.
pub(super) const PATH: &str = "tests/contracts/call/cost/calls.txt";

pub(super) struct Script {
    pub(super) sections: Vec<Section>,
}

pub(super) struct Section {
    pub(super) repeat: Repeat,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy)]
pub(super) enum Repeat {
    Times(u32),
    /// This many times for each unit of the cluster's size.
    Scaled(u32),
}

pub(super) enum Step {
    Call(Call),
    Wait(Duration),
}

pub(super) struct Call {
    pub(super) line: usize,
    pub(super) mode: Mode,
    /// The path of the method in the HTTP API, or `etcd/` and that in etcd's gateway.
    pub(super) method: String,
    pub(super) request: String,
    /// Variables, each with the JSON pointer to its value in the response.
    pub(super) captures: Vec<(String, String)>,
    /// A part of the error that the call must fail with.
    pub(super) refusal: Option<String>,
    /// Whether its work grows by its nature. The script gives the reason in words.
    pub(super) may_grow: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Counted,
    Setup,
    /// The script does not wait for the response.
    Background,
}

impl Script {
    pub(super) fn read() -> Self {
        let text = fs::read_to_string(PATH).unwrap();
        let mut script = Self { sections: Vec::new() };
        for (line, text) in (1..).zip(text.lines()) {
            if !text.is_empty() && !text.starts_with('#') {
                script.add(line, text).unwrap_or_else(|| panic!("{PATH}:{line} is invalid"));
            }
        }
        script
    }

    pub(super) fn counted(&self) -> impl Iterator<Item = &Call> {
        let steps = self.sections.iter().flat_map(|section| &section.steps);
        steps.filter_map(|step| match step {
            Step::Call(call) if call.mode == Mode::Counted => Some(call),
            _ => None,
        })
    }

    fn add(&mut self, line: usize, text: &str) -> Option<()> {
        if let Some(header) = text.strip_prefix("== ") {
            let repeat = match header.split_once(' ')? {
                ("times", count) => Repeat::Times(count.parse().ok()?),
                ("scaled", count) => Repeat::Scaled(count.parse().ok()?),
                _ => return None,
            };
            self.sections.push(Section { repeat, steps: Vec::new() });
            return Some(());
        }

        let steps = &mut self.sections.last_mut()?.steps;
        if let Some(detail) = text.strip_prefix("    ") {
            let Step::Call(call) = steps.last_mut()? else { return None };
            return call.add_detail(detail);
        }
        steps.push(match text.strip_prefix("wait ") {
            Some(ms) => Step::Wait(Duration::from_millis(ms.parse().ok()?)),
            None => Step::Call(Call::parse(line, text)?),
        });
        Some(())
    }
}

impl Call {
    fn parse(line: usize, text: &str) -> Option<Self> {
        let (mode, call) = match text.split_once(' ')? {
            ("-", call) => (Mode::Setup, call),
            ("&", call) => (Mode::Background, call),
            _ => (Mode::Counted, text),
        };
        let (method, request) = call.split_once(' ')?;
        Some(Self {
            line,
            mode,
            method: method.to_owned(),
            request: request.to_owned(),
            captures: Vec::new(),
            refusal: None,
            may_grow: false,
        })
    }

    fn add_detail(&mut self, detail: &str) -> Option<()> {
        if let Some(capture) = detail.strip_prefix('$') {
            let (name, pointer) = capture.split_once(" = ")?;
            self.captures.push((name.to_owned(), pointer.to_owned()));
            return Some(());
        }
        match detail.split_once(": ")? {
            ("refused", text) => self.refusal = Some(text.to_owned()),
            ("grows", _) => self.may_grow = true,
            _ => return None,
        }
        Some(())
    }
}
