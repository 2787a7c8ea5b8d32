//! Surveys and peer streams, as `revd_member::peer` runs them. Reverse connections are left out.

use std::collections::BTreeMap;

use revd_raft::{RaftMessage, Rpc};
use revd_replica::Now;
use revd_replica::identity::Peer;
use revd_replica::self_managed::{Report, ordinal};
use revd_sim::{Checked, Life, ensure};

use super::pod::{Pod, Stage};
use super::world::{Event, ORDINALS, World};
use crate::event::{MS, SECOND};

/// The peer transport of one open member, by member id.
#[derive(Default)]
pub(super) struct Peers {
    streams: BTreeMap<u64, Life>,
    /// The URLs in the latest handshake.
    announced: BTreeMap<u64, String>,
    /// The URLs of peers that are not in the member list.
    pub(super) discovered: BTreeMap<u64, Vec<String>>,
}

impl World {
    /// The running pod that a request from `from` to a URL reaches.
    fn dial(&self, from: usize, url: &str) -> Option<usize> {
        let (host, domain) = url.strip_prefix("http://")?.split_once('.')?;
        let address = match host {
            "ip" => domain.parse().ok()?,
            _ => *self.dns.get(&(domain.parse().ok()?, host.parse().ok()?))?,
        };
        let to = self.pods.iter().position(|pod| pod.address == Some(address))?;
        let is_linked =
            from == to || (self.network.reaches(from, to) && self.network.reaches(to, from));
        (is_linked && !matches!(self.pods[to].stage, Stage::Down)).then_some(to)
    }

    fn surveyed_urls(&self, idx: usize) -> Vec<String> {
        let Pod { settings, admission, stage, .. } = &self.pods[idx];
        let members = match stage {
            Stage::Member(running) => &running.view.members[..],
            Stage::Held(view) | Stage::Removed(view) => &view.members,
            _ => &[],
        };
        let records = self.dns.iter().filter(|(name, _)| name.0 == settings.domain);
        let mut urls: Vec<String> = match settings.has_one_name {
            true => records.map(|(_, address)| format!("http://ip.{address}")).collect(),
            false => {
                let listed = members.iter().filter_map(|member| ordinal(&member.name));
                (0..settings.size).chain(listed).map(|it| settings.url(it as usize)).collect()
            }
        };
        let registered = members.iter().flat_map(|member| member.peer_urls.clone());
        urls.extend(registered.filter(|url| !admission.is_foreign(url, true)));
        urls.sort();
        urls.dedup();
        urls
    }

    pub(super) fn survey(&mut self, idx: usize) {
        let mut urls = self.surveyed_urls(idx);
        let mut responses: Vec<Report> = urls.iter().filter_map(|url| self.ask(idx, url)).collect();
        let settings = self.pods[idx].settings;
        if !settings.has_one_name && !responses.iter().any(Report::has_leader) {
            let beyond = (settings.size as usize..ORDINALS).map(|ordinal| settings.url(ordinal));
            responses.extend(beyond.clone().filter_map(|url| self.ask(idx, &url)));
            urls.extend(beyond);
        }
        let pod = &mut self.pods[idx];
        pod.admission.retain_found(&urls);
        pod.round = Some((pod.process(self.time), responses));
        // A round that waits for a timeout acts on responses that are old by then.
        let is_slow = self.has_faults && self.rng.permille(100);
        self.queue.push(self.time + if is_slow { SECOND } else { 5 * MS }, Event::Decide(pod.life));
    }

    fn ask(&mut self, idx: usize, url: &str) -> Option<Report> {
        let to = self.dial(idx, url);
        let finding = to.map(|to| self.pods[to].admission.claim());
        if self.pods[idx].admission.found(url, finding).is_err() {
            self.totals.other_deployments += 1;
            return None;
        }
        let (caller, callee) = (&self.pods[idx], &self.pods[to?]);
        let request = caller.report(self.time, None);
        callee
            .report(self.time, request.as_ref())
            .filter(|_| caller.settings.secret == callee.settings.secret)
    }

