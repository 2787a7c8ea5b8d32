//! The commands of scenario scripts. README.md lists them.

use bytes::Bytes;
use revd_raft::*;

use crate::scripts::network::{Filter, Selection};
use crate::scripts::runner::{Runner, Slow};
use crate::scripts::tokens::Tokens;
use crate::scripts::transcript;
use crate::support::State;

type CommandResult = Result<(), String>;

/// An upper bound on the election timeout of any script, in ticks.
const TICKS_MAX: u32 = 100;

pub(crate) fn execute(runner: &mut Runner, line: &str) -> CommandResult {
    runner.quiet = false;
    let mut tokens = Tokens::of(line);
    match tokens.next("command")? {
        "cluster" => cluster(runner, tokens),
        "join" => join(runner, tokens),
        "disk" => runner.set_disk(tokens),
        "campaign" => input(runner, tokens, |_| Ok(RaftInput::Campaign)),
        "tick" => tick(runner, tokens),
        "timeout" => timeout(runner, tokens),
        "pass" => pass(runner, tokens),
        "propose" => propose(runner, tokens),
        "change" => propose_change(runner, tokens),
        "transfer" => input(runner, tokens, |tokens| Ok(RaftInput::Transfer(tokens.node()?))),
        "read" => read(runner, tokens),
        "lost-leader" => input(runner, tokens, |tokens| Ok(RaftInput::LeaderLost(tokens.node()?))),
        "unreachable" => input(runner, tokens, |tokens| Ok(RaftInput::Unreachable(tokens.node()?))),
        "deliver" => messages(runner, tokens, Runner::deliver),
        "drop" => messages(runner, tokens, Runner::lose),
        "repeat" => messages(runner, tokens, Runner::repeat),
        "hold" => hold(runner, tokens),
        "release" => release(runner, tokens),
        "run" => tokens.end().and_then(|()| runner.run()),
        "part" => part(runner, tokens),
        "cut" => cut(runner, tokens),
        "heal" => tokens.end().map(|()| runner.cluster.heal()),
        "slow" => slow(runner, tokens, true),
        "fast" => slow(runner, tokens, false),
        "persist" => one(runner, tokens, Runner::finish_persist),
        "fetch" => one(runner, tokens, Runner::finish_fetch),
        "apply" => one(runner, tokens, Runner::apply),
        "install" => one(runner, tokens, |runner, node| runner.install(node, true)),
        "fail-install" => one(runner, tokens, |runner, node| runner.install(node, false)),
        "checkpoint" => checkpoint(runner, tokens),
        "crash" => crash(runner, tokens),
        "damage" => damage(runner, tokens),
        "restart" => restart(runner, tokens),
        "state" => state(runner, tokens),
        "peers" => peers(runner, tokens),
        "log" => log(runner, tokens),
        "wires" => tokens.end().map(|()| in_flight(runner)),
        command => Err(format!("{command} is not a command")),
    }
}

/// `VOTERS… [learners …] [with NAME=VALUE…]`: new members with empty logs.
fn cluster(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let voters = tokens.nodes()?;
    let learners = if tokens.accept("learners") { tokens.nodes()? } else { Vec::new() };
    if tokens.accept("with") {
        for setting in tokens.rest() {
            let (name, value) = setting.split_once('=').ok_or("a setting has no =")?;
            let value = value.parse().map_err(|_| format!("{value} is not a number"))?;
            runner.settings.push((name.to_owned(), value));
        }
    } else {
        tokens.end()?;
    }
    let members: Vec<NodeId> = voters.iter().chain(&learners).copied().collect();
    let configuration = Configuration::new(voters, learners).map_err(|what| what.to_string())?;
    runner.founders = configuration.clone();
    let born = State { configuration, ..State::default() };
    members.into_iter().try_for_each(|node| add(runner, node, born.clone()))
}

