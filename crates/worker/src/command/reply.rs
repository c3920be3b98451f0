//! Distinguishes replies from log lines in a program's output, and decodes them. No IO.
//!
//! ```text
//! {"done": 7, "out": [{"data": ..., "key": "k", "port": "out"}]}      processed; may also have answer, save, forget, timers
//! {"failed": 7, "why": "..."}                                         permanent failure
//! {"retry": 7, "why": "..."}                                          transient failure
//! ```
//!
//! Invariant: a reply to the current message is recognized even if the rest of it is malformed, and then fails that
//! message instead of leaving it waiting. A `done` reply succeeds only if all its members are understood.

use bytes::Bytes;
use serde::{Deserialize, de::Error as _};
use serde_json::value::RawValue;

use super::{OUTPUTS_MAX, excerpt::excerpt, json, timer_field::TimerField};
use crate::{
    directory::PORT,
    message::MessageId,
    process::{Failure, Output},
};

/// The reply verbs, in order of precedence.
const VERBS: [&str; 3] = ["failed", "retry", "done"];
/// The members of a `done` reply, and of one of its outputs.
const DONE_MEMBERS: [&str; 7] = ["done", "out", "answer", "save", "forget", "timers", "why"];
const OUTPUT_MEMBERS: [&str; 3] = ["data", "key", "port"];
/// How many opening braces of a line are tried as the start of a reply.
const STARTS_MAX: usize = 16;

/// The classification of an output line.
#[derive(Debug, PartialEq)]
pub(super) enum Classified {
    /// The reply to the current message.
    Reply(Result<Done, Failure>),
    /// A reply after other text, or one with an id that was never sent. It counts if no proper reply follows.
    Doubtful(Result<Done, Failure>),
    /// A log line that may have been meant as a reply.
    NearMiss,
    Log,
}

/// The effects of a processed message.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Done {
    out: Vec<Out>,
    answer: Option<Bytes>,
    save: Option<Bytes>,
    forget: bool,
    timers: TimerField,
}

#[derive(Debug, Default, PartialEq)]
struct Out {
    port: Option<String>,
    key: Bytes,
    data: Bytes,
    /// Whether the data was written as JSON, and not as a string or as base64.
    is_json: bool,
}

#[derive(Deserialize)]
struct Fields<'a> {
    #[serde(borrow)]
    why: Option<&'a RawValue>,
    out: Option<&'a RawValue>,
    answer: Option<&'a RawValue>,
    save: Option<&'a RawValue>,
    forget: Option<&'a RawValue>,
    timers: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with `data` in `out`")]
struct OutFields<'a> {
    #[serde(borrow)]
    data: &'a RawValue,
    key: Option<&'a RawValue>,
    port: Option<String>,
}

/// The top-level members of an object that may be malformed.
#[derive(Default)]
struct Outline<'a> {
    /// The first token of the value of each of [`VERBS`].
    ids: [Option<&'a str>; 3],
    has_effects: bool,
    /// Whether there are unknown members, as in a structured log line, or text after the object.
    has_extras: bool,
}

