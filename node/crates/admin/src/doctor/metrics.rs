//! Looks up samples in a page of Prometheus's text format.

/// A member's page `/metrics`.
#[derive(Clone)]
pub struct Metrics(String);

/// One line of a metric.
pub struct Sample<'a> {
    /// The text between the braces.
    labels: &'a str,
    /// The number after the labels.
    pub value: f64,
}

impl<'a> Sample<'a> {
    /// The value of a label, with its escapes.
    pub fn label(&self, name: &str) -> Option<&'a str> {
        let mut is_escaped = false;
        let mut parts = self.labels.split(|character| {
            let is_quote = character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
            is_quote
        });
        while let Some(key) = parts.next() {
            let value = parts.next()?;
            if key.trim_matches([',', '=']) == name {
                return Some(value);
            }
        }
        None
    }
}

impl Metrics {
    /// Takes a page. Lookups ignore its malformed lines.
    pub const fn new(page: String) -> Self {
        Self(page)
    }

    /// The whole page.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// All samples with exactly this name.
    pub fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, rest) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once('}')?,
                None => ("", rest),
            };
            let value = rest.strip_prefix(' ')?.split(' ').next()?.parse().ok()?;
            Some(Sample { labels, value })
        })
    }

    /// The first sample of a metric whose values are integers.
    pub fn integer(&self, name: &str) -> Option<i64> {
        Some(self.samples(name).next()?.value as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_found_by_their_whole_name() {
        let page = "# HELP a x\na_sum 1\na 2.5e+03\nb{xy=\"1\",y=\"} ,\"} 3 99\nb{ 1\nb x\n";
        let metrics = Metrics(page.to_owned());
        assert_eq!((metrics.integer("a"), metrics.integer("c")), (Some(2500), None));
        let found: Vec<_> = metrics.samples("b").map(|it| (it.label("y"), it.value)).collect();
        assert_eq!(found, [(Some("} ,"), 3.0)]);
        let quoted = Sample { labels: r#"a="the \"x\" \\",b="2""#, value: 0.0 };
        assert_eq!([quoted.label("a"), quoted.label("b")], [Some(r#"the \"x\" \\"#), Some("2")]);
    }
}
