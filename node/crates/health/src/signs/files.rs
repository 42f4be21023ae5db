//! [`Cause::FilesUsedUp`](crate::Cause::FilesUsedUp), from the number of client connections.

/// The sign ends below this share of the connections at which it began. A member at its limit closes
/// some itself, which must not end it.
const RELIEVED_PERCENT: usize = 70;

/// The rule. It needs no samples: the client port calls it when the number changes.
#[derive(Debug, Default)]
pub struct Files {
    /// The number of connections when no descriptor was left, and the text.
    shortage: Option<(usize, String)>,
}

impl Files {
    /// Clients have `connections` now, and may have `connections_max` of the `open_files` of the process.
    pub fn count(&mut self, connections: usize, connections_max: usize, open_files: u64) {
        if connections >= connections_max {
            self.shortage.get_or_insert_with(|| {
                let text = format!(
                    "clients have reached the {connections_max} connections that a limit of {open_files} open files allows, so idle and new ones are closed"
                );
                (connections_max, text)
            });
        } else {
            let still_short = |at: usize| (at * RELIEVED_PERCENT / 100..=at).contains(&connections);
            self.shortage.take_if(|(at, _)| !still_short(*at));
        }
    }

    /// The kernel has no descriptor for another connection, although clients are within their share.
    pub fn accept_failed(&mut self, connections: usize, error: &str) {
        let text =
            format!("no client connection is accepted next to {connections} open ones: {error}");
        self.shortage = Some((connections, text));
    }

    /// The text of the finding.
    pub fn text(&self) -> Option<&str> {
        self.shortage.as_ref().map(|(_, text)| text.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts<const N: usize>(files: &mut Files, connections: [usize; N]) -> [bool; N] {
        connections.map(|connections| {
            files.count(connections, 100, 250);
            files.text().is_some()
        })
    }

    #[test]
    fn the_sign_lasts_from_the_limit_until_many_connections_are_closed() {
        let seen = counts(&mut Files::default(), [99, 100, 103, 70, 69, 99]);
        assert_eq!(seen, [false, true, true, true, false, false]);
    }

    #[test]
    fn a_failed_accept_counts_until_more_connections_are_possible() {
        let mut files = Files::default();
        files.accept_failed(40, "Too many open files");
        assert_eq!(counts(&mut files, [39, 40, 41]), [true, true, false]);
    }
}