impl Done {
    pub(super) fn apply(
        self,
        parent: MessageId,
        keeps_state: bool,
        output: &mut Output,
    ) -> Result<(), Failure> {
        if !keeps_state && (self.forget || self.timers.has_changes()) {
            return Err(Failure::refuse(r#""forget" and "timers" in a reply need `state = true`"#));
        }

        // Stored deduplication records may name the outputs of such a message by their canonical JSON.
        // Outputs that are saved with state are replayed from the store instead.
        let needs_canonical_ids = !parent.is_stable() && self.save.is_none();
        for Out { port, key, data, is_json } in self.out {
            let id_data =
                (needs_canonical_ids && is_json).then(|| json::canonical(&data)).flatten();
            output.send(port.as_deref().unwrap_or(PORT), data).key(key).id_data = id_data;
        }
        if let Some(answer) = self.answer {
            output.answer(answer);
        }
        match self.save {
            Some(value) => output.save(value),
            None if self.forget => output.forget(),
            None => {}
        }
        self.timers.apply(output)
    }
}

impl<'a> Outline<'a> {
    fn of(text: &'a str) -> Self {
        let (mut outline, mut before) = (Self::default(), ["", ""]);
        let mut tokens = json::tokens(text).skip(1);
        let inside = tokens.by_ref().take_while(|(depth, _)| *depth > 0);
        for (_, token) in inside.filter(|(depth, _)| *depth == 1) {
            if let [name, ":"] = before {
                let name = name.strip_prefix('"').unwrap_or_default().trim_end_matches('"');
                match (VERBS.iter().position(|verb| *verb == name), name) {
                    (Some(at), _) => outline.ids[at] = Some(token),
                    (_, "out" | "answer" | "save") => outline.has_effects = true,
                    (_, "why") => {}
                    (_, "forget") if matches!(token, "true" | "false" | "null") => {}
                    (_, "timers") if matches!(token, "[" | "{" | "null") => {}
                    _ => outline.has_extras = true,
                }
            }
            before = [before[1], token];
        }
        outline.has_extras |= tokens.next().is_some();
        outline
    }

    /// Returns the first verb whose id matches. Some languages write 7 as `"7"` or `7.0`.
    fn verb(&self, matches: impl Fn(u64) -> bool) -> Option<&'static str> {
        let number = |token: &str| match self.has_extras {
            true => token.parse().ok(),
            false => token.trim_matches('"').trim_end_matches(".0").parse().ok(),
        };
        let at = self.ids.iter().position(|id| id.and_then(number).is_some_and(&matches))?;
        Some(VERBS[at])
    }
}

/// Classifies a line while the message with this id and this data awaits its reply. Ids count up from 1.
pub(super) fn classify(line: &[u8], id: u64, input: &[u8]) -> Classified {
    let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(line);
    let text = text.trim();
    let invalid =
        |why: String| Failure::refuse(format!("invalid reply ({why}): {}", excerpt(line)));
    for (at, _) in text.match_indices('{').take(STARTS_MAX) {
        let (object, outline) = (&text[at..], Outline::of(&text[at..]));
        let is_input =
            || str::from_utf8(input).is_ok_and(|it| json::tokens(object).eq(json::tokens(it)));
        let result = match outline.verb(|it| it == id) {
            Some(_) if at > 0 && (outline.has_extras || is_input()) => continue,
            // Bytes that were replaced in the object would corrupt its payloads.
            Some("done") if is_malformed && object.contains('\u{fffd}') => {
                Err(invalid("not UTF-8; send bytes as {\"base64\": ...}".to_owned()))
            }
            Some(verb) => {
                decode(verb, object, input).unwrap_or_else(|it| Err(invalid(explain(&it, object))))
            }
            None if at == 0
                && outline.has_effects
                && !outline.has_extras
                && outline.verb(|it| (1..id).contains(&it)).is_none()
                && !is_input() =>
            {
                return Classified::Doubtful(Err(invalid(format!("expected \"done\": {id}"))));
            }
            None => continue,
        };
        return if at == 0 { Classified::Reply(result) } else { Classified::Doubtful(result) };
    }
    let is_quoted = |word: &&str| text.split(*word).skip(1).any(|it| it.starts_with(['"', '\'']));
    if VERBS.iter().any(is_quoted) { Classified::NearMiss } else { Classified::Log }
}

fn decode(verb: &str, object: &str, input: &[u8]) -> serde_json::Result<Result<Done, Failure>> {
    let fields: Fields<'_> = serde_json::from_str(object)?;
    let payload = |value: Option<&RawValue>| value.map(|it| json::payload(it, input)).transpose();
    if verb != "done" {
        let why = payload(fields.why).ok().flatten();
        let why = excerpt(why.as_deref().unwrap_or(b"the program gave no reason"));
        return Ok(Err(if verb == "retry" { Failure::retry(why) } else { Failure::refuse(why) }));
    }
    // Statically typed languages also serialize the verbs that they do not use.
    let is_unused_verb =
        |(name, value)| VERBS.contains(&name) && matches!(value, "false" | "0" | "\"\"");
    only_known(members(object, 1).filter(|member| !is_unused_verb(*member)), &DONE_MEMBERS)?;

    let mut out = Vec::new();
    for OutFields { data, key, port } in outputs(fields.out.map_or("[]", RawValue::get))? {
        let key = key.map(json::key).transpose()?.unwrap_or_default();
        let data = Some(data).filter(|data| data.get() != "null");
        let is_json = data.map(RawValue::get).is_some_and(|text| {
            !text.starts_with('"') && json::tokens(text).nth(1) != Some((1, "\"base64\""))
        });
        out.push(Out { port, key, data: payload(data)?.unwrap_or_default(), is_json });
    }
    let forget = match fields.forget.map(RawValue::get) {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(serde_json::Error::custom("`forget` must be true or false")),
    };
    Ok(Ok(Done {
        out,
        answer: payload(fields.answer)?,
        save: payload(fields.save)?,
        forget,
        timers: fields.timers.map(TimerField::of).transpose()?.unwrap_or_default(),
    }))
}

fn outputs(text: &str) -> serde_json::Result<Vec<OutFields<'_>>> {
    if text.starts_with('{') {
        // Lua writes an empty list like this.
        if json::tokens(text).nth(2).is_none() {
            return Ok(Vec::new());
        }
        only_known(members(text, 1), &OUTPUT_MEMBERS)?;
        return Ok(vec![serde_json::from_str(text)?]);
    }
    let commas = || json::tokens(text).filter(|it| *it == (1, ",")).count();
    if text.len() > OUTPUTS_MAX && commas() >= OUTPUTS_MAX {
        return Err(serde_json::Error::custom(format!("more than {OUTPUTS_MAX} outputs")));
    }
    only_known(members(text, 2), &OUTPUT_MEMBERS)?;
    serde_json::from_str(text)
}