    /// The stream from a pod to a member, after any handshakes that it takes.
    fn stream(&mut self, idx: usize, id: u64) -> Checked<Option<Life>> {
        let pod = &self.pods[idx];
        let Some(running) = pod.member() else { return Ok(None) };
        if let Some(life) =
            pod.peers.streams.get(&id).filter(|it| self.pods[it.member].life == **it)
        {
            return Ok(Some(*life));
        }
        let listed = running.process.machine.members().get(id).map(|member| &member.peer_urls);
        let registered = listed.or(pod.peers.discovered.get(&id)).cloned().unwrap_or_default();
        let mut routes = pod.admission.routes(id, &registered);
        routes.extend(pod.peers.announced.get(&id).cloned());
        let reached: Vec<usize> = routes.iter().filter_map(|url| self.dial(idx, url)).collect();
        for to in reached.into_iter().filter(|to| *to != idx) {
            match self.handshake(idx, to, id) {
                Some(true) => {
                    ensure!(
                        idx / ORDINALS == to / ORDINALS,
                        "{idx} joins another deployment at {to}"
                    );
                    let life = self.pods[to].life;
                    self.pods[idx].peers.streams.insert(id, life);
                    return Ok(Some(life));
                }
                Some(false) => {
                    self.leave(idx);
                    break;
                }
                None => {}
            }
        }
        Ok(None)
    }

    /// Returns whether the stream is accepted, or the sender was removed. `None` is any other
    /// rejection.
    fn handshake(&mut self, from: usize, to: usize, id: u64) -> Option<bool> {
        let (now, [sender, receiver]) =
            (Now(self.time), self.pods.get_disjoint_mut([from, to]).ok()?);
        let (own, view) = (&sender.member()?.view, &receiver.member()?.view);
        (own.identity.cluster == view.identity.cluster).then_some(())?;
        let is_listed = view.members.iter().any(|member| member.id == own.identity.member);
        // A member that is joining sends the generation of the cluster that has added it.
        let has_joined = own.members.iter().any(|member| member.id == own.identity.member);
        let is_outdated = own.generation < view.generation && !is_listed && has_joined;
        let is_gone = view.removed.contains(&own.identity.member) || is_outdated;
        let (is_meant, is_signed) =
            (view.identity.member == id, sender.settings.secret == receiver.settings.secret);
        let (request, response) = (sender.admission.claim(), receiver.admission.claim());
        receiver.admission.check(Peer::Claims(&request, is_signed), now).ok()?;
        if !is_gone {
            is_meant.then_some(())?;
            // Streams close with their process here, and no two pods have one member's data.
            receiver.admission.admit(Peer::Claims(&request, is_signed), false, now).ok()?;
            receiver.peers.announced.insert(request.member, sender.own_url());
        }
        sender.admission.check(Peer::Claims(&response, is_signed), now).ok()?;
        if !is_gone {
            sender.admission.on_accepted(Peer::Claims(&response, is_signed));
        }
        Some(!is_gone)
    }

    pub(super) fn send(
        &mut self,
        idx: usize,
        messages: Vec<RaftMessage>,
        snapshots: Vec<revd_replica::Outgoing>,
    ) -> Checked {
        let (from, running) = (self.pods[idx].life, self.pods[idx].member().unwrap());
        // A member keeps streams to all peers, also to those that it has nothing to send to.
        let peers = running.view.members.iter().map(|it| it.id).filter(|id| *id != running.id());
        for id in peers.collect::<Vec<_>>() {
            self.stream(idx, id)?;
        }
        for message in messages.into_iter().filter(|it| !matches!(it.body, Rpc::Propose { .. })) {
            let Some(to) = self.stream(idx, message.to.0)? else { continue };
            let arrivals = self.network.arrivals(&mut self.rng, self.time, (idx, to.member));
            for time in arrivals.into_iter().flatten() {
                self.queue.push(time, Event::Deliver(from, to, message.clone()));
            }
        }
        for outgoing in snapshots {
            let to = self.stream(idx, outgoing.to().0)?.map(|life| life.member);
            let (sender, receiver) = match to.filter(|to| self.network.reaches(idx, *to)) {
                Some(to) => {
                    self.pods.get_disjoint_mut([idx, to]).map(|[a, b]| (a, b.member_mut())).unwrap()
                }
                None => (&mut self.pods[idx], None),
            };
            sender.member_mut().map(|sender| sender.send_snapshot(outgoing, receiver));
        }
        Ok(())
    }

    pub(super) fn deliver(&mut self, from: Life, to: Life, message: RaftMessage) -> Checked {
        if [from, to].iter().any(|life| self.pods[life.member].life != *life) {
            return Ok(());
        }
        let running = self.pods[to.member].member_mut().expect("a stream ends with its member");
        if running.view.removed.contains(&message.from.0) {
            // The next handshake tells the sender.
            self.pods[from.member].peers.streams.remove(&message.to.0);
            return Ok(());
        }
        running.heard_at.insert(message.from.0, self.time);
        running.process.receive(message);
        Ok(())
    }
}
