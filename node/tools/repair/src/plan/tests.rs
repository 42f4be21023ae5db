use super::*;

const CLUSTER: u64 = 0xc;
const OLD: MemberId = MemberId(1);
const NEW: MemberId = MemberId(9);

/// A whole repair has eight steps.
const STEPS_MAX: usize = 16;

/// The inputs of a plan for `m1`, which has lost its log; the other voters are healthy.
struct World {
    force: bool,
    is_join: bool,
    record: Option<Record>,
    files: Files,
    cluster: Observed,
}

fn member(id: u64) -> Member {
    Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        ..Member::default()
    }
}

fn answer(member: MemberId) -> Answer {
    Answer { member, committed: 5000, applied: 5000, ..Answer::default() }
}

impl World {
    fn of(voters: u64) -> World {
        let members: Vec<Member> = (1..=voters).map(member).collect();
        let answers = members[1..].iter().map(|member| answer(member.id)).collect();
        let log = Log::Unusable("lost".to_owned());
        World {
            force: false,
            is_join: false,
            record: None,
            files: Files {
                log,
                members: members.clone(),
                is_empty: false,
                free_bytes: OVERHEAD_BYTES,
            },
            cluster: Observed { id: CLUSTER, members, answers, failures: Vec::new() },
        }
    }

    /// `m1` has no files, and `m2` is the only member.
    fn restored() -> World {
        let mut world = World::of(2);
        world.is_join = true;
        world.cluster.members.remove(0);
        world.files.members.clear();
        world.files.is_empty = true;
        world
    }

    fn plan(&self) -> Result<Action, Obstacle> {
        let peer_urls = &member(1).peer_urls;
        let own = Own {
            name: "m1",
            peer_urls,
            max_learners: 1,
            other_peers: member(2).peer_urls,
            force: self.force,
            is_join: self.is_join,
            is_child: !self.is_join,
        };
        plan(&own, self.record.as_ref(), &self.files, &self.cluster)
    }

    /// Executes the next action, and returns it.
    fn step(&mut self) -> Action {
        let action = self.plan().unwrap();
        let members = &mut self.cluster.members;
        match action {
            Action::Begin { old, is_voter } => {
                let old = old.map(|old| old.0);
                self.record = Some(Record { cluster: CLUSTER, old, is_voter, ..Record::default() });
            }
            Action::Change(Change::Remove(id)) => members.retain(|member| member.id != id),
            Action::Keep => {
                self.files.log = Log::Unusable("lost".to_owned());
                self.files.members.clear();
                self.files.is_empty = true;
            }
            Action::Change(Change::AddLearner) => {
                let name = String::new();
                members.push(Member { id: NEW, name, is_learner: true, ..member(1) });
            }
            Action::Create(member) => {
                self.record.as_mut().unwrap().new = Some(member.0);
                self.files.log = Log::Intact { member, cluster: CLUSTER };
            }
            Action::Start => {
                self.files = Files::in_use();
                members.last_mut().unwrap().name = "m1".to_owned();
                self.cluster.answers.push(answer(NEW));
            }
            Action::Change(Change::Promote(_)) => members.last_mut().unwrap().is_learner = false,
            Action::Finish { .. } => self.record = None,
        }
        action
    }

    fn after(mut self, last: &Action) -> World {
        assert!((0..STEPS_MAX).any(|_| self.step() == *last), "{last:?} is not reached");
        self
    }

    #[track_caller]
    fn assert_refuses(&self, part: &str) {
        let planned = self.plan();
        assert!(
            matches!(&planned, Err(Obstacle::Refuse(text)) if text.contains(part)),
            "{planned:?}"
        );
    }

    #[track_caller]
    fn assert_waits(&self, part: &str) {
        let planned = self.plan();
        assert!(
            matches!(&planned, Err(Obstacle::Wait(text)) if text.contains(part)),
            "{planned:?}"
        );
    }
}

#[test]
fn a_voter_is_removed_before_its_files_move_and_returns_as_a_voter() {
    let mut world = World::of(3);
    for expected in [
        Action::Begin { old: Some(OLD), is_voter: true },
        Action::Change(Change::Remove(OLD)),
        Action::Keep,
        Action::Change(Change::AddLearner),
        Action::Create(NEW),
        Action::Start,
        Action::Change(Change::Promote(NEW)),
        Action::Finish { member: NEW, is_voter: true },
    ] {
        assert_eq!(world.step(), expected);
    }
    world.assert_refuses("is running");
}

#[test]
fn a_join_waits_for_another_learner_and_makes_a_second_voter() {
    let mut world = World::restored();
    world.cluster.members.push(Member { is_learner: true, ..member(3) });
    assert_eq!(world.step(), Action::Begin { old: None, is_voter: true });
    world.assert_waits("--max-learners");
    world.cluster.members.pop();
    for expected in [
        Action::Change(Change::AddLearner),
        Action::Create(NEW),
        Action::Start,
        Action::Change(Change::Promote(NEW)),
        Action::Finish { member: NEW, is_voter: true },
    ] {
        assert_eq!(world.step(), expected);
    }
    world.assert_refuses("has joined already");
}

#[test]
fn a_join_moves_no_old_files_and_removes_only_its_own_learner() {
    let refuses = |reason, prepare: fn(&mut World)| {
        let mut world = World::restored();
        prepare(&mut world);
        world.assert_refuses(reason);
    };
    refuses("has data", |world| world.files.is_empty = false);
    refuses("already has member 1", |world| world.cluster.members.push(member(1)));
    refuses("already has member 1", |world| {
        world.step();
        world.cluster.members.push(member(1));
    });
    refuses("no member of --initial-cluster", |world| {
        world.cluster.members[0].peer_urls = member(7).peer_urls;
    });
    let mut world = World::restored().after(&Action::Create(NEW));
    world.files.log = Log::Unusable("lost".to_owned());
    assert_eq!(world.step(), Action::Begin { old: Some(NEW), is_voter: true });
    assert_eq!(world.step(), Action::Change(Change::Remove(NEW)));
}

