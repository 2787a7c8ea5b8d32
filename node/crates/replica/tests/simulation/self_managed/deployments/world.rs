//! The event queue, the addresses, and the faults that accompany the operator's procedures.

use std::collections::BTreeMap;

use revd_raft::RaftMessage;
use revd_sim::{
    Chance, Checked, Choices, Conditions, Cut, Life, Network, Queue, Time, Trace, runs,
};

use super::Totals;
use super::oracle::Oracle;
use super::pod::{Pod, Settings, Stage};
use super::volume::Volume;
use crate::event::{MS, SECOND};
pub(super) use crate::world::note;

/// The largest size. Pod `n` belongs to the deployment `n / ORDINALS`.
pub(super) const ORDINALS: usize = 5;
pub(super) const PODS: usize = 2 * ORDINALS;

/// So few IP addresses that they are soon reused.
const ADDRESSES: usize = PODS + 2;

#[derive(Debug)]
pub(super) enum Event {
    Start(usize),
    Tick(Life),
    Deliver(Life, Life, RaftMessage),
    /// A process sends a round of requests.
    Survey(Life),
    /// It acts on the responses.
    Decide(Life),
    /// DNS learns the current address of a pod.
    Resolve(usize),
    Write,
    Fault,
    Reconnect,
}

pub(super) struct Deployment {
    /// What the operator has configured. Each pod has the settings that it has read.
    pub(super) settings: Settings,
    pub(super) oracle: Oracle,
    /// Whether its members may be in two halves that reject each other.
    pub(super) may_be_halved: bool,
    /// Earlier copies of all its volumes, and the settings of that time.
    pub(super) saved: Option<(Settings, Vec<Volume>)>,
}

pub(super) struct World {
    procedures: u64,
    pub(super) choices: Choices,
    pub(super) rng: Chance,
    pub(super) time: Time,
    pub(super) queue: Queue<Event>,
    pub(super) network: Network,
    pub(super) deployments: [Deployment; 2],
    pub(super) pods: Vec<Pod>,
    /// The IP address for each domain and ordinal, which may be stale.
    pub(super) dns: BTreeMap<(u64, usize), usize>,
    /// When each write was sent. The first two numbers are not used.
    pub(super) writes: Vec<Time>,
    /// How long a fault or a stale DNS record lasts at most.
    outage: Time,
    pub(super) has_faults: bool,
    pub(super) totals: Totals,
    pub(super) trace: Trace,
}

impl runs::World for World {
    type Bug = ();
    type Totals = Totals;
    const LENGTH: u64 = 6;
    const TRACED: usize = 90;

    fn new(seed: u64, procedures: u64, _: Option<()>) -> Checked<World> {
        let mut rng = Chance::new(seed);
        let (has_one_name, secrets) = (rng.permille(300), rng.pick(&[[1, 1], [1, 2]]));
        let deployments = [0, 1].map(|n| {
            let (domain, size) = (n as u64, rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5]));
            let settings = Settings { domain, has_one_name, secret: secrets[n], size };
            Deployment { settings, oracle: Oracle::default(), may_be_halved: false, saved: None }
        });
        let network = Network::new(Conditions {
            loss: rng.pick(&[0, 0, 10]),
            repeats: 0,
            delay: (MS / 10, rng.pick(&[MS, 20 * MS])),
            stragglers: (0, SECOND),
            in_order: true,
            healed: MS,
        });
        let pod = |idx| Pod::new(idx, deployments[idx / ORDINALS].settings, &mut rng);
        Ok(World {
            procedures,
            pods: (0..PODS).map(pod).collect(),
            choices: Choices::new(rng.next()),
            outage: rng.pick(&[SECOND / 2, 3 * SECOND]),
            rng,
            time: SECOND,
            queue: Queue::default(),
            network,
            deployments,
            dns: BTreeMap::new(),
            writes: vec![0; 2],
            has_faults: false,
            totals: Totals::default(),
            trace: Trace::default(),
        })
    }

    fn run(&mut self) -> Checked {
        self.within(SECOND, Event::Write);
        self.within(SECOND, Event::Fault);
        (0..2).for_each(|deployment| self.apply_settings(deployment));
        self.settle([false; 2])?;
        for _ in 0..self.procedures {
            let Some(rng) = self.choices.next(0) else { continue };
            let may_need_repair = self.operate(rng)?;
            self.settle(may_need_repair)?;
        }
        Ok(())
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    fn choices(&mut self) -> &mut Choices {
        &mut self.choices
    }

    fn age(&self) -> String {
        format!("{:.3} s", self.time as f64 / SECOND as f64)
    }

    fn into_totals(self) -> Totals {
        self.totals
    }
}

