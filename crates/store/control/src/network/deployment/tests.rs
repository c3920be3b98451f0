//! Which changes drain, and the leader's steps.

use quorate_core::{
    Grant, Level, Partition, Process, ProcessEdge,
    dataflow::definition::{EdgeShare, NetworkOptions},
    fixtures::{accept, empty_state, name, register_worker},
};

use super::*;

/// Edges are `a>b`, or `a=b` if they are keyed. An upper-case id has another component.
fn definition(edges: &str) -> PendingDefinition {
    let id = |text: &str| name(&text.to_lowercase());
    let ids: std::collections::BTreeSet<_> = edges.matches(char::is_alphabetic).collect();
    let (mut options, mut connections) = (NetworkOptions::default(), Vec::new());
    for edge in edges.split(' ') {
        let (from, to) = (id(&edge[..1]), id(&edge[2..]));
        if edge.contains('=') {
            options
                .connections
                .entry(from.clone())
                .or_default()
                .entry(to.clone())
                .or_default()
                .share = EdgeShare::Key;
        }
        connections.push(ProcessEdge { from, to, rate: 1 });
    }
    let processes = ids.into_iter().map(|it| Process::new(id(it), it)).collect();
    let spec = NetworkSpec {
        processes,
        connections,
        policy: Default::default(),
        connection: Default::default(),
    };
    PendingDefinition::new(spec, Some(options), false)
}

fn with_network(edges: &str) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    let Ok(Planned::Change(command, _)) =
        plan(&state, &Strategies::builtin(), &name("n"), definition(edges))
    else {
        panic!("no plan");
    };
    accept(&mut state, &command);
    state
}

fn set(state: &mut State, key: &str, value: &str) {
    accept(state, &write(Vec::new(), vec![put(format!("networks/n/{key}"), value.into())]));
}

/// The reasons of the leader's steps until it waits.
fn run(state: &mut State) -> Vec<&'static str> {
    let waited = Waited { is_settled: true, is_overdue: false };
    std::iter::from_fn(|| {
        let (command, reason) = match next_step(state, &Strategies::builtin(), &name("n"), waited)?
        {
            Step::Write(command, reason) => (command, reason),
            Step::Switch(command, _) => (command, "switches"),
        };
        accept(state, &command);
        Some(reason)
    })
    .collect()
}

fn submit(state: &mut State, wanted: &PendingDefinition) {
    let Ok(Route::Pending(Some(command))) = route(state, &name("n"), wanted) else {
        panic!("not pending")
    };
    accept(state, &command);
}

/// A source that was killed with messages in flight.
fn with_leftovers() -> State {
    let mut state = with_network("a>b");
    set(&mut state, "position/a", "5 0 5");
    set(&mut state, "sent/a", "5 261");
    state
}

#[test]
fn only_changes_of_paths_and_of_the_code_before_state_drain() {
    for (before, after, drains) in [
        ("a>b", "a>b a>c", false),
        ("a>b", "a>b c>b", false),
        ("a>b b>s", "a>b b>S", false),
        ("a>b b>c", "a>B B>c", false),
        ("a>b b>s", "a>B B>s", true),
        ("a>b", "a>x x>b", true),
        ("a>b a>c", "a>b", true),
        ("a>b", "a=b", true),
        ("a=b", "a=b a=c", true),
        ("a=b", "a=b c>b", true),
    ] {
        let mut state = with_network(before);
        set(&mut state, "commits/s/0", "");
        assert_eq!(
            affects_messages(&state, &name("n"), &definition(after)),
            drains,
            "{before} to {after}"
        );
    }
    let mut state = with_network("a>b b>s");
    set(&mut state, "commits/s/0", "");
    set(&mut state, "problems/process_stuck/b/w", "");
    assert!(
        !affects_messages(&state, &name("n"), &definition("a>B B>s")),
        "the change may be the cure"
    );
}

