//! The rounds of a running member, in which the leader changes the membership.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use revd_member::peer::Origin;
use revd_member::{CallError, Handle, membership};
use revd_replica::self_managed::{Action, MemberView, Planner, Process, Reason, Standing};
use revd_replica::{Caller, Command, Identity, Membership, Now};
use tokio::sync::oneshot;

use super::exchange::Round;
use super::force::HAS_LEADER;
use super::inputs::Choice;
use super::{Participant, ROUND_INTERVAL, Restart, Stage};

/// The time between two rounds while the cluster is complete. They only look for misconfiguration.
const IDLE_ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time for which a member must be silent before it is replaced.
const SILENCE_MIN: Duration = Duration::from_secs(3);

/// For how long a member that a peer cannot reach is not ready. DNS caches expire sooner.
const REACH_TIMEOUT: Duration = Duration::from_secs(60);

struct Running {
    participant: Participant,
    member: Handle,
    origin: Option<Origin>,
    planner: Planner,
    /// The bytes received from each peer so far. An open connection proves nothing, because the
    /// peer's machine may be gone.
    received: BTreeMap<u64, u64>,
    started: Instant,
    next_idle_round: Instant,
    /// Present until the member has compared its data with that of the other processes.
    on_compared: Option<oneshot::Sender<()>>,
}

impl Participant {
    /// Starts responding as this member. The future resolves when the member must be restarted.
    /// `on_compared` is dropped when it may serve clients, or when the future resolves.
    pub(crate) fn run(
        &self,
        member: Handle,
        origin: Option<Origin>,
        on_compared: oneshot::Sender<()>,
    ) -> impl Future<Output = ()> + use<> {
        let election = self.0.config.member.election_timeout;
        let planner = Planner::new(SILENCE_MIN.max(2 * election).as_nanos() as u64);
        let mut running = Running {
            participant: self.clone(),
            member,
            origin,
            planner,
            received: BTreeMap::new(),
            started: Instant::now(),
            next_idle_round: Instant::now(),
            on_compared: Some(on_compared),
        };
        running.observe();
        self.status().set(None);
        async move {
            loop {
                if let Some(restart) = running.round().await {
                    running.participant.0.state.lock().restart = Some(restart);
                    return;
                }
            }
        }
    }
}

impl Running {
    /// Publishes and returns the current view. Also returns whether the cluster looks complete.
    fn observe(&mut self) -> (Now, MemberView, bool) {
        let (member, status) = (&self.member, self.member.status());
        let identity = Identity { cluster: status.cluster_id, member: status.member_id };
        let mut view = MemberView::new(identity, member.members().to_vec());
        (view.generation, view.leader) = (member.generation(), status.leader);
        (view.removed, view.last) = (member.removed().to_vec(), member.last_position());
        view.incarnations = Some(self.participant.deployment().admission().incarnations());
        if self.on_compared.is_some() {
            view.standing = Standing::Waiting;
        }
        let bytes = |id| (id, member.peer_traffic().counts(id).received_bytes);
        let received = view.members.iter().map(|member| bytes(member.id)).collect();
        let before = std::mem::replace(&mut self.received, received);
        let heard = self.received.iter().filter(|(id, bytes)| before.get(id) != Some(bytes));
        let heard: Vec<u64> = heard.map(|(id, _)| *id).collect();
        let now = Now(self.started.elapsed().as_nanos() as u64);
        let process = self.participant.0.state.lock().process.clone();
        let is_complete = self.planner.observe(now, &process, &view, &heard);
        view.leader = self.planner.live_leader(now);
        self.participant.set_stage(Stage::Member(view.clone()));
        (now, view, is_complete)
    }

    /// Performs one step, including the wait before the next one.
    async fn round(&mut self) -> Option<Restart> {
        let participant = self.participant.clone();
        let (status, is_forced) = (participant.status(), participant.take_force_request());
        let dialler = self.member.config().dialler.clone();
        let process = match participant.refresh().await {
            Ok(process) => process,
            Err(why) => {
                if is_forced {
                    participant.respond_to_force(Err(&why));
                }
                status.set(Some(Reason::blocked(why)));
                self.on_compared = None;
                // Without the secret, peers are admitted only if they are found at their URLs.
                participant.survey(&dialler, 0, &self.observe().1.members, true).await;
                tokio::time::sleep(ROUND_INTERVAL).await;
                return None;
            }
        };
        let (_, view, is_complete) = self.observe();
        let has_unknown_peer = participant.deployment().take_has_unknown_peer();
        let is_idle = is_complete && !is_forced && !has_unknown_peer && status.reason().is_none();
        if is_idle && Instant::now() < self.next_idle_round {
            tokio::time::sleep(ROUND_INTERVAL).await;
            return None;
        }
        self.next_idle_round = Instant::now() + IDLE_ROUND_INTERVAL;
        // Clients wait for the first round, so it asks no name that may not exist.
        let is_thorough = self.on_compared.is_none() || is_forced;
        let round = participant.survey(&dialler, process.size, &view.members, is_thorough).await;
        if is_forced {
            match check_force(&self.observe().1, &round) {
                Ok(()) => return Some(Restart::Forced),
                Err(why) => participant.respond_to_force(Err(why)),
            }
        }
        self.act(&process, &round).await
    }