impl World {
    pub(super) fn note(&mut self, line: String) {
        self.trace.push(format!("{:>7} {line:.240}", self.time / MS));
    }

    /// Schedules an event within this time.
    pub(super) fn within(&mut self, time: Time, event: Event) {
        let time = self.time + 1 + self.rng.below(time);
        self.queue.push(time, event);
    }

    pub(super) fn pass(&mut self, time: Time) -> Checked {
        let end = self.time + time;
        while self.time < end {
            let (time, event) = self.queue.pop().expect("the next write is always scheduled");
            (self.time, self.rng) = (time, self.choices.at(time));
            match event {
                Event::Tick(life) | Event::Survey(life) | Event::Decide(life)
                    if self.pods[life.member].life != life => {}
                Event::Start(idx) => self.start(idx)?,
                Event::Tick(life) => self.tick(life.member)?,
                Event::Deliver(from, to, message) => self.deliver(from, to, message)?,
                Event::Survey(life) => self.survey(life.member),
                Event::Decide(life) => self.decide(life.member)?,
                Event::Resolve(idx) => self.resolve(idx),
                Event::Write => self.write(),
                Event::Fault => self.fault(),
                Event::Reconnect => self.network.reconnect(),
            }
        }
        Ok(())
    }

    /// The pods that a deployment's size calls for.
    pub(super) fn wanted(&self, deployment: usize) -> std::ops::Range<usize> {
        let first = deployment * ORDINALS;
        first..first + self.deployments[deployment].settings.size as usize
    }

    /// Deletes a pod. Its volume stays, and its DNS record stays for a while.
    pub(super) fn delete(&mut self, idx: usize) {
        let pod = &mut self.pods[idx];
        pod.enter(Stage::Down);
        pod.volume.disk.kill();
        pod.address = None;
        self.within(self.outage, Event::Resolve(idx));
    }

    /// Replaces a pod by one with its deployment's settings, at any free address.
    pub(super) fn recreate(&mut self, idx: usize) {
        self.delete(idx);
        let is_free = |address: &usize| self.pods.iter().all(|it| it.address != Some(*address));
        let free: Vec<usize> = (0..ADDRESSES).filter(is_free).collect();
        let (address, settings) = (self.rng.pick(&free), self.deployments[idx / ORDINALS].settings);
        let other = self.deployments[1 - idx / ORDINALS].settings.domain;
        let is_reused = self.dns.iter().any(|(name, it)| name.0 == other && *it == address);
        self.totals.reused_addresses += u64::from(is_reused);
        note!(self, "{idx}: is created at {address} with {settings:?}");
        (self.pods[idx].address, self.pods[idx].settings) = (Some(address), settings);
        let delay = self.rng.pick(&[50 * MS, SECOND]);
        self.within(delay, Event::Start(idx));
    }

    fn resolve(&mut self, idx: usize) {
        let Pod { address, settings, .. } = self.pods[idx];
        // A deployment's domains are all even or all odd.
        let is_own = |domain: u64| domain as usize % 2 == idx / ORDINALS;
        self.dns.retain(|(domain, ordinal), _| !is_own(*domain) || *ordinal != idx % ORDINALS);
        self.dns.extend(address.map(|address| ((settings.domain, idx % ORDINALS), address)));
    }

    fn fault(&mut self) {
        self.within(2 * SECOND, Event::Fault);
        let idx = self.rng.place(PODS);
        if !self.has_faults || self.pods[idx].address.is_none() {
        } else if self.rng.permille(600) {
            note!(self, "{idx}: crashes");
            let pod = &mut self.pods[idx];
            pod.volume.disk.cut_power();
            pod.enter(Stage::Down);
            pod.volume.disk.recover(self.rng.next());
            self.within(self.outage, Event::Start(idx));
        } else if !self.network.is_cut() {
            let cut = self.rng.pick(&[Cut::Full, Cut::OneWay, Cut::Partial, Cut::Alone(idx)]);
            note!(self, "links are cut: {cut:?}");
            self.network.cut(cut, PODS, &mut self.rng);
            self.within(self.outage, Event::Reconnect);
        }
    }
}
