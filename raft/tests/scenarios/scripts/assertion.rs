//! The assertions (`must` lines) of scenario scripts. README.md lists them.

use revd_raft::*;

use crate::scripts::network::Filter;
use crate::scripts::runner::{ReadOutcome, Runner};
use crate::scripts::tokens::Tokens;
use crate::scripts::transcript;

type CheckResult = Result<(), String>;

/// Checks an assertion. The error describes the actual state.
pub(crate) fn check(runner: &Runner, text: &str) -> CheckResult {
    let (left, right) = text.split_once(':').unwrap_or((text, ""));
    let (mut tokens, right) = (Tokens::of(left), right.trim());
    match tokens.next("claim")? {
        "leader" => leader(runner, tokens),
        "no" => no_leader(runner, tokens),
        "never" => never(runner, tokens),
        "follower" => follower(runner, tokens),
        "term" => of_each(runner, tokens, right, |raft| raft.status().term.to_string()),
        "role" => of_each(runner, tokens, right, |raft| role(raft.status().role).to_owned()),
        "log" => of_each(runner, tokens, right, transcript::terms),
        "configuration" => {
            of_each(runner, tokens, right, |raft| transcript::configuration(raft.configuration()))
        }
        "recovering" => of_each(runner, tokens, right, |raft| yes(raft.status().recovering)),
        "transferring" => of_each(runner, tokens, right, |raft| {
            raft.status().transferring.map_or("to nobody".to_owned(), |to| format!("to {to}"))
        }),
        "committed" => through(runner, tokens, |status| status.commit),
        "durable" => through(runner, tokens, |status| status.persisted),
        "applied" => applied(runner, tokens, right),
        "vote" => vote(runner, tokens, right),
        "read" => read(runner, tokens),
        "refused" => refused(runner, tokens),
        "sent" => count(&runner.sent, tokens, right),
        "waiting" => {
            let in_flight: Vec<RaftMessage> = runner.cluster.in_flight.iter().cloned().collect();
            count(&in_flight, tokens, right)
        }
        "uncommitted" => at_most(runner, tokens, |status| status.uncommitted_bytes),
        "memory" => at_most(runner, tokens, |status| status.memory_bytes),
        "feed" => feed(runner, tokens, right),
        "holds" => holds(runner, tokens),
        "installed" => installed(runner, tokens),
        assertion => Err(format!("{assertion} is not an assertion")),
    }
}

fn equal(found: &str, expected: &str) -> CheckResult {
    let found = if found.is_empty() { "nothing" } else { found };
    if found == expected { Ok(()) } else { Err(format!("it is {found}")) }
}

