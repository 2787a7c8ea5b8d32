//! What an operator does to a cluster.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_sim::Chance;

use super::deployment::{Deployment, Done, Node, shell};
use crate::support::free_port;

/// A number is the index of a member.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Kill(usize),
    RestartAll,
    Rename(usize),
    /// To another peer port, perhaps with another `--initial-cluster`.
    Move(usize, Update, Option<Listed>),
    /// From IP addresses to names in its flags, or back.
    HostNames(usize),
    List(usize, Listed),
    Relocate(usize, Tool),
    Add {
        is_learner: bool,
    },
    Promote(usize),
    Remove(usize),
    Restore,
    Force(usize),
    /// Goes back to the flags from before the last step.
    Revert,
}

/// When the operator runs `member update`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    Before,
    WhileStopped,
    After,
    Never,
}

/// What `--initial-cluster` has.
#[derive(Clone, Copy, Debug)]
pub enum Listed {
    All,
    Itself,
    /// Only addresses that no member has.
    Others,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    Mv,
    Cp,
    Tar,
    /// Once while the member runs, and again without deleting, like `rsync -a`.
    TwoPasses,
}

impl Tool {
    pub const ALL: [Self; 4] = [Self::Mv, Self::Cp, Self::Tar, Self::TwoPasses];
}

impl Step {
    pub fn draw(rng: &mut Chance, cluster: &Deployment) -> Self {
        let (nodes, voters) = (&cluster.nodes, cluster.voters().count());
        let learner = nodes.iter().position(|node| node.is_learner);
        loop {
            let (n, listed) =
                (rng.place(nodes.len()), rng.pick(&[Listed::All, Listed::Itself, Listed::Others]));
            let update =
                rng.pick(&[Update::Before, Update::WhileStopped, Update::After, Update::Never]);
            return match (rng.below(20), learner) {
                (0, _) => Self::Kill(n),
                (1, _) => Self::RestartAll,
                (2, _) => Self::Rename(n),
                (3..=6, _) if voters > 2 || update != Update::WhileStopped => {
                    Self::Move(n, update, (!rng.one_in(4)).then_some(listed))
                }
                (7 | 8, _) => Self::HostNames(n),
                (9, _) => Self::List(n, listed),
                (10 | 11, _) => Self::Relocate(n, rng.pick(&Tool::ALL)),
                (12 | 13, Some(learner)) => Self::Promote(learner),
                (12 | 13, None) if voters < 5 => Self::Add { is_learner: !rng.one_in(3) },
                (14, _) if voters > 1 => Self::Remove(n),
                (15, _) => Self::Restore,
                (16, _) if learner != Some(n) => Self::Force(n),
                (17.., _) if cluster.before.is_some() => Self::Revert,
                _ => continue,
            };
        }
    }
}

impl Deployment {
    /// Applies a step, and waits until all members have all writes and accept another.
    pub async fn run(&mut self, step: Step) -> Done {
        let applied = self.apply(step).await;
        let checked = async {
            applied?;
            self.check().await
        }
        .await;
        checked.map_err(|why| format!("{why}\n{}", self.logs()))
    }

    async fn apply(&mut self, step: Step) -> Done {
        let before = self.before.take();
        if let Step::Rename(n) | Step::Move(n, ..) | Step::HostNames(n) | Step::List(n, _) = step {
            self.before = Some((n, self.nodes[n].flags.clone(), step));
        }
        let n = match step {
            Step::Kill(n) => {
                self.nodes[n].process = None;
                n
            }
            Step::Rename(n) => {
                self.nodes[n].flags.name += "x";
                n
            }
            Step::HostNames(n) => {
                self.nodes[n].flags.has_names ^= true;
                n
            }
            Step::List(n, listed) => {
                self.list(n, listed);
                n
            }
            Step::Move(n, update, listed) => {
                self.nodes[n].flags.peer_port = free_port();
                listed.into_iter().for_each(|listed| self.list(n, listed));
                return self.restart(n, update).await;
            }
            Step::Revert => {
                let (n, flags, step) = before.unwrap();
                self.nodes[n].flags = flags;
                let update =
                    if let Step::Move(_, update, _) = step { update } else { Update::Never };
                return self.restart(n, update).await;
            }
            Step::RestartAll => {
                self.kill_all();
                return (0..self.nodes.len()).try_for_each(|n| self.start(n, &[]));
            }
            Step::Relocate(n, tool) => return self.relocate(n, tool).await,
            Step::Add { is_learner } => return self.add(is_learner).await,
            Step::Promote(n) => return self.promote(n).await,
            Step::Remove(n) => return self.remove(n).await,
            Step::Restore => return self.restore().await,
            Step::Force(n) => return self.force(n).await,
        };
        self.restart(n, Update::Never).await
    }

    pub fn list(&mut self, n: usize, listed: Listed) {
        let entry = |node: &Node| (node.flags.name.clone(), node.flags.peer_port);
        self.nodes[n].flags.listed = match listed {
            Listed::All => self.nodes.iter().map(entry).collect(),
            Listed::Itself => vec![entry(&self.nodes[n])],
            Listed::Others => self.nodes.iter().map(|it| (entry(it).0, free_port())).collect(),
        };
    }

