//! The messages of a hand-over about the members of etcd.

use planner::{HandOver, Plan, plan};

use crate::world::World;

fn plan_with(world: &World, hand_over: &HandOver) -> (Plan, String) {
    let mut observed = world.observe();
    observed.migration.as_mut().unwrap().hand_over = hand_over.clone();
    let plan = plan(&observed, &world.policy);
    let messages = plan.waiting.iter().map(|reason| reason.message(&observed)).collect();
    (plan, messages)
}

#[test]
fn the_owner_gets_the_settings_and_an_unfit_member_stops_the_hand_over() {
    let mut world = World::to_etcd(1, 1);
    let fit = HandOver { settings: " --quota-backend-bytes=9".to_owned(), unfit: None };
    let instruction = (0..100).find_map(|_| {
        let (plan, messages) = plan_with(&world, &fit);
        match plan.action {
            Some(action) => world.act(&action).unwrap(),
            None => world.advance(world.policy.min_healthy_ms),
        }
        messages.contains("start etcd").then_some(messages)
    });
    assert!(instruction.unwrap().contains(&fit.settings));

    let unfit = HandOver { unfit: Some("the quota is too low".to_owned()), ..fit };
    let (plan, messages) = plan_with(&world, &unfit);
    assert_eq!(plan.action, None);
    assert!(messages.contains("the quota is too low"), "{messages}");
}