#[test]
fn removing_an_unconnected_process_drains_only_if_it_may_have_messages() {
    let mut state = with_network("a>b");
    let mut whole = definition("a>b");
    whole.spec.processes.push(Process::new(name("x"), "x"));
    let Ok(Planned::Change(command, _)) = plan(&state, &Strategies::builtin(), &name("n"), whole)
    else {
        panic!("no plan");
    };
    accept(&mut state, &command);
    assert!(!affects_messages(&state, &name("n"), &definition("a>b")));

    for key in ["deploy/callers/x/1f/x", "spilled/x/1", "timers/x/0"] {
        let mut state = state.clone();
        set(&mut state, key, "1");
        assert!(affects_messages(&state, &name("n"), &definition("a>b")), "{key}");
    }
}

#[test]
fn the_leader_switches_only_when_nothing_is_left() {
    let mut state = with_leftovers();
    submit(&mut state, &definition("a>x x>b"));
    assert_eq!(run(&mut state), ["drains for a deployment"]);
    set(&mut state, "sent/a", "5 0");
    set(&mut state, "timers/b/0", "\u{1}");
    assert!(
        run(&mut state).is_empty() && status(&state, &name("n")).waits_for.contains("process b")
    );
    set(&mut state, "timers/b/0", "\0");
    let steps = ["has drained, and stops", "switches", "is deployed", "resumes after a deployment"];
    assert_eq!(run(&mut state), steps);
    assert_eq!(status(&state, &name("n")), Default::default());
}

#[test]
fn a_pause_is_confirmed_only_when_nothing_is_left() {
    let mut state = with_leftovers();
    set(&mut state, "suspend/pause", "");
    assert!(run(&mut state).is_empty());
    set(&mut state, "sent/a", "5 0");
    assert_eq!(status(&state, &name("n")).waits_for, "the leader to confirm the pause");
    assert_eq!(run(&mut state), ["is paused and drained"]);
    assert!(status(&state, &name("n")).waits_for.is_empty() && !is_active(&state, &name("n")));

    set(&mut state, "deploy/callers/a/1f/a", "10.0.0.7:4000");
    assert_eq!(status(&state, &name("n")).waits_for, "", "the pause holds that caller");
}

#[test]
fn a_firing_that_was_stopped_in_flight_is_drained() {
    let mut state = with_leftovers();
    submit(&mut state, &definition("a>x x>b"));
    set(&mut state, "sent/a", "5 0");
    set(&mut state, "timers/b/0", "\u{1}");
    set(&mut state, "suspend/lock", STOP);
    assert_eq!(run(&mut state), ["drains again for a deployment"]);
}

#[test]
fn a_recorded_caller_is_awaited_and_named_while_its_process_has_no_owner() {
    let mut state = with_network("a>b");
    set(&mut state, "deploy/callers/a/1f/a", "10.0.0.7:4000");
    submit(&mut state, &definition("a>x x>b"));
    assert_eq!(run(&mut state), ["drains for a deployment"]);
    assert!(status(&state, &name("n")).waits_for.ends_with("(caller 1f at 10.0.0.7:4000)"));

    // From here on, the owner awaits the caller before it confirms.
    let owner = register_worker(&mut state, "w");
    let grants = state
        .all::<Partition>()
        .map(|(partition, _)| Grant { partition, owner: owner.clone() })
        .collect();
    accept(&mut state, &Command::AssignPartitions { grants });
    assert!(run(&mut state).contains(&"is deployed"));
}

#[test]
fn a_definition_that_is_rejected_when_it_is_due_resumes_the_network() {
    let (mut state, mut wanted) = (with_leftovers(), definition("a>x x>b"));
    (wanted.force, wanted.spec.policy.partitions) = (true, 9);
    submit(&mut state, &wanted);
    assert_eq!(
        run(&mut state),
        ["stops for a forced deployment", "was not deployed", "resumes after a deployment"]
    );
    assert!(status(&state, &name("n")).failure.contains("policy.partitions"));
    submit(&mut state, &definition("a>b"));
    assert_eq!(run(&mut state), ["is deployed"]);
}