/// Returns the name, and the first token of the value, of each member at `depth` of valid JSON.
fn members(text: &str, depth: usize) -> impl Iterator<Item = (&str, &str)> {
    let mut before = ["", ""];
    json::tokens(text).filter(move |token| token.0 == depth).filter_map(move |(_, token)| {
        let [name, separator] = before;
        before = [separator, token];
        (separator == ":").then(|| (name.trim_matches('"'), token))
    })
}

/// Rejects an unknown member, whose value would be lost. A `null` loses nothing.
fn only_known<'a>(
    mut members: impl Iterator<Item = (&'a str, &'a str)>,
    known: &[&str],
) -> serde_json::Result<()> {
    match members.find(|(name, value)| !known.contains(name) && *value != "null") {
        Some((name, _)) => Err(serde_json::Error::custom(format!(
            "unexpected field `{name:.64}`; expected {}",
            known.join(", ")
        ))),
        None => Ok(()),
    }
}

fn explain(error: &serde_json::Error, object: &str) -> String {
    match json::tokens(object).find(|(_, it)| matches!(*it, "NaN" | "Infinity" | "-Infinity")) {
        Some((_, token)) => format!("{token} is not valid JSON"),
        None => excerpt(error.to_string().as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Classified::*, *};
    use crate::process::FailureKind;

    #[test]
    fn a_reply_with_a_member_that_is_not_understood_fails_its_message() {
        for (rest, why) in [
            (r#""output":[{"data":1}]"#, "`output`"),
            (r#""ouput":[{"data":1}]"#, "`ouput`"),
            (r#""data":1"#, "`data`"),
            (r#""out":[],"sav":1"#, "`sav`"),
            (r#""failed":true"#, "`failed`"),
            (r#""out":[{"user":1}]"#, "`user`"),
            (r#""out":[{"data":1},{"key":"k"}]"#, "missing field `data`"),
            (r#""out":[{"data":{"a":1},"kye":"k"}]"#, "`kye`"),
            (r#""out":{"data":1,"prot":"x"}"#, "`prot`"),
            (r#""forget":"yes""#, "true or false"),
            (r#""timer":[{"name":"w","after_ms":1}]"#, "`timer`"),
            (r#""timers":[{"name":"w","after":1}]"#, "`after`"),
            (r#""timers":{"db":3}"#, "`db`"),
            (r#""timers":3"#, "list of objects"),
        ] {
            let Reply(Err(failure)) = of(format!(r#"{{"done":7,{rest}}}"#)) else {
                panic!("{rest}")
            };
            let (reason, _) = failure.why.split_once("): ").unwrap();
            assert!(reason.contains(why) && failure.kind == FailureKind::Final, "{failure}");
        }
    }

    fn of(line: impl AsRef<[u8]>) -> Classified {
        classify(line.as_ref(), 7, b"")
    }

    #[test]
    fn forget_and_timers_need_state_and_a_save_wins_over_forget() {
        for (rest, keeps_state, expected) in [
            (r#""forget":true"#, true, Some(None)),
            (r#""forget":true,"save":"new""#, true, Some(Some("new"))),
            (r#""forget":false,"timers":[]"#, false, Some(Some("old"))),
            (r#""forget":true"#, false, None),
            (r#""timers":[{"name":"w","after_ms":1}]"#, false, None),
        ] {
            let Reply(Ok(done)) = of(format!(r#"{{"done":7,{rest}}}"#)) else { panic!("{rest}") };
            let mut output = Output::default();
            output.save("old");
            let applied = done.apply(MessageId(1), keeps_state, &mut output);
            let state = applied.ok().map(|()| output.state().cloned());
            assert_eq!(state, expected.map(|state| state.map(Bytes::from)), "{rest}");
        }
    }

    #[test]
    fn unambiguous_variants_are_accepted() {
        for line in [
            r#"{"done": 7, "out": null, "why": null, "failed": 0, "retry": false}"#,
            r#"{"done": "7", "out": {}}"#,
            r#"{"done": "7", "forget": false, "timers": []}"#,
            r#"{"error": null, "done": 7}"#,
            "\u{feff} {\"done\": 7.0}\r",
        ] {
            assert_eq!(of(line), Reply(Ok(Done::default())), "{line}");
        }
        let out = vec![Out { key: "k".into(), data: "x".into(), ..Out::default() }];
        let one = Done { out, ..Done::default() };
        assert_eq!(of(r#"{"done": 7, "out": {"data": "x", "key": "k"}}"#), Reply(Ok(one)));
        assert_eq!(of(r#"{"retry": 7, "why": [1]}"#), Reply(Err(Failure::retry("[1]"))));
    }

    #[test]
    fn a_malformed_reply_fails_its_message() {
        let many = format!(r#"{{"done": 7, "out": [{}{{}}]}}"#, "{},".repeat(OUTPUTS_MAX));
        for (line, why) in [
            (&br#"{"out": [{"data": NaN}], "done": 7}"#[..], "NaN is not valid JSON"),
            (b"{\"done\": 7, \"answer\": \"caf\xe9\"}", "not UTF-8"),
            (br#"{"done": 7, "answer": "a "b" c"}"#, "invalid reply"),
            (br#"{"done": 7, "answer": "\udce9"}"#, "surrogate"),
            (br#"{"done": 7, "answer": "cut"#, "EOF"),
            (br#"{"done": 7, "out": ["x"]}"#, "`data`"),
            (br#"{"failed": 7, "why": null}"#, "no reason"),
            (many.as_bytes(), "outputs"),
        ] {
            let Reply(Err(failure)) = of(line) else { panic!("{why}") };
            assert!(failure.why.contains(why) && failure.kind == FailureKind::Final, "{failure}");
        }
    }

    #[test]
    fn log_lines_never_finish_a_message() {
        for line in ["starting", r#"{"level": "info"}"#, "7", "{", "", "}{é\"\\"] {
            assert_eq!(of(line), Log, "{line}");
        }
        for line in [
            r#"{"done": 6, "out": []}"#,
            r#"{"done": 50}"#,
            r#"{"data":{"done":7},"id":7}"#,
            r#"progress {"done": 7, "total": 9}"#,
            "{'done': 7}",
            r#"  "done": 7,"#,
        ] {
            assert_eq!(of(line), NearMiss, "{line}");
        }
        assert_eq!(classify(br#"got {"done": 7}"#, 7, br#"{"done":7}"#), NearMiss);
    }

    #[test]
    fn a_prefix_or_an_unknown_id_makes_a_reply_doubtful() {
        assert_eq!(of(b"caf\xe9 {x} ... {\"done\": 7}"), Doubtful(Ok(Done::default())));
        assert!(matches!(of(r#"{"done": 8, "out": []}"#), Doubtful(Err(_))));
    }
}