/// `N [knowing nobody]`: starts a member that has yet to be added. The log does not list the
/// initial members, so the member is either given that configuration or needs a snapshot.
fn join(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    let mut born = State { configuration: runner.founders.clone(), ..State::default() };
    if tokens.accept("knowing") {
        tokens.skip("nobody")?;
        born = State::default();
    }
    tokens.end()?;
    add(runner, node, born)?;
    runner.started(node)
}

fn add(runner: &mut Runner, node: NodeId, born: State) -> CommandResult {
    runner.cluster.add(node.0, born);
    let settings = runner.settings.clone();
    let member = runner.member(node)?;
    for (name, value) in settings {
        set(&mut member.config, &name, value)?;
    }
    member.config.validate().map_err(|what| what.to_string())?;
    member.start();
    Ok(())
}

fn set(config: &mut Config, name: &str, value: u64) -> CommandResult {
    let size = value as usize;
    match name {
        "election_ticks" => config.election_ticks = value as u32,
        "heartbeat_ticks" => config.heartbeat_ticks = value as u32,
        "pre_vote" => config.pre_vote = value != 0,
        "check_quorum" => config.check_quorum = value != 0,
        "max_append_bytes" => config.max_append_bytes = size,
        "max_inflight_appends" => config.max_inflight_appends = size,
        "max_inflight_bytes" => config.max_inflight_bytes = size,
        "max_uncommitted_bytes" => config.max_uncommitted_bytes = size,
        "max_committed_bytes" => config.max_committed_bytes = size,
        "tail_bytes" => config.tail_bytes = size,
        "max_reads" => config.max_reads = size,
        _ => return Err(format!("{name} is not a setting")),
    }
    Ok(())
}

/// `N …`: an input for a running member.
fn input(
    runner: &mut Runner,
    mut tokens: Tokens,
    read: impl FnOnce(&mut Tokens) -> Result<RaftInput, String>,
) -> CommandResult {
    let node = tokens.node()?;
    let input = read(&mut tokens)?;
    tokens.end()?;
    runner.raft(node)?;
    runner.input(node, input);
    Ok(())
}

/// `N [TICKS]`: one member's clock ticks.
fn tick(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    let ticks = if tokens.peek().is_some() { tokens.number("count")? } else { 1 };
    tokens.end()?;
    runner.raft(node)?;
    for _ in 0..ticks {
        runner.input(node, RaftInput::Tick);
    }
    Ok(())
}

/// `N`: ticks the member's clock until its election timeout expires. The member then campaigns or
/// steps down.
fn timeout(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    tokens.end()?;
    let mark = |runner: &Runner| -> Result<_, String> {
        let status = runner.raft(node)?.status();
        let asks = |message: &&RaftMessage| {
            message.from == node && ["pre-vote", "vote"].contains(&transcript::kind(&message.body))
        };
        Ok((status.role, status.term, runner.sent.iter().filter(asks).count()))
    };
    let before = mark(runner)?;
    for _ in 0..TICKS_MAX {
        runner.input(node, RaftInput::Tick);
        if mark(runner)? != before {
            return Ok(());
        }
    }
    runner.record("nothing happens");
    Ok(())
}

/// `TICKS`: the clocks of all members tick, and all messages arrive. The transcript leaves out
/// heartbeats.
fn pass(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let ticks = tokens.number("count")?;
    tokens.end()?;
    runner.quiet = true;
    for _ in 0..ticks {
        for node in runner.cluster.ups() {
            runner.input(node, RaftInput::Tick);
        }
        runner.run()?;
    }
    Ok(())
}

/// `N WORD…`: proposes one entry for each word, all at once. `WORD:BYTES` is padded to that length.
fn propose(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    let leads = runner.raft(node)?.status().role == Role::Leader;
    for word in tokens.rest() {
        let (stem, bytes) = word.split_once(':').unwrap_or((word, "0"));
        let bytes: usize = bytes.parse().map_err(|_| format!("{bytes} is not a length"))?;
        let data = Bytes::from(format!("{stem:.<bytes$}"));
        let raft = runner.cluster.raft(node.0);
        let taken = if leads {
            raft.propose(data).map(drop)
        } else {
            raft.handle(RaftInput::Propose(data))
        };
        runner.record_rejection(taken);
    }
    runner.process(node);
    Ok(())
}

