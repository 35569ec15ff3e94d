//! The process of a worker.

use std::sync::Arc;

use oncue_core::names::WorkerName;
use oncue_core::time::Millis;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::worker::Offer;
use oncue_manager::worker::Worker;
use oncue_store::random::Random;

use super::seams::{Site, THREADS};
use crate::plan::{Setup, TRIGGER_STYLE};

/// How long components take to fetch and compile.
const LOADING: Millis = 5;

pub(super) fn start(site: Site, (setup, seed): (&Setup, u64)) -> Worker {
    let name = WorkerName::new(&site.layout.name(site.address)).expect("a worker's name");
    let mut offer = Offer::new(name, ManagerConfig::default().capacity, THREADS);
    offer.capacity.slots = setup.slots;
    if site.layout.is_restricted(site.address) {
        // As if its token had been wider once: only placement keeps these tasks from it.
        offer
            .components
            .insert(format!("{TRIGGER_STYLE}-0"), Ok(()));
    }
    let (site, random) = (Arc::new(site), Random::new(Some(seed)));
    let worker = Worker::new(
        offer,
        site.clone(),
        site.clone(),
        site.clock.clone(),
        random,
    );
    site.spawner
        .spawn(load_components(worker.clone(), site.clone()));
    site.spawner.spawn(run(worker.clone(), site.clone()));
    worker
}

async fn run(worker: Worker, site: Arc<Site>) {
    worker.run().await;
    site.exit();
}

async fn load_components(worker: Worker, site: Arc<Site>) {
    let (mut orders, mut loaded) = (worker.orders(), Vec::new());
    orders.mark_changed();
    while orders.changed().await.is_ok() {
        let wanted = orders.borrow_and_update().components.clone();
        site.clock.wait(LOADING).await;
        for component in wanted {
            if !loaded.contains(&component.digest) {
                loaded.push(component.digest.clone());
                worker.set_component(component.digest, Ok(()));
            }
        }
    }
}
