//! Fixed budgets by prefix, from `--prefix-budgets`.
//!
//! A scan finds the size of a prefix. Until the next one, new and deleted keys correct it.

use crate::Refusal;

/// The most that the live keys and values of a prefix may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget {
    pub prefix: Vec<u8>,
    pub bytes_max: u64,
}

/// The live keys of a prefix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stored {
    pub keys: u64,
    /// Of keys and values.
    pub bytes: u64,
}

/// The budgets with their use. A key counts for each prefix that it has.
#[derive(Debug, Default)]
pub struct Budgets {
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    budget: Budget,
    stored: Stored,
    /// The estimate when the running scan began.
    before_scan: Stored,
}

impl Budget {
    /// Parses `PREFIX=BYTES,…`. The error has the item that is wrong, and why.
    pub fn parse_list(text: &str) -> Result<Vec<Budget>, String> {
        let mut budgets: Vec<Budget> = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let wrong = |why: &str| format!("\"{}\" {why}", readable::printable(item));
            let parse = || {
                let (prefix, bytes) = item.rsplit_once('=')?;
                let prefix = Some(prefix.trim()).filter(|prefix| !prefix.is_empty())?;
                Some(Budget { prefix: prefix.into(), bytes_max: bytes.trim().parse().ok()? })
            };
            let expected = "is not a prefix and a number of bytes, such as /app/logs/=500000000";
            let budget = parse().ok_or_else(|| wrong(expected))?;
            if budgets.iter().any(|other| other.prefix == budget.prefix) {
                return Err(wrong("has the prefix of an earlier budget; remove one of them"));
            }
            budgets.push(budget);
        }
        Ok(budgets)
    }
}

impl Budgets {
    /// Until its first scan a prefix counts as empty, so nothing is refused on a guess.
    pub fn new(budgets: &[Budget]) -> Budgets {
        let empty = Stored::default();
        let row =
            |budget: &Budget| Row { budget: budget.clone(), stored: empty, before_scan: empty };
        Budgets { rows: budgets.iter().map(row).collect() }
    }

    /// Counts the applied put of a new key.
    pub fn create(&mut self, key: &[u8], bytes: u64) {
        for stored in self.stored_of(key) {
            stored.keys += 1;
            stored.bytes += bytes;
        }
    }

    /// Counts an applied deletion, as that of a key of the mean size.
    pub fn delete(&mut self, key: &[u8]) {
        for stored in self.stored_of(key) {
            stored.bytes -= stored.bytes.checked_div(stored.keys).unwrap_or(stored.bytes);
            stored.keys = stored.keys.saturating_sub(1);
        }
    }

    /// To be called just before the revision of a scan is read. `index` is that in the list of budgets.
    pub fn begin_scan(&mut self, index: usize) {
        let row = &mut self.rows[index];
        row.before_scan = row.stored;
    }

    /// Takes the result of that scan, and adds the changes since it began.
    pub fn end_scan(&mut self, index: usize, found: Stored) {
        let Row { stored, before_scan, .. } = &mut self.rows[index];
        stored.keys = (found.keys + stored.keys).saturating_sub(before_scan.keys);
        stored.bytes = (found.bytes + stored.bytes).saturating_sub(before_scan.bytes);
    }

    /// Why this key may not be created, if a prefix of it has reached its budget.
    pub fn refusal(&self, key: &[u8]) -> Option<Refusal> {
        let Budget { prefix, bytes_max } =
            self.reached().find(|budget| key.starts_with(&budget.prefix))?.clone();
        Some(Refusal::Budget { prefix, bytes_max })
    }

    /// The budgets that are used up.
    pub fn reached(&self) -> impl Iterator<Item = &Budget> {
        let rows = self.rows.iter();
        rows.filter(|row| row.stored.bytes >= row.budget.bytes_max).map(|row| &row.budget)
    }

    fn stored_of(&mut self, key: &[u8]) -> impl Iterator<Item = &mut Stored> {
        let rows = self.rows.iter_mut();
        rows.filter(move |row| key.starts_with(&row.budget.prefix)).map(|row| &mut row.stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_have_spaces_and_a_last_comma() {
        let budget = |prefix: &str, bytes_max| Budget { prefix: prefix.into(), bytes_max };
        let expected = [budget("/a/", 10), budget("b=c", 0)];
        assert_eq!(Budget::parse_list(" /a/ = 10, b=c=0,").unwrap(), expected);
        assert_eq!(Budget::parse_list("").unwrap(), []);
        for wrong in ["/a/", "=1", "/a/=1Gi", "/a/=-1", "/a/=1,/a/=2"] {
            assert!(Budget::parse_list(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn changes_during_a_scan_are_added_to_its_result() {
        let mut budgets = Budgets::new(&Budget::parse_list("/a/=100,/a/b/=1000").unwrap());
        budgets.create(b"/a/b/old", 40);
        budgets.begin_scan(0);
        budgets.create(b"/a/b/new", 20);
        budgets.create(b"/other", 500);
        assert_eq!(budgets.refusal(b"/a/b/next"), None);
        budgets.end_scan(0, Stored { keys: 4, bytes: 80 });
        let refusal = Refusal::Budget { prefix: b"/a/".into(), bytes_max: 100 };
        assert_eq!(budgets.refusal(b"/a/b/next"), Some(refusal));
        assert_eq!(budgets.refusal(b"/other"), None);
        budgets.delete(b"/a/b/old");
        assert_eq!(budgets.refusal(b"/a/b/next"), None);
    }
}