/// `N CHANGE`: proposes or forwards a configuration change.
fn propose_change(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    runner.raft(node)?;
    let change = change(tokens)?;
    let data = runner.cluster.change_data(&change);
    runner.input(node, RaftInput::ProposeConfiguration { change, data });
    Ok(())
}

/// `add N`, `learn N`, `remove N`, `joint STEP… [stay]`, `leave` or `keep`.
pub(crate) fn change(mut tokens: Tokens) -> Result<ConfChange, String> {
    let change = match tokens.peek().unwrap_or_default() {
        "leave" if tokens.accept("leave") => ConfChange::Leave,
        "keep" if tokens.accept("keep") => ConfChange::Noop,
        "joint" if tokens.accept("joint") => {
            let mut steps = Vec::new();
            while tokens.peek().is_some_and(|word| word != "stay") {
                steps.push(step(&mut tokens)?);
            }
            ConfChange::Joint { steps, auto_leave: !tokens.accept("stay") }
        }
        _ => ConfChange::Simple(step(&mut tokens)?),
    };
    tokens.end()?;
    Ok(change)
}

fn step(tokens: &mut Tokens) -> Result<ChangeStep, String> {
    match tokens.next("step")? {
        "add" => tokens.node().map(ChangeStep::AddVoter),
        "learn" => tokens.node().map(ChangeStep::AddLearner),
        "remove" => tokens.node().map(ChangeStep::Remove),
        step => Err(format!("{step} is not a change step")),
    }
}

/// `N ID…`: starts reads at the same time.
fn read(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    runner.raft(node)?;
    while tokens.peek().is_some() {
        let read = ReadId(tokens.number("read")?);
        let taken = runner.cluster.raft(node.0).handle(RaftInput::Read(read));
        runner.record_rejection(taken);
    }
    runner.process(node);
    Ok(())
}

fn messages(
    runner: &mut Runner,
    mut tokens: Tokens,
    act: impl FnOnce(&mut Runner, &Filter, Selection) -> CommandResult,
) -> CommandResult {
    let filter = Filter::parse(&mut tokens)?;
    let selection = Selection::parse(&mut tokens);
    tokens.end()?;
    act(runner, &filter, selection)
}

/// `FROM TO [KIND]`: holds matching messages back until a command selects them explicitly.
fn hold(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    runner.held.push(Filter::parse(&mut tokens)?);
    tokens.end()
}

/// `[FROM TO [KIND]]`: stops holding matching messages, or all messages if there is no filter.
fn release(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    if tokens.peek().is_none() {
        runner.held.clear();
        return Ok(());
    }
    let filter = Filter::parse(&mut tokens)?;
    tokens.end()?;
    runner.held.retain(|held| *held != filter);
    Ok(())
}

/// `N… | N…`: partitions the two groups from each other.
fn part(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let one = tokens.nodes()?;
    tokens.skip("|")?;
    let other = tokens.nodes()?;
    tokens.end()?;
    let numbers = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect::<Vec<_>>();
    runner.cluster.part(&numbers(one), &numbers(other));
    Ok(())
}

/// `FROM TO`: drops all messages in this direction.
fn cut(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let way = (tokens.node()?, tokens.node()?);
    tokens.end()?;
    runner.cluster.cut.insert(way);
    Ok(())
}