fn yes(condition: bool) -> String {
    if condition { "yes" } else { "no" }.to_owned()
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

/// `N…: EXPECTED`, for each member.
fn of_each(
    runner: &Runner,
    mut tokens: Tokens,
    expected: &str,
    found: impl Fn(&Raft) -> String,
) -> CheckResult {
    let nodes = tokens.nodes()?;
    tokens.end()?;
    nodes.into_iter().try_for_each(|node| {
        equal(&found(runner.raft(node)?), expected).map_err(|what| format!("at {node} {what}"))
    })
}

/// `N… through INDEX`, for each member.
fn through(runner: &Runner, mut tokens: Tokens, of: impl Fn(Status) -> Index) -> CheckResult {
    let nodes = tokens.nodes()?;
    tokens.skip("through")?;
    let expected = tokens.next("index")?;
    tokens.end()?;
    nodes.into_iter().try_for_each(|node| {
        let found = of(runner.raft(node)?.status()).to_string();
        equal(&found, expected).map_err(|what| format!("at {node} {what}"))
    })
}

/// `N at most BYTES`.
fn at_most(runner: &Runner, mut tokens: Tokens, of: impl Fn(Status) -> usize) -> CheckResult {
    let node = tokens.node()?;
    tokens.skip("at")?;
    tokens.skip("most")?;
    let most = tokens.number("bytes")?;
    tokens.end()?;
    let found = of(runner.raft(node)?.status()) as u64;
    if found <= most { Ok(()) } else { Err(format!("it is {found}")) }
}

/// `N [in term T]`.
fn leader(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let node = tokens.node()?;
    let term = in_term(&mut tokens)?;
    tokens.end()?;
    let status = runner.raft(node)?.status();
    let leads = status.role == Role::Leader && term.is_none_or(|term| term == status.term);
    if leads { Ok(()) } else { Err(transcript::status(runner.raft(node)?)) }
}

fn in_term(tokens: &mut Tokens) -> Result<Option<Term>, String> {
    if !tokens.accept("in") {
        return Ok(None);
    }
    tokens.skip("term")?;
    tokens.term().map(Some)
}

/// `no leader`: no running member leads.
fn no_leader(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    tokens.skip("leader")?;
    tokens.end()?;
    runner.cluster.leader().map_or(Ok(()), |leader| Err(format!("{leader} leads")))
}

/// `leader N [in term T]`, `refused` or `sent …`: it has not happened so far.
fn never(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    match tokens.next("claim")? {
        "leader" => {
            let node = tokens.node()?;
            let term = in_term(&mut tokens)?;
            tokens.end()?;
            let reigned = |&&(leader, reign): &&(NodeId, Term)| {
                leader == node && term.is_none_or(|term| term == reign)
            };
            let found = runner.leaderships.iter().find(reigned);
            found.map_or(Ok(()), |(_, term)| Err(format!("{node} led term {term}")))
        }
        "refused" => {
            tokens.end()?;
            if runner.rejections.is_empty() { Ok(()) } else { Err(runner.rejections.join(" ")) }
        }
        "sent" => count(&runner.sent, tokens, "0"),
        assertion => Err(format!("never {assertion} is not an assertion")),
    }
}

/// `N of LEADER in term T`.
fn follower(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let node = tokens.node()?;
    tokens.skip("of")?;
    let leader = tokens.node()?;
    let term = in_term(&mut tokens)?;
    tokens.end()?;
    let status = runner.raft(node)?.status();
    let holds = status.role == Role::Follower
        && status.leader == Some(leader)
        && term.is_none_or(|term| term == status.term);
    if holds { Ok(()) } else { Err(transcript::status(runner.raft(node)?)) }
}

/// `N…: WORDS`: the payloads that the state machine has applied.
fn applied(runner: &Runner, mut tokens: Tokens, expected: &str) -> CheckResult {
    let nodes = tokens.nodes()?;
    tokens.end()?;
    nodes.into_iter().try_for_each(|node| {
        let member = runner.cluster.members.get(&node).ok_or(format!("there is no {node}"))?;
        let found =
            transcript::listed(member.state.words.iter().map(|word| transcript::word(word)));
        equal(&found, expected).map_err(|what| format!("at {node} {what}"))
    })
}

/// `N in term T: FOR`: the vote on the member's disk; `nobody` if there is none.
fn vote(runner: &Runner, mut tokens: Tokens, expected: &str) -> CheckResult {
    let node = tokens.node()?;
    let term = in_term(&mut tokens)?.ok_or("the term is missing")?;
    tokens.end()?;
    let member = runner.cluster.members.get(&node).ok_or(format!("there is no {node}"))?;
    let HardState { term: durable, vote } = member.hard_state;
    equal(&durable.to_string(), &term.to_string()).map_err(|what| format!("the term {what}"))?;
    equal(&vote.map_or("nobody".to_owned(), |vote| vote.to_string()), expected)
}

/// `ID answered at INDEX`, `ID failed` or `ID open`.
fn read(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let id = ReadId(tokens.number("read")?);
    let found = match runner.reads.get(&id) {
        None => "open".to_owned(),
        Some(ReadOutcome::Failed) => "failed".to_owned(),
        Some(ReadOutcome::At(index)) => format!("answered at {index}"),
    };
    equal(&found, &tokens.rest().join(" "))
}

/// `NAME [COUNT times]`: the core rejected an input with this variant of `RaftError`.
fn refused(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let name = tokens.next("reason")?;
    let found = runner.rejections.iter().filter(|refusal| *refusal == name).count() as u64;
    let holds = if tokens.peek().is_some() {
        let expected = tokens.number("count")?;
        tokens.skip("times")?;
        found == expected
    } else {
        found > 0
    };
    tokens.end()?;
    if holds { Ok(()) } else { Err(format!("the rejections were {:?}", runner.rejections)) }
}

/// `[FROM TO [KIND]]: COUNT`. Appends without entries do not count.
fn count(messages: &[RaftMessage], mut tokens: Tokens, expected: &str) -> CheckResult {
    let filter = Filter::parse(&mut tokens)?;
    tokens.end()?;
    let carries = |message: &&RaftMessage| {
        filter.fits(message)
            && !matches!(&message.body, Rpc::Append { entries, .. } if entries.is_empty())
    };
    equal(&messages.iter().filter(carries).count().to_string(), expected)
}

/// `LEADER N: probe|replicate|snapshot`.
fn feed(runner: &Runner, mut tokens: Tokens, expected: &str) -> CheckResult {
    let (leader, node) = (tokens.node()?, tokens.node()?);
    tokens.end()?;
    equal(transcript::feed(peer(runner, leader, node)?.state), expected)
}

/// `LEADER N through INDEX`: the leader's match index for the member.
fn holds(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let (leader, node) = (tokens.node()?, tokens.node()?);
    tokens.skip("through")?;
    let expected = tokens.next("index")?;
    tokens.end()?;
    equal(&peer(runner, leader, node)?.matched.to_string(), expected)
}

fn peer(runner: &Runner, leader: NodeId, node: NodeId) -> Result<PeerStatus, String> {
    let found = runner.raft(leader)?.peers().find(|peer| peer.id == node);
    found.ok_or(format!("{leader} does not replicate to {node}"))
}

/// `N through INDEX`: the last snapshot that the member has installed.
fn installed(runner: &Runner, mut tokens: Tokens) -> CheckResult {
    let node = tokens.node()?;
    tokens.skip("through")?;
    let expected = tokens.next("index")?;
    tokens.end()?;
    equal(&runner.installed.get(&node).copied().unwrap_or_default().to_string(), expected)
}
