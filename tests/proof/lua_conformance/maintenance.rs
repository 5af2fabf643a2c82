//! Compares the calls of `redlockd reconfigure` in Lua and in Rust, and the replies to a gateway
//! whose marker such a call has replaced.

use redlockd::nodes::redis::RedisMaintenance;
use redlockd::protocol::node::{Agreement, Command, Marker};

use super::twins::{Difference, Twins};
use super::{BEGIN_US, commands, gateways};
use crate::support::{Chance, now_us, number_from};

const SEQUENCES: u64 = 200;

#[tokio::test]
async fn lua_and_rust_agree_on_seals_and_copies() {
    let seed = number_from("TEST_SEED").unwrap_or_else(now_us);
    let sequences = number_from("TEST_SEQUENCES").map_or(SEQUENCES, |all| all.div_ceil(5));
    let mut twins = Twins::new(&gateways(), BEGIN_US);
    let lua = twins.maintenance().await;
    for seed in (0..sequences).map(|sequence| seed.wrapping_add(sequence)) {
        if let Err(difference) = run_sequence(&mut twins, &lua, &mut Chance::new(seed)).await {
            panic!("{difference}\nTEST_SEED={seed} TEST_SEQUENCES=1 repeats it");
        }
    }
    println!("lua maintenance: {sequences} sequences, 0 differences, seed {seed}");
}

async fn run_sequence(
    twins: &mut Twins,
    lua: &RedisMaintenance,
    chance: &mut Chance,
) -> Result<(), Difference> {
    twins.begin(BEGIN_US, true).await;
    let mut seen = Vec::new();
    for _ in 0..4 {
        advance(twins, chance);
        let batch = batch(twins, chance);
        twins.apply(0, &batch).await?;
        seen.extend(twins.copies(lua).await?);
    }
    let markers = markers(twins, chance);
    let (voting, first) = (markers[0].as_ref(), chance.pick(&markers[1..]));
    twins.switch(lua, voting, first.as_ref(), voting).await?;
    // The gateway still has its connection. Its releases pass unless the generation is higher.
    let batch = batch(twins, chance);
    twins.apply(0, &batch).await?;
    for _ in 0..6 {
        advance(twins, chance);
        let expected = if chance.one_in(4) {
            chance.pick(&markers)
        } else {
            twins.state.marker().cloned()
        };
        match expected {
            Some(expected) if !seen.is_empty() && !chance.one_in(3) => {
                let mut locks: Vec<_> = (0..3).map(|_| chance.pick(&seen)).collect();
                // A lock without leases is deleted.
                locks[0].1.clear();
                twins.overwrite(lua, &expected, &locks).await?;
            }
            expected => {
                let (marker, before) = (chance.pick(&markers), chance.pick(&markers));
                twins
                    .switch(lua, expected.as_ref(), marker.as_ref(), before.as_ref())
                    .await?;
            }
        }
        twins.copies(lua).await?;
    }
    Ok(())
}

/// Returns the marker of the node, a seal, a marker whose quarantine ends soon or late, and none.
fn markers(twins: &Twins, chance: &mut Chance) -> [Option<Marker>; 4] {
    let voting = twins.state.marker().cloned().unwrap();
    let now_ms = twins.clock.now_us() / 1000;
    let agreement = Agreement {
        generation: chance.pick(&[1, 2, 10]),
        ..voting.agreement
    };
    let seal = Marker {
        agreement,
        node: "n1 (sealed by redlockd reconfigure)".into(),
        ready_at_ms: now_ms - 1000,
        ..voting.clone()
    };
    assert!(seal.is_sealed());
    let waiting = Marker {
        agreement,
        ready_at_ms: now_ms + chance.pick(&[1, 350, 351, 60_000]),
        ..voting.clone()
    };
    [Some(voting), Some(seal), Some(waiting), None]
}

/// Moves the clock forward. A step back would close the connection of the gateway.
fn advance(twins: &mut Twins, chance: &mut Chance) {
    let now_us = twins.clock.now_us();
    let next_us = commands::next_time(chance, &twins.state, &twins.agreement(0), now_us);
    twins.set_clock(next_us.max(now_us));
}

fn batch(twins: &Twins, chance: &mut Chance) -> Vec<Command> {
    let now_us = twins.clock.now_us();
    commands::batch(chance, &twins.state, &twins.agreement(0), now_us)
}
