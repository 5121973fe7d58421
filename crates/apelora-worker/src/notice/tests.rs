use super::*;

#[test]
fn a_notice_is_a_sentence_that_names_the_member_and_the_remedy() {
    let ended = Notice::PowerOffEnded {
        member: "s3".into(),
        outcome: RecordOutcome::Failed,
        reason: ReasonCode::NeverOff,
    };
    let text = ended.to_string();
    assert!(text.contains("s3") && text.contains("confirm it manually"), "{text}");
    let refused = Notice::PowerOffRefused {
        member: "s2".into(),
        reasons: vec![ReasonCode::NotMinority, ReasonCode::LeaseTooShort],
        sentence: "Half of them.".into(),
    };
    assert_eq!(
        refused.to_string(),
        "s2 is not powered off: Half of them. All reasons: not_minority, lease_too_short."
    );
}

#[test]
fn it_is_as_loud_as_it_matters() {
    let changed = |status| Notice::StatusChanged { member: "s1".into(), status };
    assert_eq!(changed(Some(ListedStatus::Online)).kind_and_level().1, Level::INFO);
    assert_eq!(changed(Some(ListedStatus::Offline)).kind_and_level().1, Level::WARN);
    assert_eq!(changed(None).kind_and_level().1, Level::WARN);
    assert_eq!(Notice::Distrusted { member: "s1".into() }.kind_and_level().1, Level::ERROR);
}

#[test]
fn a_listener_that_went_away_does_no_harm() {
    let (sender, receiver) = mpsc::unbounded_channel();
    let notices = NoticeSender::new(Some(sender));
    drop(receiver);
    notices.send(Notice::StoreReadable);
}

#[test]
fn a_name_makes_no_line_of_its_own() {
    let project = "a\nDANGER:\u{1b}[31m".to_owned();
    let line = Notice::Started { project, instance: "db".into(), target: "s2".into() }.line();
    assert_eq!(line, "Instance db (project a\\nDANGER:\\u{1b}[31m) runs again on s2.");
}

#[test]
fn a_count_of_one_takes_the_singular() {
    for (members, end) in [(0, " 0 members."), (1, " 1 member."), (2, " 2 members.")] {
        for notice in [Notice::MapValid { members }, Notice::ClusterReadable { members }] {
            assert!(notice.to_string().ends_with(end), "{notice}");
        }
    }
}
