//! Turns the stored results of revd and etcd into tables and a chart.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::case::{Case, FAULTS, Fault, ROLES, transient_faults};
use super::interruption::CAP;
use super::runner::{CaseResult, Suite, results_directory};

const PAGE: &str = "docs/reference/benchmarks.md";
const CHART: &str = "docs/images/fault-matrix.svg";

/// Each table's first line, by which it is found in the page.
const HEADER: &str =
    "| fault | revd: leader | follower | learner | etcd: leader | follower | learner |\n";
const TRANSIENT_HEADER: &str =
    "| fault | server | leader: 2 s | 4 s | 14 s | follower: 2 s | 4 s | 14 s |\n";

/// The compared servers, with their names and colours.
const SERVERS: [(Suite, &str, &str); 2] =
    [(Suite::Revd, "revd", "#0b62c4"), (Suite::Etcd, "etcd", "#e08a1e")];

/// The chart's layout, in pixels.
const WIDTH: usize = 760;
const PLOT_LEFT: usize = 200;
const PLOT_TOP: usize = 60;
const SECOND_WIDTH: usize = 50;
const ROW_HEIGHT: usize = 36;
const BAR_HEIGHT: usize = 13;

/// Prints each table that has a selected case, and writes the chart next to the results. With
/// `UPDATE_DOCS`, also replaces them in the documentation.
pub fn write() {
    let selected = Case::selected();
    if !selected.iter().all(Case::is_transient) {
        write_table(HEADER, &table(), &Case::lasting());
        let (file, chart) = (results_directory().join("chart.svg"), chart());
        fs::write(&file, &chart).unwrap();
        println!("The chart is in {}.", file.display());
        update_docs(CHART, |_| chart);
    }
    if selected.iter().any(Case::is_transient) {
        write_table(TRANSIENT_HEADER, &transient_table(), &Case::transient());
    }
}

fn write_table(header: &str, table: &str, cases: &[Case]) {
    println!("{table}");
    for (suite, name, _) in SERVERS {
        let failed = cases.iter().filter(|case| !load(suite, case).failures.is_empty()).count();
        println!("{name} failed a check in {failed} of {} cases.", cases.len());
    }
    update_docs(PAGE, |page| {
        let (before, rest) = page.split_once(header).expect("the page has the table");
        let (_, after) = rest.split_once("\n\n").expect("an empty line ends the table");
        format!("{before}{table}\n{after}")
    });
}

fn update_docs(file: &str, update: impl FnOnce(&str) -> String) {
    if std::env::var_os("UPDATE_DOCS").is_some() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
        fs::write(&file, update(&fs::read_to_string(&file).unwrap())).unwrap();
    }
}

fn load(suite: Suite, case: &Case) -> CaseResult {
    CaseResult::load(suite, case).unwrap_or_else(|| {
        panic!("{suite:?} has no result for {case}; run cargo xtask long faults faults-etcd")
    })
}

/// A fault's longest interruption for each role, over all events.
fn longest(suite: Suite, fault: Fault) -> [Duration; 3] {
    ROLES.map(|(role, _)| {
        let cases = Case::lasting().into_iter().filter(|it| it.fault == fault && it.role == role);
        cases.map(|case| load(suite, &case).interruption).max().expect("there are events")
    })
}

fn seconds(time: Duration) -> String {
    if time < CAP {
        format!("{:.1} s", time.as_secs_f64())
    } else {
        format!("≥ {} s", CAP.as_secs())
    }
}

fn table() -> String {
    let mut table = format!("{HEADER}|---|---:|---:|---:|---:|---:|---:|\n");
    for (fault, _, label) in FAULTS {
        let cells = SERVERS.map(|(suite, ..)| longest(suite, fault).map(seconds).join(" | "));
        table += &format!("| {label} | {} |\n", cells.join(" | "));
    }
    table
}

fn transient_table() -> String {
    let mut table = format!("{TRANSIENT_HEADER}|---|---|---:|---:|---:|---:|---:|---:|\n");
    for (fault, _, label) in transient_faults() {
        for ((suite, name, _), label) in SERVERS.into_iter().zip([label, ""]) {
            table += &format!("| {label} | {name} |");
            for case in Case::transient().iter().filter(|it| it.fault == fault) {
                let [writes, reads, watches, leases] = load(suite, case).disruptions;
                let watch = if watches > 0 { " W" } else { "" };
                let lease = if leases > 0 { " L" } else { "" };
                table += &format!(" {writes}/{reads}{watch}{lease} |");
            }
            table += "\n";
        }
    }
    table
}

fn chart() -> String {
    const TITLE: &str =
        "Longest interruption for clients of the healthy members (shorter is better)";
    let bottom = PLOT_TOP + FAULTS.len() * ROW_HEIGHT;
    let size = format!(r#"width="{WIDTH}" height="{}""#, bottom + 30);
    let mut lines = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif">"#),
        format!("<title>{TITLE}</title>"),
        // The background keeps the text readable on a dark page.
        format!(r#"<rect {size} fill="white"/>"#),
        text(WIDTH / 2, 22, "middle", TITLE),
    ];
    for second in (0..=CAP.as_secs() as usize).step_by(2) {
        let x = PLOT_LEFT + second * SECOND_WIDTH;
        lines.push(rectangle((x, PLOT_TOP), (1, bottom - PLOT_TOP), "#dddddd"));
        lines.push(text(x, bottom + 18, "middle", &format!("{second} s")));
    }
    for (n, (_, name, colour)) in SERVERS.into_iter().enumerate() {
        let x = PLOT_LEFT + n * 80;
        lines.push(rectangle((x, 36), (BAR_HEIGHT, BAR_HEIGHT), colour));
        lines.push(text(x + 18, 47, "start", name));
    }
    for (row, (fault, _, label)) in FAULTS.into_iter().enumerate() {
        let top = PLOT_TOP + row * ROW_HEIGHT + 4;
        lines.push(text(PLOT_LEFT - 8, top + BAR_HEIGHT + 4, "end", label));
        for (n, (suite, _, colour)) in SERVERS.into_iter().enumerate() {
            let time = longest(suite, fault).into_iter().max().expect("there are roles");
            let width = time.min(CAP).as_millis() as usize * SECOND_WIDTH / 1000;
            let y = top + n * (BAR_HEIGHT + 1);
            lines.push(rectangle((PLOT_LEFT, y), (width.max(1), BAR_HEIGHT), colour));
            lines.push(text(PLOT_LEFT + width + 5, y + BAR_HEIGHT - 2, "start", &seconds(time)));
        }
    }
    lines.join("\n") + "\n</svg>\n"
}

fn text(x: usize, y: usize, anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" font-size="12" text-anchor="{anchor}">{text}</text>"#)
}

fn rectangle((x, y): (usize, usize), (width, height): (usize, usize), colour: &str) -> String {
    format!(r#"<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="{colour}"/>"#)
}
