//! The event queue, the network and DNS.

use revd_raft::RaftMessage;
use revd_replica::self_managed::Report;
use revd_sim::{Chance, Checked, Choices, Conditions, Life, Network, Queue, Time, Trace, runs};

use super::Totals;
use super::oracle::Oracle;
use super::pod::Pod;
use crate::event::{MS, SECOND};
pub(super) use crate::world::note;

/// The largest size. Pod `n` has the ordinal `n`, and pod `n + ORDINALS` is its duplicate.
pub(super) const ORDINALS: usize = 7;
pub(super) const PODS: usize = 2 * ORDINALS;

#[derive(Debug)]
pub(super) enum Event {
    Start(usize),
    /// A process creates or opens its member.
    Open(Life),
    Tick(Life),
    /// A Raft message for a pod, from a volume, of a cluster.
    Deliver {
        to: usize,
        from: (usize, u64),
        cluster: u64,
        message: RaftMessage,
    },
    /// A process sends a round of requests.
    Poll(Life),
    Request {
        from: Life,
        round: u64,
        to: usize,
        report: Report,
    },
    Response {
        to: Life,
        round: u64,
        report: Report,
    },
    /// The requests of a round have timed out, and the process acts on the responses.
    Decide(Life),
    Write,
    Fault,
    Reconnect,
    /// A pod's DNS record for an ordinal is updated.
    Resolve {
        pod: usize,
        ordinal: usize,
    },
    /// A pod's size is updated.
    Configure(usize),
}

/// Which faults a run has. Few kinds at a time let the cluster work often enough.
pub(super) struct Plan {
    pub(super) length: Time,
    pub(super) fault_interval: Time,
    pub(super) outage: Time,
    /// Rules out sizes below 3, at which a duplicate of pod 0 founds a cluster without any peer.
    pub(super) has_duplicates: bool,
    /// The relative frequencies of the faults in `World::fault`.
    pub(super) weights: [u64; 8],
    pub(super) retained_entries: u64,
}

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) choices: Choices,
    pub(super) rng: Chance,
    pub(super) time: Time,
    pub(super) queue: Queue<Event>,
    pub(super) network: Network,
    pub(super) pods: Vec<Pod>,
    /// For each pod and ordinal, the pod that the name resolves to.
    pub(super) dns: [[Option<usize>; ORDINALS]; PODS],
    /// The size that the operator wants.
    pub(super) size: u32,
    pub(super) oracle: Oracle,
    pub(super) totals: Totals,
    pub(super) healing: bool,
    pub(super) trace: Trace,
}

impl runs::World for World {
    type Bug = ();
    type Totals = Totals;
    const LENGTH: Time = 30 * SECOND;
    const TRACED: usize = 70;

    fn new(seed: u64, length: Time, _: Option<()>) -> Checked<World> {
        let mut rng = Chance::new(seed);
        let has_duplicates = rng.permille(300);
        let size =
            rng.pick(if has_duplicates { &[3, 3, 4, 5] } else { &[1, 2, 3, 3, 3, 4, 5, 6, 7] });
        let mut weights = [8, 8, 6, 4, 4, 3, 4, 4].map(|weight| weight * rng.below(3).min(1));
        weights[0] += 1;
        let plan = Plan {
            length,
            fault_interval: rng.pick(&[SECOND / 2, SECOND, 3 * SECOND]),
            outage: rng.pick(&[SECOND / 2, 3 * SECOND, 8 * SECOND]),
            has_duplicates,
            weights,
            retained_entries: rng.pick(&[20, 1_000]),
        };
        let network = Network::new(Conditions {
            loss: rng.pick(&[0, 0, 10, 50]),
            repeats: rng.pick(&[0, 20]),
            delay: (MS / 10, rng.pick(&[MS, 20 * MS])),
            stragglers: (rng.pick(&[0, 10]), SECOND),
            in_order: rng.permille(500),
            healed: MS,
        });
        let voters_max = (seed % 4 == 3 && !has_duplicates).then_some(1 + (seed / 4 % 3) as u32);
        let mut world = World {
            plan,
            choices: Choices::new(rng.next()),
            pods: (0..PODS).map(|idx| Pod::new(idx, size, voters_max, &mut rng)).collect(),
            rng,
            time: SECOND,
            queue: Queue::default(),
            network,
            dns: [[None; ORDINALS]; PODS],
            size,
            oracle: Oracle::new(size),
            totals: Totals::default(),
            healing: false,
            trace: Trace::default(),
        };
        world.install();
        Ok(world)
    }

    fn run(&mut self) -> Checked {
        self.pass(self.plan.length)?;
        self.heal()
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
            self.handle(event)?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::Open(life) | Event::Tick(life) | Event::Poll(life) | Event::Decide(life)
                if !self.pods[life.member].is_running(life) => {}
            Event::Start(idx) => self.start(idx),
            Event::Open(life) => return self.open(life.member),
            Event::Tick(life) => return self.tick(life.member),
            Event::Deliver { to, from, cluster, message } => {
                self.deliver(to, from, cluster, message);
            }
            Event::Poll(life) => self.poll(life.member),
            Event::Request { from, round, to, report } => {
                let response = self.pods[to].report(Some(&report));
                let event =
                    |report: &Report| Event::Response { to: from, round, report: report.clone() };
                response.iter().for_each(|it| self.transmit((to, from.member), || event(it)));
            }
            Event::Response { to, round, report } => self.pods[to.member].receive(round, report),
            Event::Decide(life) => return self.decide(life.member),
            Event::Write => self.write(),
            Event::Fault => self.fault(),
            Event::Reconnect => self.network.reconnect(),
            Event::Resolve { pod, ordinal } => self.resolve(pod, ordinal),
            Event::Configure(idx) => self.pods[idx].size = self.size,
        }
        Ok(())
    }

    pub(super) fn transmit(&mut self, link: (usize, usize), event: impl Fn() -> Event) {
        for time in self.network.arrivals(&mut self.rng, self.time, link).into_iter().flatten() {
            self.queue.push(time, event());
        }
    }

    /// The pod that runs a member. Established connections do not depend on DNS.
    pub(super) fn pod_of(&self, member: u64) -> Option<usize> {
        self.pods.iter().position(|pod| pod.member().is_some_and(|it| it.id() == member))
    }

    pub(super) fn send(&mut self, from: usize, cluster: u64, message: &RaftMessage) {
        let Some(to) = self.pod_of(message.to.0) else { return };
        let from = (from, self.pods[from].volume.number);
        self.transmit((from.0, to), || Event::Deliver {
            to,
            from,
            cluster,
            message: message.clone(),
        });
    }

    /// Points a pod's name for an ordinal to one of the pods that have it.
    fn resolve(&mut self, pod: usize, ordinal: usize) {
        let pods = [ordinal, ordinal + ORDINALS].into_iter().filter(|it| self.pods[*it].is_wanted);
        let pods: Vec<usize> = pods.collect();
        self.dns[pod][ordinal] = match &pods[..] {
            [] => None,
            _ if pods.contains(&pod) && self.rng.permille(800) => Some(pod),
            _ => Some(self.rng.pick(&pods)),
        };
    }

    /// Updates all records for an ordinal, each at its own time.
    pub(super) fn update_dns(&mut self, ordinal: usize, delay: Time) {
        (0..PODS).for_each(|pod| self.within(delay, Event::Resolve { pod, ordinal }));
    }
}
