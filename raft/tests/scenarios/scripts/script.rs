//! Parses and runs one scenario script.

use crate::scripts::assertion;
use crate::scripts::command;
use crate::scripts::runner::Runner;

/// The dissertation chapters that a script may cite. `own` marks behaviour that it does not cover.
const SECTIONS: [&str; 7] = ["3.", "4.", "5.", "6.", "9.", "10.", "own"];

pub(crate) struct Script {
    /// The lines before the first command.
    header: String,
    assertions: Vec<Assertion>,
    /// Each command, with the comments above it.
    commands: Vec<(Vec<String>, String)>,
}

/// An assertion that must hold at a named moment, or at the end of the script.
struct Assertion {
    at: Option<String>,
    text: String,
}

/// The result of running a script.
pub(crate) struct Played {
    /// The script with the transcript of this run.
    pub(crate) text: String,
    /// The failed assertions.
    pub(crate) broken: Option<String>,
}

impl Script {
    pub(crate) fn parse(text: &str) -> Result<Script, String> {
        let mut script = Script { header: String::new(), assertions: vec![], commands: vec![] };
        let (mut section, mut comments) = (None, Vec::new());
        for line in text.lines() {
            if let Some(command) = line.strip_prefix("> ") {
                script.commands.push((std::mem::take(&mut comments), command.trim().to_owned()));
            } else if !script.commands.is_empty() {
                if line.starts_with('#') {
                    comments.push(line.to_owned());
                }
            } else {
                script.header += &format!("{line}\n");
                if let Some(text) = line.strip_prefix("section: ") {
                    section = Some(text);
                } else if let Some(assertion) = line.strip_prefix("must") {
                    script.assertions.push(Assertion::parse(assertion)?);
                } else if !line.is_empty() && !line.starts_with("# ") {
                    return Err(format!("unexpected header line {line:?}"));
                }
            }
        }
        let known = |text: &str| SECTIONS.iter().any(|section| text.starts_with(section));
        if !script.header.starts_with("# ") || !section.is_some_and(known) {
            return Err("a script begins with a line about what it shows, and a section".to_owned());
        }
        if script.assertions.is_empty() || !comments.is_empty() {
            return Err("the script has no assertion, or ends with a comment".to_owned());
        }
        Ok(script)
    }

    /// Runs the script.
    pub(crate) fn play(&self) -> Result<Played, String> {
        let mut runner = Runner::default();
        let mut text = format!("{}\n", self.header.trim_end());
        let mut broken = Vec::new();
        let mut moments = Vec::new();
        for (comments, line) in &self.commands {
            text += "\n";
            for comment in comments {
                text += &format!("{comment}\n");
            }
            text += &format!("> {line}\n");
            if let Some(moment) = line.strip_prefix("moment ") {
                moments.push(moment);
                broken.extend(self.check(&runner, Some(moment)));
            } else {
                command::execute(&mut runner, line).map_err(|what| format!("> {line}: {what}"))?;
            }
            for line in runner.recorded.drain(..) {
                text += &format!("{line}\n");
            }
        }
        broken.extend(self.check(&runner, None));
        let passed = |assertion: &&Assertion| {
            assertion.at.as_deref().is_some_and(|at| !moments.contains(&at))
        };
        let missing = self.assertions.iter().filter(passed);
        broken.extend(
            missing.map(|assertion| format!("the moment of {:?} never comes", assertion.text)),
        );
        let broken = (!broken.is_empty()).then(|| broken.join("\n  "));
        Ok(Played { text, broken })
    }

    /// Returns the assertions for `moment` that fail.
    fn check(&self, runner: &Runner, moment: Option<&str>) -> Vec<String> {
        let due = self.assertions.iter().filter(|assertion| assertion.at.as_deref() == moment);
        due.filter_map(|assertion| {
            let found = assertion::check(runner, &assertion.text);
            found.err().map(|found| format!("must {}: but {found}", assertion.text))
        })
        .collect()
    }
}

impl Assertion {
    /// Parses `: ASSERTION` or ` at MOMENT: ASSERTION`.
    fn parse(text: &str) -> Result<Assertion, String> {
        let (at, text) = text.split_once(": ").ok_or(format!("must{text} has no colon"))?;
        let at = match at.strip_prefix(" at ") {
            Some(at) => Some(at.to_owned()),
            None if at.is_empty() => None,
            None => return Err(format!("must{at} is not understood")),
        };
        Ok(Assertion { at, text: text.trim().to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMANDS: &str = "> cluster 1 2 3\n> campaign 1\n> run\n> propose 1 a\n> run\n\
        > read 1 7\n> run\n> transfer 2 1\n";

    /// Pairs of assertions. After `COMMANDS`, the first of each pair holds and the second does not.
    const ASSERTIONS: [(&str, &str); 24] = [
        ("leader 1", "leader 2"),
        ("leader 1 in term 1", "leader 1 in term 2"),
        ("never leader 2", "no leader"),
        ("never leader 1 in term 2", "never leader 1"),
        ("follower 2 of 1 in term 1", "follower 2 of 3 in term 1"),
        ("term 1 2 3: 1", "term 1 2 3: 2"),
        ("role 2: follower", "role 2: candidate"),
        ("log 1 2 3: 1 1", "log 1 2 3: 1"),
        ("configuration 1 2: voters 1 2 3", "configuration 1: voters 1 2"),
        ("recovering 1 2: no", "recovering 1: yes"),
        ("transferring 1: to nobody", "transferring 1: to 2"),
        ("committed 1 2 3 through 2", "committed 1 2 3 through 1"),
        ("durable 1 2 3 through 2", "durable 3 through 3"),
        ("applied 1 2 3: a", "applied 1: nothing"),
        ("vote 2 in term 1: 1", "vote 2 in term 1: nobody"),
        ("read 7 answered at 2", "read 7 open"),
        ("read 8 open", "read 8 failed"),
        ("refused NotLeader 1 times", "never refused"),
        ("sent 1 2 vote: 1", "never sent 1 2 vote"),
        ("waiting 1 2 append: 0", "waiting: 1"),
        ("memory 1 at most 200", "memory 1 at most 20"),
        ("feed 1 2: replicate", "feed 1 2: probe"),
        ("holds 1 2 through 2", "holds 1 4 through 2"),
        ("installed 2 through 0", "such a thing"),
    ];

    fn broken(must: &str) -> Option<String> {
        let text = format!("# A story.\nsection: 3.4\nmust{must}\n\n{COMMANDS}");
        Script::parse(&text).unwrap().play().unwrap().broken
    }

    #[test]
    fn outcomes_are_checked_apart_from_the_transcript() {
        for (holds, fails) in ASSERTIONS {
            assert_eq!(broken(&format!(": {holds}")), None, "{holds}");
            assert!(broken(&format!(": {fails}")).is_some(), "{fails}");
        }
        assert!(broken(" at noon: leader 1").is_some(), "the moment never comes");
    }

    #[test]
    fn a_script_needs_a_section_and_an_outcome() {
        assert!(Script::parse(&format!("# A story.\nsection: 3.4\n\n{COMMANDS}")).is_err());
        assert!(Script::parse(&format!("# A story.\nmust: leader 1\n\n{COMMANDS}")).is_err());
        assert!(Script::parse(&format!("section: 3.4\nmust: leader 1\n\n{COMMANDS}")).is_err());
        assert!(Script::parse(&format!("# A story.\nsection: 8.1\nmust: x\n{COMMANDS}")).is_err());
    }
}