#[test]
fn deleting_a_network_ends_its_deployment() {
    let mut state = with_leftovers();
    submit(&mut state, &definition("a>x x>b"));
    run(&mut state);
    accept(&mut state, &Command::DeleteNetwork { name: name("n") });
    assert!(!is_active(&state, &name("n")));
}

fn is_refused(state: &State, wanted: &PendingDefinition) -> bool {
    route(state, &name("n"), wanted).is_err()
}

#[test]
fn a_change_that_strands_state_or_an_offset_is_refused_unless_forced() {
    for (before, after, key, value, strands) in [
        ("a>s", "a>t", "state/s/k", "1", true),
        ("a>s", "a>t", "timers/s/k", "", true),
        ("a>s", "b>s", "position/a", "5 0 12", true),
        ("a>s", "b>s", "position/a", "5 0 ", false),
        ("a>s", "b>s", "position/a", "0 1", false),
        ("a>b b>s", "a>c c>s", "state/s/k", "1", false),
        ("a>s", "a>t", "state/s2/k", "1", false),
        ("a=s a=t", "a=s a=t a=u", "state/s/k", "1", true),
        ("a=s a=t a=u", "a=s a=t", "state/s/k", "1", true),
        ("a=s a=t", "a>s a>t", "state/s/k", "1", true),
        ("a>s", "a=s a=t", "state/s/k", "1", true),
        ("a>s", "a=s", "state/s/k", "1", false),
        ("a=s a=t", "b=s b=t", "state/s/k", "1", false),
        ("a=b a=c b>s", "a=b a=c a=d b>s", "state/s/k", "1", true),
        ("a=b a=c b>s", "a=c a=d d>s", "state/s/k", "1", true),
        ("a=b a=c b>s c>s", "a=b a=c a=d b>s c>s d>s", "state/s/k", "1", false),
        ("a=s a=t s>a t>a", "a=s a=t a=u s>a t>a u>a", "state/s/k", "1", true),
    ] {
        let mut state = with_network(before);
        set(&mut state, key, value);
        let mut wanted = definition(after);
        assert_eq!(is_refused(&state, &wanted), strands, "{before} to {after} with {key}");
        wanted.force = true;
        assert!(!is_refused(&state, &wanted), "{before} to {after}, forced");
    }
}

#[test]
fn state_that_is_first_saved_during_the_drain_fails_the_change() {
    let mut state = with_leftovers();
    submit(&mut state, &definition("a>c"));
    assert_eq!(run(&mut state), ["drains for a deployment"]);

    set(&mut state, "state/b/k", "1");
    set(&mut state, "sent/a", "5 0");
    let steps = ["has drained, and stops", "was not deployed", "resumes after a deployment"];
    assert_eq!(run(&mut state), steps);
    assert!(status(&state, &name("n")).failure.contains("lacks process b"));
}

#[test]
fn a_deleted_network_is_not_created_again_without_a_process_that_has_state() {
    let mut state = with_network("a>b b>c");
    set(&mut state, "position/a", "5 0 5");
    for key in ["state/b/1", "state/b/2", "state/c/1"] {
        set(&mut state, key, "1");
    }
    accept(&mut state, &Command::DeleteNetwork { name: name("n") });

    for edges in ["x>b b>c", "a>x x>c", "a>b b>x"] {
        assert!(is_refused(&state, &definition(edges)), "{edges}");
    }
    assert!(!is_refused(&state, &definition("a>b b>x x>c")));
}

#[test]
fn a_definition_too_large_to_be_pending_is_refused_until_the_network_is_paused() {
    let mut state = with_leftovers();
    let mut wanted = definition("a>x x>b");
    let bytes = usize::try_from(state.settings().value_bytes_max).unwrap();
    wanted.spec.processes[2].component = "x".repeat(bytes);
    assert!(route(&state, &name("n"), &wanted).unwrap_err().message.contains("pause the network"));

    set(&mut state, "suspend/pause", "");
    assert!(is_refused(&state, &wanted), "messages are in flight");
    set(&mut state, "sent/a", "5 0");
    run(&mut state);
    assert_eq!(route(&state, &name("n"), &wanted), Ok(Route::Now(None)));
}