/// `N disk|apply|fetch|install`: `slow` makes this work wait for an explicit command, and `fast`
/// makes it automatic again.
fn slow(runner: &mut Runner, mut tokens: Tokens, slow: bool) -> CommandResult {
    let node = tokens.node()?;
    let what = match tokens.next("part")? {
        "disk" => Slow::Disk,
        "apply" => Slow::Apply,
        "fetch" => Slow::Fetch,
        "install" => Slow::Install,
        part => return Err(format!("{part} is never slow")),
    };
    tokens.end()?;
    if slow {
        runner.slow.insert((node, what));
    } else {
        runner.slow.remove(&(node, what));
        runner.process(node);
    }
    Ok(())
}

/// `N`: finishes one piece of slow work of the member.
fn one(
    runner: &mut Runner,
    mut tokens: Tokens,
    act: impl FnOnce(&mut Runner, NodeId) -> bool,
) -> CommandResult {
    let node = tokens.node()?;
    tokens.end()?;
    runner.raft(node)?;
    if !act(runner, node) {
        return Err("no work of that kind is pending".to_owned());
    }
    runner.process(node);
    Ok(())
}

/// `N [keep COUNT]`: makes the applied state durable, and compacts the log up to it.
fn checkpoint(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    let keep = if tokens.accept("keep") { tokens.number("count")? } else { 0 };
    tokens.end()?;
    runner.raft(node)?;
    let member = runner.member(node)?;
    member.checkpoint(keep);
    let (applied, first) = (member.checkpoint.applied, member.log_first);
    runner.record(&format!("{node} has a checkpoint at {applied}; its log begins at {first}"));
    runner.process(node);
    Ok(())
}

/// `N [keep STEPS]`: the member loses everything that is not on its disk. The first STEPS steps of
/// the current write survive: the hard state, then the entries.
fn crash(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    let keep = if tokens.accept("keep") { tokens.number("count")? } else { 0 };
    tokens.end()?;
    runner.raft(node)?;
    runner.member(node)?.crash(keep as usize);
    runner.slow.retain(|(slow, _)| *slow != node);
    Ok(())
}

/// `N after INDEX`: corrupts a stopped member's log, which loses its entries after INDEX.
fn damage(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    tokens.skip("after")?;
    let last = Index(tokens.number("index")?);
    tokens.end()?;
    if runner.raft(node).is_ok() {
        return Err(format!("{node} is up"));
    }
    runner.member(node)?.damage(last);
    Ok(())
}

fn restart(runner: &mut Runner, mut tokens: Tokens) -> CommandResult {
    let node = tokens.node()?;
    tokens.end()?;
    if runner.raft(node).is_ok() {
        return Err(format!("{node} is up"));
    }
    runner.member(node)?.start();
    runner.started(node)
}

/// `[N…]`: shows the status of members.
fn state(runner: &mut Runner, tokens: Tokens) -> CommandResult {
    of_each(runner, tokens, |raft| vec![transcript::status(raft)])
}

/// `N…`: shows what leaders know about the other members.
fn peers(runner: &mut Runner, tokens: Tokens) -> CommandResult {
    of_each(runner, tokens, |raft| raft.peers().map(|peer| transcript::peer(&peer)).collect())
}

/// `[N…]`: shows the term of each log entry.
fn log(runner: &mut Runner, tokens: Tokens) -> CommandResult {
    of_each(runner, tokens, |raft| {
        let Status { id, first, .. } = raft.status();
        vec![format!("{id} from {first}: {}", transcript::terms(raft))]
    })
}

fn of_each(
    runner: &mut Runner,
    mut tokens: Tokens,
    line: impl Fn(&Raft) -> Vec<String>,
) -> CommandResult {
    let nodes = if tokens.peek().is_some() { tokens.nodes()? } else { runner.cluster.ups() };
    tokens.end()?;
    for node in nodes {
        for line in line(runner.raft(node)?) {
            runner.record(&line);
        }
    }
    Ok(())
}

/// Shows the messages in flight.
fn in_flight(runner: &mut Runner) {
    let lines: Vec<String> = runner
        .cluster
        .in_flight
        .iter()
        .map(|message| transcript::message(&runner.cluster, message))
        .collect();
    for line in lines {
        runner.record(&line);
    }
}
