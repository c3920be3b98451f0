//! The record of an operator's action, and its command.

use quorate_core::{
    Action, Command, Kind, MemberId, Record, Term,
    fixtures::name,
    internal::{MemberAction, policy::PolicyCommand},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let mut action = Action::default();
    action.subjects = vec!["s".into()];
    action.omitted = 2;
    action.worker = Some(name("w"));
    action.detail = "d".into();
    golden.add("actions.record", &(Kind::Action, Record::Action(action.into())));

    let actions = [MemberAction::Transferred(MemberId(1)), MemberAction::Promoted(MemberId(2))];
    golden.add("actions.commands", &actions.map(Command::RecordAction));

    let elected = MemberAction::Elected { member: MemberId(2), term: Term(5), former: MemberId(1) };
    golden.add("actions.elected", &Command::RecordAction(elected));
    golden.add("actions.drain_serving", &Command::Policy(PolicyCommand::DrainServing(name("w"))));
    golden.add("actions.cordon_serving", &Command::Policy(PolicyCommand::CordonServing(name("w"))));
}
