//! `cargo xtask rules`: shows which tests cover which of the numbered rules of etcd's behaviour.
//!
//! `rules.txt` lists the rule numbers, each with a short summary. A test's name says which
//! rules it covers: `rule_2_9_more_is_set` covers 2.9, and both `rule_2_9_and_2_10_limits` and
//! `rule_2_9_2_10_limits` cover two. An etcdctl script, whose output is compared with etcd's, lists
//! the rules that it covers in a comment: `# rule 6.15 6.16`.
//!
//! The command fails unless each rule has a test, or is listed with the reason why it does not
//! apply.

use std::collections::BTreeMap;
use std::num::ParseIntError;
use std::path::Path;
use std::{fs, io};

use crate::Outcome;
use crate::tidy::workspace::Workspace;

const LIST: &str = include_str!("../rules.txt");

/// The directory of the scripts that are also run against etcd.
const SCRIPTS: &str = "node/tests/system/etcdctl/scripts";

/// The group and the number of a rule.
type Rule = (u32, u32);

/// Prints each rule with its tests, then the rules without tests. Returns false if there is a gap.
pub(crate) fn run(root: &Path) -> Outcome {
    let list = List::parse(LIST).map_err(|error| format!("xtask/rules.txt: {error}"))?;
    let workspace = Workspace::load(root)?;
    let mut tests: BTreeMap<Rule, Vec<String>> = BTreeMap::new();
    let mut unknown = Vec::new();
    let mut claim = |place: String, rules: Option<Vec<Rule>>| match rules
        .filter(|rules| rules.iter().all(|rule| list.has(*rule)))
    {
        Some(rules) => rules.into_iter().for_each(|rule| {
            tests.entry(rule).or_default().push(place.clone());
        }),
        None => unknown.push(place),
    };
    for source in workspace.sources() {
        for (line, name) in functions_with_rules(&source.text) {
            claim(format!("{}:{line} {name}", source.path.display()), rules_of(name));
        }
    }
    for (path, text) in scripts(root)? {
        for (line, rules) in comments_with_rules(&text) {
            claim(format!("{path}:{line}"), rules);
        }
    }
    let is_complete = print(&list, &tests);
    for place in &unknown {
        println!("names a rule that does not exist: {place}");
    }
    Ok(is_complete && unknown.is_empty())
}

/// The path and the text of each script.
fn scripts(root: &Path) -> io::Result<Vec<(String, String)>> {
    let mut scripts = Vec::new();
    for entry in fs::read_dir(root.join(SCRIPTS))? {
        let entry = entry?;
        let path = format!("{SCRIPTS}/{}", entry.file_name().to_string_lossy());
        scripts.push((path, fs::read_to_string(entry.path())?));
    }
    scripts.sort();
    Ok(scripts)
}

/// Prints the rules. Returns false if there is a gap.
fn print(list: &List, tests: &BTreeMap<Rule, Vec<String>>) -> bool {
    for ((group, number), words) in &list.words {
        println!("{group}.{number} {words}");
        for place in tests.get(&(*group, *number)).into_iter().flatten() {
            println!("    {place}");
        }
    }
    let mut is_complete = true;
    println!();
    for (group, (count, subject)) in &list.groups {
        let Split { tested, open, free } = list.split(*group, *count, tests);
        let all = *count as usize - free.len();
        println!("{group} {subject}: {tested} of {all} rules are tested");
        if !open.is_empty() {
            println!("  FAILED, not tested: {}", open.join(" "));
            is_complete = false;
        }
        for (rule, why) in free {
            println!("  {rule} does not apply: {why}");
        }
    }
    is_complete
}

/// The content of `rules.txt`.
#[derive(Debug, Default)]
struct List {
    /// The number of rules and the subject of each group.
    groups: BTreeMap<u32, (u32, String)>,
    /// The subjects of rules, in a few words.
    words: BTreeMap<Rule, String>,
    /// Rules that do not apply, with the reason.
    free: BTreeMap<Rule, String>,
}

/// The rules of one group, by their state.
#[derive(Debug, Default, PartialEq)]
struct Split {
    /// How many rules have a test.
    tested: usize,
    /// The rules that should have a test, but have none.
    open: Vec<String>,
    /// The rules that do not apply, with the reason.
    free: Vec<(String, String)>,
}

impl List {
    fn parse(text: &str) -> Result<Self, ParseIntError> {
        let mut list = Self::default();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
            let (second, last) = rest.split_once(' ').unwrap_or((rest, ""));
            match first {
                "free" => drop(list.free.insert(rule(second)?, last.to_owned())),
                number if number.contains('.') => {
                    list.words.insert(rule(number)?, rest.to_owned());
                }
                group => {
                    list.groups.insert(group.parse()?, (second.parse()?, last.to_owned()));
                }
            }
        }
        Ok(list)
    }

    fn has(&self, (group, number): Rule) -> bool {
        self.groups.get(&group).is_some_and(|(count, _)| (1..=*count).contains(&number))
    }

    fn split(&self, group: u32, count: u32, tests: &BTreeMap<Rule, Vec<String>>) -> Split {
        let mut split = Split::default();
        for rule in (1..=count).map(|number| (group, number)) {
            let name = format!("{}.{}", rule.0, rule.1);
            if let Some(why) = self.free.get(&rule) {
                split.free.push((name, why.clone()));
            } else if tests.contains_key(&rule) {
                split.tested += 1;
            } else {
                split.open.push(name);
            }
        }
        split
    }
}

