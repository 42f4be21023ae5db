//! Runs `quorate explain` during a fault, and notes when it first names the cause.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Instant;

use anyhow::Result;
use serde::{Deserialize, Serialize};

/// What `explain` has reported about a fault.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Diagnosis {
    /// The first right cause, and the seconds from the beginning of the fault to the end of that report.
    pub(crate) named: Option<(String, f64)>,
    /// The other causes and codes until then, without notes.
    pub(crate) others: Vec<String>,
}

/// The calls of `explain`. They overlap, because each may wait for a sick member.
#[derive(Debug)]
pub(crate) struct Reports<'a> {
    causes: &'a [&'a str],
    /// The IDs of the sick members.
    sick: &'a [String],
    began: Instant,
    sender: Sender<Result<(Report, f64)>>,
    receiver: Receiver<Result<(Report, f64)>>,
    diagnosis: Diagnosis,
}

#[derive(Debug, Deserialize)]
struct Report {
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    severity: String,
    code: String,
    cause: Option<String>,
    member: Option<String>,
}

impl<'a> Reports<'a> {
    pub(crate) fn new(causes: &'a [&'a str], sick: &'a [String], began: Instant) -> Self {
        let (sender, receiver) = channel();
        Reports { causes, sick, began, sender, receiver, diagnosis: Diagnosis::default() }
    }

    /// Starts one more call, whose output is kept in `file`, unless the cause has been named.
    pub(crate) fn request(&mut self, endpoints: &[String], file: PathBuf) -> Result<()> {
        self.collect()?;
        if self.diagnosis.named.is_some() {
            return Ok(());
        }
        let mut command = Command::new(testkit::quorate());
        command.args(["explain", "--json", "--endpoints", &endpoints.join(",")]);
        let began = self.began;
        let mut explain = move || {
            let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
            let at = began.elapsed().as_secs_f64();
            fs::write(&file, &output.stdout)?;
            anyhow::ensure!(output.status.success(), "explain has ended with {}", output.status);
            Ok((serde_json::from_slice(&output.stdout)?, at))
        };
        let sender = self.sender.clone();
        std::thread::spawn(move || drop(sender.send(explain())));
        Ok(())
    }

    /// The result of the calls that have ended so far.
    pub(crate) fn finish(mut self) -> Result<Diagnosis> {
        self.collect()?;
        Ok(self.diagnosis)
    }

    fn collect(&mut self) -> Result<()> {
        for result in self.receiver.try_iter() {
            let (report, at) = result?;
            self.diagnosis.add(report, at, self.causes, self.sick);
        }
        Ok(())
    }
}

impl Diagnosis {
    fn add(&mut self, report: Report, at: f64, causes: &[&str], sick: &[String]) {
        if self.named.is_some() {
            return;
        }
        for finding in report.findings {
            let name = finding.cause.unwrap_or(finding.code);
            let is_about_sick = finding.member.is_none_or(|member| sick.contains(&member));
            if is_about_sick && causes.contains(&name.as_str()) {
                self.named.get_or_insert((name, at));
            } else if finding.severity != "note" && !self.others.contains(&name) {
                self.others.push(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_cause_at_a_sick_member_counts() {
        let mut diagnosis = Diagnosis::default();
        let findings =
            [("DiskSlow", "a"), ("DiskHangs", "b"), ("DiskHangs", "a"), ("DiskHangs", "a")];
        for (at, (cause, member)) in findings.into_iter().enumerate() {
            let finding = serde_json::json!({
                "severity": "warning", "code": "member_error", "cause": cause, "member": member,
            });
            let report = Report { findings: vec![serde_json::from_value(finding).unwrap()] };
            diagnosis.add(report, at as f64, &["DiskHangs"], &["a".to_owned()]);
        }
        assert_eq!(diagnosis.named, Some(("DiskHangs".to_owned(), 2.0)));
        assert_eq!(diagnosis.others, ["DiskSlow", "DiskHangs"]);
    }
}