#[test]
fn a_learner_stays_a_learner() {
    let mut world = World::of(3);
    world.cluster.members[0].is_learner = true;
    let world = world.after(&Action::Start);
    assert_eq!(world.plan(), Ok(Action::Finish { member: NEW, is_voter: false }));
}

#[test]
fn a_learner_that_loses_its_log_gets_another_id_and_is_still_promoted() {
    let mut world = World::of(3).after(&Action::Create(NEW));
    world.files.log = Log::Unusable("lost".to_owned());
    assert_eq!(world.plan(), Ok(Action::Begin { old: Some(NEW), is_voter: true }));
}

#[test]
fn nothing_begins_or_is_removed_without_a_healthy_majority() {
    for (voters, sick, is_allowed) in [(3, 1, false), (4, 1, false), (5, 1, true), (5, 2, false)] {
        for has_begun in [false, true] {
            let mut world = World::of(voters);
            if has_begun {
                world.step();
            }
            for answer in &mut world.cluster.answers[..sick] {
                answer.errors.push("DiskHangs: for 9s".to_owned());
            }
            if is_allowed {
                world.plan().unwrap();
            } else {
                world.assert_waits("DiskHangs");
            }
        }
    }
}

#[test]
fn a_voter_is_replaced_next_to_a_damaged_one_if_another_is_healthy() {
    for damage in ["Damaged: page 7", "Diverged: at revision 7"] {
        let with_errors = |errors: [&[&str]; 2]| {
            let mut world = World::of(3);
            for (answer, errors) in world.cluster.answers.iter_mut().zip(errors) {
                answer.errors = errors.iter().map(|error| (*error).to_owned()).collect();
            }
            world
        };
        with_errors([&[damage], &[]]).after(&Action::Finish { member: NEW, is_voter: true });
        with_errors([&[damage], &[damage]]).assert_waits(damage);
        with_errors([&[damage, "FallsBehind: for 9 s"], &[]]).assert_waits("falls behind");
    }
}

#[test]
fn nothing_is_removed_if_the_learner_would_reject_the_snapshot_for_space() {
    for has_begun in [false, true] {
        let mut world = World::of(3);
        if has_begun {
            world.step();
        }
        world.files.free_bytes = 130_000_000;
        world.assert_refuses("130000000 free bytes");
    }
}

#[test]
fn only_force_replaces_an_intact_log_or_adds_a_removed_member() {
    let mut intact = World::of(3);
    intact.files.log = Log::Intact { member: OLD, cluster: CLUSTER };
    let mut restored = World::of(3);
    restored.step();
    restored.files = intact.files.clone();
    let mut removed = World::of(3);
    removed.cluster.members.remove(0);
    for (mut world, reason) in [(intact, "intact"), (restored, "intact"), (removed, "no member")] {
        world.assert_refuses(reason);
        world.force = true;
        world.after(&Action::Finish { member: NEW, is_voter: true });
    }
}

#[test]
fn these_obstacles_are_found_before_the_removal_even_with_force() {
    let refuses = |reason, prepare: fn(&mut World)| {
        let mut world = World::of(3);
        world.force = true;
        prepare(&mut world);
        world.assert_refuses(reason);
    };
    refuses("a process has", |world| world.files = Files::in_use());
    refuses("answers at", |world| world.cluster.answers.push(answer(OLD)));
    refuses("directory does not", |world| world.files.members = vec![member(7)]);
    refuses("directory does not", |world| world.record = Some(Record::default()));
    refuses("directory does not", |world| {
        world.files.log = Log::Intact { member: OLD, cluster: 1 }
    });
    refuses("own --name", |world| world.cluster.members[0].name = "other".to_owned());
    refuses("own --name", |world| world.cluster.members[0].peer_urls = member(7).peer_urls);
    refuses("--max-learners", |world| {
        world.cluster.members.push(Member { is_learner: true, ..member(7) });
    });
    refuses("names member 2", |world| {
        world.cluster.answers[0].errors.push("memberID:2  alarm:CORRUPT ".to_owned());
    });
    refuses("free bytes", |world| world.cluster.answers[0].database_bytes = 1);
}

#[test]
fn a_learner_that_is_behind_or_sick_is_not_promoted() {
    let mut world = World::of(3).after(&Action::Start);
    world.cluster.answers[2].applied = 10;
    world.assert_waits("10 of 5000");
    world.cluster.answers[2] = Answer { errors: vec!["DiskHangs".to_owned()], ..answer(NEW) };
    world.assert_waits("DiskHangs");
}

#[test]
fn a_child_is_not_promoted_if_its_stop_would_cost_the_quorum() {
    let mut world = World::of(2);
    world.cluster.members.remove(0);
    world.force = true;
    world.after(&Action::Start).assert_refuses("needed for the quorum");
}

#[test]
fn nothing_is_removed_if_the_learner_could_not_join_for_the_versions() {
    let mut world = World::of(3);
    world.cluster.answers[0].version = Version::new(3, 8);
    world.cluster.answers[1].version = Version::new(3, 7);
    assert!(matches!(world.plan(), Ok(Action::Begin { .. })));
    world.cluster.answers[1].is_downgrading = true;
    world.assert_refuses("`etcdctl downgrade cancel`");
    world.cluster.answers[1].version = Version::new(3, 8);
    world.assert_refuses("`etcdctl downgrade enable 3.7`");
}
