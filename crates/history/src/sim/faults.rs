//! Plays a plan: runs the recorders, writes to the cluster, and injects the faults.

use super::plan::{Bug, CALM_MS, FAULTS_MS, Fault};
use super::process::Process;
use super::world::World;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

const CLOCK_ERRORS_MS: [i64; 4] = [5000, 40_000, 7_200_000, 30 * 86_400_000];
/// A recorder has reconnected and caught up so long after a member is back.
const CAUGHT_UP_MS: i64 = 5000;

/// The running process of each host.
type Hosts = Rc<[RefCell<Option<Rc<Process>>>; 2]>;

/// Returns when all recorders have been stopped, or with the reason why one has failed.
pub async fn play(world: &Rc<World>) -> Result<(), String> {
    let hosts = Hosts::default();
    world.storage.lock().ignores_if_none_match = world.plan.bug == Some(Bug::SegmentsOverwritten);
    for _ in 0..world.below(4) {
        world.cluster.borrow_mut().write(&mut world.rng.borrow_mut(), 0);
    }
    let supervise = |host| spawn_local(supervise(world.clone(), hosts.clone(), host));
    let supervisors: Vec<_> = (0..world.plan.recorders).map(supervise).collect();
    let writer = spawn_local(write(world.clone()));
    // The first snapshot is not disturbed where no gap may follow.
    sleep(Duration::from_secs(if world.plan.is_harmless() { 10 } else { 0 })).await;
    loop {
        world.delay(world.plan.fault_pause_ms).await;
        let faults = &world.plan.faults;
        if world.now_ms() >= FAULTS_MS || faults.is_empty() {
            break;
        }
        let fault = faults[world.below(faults.len() as u64) as usize];
        spawn_local(inject(world.clone(), hosts.clone(), fault));
    }
    writer.await.unwrap();
    // A quiet cluster's time also advances.
    sleep(Duration::from_secs(5)).await;
    for (host, supervisor) in supervisors.into_iter().enumerate() {
        hosts[host].borrow().as_ref().ok_or("a recorder does not run")?.stop.notify_one();
        let ended = timeout(Duration::from_secs(60), supervisor).await;
        ended.map_err(|_| "a recorder does not stop")?.map_err(|panic| panic.to_string())??;
    }
    Ok(())
}

/// Starts a recorder again whenever it ends, until the seed is over.
async fn supervise(world: Rc<World>, hosts: Hosts, host: usize) -> Result<(), String> {
    loop {
        let process = Process::new(world.clone(), host);
        hosts[host].replace(Some(process.clone()));
        let ended = process.run().await;
        world.log(format!("recorder {host} has ended: {ended:?}"));
        if let Some(Ok(())) = ended {
            world.promised.borrow_mut().extend(process.received.take());
        }
        process.liveness.is_dead.store(true, Relaxed);
        hosts[host].take();
        if world.now_ms() >= FAULTS_MS + CALM_MS {
            return ended.ok_or("killed in the calm")?.map_err(|error| error.to_string());
        }
        world.delay(world.plan.fault_pause_ms.min(15_000) / 3).await;
    }
}

async fn write(world: Rc<World>) {
    while world.now_ms() < FAULTS_MS + CALM_MS {
        let is_calm = world.now_ms() >= FAULTS_MS;
        world.delay(if is_calm { 10_000 } else { world.plan.write_pause_ms }).await;
        let mut cluster = world.cluster.borrow_mut();
        if world.now_ms() >= cluster.down_until_ms {
            cluster.write(&mut world.rng.borrow_mut(), world.now_ms());
            world.cluster_changed.notify_waiters();
        }
    }
}

async fn inject(world: Rc<World>, hosts: Hosts, fault: Fault) {
    let (now_ms, host) = (world.now_ms(), world.below(world.plan.recorders as u64) as usize);
    let most_ms = [2000, 20_000, 150_000][world.below(3) as usize];
    let length_ms = (1 + world.below(most_ms) as i64).min(FAULTS_MS - now_ms);
    let length = Duration::from_millis(length_ms as u64);
    let process = hosts[host].borrow().clone();
    world.log(format!("{fault:?}, host {host}, {length_ms} ms"));
    match (fault, process) {
        (Fault::Outage, _) => {
            world.storage.lock().is_away = true;
            sleep(length).await;
            world.storage.lock().is_away = false;
        }
        (Fault::LostResponses, _) => {
            world.storage.lock().failure_odds = Some(2 + world.below(20));
            sleep(length).await;
            world.storage.lock().failure_odds = None;
        }
        (Fault::ClockStep, _) if world.clock_errors_ms[host].get() == 0 => {
            let error_ms =
                CLOCK_ERRORS_MS[world.below(4) as usize] * [1, 1, -1][world.below(3) as usize];
            world.log(format!("the clock is ahead by {error_ms} ms"));
            world.wrong_clocks.borrow_mut().push((now_ms..now_ms + length_ms, error_ms));
            world.clock_errors_ms[host].set(error_ms);
            sleep(length).await;
            world.clock_errors_ms[host].set(0);
        }
        (Fault::Kill, Some(process)) => {
            // At once, or in the middle of its next work on the target.
            process.liveness.changes_left.store(world.below(4), Relaxed);
            sleep(Duration::from_millis(world.below(2) * 1500)).await;
            process.liveness.is_dead.store(true, Relaxed);
        }
        (Fault::Stop, Some(process)) => process.stop.notify_one(),
        (Fault::Pause, Some(process)) => process.pause_for(length),
        (Fault::OtherCluster, _) => {
            for pause in [length, Duration::ZERO] {
                world.cluster.borrow_mut().exchange();
                restart_member(&world, 1000);
                sleep(pause).await;
            }
        }
        (Fault::MemberRestart, _) => restart_member(&world, length_ms.min(20_000)),
        (Fault::Restore, _) => {
            world.cluster.borrow_mut().restore(&mut world.rng.borrow_mut(), now_ms);
            // The recorder may miss the writes that take the cluster past its former revision.
            for _ in 0..world.below(12) {
                world.cluster.borrow_mut().write(&mut world.rng.borrow_mut(), now_ms);
            }
            world.log("restored");
            restart_member(&world, length_ms.min(5000));
        }
        (Fault::Compaction | Fault::LateCompaction, _) => {
            let cluster = &mut *world.cluster.borrow_mut();
            let mut log = cluster.store.log.iter().rev().skip(world.below(3) as usize);
            let is_late = fault == Fault::LateCompaction;
            if let Some(at) = log.find(|it| !is_late || it.created_ms < now_ms - 100)
                && now_ms >= cluster.down_until_ms + if is_late { CAUGHT_UP_MS } else { 0 }
            {
                cluster.store.compacted = cluster.store.compacted.max(at.number);
                cluster.store.raft_index += 1;
            }
        }
        _ => {}
    }
}

fn restart_member(world: &World, down_ms: i64) {
    world.cluster.borrow_mut().restart(world.now_ms() + down_ms);
    world.cluster_changed.notify_waiters();
}
