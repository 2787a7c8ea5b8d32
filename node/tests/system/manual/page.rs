//! Extracts the shell examples from a Markdown page, and compares their output with the page.

/// One command of a page.
#[derive(Debug, PartialEq)]
pub struct Example {
    /// The line on which the command starts, counted from 1.
    pub line: usize,
    pub command: String,
    /// The output that the page shows. If it is empty, only the exit status is checked.
    pub output: String,
    /// Whether the command is repeated until it has the expected result.
    pub is_retried: bool,
}

impl Example {
    /// Whether the command behaved as the page says. It may fail only if the page shows an error.
    pub fn accepts(&self, has_succeeded: bool, output: &str) -> bool {
        let expects_error = self.output.contains("Error: ");
        has_succeeded != expects_error && (self.output.is_empty() || matches(&self.output, output))
    }
}

/// Returns the commands to run, in order, or an error for a block that is neither runnable nor
/// marked.
pub fn parse(page: &str) -> Result<Vec<Example>, String> {
    let (mut examples, mut previous) = (Vec::new(), "");
    let mut lines = (1..).zip(page.lines().map(str::trim));
    while let Some((line, text)) = lines.next() {
        if let Some(command) = comment(text, "wait until: ") {
            let (command, output) = (command.to_owned(), String::new());
            examples.push(Example { line, command, output, is_retried: true });
        } else if let Some(language) = text.strip_prefix("```") {
            let block: Vec<_> = lines.by_ref().take_while(|(_, text)| *text != "```").collect();
            let is_marked = comment(previous, "not run: ").is_some_and(|why| !why.is_empty());
            match language {
                _ if is_marked => {}
                "console" => examples.extend(parse_block(&block, previous == "<!-- retry -->")?),
                "ini" | "json" | "nginx" | "rust" | "text" | "yaml" => {}
                _ => return Err(format!("line {line}: use ```console, or mark it as not run")),
            }
        }
        previous = text;
    }
    match examples.iter().find(|example| !is_loopback_only(&example.command)) {
        Some(example) => Err(format!("line {}: write addresses as 127.0.0.1:PORT", example.line)),
        None => Ok(examples),
    }
}

fn comment<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    line.strip_prefix("<!-- ")?.strip_suffix("-->")?.strip_prefix(keyword).map(str::trim)
}

fn parse_block(block: &[(usize, &str)], is_retried: bool) -> Result<Vec<Example>, String> {
    let mut examples: Vec<Example> = Vec::new();
    for &(line, text) in block {
        match (text.strip_prefix("$ "), examples.last_mut()) {
            (Some(command), _) => {
                let (command, output) = (command.to_owned(), String::new());
                examples.push(Example { line, command, output, is_retried });
            }
            (None, Some(last)) if last.command.ends_with('\\') => {
                last.command += &format!("\n{text}");
            }
            (None, Some(last)) => last.output += &format!("{text}\n"),
            (None, None) => return Err(format!("line {line}: start with `$ `, or mark the block")),
        }
    }
    Ok(examples)
}

/// Rejects the addresses that the manual uses for other machines, and those whose port would not
/// be mapped.
fn is_loopback_only(command: &str) -> bool {
    let command = command.replace("file://", "");
    let mut hosts = command.split("://").skip(1);
    let mut ports = command.split("127.0.0.1:").skip(1);
    hosts.all(|rest| rest.starts_with("127.0.0.1:"))
        && ports.all(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
        && !["localhost", "10.0.0.", "10.1.0.", "10.9.0."].iter().any(|host| command.contains(host))
}

/// Compares two texts. `…` in the pattern matches any text, and all whitespace is equivalent.
fn matches(pattern: &str, text: &str) -> bool {
    let [pattern, text] =
        [pattern, text].map(|text| Vec::from_iter(text.split_whitespace()).join(" "));
    let parts: Vec<_> = pattern.split('…').map(str::trim).collect();
    let [first, middle @ .., last] = parts.as_slice() else { return pattern == text };
    let rest = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle.iter().fold(rest, |rest, part| Some(rest?.split_once(part)?.1)).is_some()
}

#[test]
fn an_ellipsis_matches_any_text_and_the_rest_must_be_equal() {
    assert!(matches("a  b\n", "a b"));
    assert!(matches("…\nid=…, c\n", "warning\nid=7, c"));
    assert!(matches("…\nOK\n", "OK"));
    assert!(!matches("a", "a b"));
    assert!(!matches("a…a", "a"));
    assert!(!matches("…b…a…", "a b"));
}

#[test]
fn commands_are_extracted_with_their_output() {
    let page = "<!-- wait until: true -->\n```console\n$ echo \\\n  a\na\n$ false\nError: b\n```\n";
    let examples = parse(page).unwrap();
    let [wait, echo, error] = examples.as_slice() else { panic!("{examples:?}") };
    assert!(wait.is_retried && wait.accepts(true, "anything") && !wait.accepts(false, ""));
    assert_eq!((echo.line, echo.command.as_str(), echo.is_retried), (3, "echo \\\na", false));
    assert!(echo.accepts(true, "a") && !echo.accepts(true, "b") && !echo.accepts(false, "a"));
    assert!(error.accepts(false, "Error: b") && !error.accepts(true, "Error: b"));
}

#[test]
fn a_block_that_cannot_run_needs_a_reason() {
    for block in [
        "```sh\nls\n```",
        "```\n$ ls\n```",
        "```console\n# systemctl start revd\n```",
        "```console\n$ curl http://example.com\n```",
        "```console\n$ curl localhost:2379\n```",
    ] {
        assert!(parse(block).is_err(), "{block}");
        assert!(parse(&format!("<!-- not run: -->\n{block}")).is_err(), "{block}");
        assert_eq!(parse(&format!("<!-- not run: needs root -->\n{block}")), Ok(Vec::new()));
    }
}
