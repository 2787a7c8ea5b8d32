//! A bar chart of a table. Each figure has its own scale, and each bar shows its range.

use super::servers::{Row, number};

const SERVERS: [(&str, &str); 2] = [("revd", "#0b62c4"), ("etcd", "#e08a1e")];

/// The layout, in pixels.
const WIDTH: f64 = 800.0;
const PLOT_LEFT: f64 = 380.0;
const PLOT_WIDTH: f64 = 350.0;
const PLOT_TOP: f64 = 60.0;
const ROW_HEIGHT: f64 = 40.0;
const BAR_HEIGHT: f64 = 14.0;

pub(super) fn svg(title: &str, rows: &[Row]) -> String {
    let size = format!(r#"width="{WIDTH}" height="{}""#, PLOT_TOP + rows.len() as f64 * ROW_HEIGHT);
    let mut lines = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif">"#),
        format!("<title>{title}</title>"),
        // The background keeps the text readable on a dark page.
        format!(r#"<rect {size} fill="white"/>"#),
        text(
            (WIDTH / 2.0, 22.0),
            "middle",
            &format!("{title} (medians, and the range of the rounds)"),
        ),
    ];
    for ((name, colour), x) in SERVERS.into_iter().zip([PLOT_LEFT, PLOT_LEFT + 80.0]) {
        lines.push(rectangle((x, 35.0), (BAR_HEIGHT, BAR_HEIGHT), colour));
        lines.push(text((x + 20.0, 47.0), "start", name));
    }
    for (n, row) in rows.iter().enumerate() {
        lines.extend(bars(row, PLOT_TOP + n as f64 * ROW_HEIGHT));
    }
    lines.join("\n") + "\n</svg>\n"
}

fn bars(row: &Row, top: f64) -> Vec<String> {
    let better = if row.is_higher_better() { "longer is better" } else { "shorter is better" };
    let mut lines = vec![
        text((PLOT_LEFT - 8.0, top + 12.0), "end", &row.label),
        text(
            (PLOT_LEFT - 8.0, top + 26.0),
            "end",
            &format!(r#"<tspan fill="gray">{better}</tspan>"#),
        ),
    ];
    let values = [0, 1].map(|side| {
        let median = &*row.medians[side];
        let (low, high) = row.ranges[side].split_once(" to ").unwrap_or((median, median));
        [low, median, high].map(number)
    });
    let scale = PLOT_WIDTH / values[0][2].max(values[1][2]);
    for (side, (_, colour)) in SERVERS.into_iter().enumerate() {
        // `max` also turns a missing figure into an empty bar.
        let [low, median, high] = values[side].map(|value| (value * scale).max(0.0));
        let y = top + side as f64 * (BAR_HEIGHT + 1.0);
        lines.push(rectangle((PLOT_LEFT, y), (median, BAR_HEIGHT), colour));
        lines.push(rectangle((PLOT_LEFT + low, y + 6.0), (high - low, 2.0), "black"));
        lines.push(text((PLOT_LEFT + high + 5.0, y + 11.0), "start", &row.medians[side]));
    }
    lines
}

fn text((x, y): (f64, f64), anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x:.0}" y="{y:.0}" font-size="12" text-anchor="{anchor}">{text}</text>"#)
}

fn rectangle((x, y): (f64, f64), (width, height): (f64, f64), colour: &str) -> String {
    format!(r#"<rect x="{x:.0}" y="{y:.0}" width="{width:.0}" height="{height}" fill="{colour}"/>"#)
}