    async fn act(&mut self, process: &Process, round: &Round) -> Option<Restart> {
        // The round may have taken seconds.
        let (now, mut view, _) = self.observe();
        view.is_unused = self.member.is_log_unused() && self.can_found_again(&view).await;
        let action = self.planner.step(now, process, &view, &round.responses);
        let (status, unreached) = (self.participant.status().clone(), self.unreached(round));
        match action {
            Action::Leave => return Some(Restart::Removed(view)),
            Action::Abandon => return Some(Restart::Abandoned(self.member.clone())),
            Action::Hold(reason) => {
                tracing::error!(reason = reason.text, "stopping to serve clients");
                status.set(Some(reason));
                (view.standing, view.leader) = (Standing::Waiting, 0);
                return Some(Restart::Held(view));
            }
            _ if self.on_compared.take().is_some() => {
                status.set(unreached.clone());
                self.observe();
            }
            _ => {}
        }
        let done = match action {
            Action::Change(change, why) => self.change(&view, change, &why).await,
            Action::Transfer(to) => self.member.transfer(to).await.map_err(|error| {
                let error = crate::errors::call_failed(error);
                Some(Reason::waiting(format!("cannot transfer leadership: {}", error.message())))
            }),
            Action::Wait(reason) => Err(Some(round.explain(reason))),
            _ => Err(None),
        };
        match done {
            // The next change follows at once.
            Ok(()) => status.set(unreached),
            Err(reason) => {
                let (urgent, other) = (reason.clone().filter(|it| it.needs_operator), reason);
                status.set(urgent.or(unreached).or(other));
                tokio::time::sleep(ROUND_INTERVAL).await;
            }
        }
        None
    }

    /// Reports a peer that has not reached this process yet. If a rollout went on, the next pod
    /// would also get a new address, and with cached DNS records neither could dial the other.
    fn unreached(&self, round: &Round) -> Option<Reason> {
        let (members, state) = (self.member.members(), self.participant.0.state.lock());
        let peers = round.responses.iter().filter(|it| members.iter().any(|m| m.id == it.id()));
        // While a rollout enables TLS, the peers that it has not restarted cannot reach this one.
        let has_tls = |it: &Process| it.peer_urls.iter().any(|url| url.starts_with("https:"));
        let peers = peers.map(|report| report.process());
        let mut peers = peers.filter(|peer| has_tls(peer) == has_tls(&state.process));
        let own = state.process.nonce;
        let peer = peers.find(|it| it.nonce != own && !state.callers.contains(&it.nonce))?;
        let text = format!("waiting until {} reaches this member at its peer URL", peer.name);
        let mut reason = Reason::waiting(text);
        reason.delays_readiness = true;
        (self.started.elapsed() < REACH_TIMEOUT).then_some(reason)
    }

    /// Whether another founding would give this member the data that it began with.
    async fn can_found_again(&self, view: &MemberView) -> bool {
        match self.origin {
            Some(Origin::Empty) => true,
            // An operator may have restored another snapshot by hand.
            Some(Origin::Snapshot(_)) => match self.participant.snapshot().await {
                Ok(Choice { backup: Some(file), .. }) => view.is_founded_on(Some(file.fingerprint)),
                _ => false,
            },
            _ => false,
        }
    }

    async fn change(
        &self,
        view: &MemberView,
        change: Membership,
        why: &str,
    ) -> Result<(), Option<Reason>> {
        let (verb, done, id) = match &change {
            Membership::Add(member) => ("add", "added a learner", member.id),
            Membership::Remove(id) => ("remove", "removed a member", *id),
            Membership::Promote(id) => ("promote", "promoted a learner", *id),
            other => unreachable!("{other:?} is not a change of a running cluster"),
        };
        let outcome = async {
            // A leader without a quorum must not leave the change in its log for later.
            self.member.barrier().await?;
            if let Membership::Promote(id) = change {
                self.member.check_promotion(id).await?;
                return Ok(membership::apply_here(&self.member, &change, &Caller::Internal).await?);
            }
            // Raft checks that a quorum remains. etcd's further checks guess at the same.
            self.member.write(&Caller::Internal, Command::Membership(change)).await?;
            Ok(())
        };
        let name = view.members.iter().find(|member| member.id == id).map(|member| &member.name);
        let name = name.cloned().unwrap_or_else(|| format!("{id:x}"));
        let text = match outcome.await {
            Ok(()) => {
                let id = format!("{id:x}");
                tracing::info!("member-id" = id, reason = why, "self-managed membership {done}");
                return Ok(());
            }
            Err(CallError::NotCaughtUp) => format!("waiting for the learner {name} to catch up"),
            Err(error) => {
                format!("cannot {verb} {name} yet: {}", crate::errors::call_failed(error).message())
            }
        };
        Err(Some(Reason::waiting(text)))
    }
}

fn check_force(view: &MemberView, round: &Round) -> Result<(), &'static str> {
    let mut peers = round.responses.iter().filter(|it| it.cluster() == Some(view.identity.cluster));
    if view.leader != 0 || peers.any(|report| report.has_leader()) {
        Err(HAS_LEADER)
    } else if view.members.is_empty() {
        Err("this member has not received any data yet; choose another one")
    } else if round.responses.iter().any(|report| report.is_ahead_of(view)) {
        Err("another member has newer data, which would be lost. Run the command for the member \
             that /readyz names, or stop that one first")
    } else {
        Ok(())
    }
}
