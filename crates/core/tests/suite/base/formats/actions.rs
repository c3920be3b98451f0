//! The record of an operator's action, and its command.

use quorate_core::{
    Action, Command, Kind, MemberId, Record, fixtures::name, internal::MemberAction,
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
}
