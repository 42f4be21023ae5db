//! The tables of `docs/reference/metrics.md`.

use crate::registry::Registry;

impl Registry {
    /// All declared metrics as Markdown, also those without a series. Quorate's own have their help
    /// text; a second table lists those that etcd defines.
    pub fn reference(&self) -> String {
        let mut declared: Vec<_> = self.declared.iter().collect();
        declared.sort_by_key(|(metric, _)| &metric.fq_name);
        let mut own = String::new();
        let mut of_etcd = String::new();
        for (metric, kind) in declared {
            let kind = format!("{kind:?}").to_lowercase();
            let labels: Vec<String> =
                metric.variable_labels.iter().map(|label| format!("`{label}`")).collect();
            let cells = format!("| `{}` | {kind} | {} |", metric.fq_name, labels.join(", "));
            if metric.fq_name.starts_with("quorate_") {
                let help = metric.help.replace('|', "\\|").replace('*', "\\*").replace('<', "&lt;");
                own += &format!("{cells} {help} |\n");
            } else {
                of_etcd += &format!("{cells}\n");
            }
        }
        let mut text = format!("| metric | type | labels | meaning |\n|---|---|---|---|\n{own}");
        if !of_etcd.is_empty() {
            text +=
                "\n### Metrics with etcd's names\n\n| metric | type | labels |\n|---|---|---|\n";
            text += &of_etcd;
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_without_a_series_are_listed_and_their_help_stays_text() {
        let mut registry = Registry::default();
        registry.gauges("quorate_b", "1 if a|b <0 *.", &["y", "x"]);
        registry.counters("etcd_c", "C.", &["To"]);
        registry.counter("quorate_a", "A.");
        let expected = "\
| metric | type | labels | meaning |
|---|---|---|---|
| `quorate_a` | counter |  | A. |
| `quorate_b` | gauge | `y`, `x` | 1 if a\\|b &lt;0 \\*. |

### Metrics with etcd's names

| metric | type | labels |
|---|---|---|
| `etcd_c` | counter | `To` |
";
        assert_eq!(registry.reference(), expected);
    }
}