/// Reads a rule such as `2.9`.
fn rule(text: &str) -> Result<Rule, ParseIntError> {
    let (group, number) = text.split_once('.').unwrap_or((text, ""));
    Ok((group.parse()?, number.parse()?))
}

/// The line and the name of each function that is named after a rule. This searches the text and
/// not the syntax, because some tests are inside of macros.
fn functions_with_rules(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter_map(|(line, text)| {
        let text = text.trim_start();
        let text = text.strip_prefix("async ").unwrap_or(text);
        let rest = text.strip_prefix("fn ")?;
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let name = &rest[..end];
        let mut claims = name.split("rule_").skip(1);
        let is_claim = claims.any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        is_claim.then_some((line, name))
    })
}

/// The line and the rules of each comment in a script that names rules.
fn comments_with_rules(text: &str) -> impl Iterator<Item = (usize, Option<Vec<Rule>>)> {
    (1..).zip(text.lines()).filter_map(|(line, text)| {
        let names = text.strip_prefix("# rule ")?;
        let rules: Result<Vec<Rule>, _> = names.split_whitespace().map(rule).collect();
        Some((line, rules.ok()))
    })
}

/// The rules in the name of a test; `None` if its numbers do not come in pairs.
fn rules_of(name: &str) -> Option<Vec<Rule>> {
    let mut rules = Vec::new();
    for after in name.split("rule_").skip(1) {
        let parts = after.split('_').filter(|part| *part != "and");
        let numbers: Vec<u32> = parts.map_while(|part| part.parse().ok()).collect();
        let (pairs, rest) = numbers.as_chunks::<2>();
        if pairs.is_empty() || !rest.is_empty() {
            return None;
        }
        rules.extend(pairs.iter().map(|[group, number]| (*group, *number)));
    }
    Some(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_in_a_name_are_pairs_of_numbers() {
        assert_eq!(rules_of("rule_2_9_more_is_set"), Some(vec![(2, 9)]));
        assert_eq!(rules_of("rule_2_9_2_10_limit"), Some(vec![(2, 9), (2, 10)]));
        assert_eq!(rules_of("rule_2_9_and_2_10_limit"), Some(vec![(2, 9), (2, 10)]));
        assert_eq!(rules_of("put_rule_3_1"), Some(vec![(3, 1)]));
        assert_eq!(rules_of("rule_2_9_3_keys"), None);
        assert_eq!(rules_of("rule_of_thumb"), None);
    }

    #[test]
    fn functions_are_found_inside_of_macros() {
        let text = "proptest! {\n    fn rule_1_2_x(a in 0..3) {}\n}\n// fn rule_1_3_no\n";
        assert_eq!(functions_with_rules(text).collect::<Vec<_>>(), [(2, "rule_1_2_x")]);
    }

    #[test]
    fn scripts_name_rules_in_comments() {
        let text = "# a comment\n# rule 6.15 6.16\nlease list\n# rule of thumb\n";
        let found: Vec<_> = comments_with_rules(text).collect();
        assert_eq!(found, [(2, Some(vec![(6, 15), (6, 16)])), (4, None)]);
    }

    #[test]
    fn the_list_is_readable_and_complete() {
        let list = List::parse(LIST).unwrap();
        assert_eq!(list.groups.len(), 7);
        assert!(list.has((1, 1)) && list.has((7, 41)));
        assert!(!list.has((7, 42)) && !list.has((1, 0)));
        let named = list.words.keys().chain(list.free.keys());
        assert!(named.into_iter().all(|rule| list.has(*rule)));
        for (group, (count, _)) in &list.groups {
            for rule in (1..=*count).map(|number| (*group, number)) {
                let words = list.words.get(&rule).or_else(|| list.free.get(&rule));
                assert!(words.is_some_and(|words| !words.is_empty()), "{rule:?}");
            }
        }
    }

    #[test]
    fn rules_that_do_not_apply_are_no_gap_and_have_a_reason() {
        let list = List::parse("1 3 history\n1.1 words\nfree 1.2 no files\n").unwrap();
        let tests = BTreeMap::from([((1, 1), vec!["here".to_owned()])]);
        let open = vec!["1.3".to_owned()];
        let free = vec![("1.2".to_owned(), "no files".to_owned())];
        let expected = Split { tested: 1, open, free };
        assert_eq!(list.split(1, 3, &tests), expected);
        assert!(!print(&list, &tests));
    }
}