    async fn restart(&mut self, n: usize, update: Update) -> Done {
        if update == Update::Before {
            self.update(n).await?;
        }
        self.stop(n).await;
        if update == Update::WhileStopped {
            self.update(n).await?;
        }
        self.start(n, &[])?;
        if self.confirms_moves && self.may_be_copy(n) && self.voters().count() == 2 {
            // The log's advice if the others have no quorum.
            self.stop(n).await;
            self.list(n, Listed::All);
            self.start(n, &[])?;
        }
        let is_copy = self.confirms_moves && self.may_be_copy(n);
        if update == Update::After || is_copy {
            self.update(n).await?;
        }
        if is_copy && n == 0 && self.nodes.get(1).is_some_and(|it| it.is_learner) {
            // The log's advice for the only voter.
            self.remove(1).await?;
            self.add(true).await?;
        }
        Ok(())
    }

    fn may_be_copy(&self, n: usize) -> bool {
        let Node { flags, registered_port, .. } = &self.nodes[n];
        let is_registered = |port| self.nodes.iter().any(|node| node.registered_port == port);
        flags.peer_port != *registered_port && !flags.listed.iter().any(|it| is_registered(it.1))
    }

    async fn update(&mut self, n: usize) -> Done {
        let Node { id, flags, .. } = &self.nodes[n];
        let request =
            pb::MemberUpdateRequest { id: *id, peer_urls: vec![flags.url(flags.peer_port)] };
        self.call(async |to| ClusterClient::new(to).member_update(request.clone()).await).await?;
        self.nodes[n].registered_port = self.nodes[n].flags.peer_port;
        Ok(())
    }

    async fn relocate(&mut self, n: usize, tool: Tool) -> Done {
        let paths = [self.nodes[n].dir.clone(), self.new_dir()];
        if tool == Tool::TwoPasses {
            // Files may vanish meanwhile.
            shell(r#"cp -a "$1/." "$2" || true"#, &paths).await?;
            self.check().await?;
        }
        self.stop(n).await;
        let script = match tool {
            Tool::Mv => r#"mv "$1"/* "$2""#,
            Tool::Cp | Tool::TwoPasses => r#"cp -af "$1/." "$2""#,
            Tool::Tar => r#"tar cf - -C "$1" . | tar xf - -C "$2""#,
        };
        shell(script, &paths).await?;
        self.nodes[n].dir.clone_from(&paths[1]);
        self.start(n, &[])?;
        self.check().await?;
        // The copy must not depend on its original.
        shell(r#"rm -r "$1""#, &paths).await?;
        self.start(n, &[])
    }

    async fn add(&mut self, is_learner: bool) -> Done {
        let mut node = Node { is_learner, ..self.new_node() };
        let request = pb::MemberAddRequest {
            peer_urls: vec![node.flags.url(node.flags.peer_port)],
            is_learner,
        };
        let added =
            self.call(async |to| ClusterClient::new(to).member_add(request.clone()).await).await?;
        let entry = |it: &pb::Member| {
            let port = it.peer_urls[0].rsplit(':').next().unwrap().parse().unwrap();
            let known = self.nodes.iter().chain([&node]).find(|it| it.flags.peer_port == port);
            (known.map_or(&it.name, |it| &it.flags.name).clone(), port)
        };
        node.flags.listed = added.members.iter().map(entry).collect();
        self.nodes.push(node);
        self.start(self.nodes.len() - 1, &["--initial-cluster-state=existing"])
    }

    async fn promote(&mut self, n: usize) -> Done {
        let request = pb::MemberPromoteRequest { id: self.nodes[n].id };
        self.call(async |to| ClusterClient::new(to).member_promote(request).await).await?;
        self.nodes[n].is_learner = false;
        Ok(())
    }

    async fn remove(&mut self, n: usize) -> Done {
        // It may be needed for the quorum, so it runs until then.
        let node = self.nodes.remove(n);
        let request = pb::MemberRemoveRequest { id: node.id };
        self.call(async |to| ClusterClient::new(to).member_remove(request).await).await.map(drop)
    }

    async fn restore(&mut self) -> Done {
        let snapshot = self.new_dir().join("snapshot").display().to_string();
        let from = self.voters().last().unwrap().client_url();
        let revctl = env!("CARGO_BIN_EXE_revctl");
        shell(r#""$@""#, &[revctl, "--endpoints", &from, "snapshot", "save", &snapshot]).await?;
        self.kill_all();
        for n in 0..self.nodes.len() {
            self.list(n, Listed::All);
            let (dir, node) = (self.new_dir(), &mut self.nodes[n]);
            (node.dir, node.is_learner, node.flags.has_names) = (dir, false, false);
            node.registered_port = node.flags.peer_port;
            let words = [self.tool.to_str().unwrap(), "snapshot", "restore", &snapshot];
            shell(r#""$@""#, &[words.map(String::from).to_vec(), self.data_flags(n)].concat())
                .await?;
        }
        (0..self.nodes.len()).try_for_each(|n| self.start(n, &[]))
    }

    async fn force(&mut self, n: usize) -> Done {
        // etcd drops the entries that it has not stored as committed.
        self.stop(n).await;
        self.nodes = vec![self.nodes.swap_remove(n)];
        self.start(0, &["--force-new-cluster"])
    }
}
