//! The former names of renamed public items keep compiling.
#![expect(deprecated, reason = "the former names are the subject")]

use rebalanser::protocol::plan::{Door, Seat, Shares, Weights, plan};
use rebalanser::protocol::record::{Beat, Card, Charter, Keys, Life as RecordLife};
use rebalanser::protocol::{Answer, Birth, Config, Defect, Life, Member, Said, Seen};

#[test]
fn former_type_and_method_names_still_work() {
    let birth = Birth {
        seed: 1,
        wall_micros: 1,
    };
    let member = Member::new(Config::new("g"), birth).unwrap();
    let life: Life = member.life();
    assert_eq!(RecordLife(life.0), member.session());
    assert!(!member.view().lives(life));
    assert_eq!(Keys::new("g").beats(), Keys::new("g").heartbeats());
    let seat = Seat {
        name: "ann".into(),
        share: 1,
        most: None,
        door: Door::Open,
    };
    assert!(plan(&[seat], &Weights::new(), &Shares::new()).is_empty());
    let _: Option<(Beat, Seen<Card>, Charter)> = None;
    let _ = (Answer::Unknown, Said::Joined(life));
}

#[test]
fn former_defect_names_still_work() {
    for (former, current) in [
        (Defect::FarewellFirst, Defect::LeavesBeforeStopping),
        (Defect::StopHoldsBeats, Defect::StopBlocksHeartbeats),
        (Defect::NoSecondLook, Defect::NoPlanRecheck),
        (Defect::RefusalEndsLife, Defect::RejectionEndsSession),
        (Defect::StartsInDoubt, Defect::StartsAfterUnknownRelease),
        (Defect::NamesakeTakesOver, Defect::TakesNameInUse),
    ] {
        assert_eq!(former, current);
    }
}
