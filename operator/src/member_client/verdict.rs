//! Reads the verdict of a member on its own health. Its errors are in `Status`; only the warnings
//! need a call of their own.

use api::etcdserverpb as pb;
use health::{Finding, Level, Report, Request};

use super::{ASK, Error, Members};

impl Members {
    /// The findings that are not in `Status`. etcd has none.
    pub(super) async fn warnings(&self, url: &str) -> Vec<Finding> {
        if self.etcd_urls.iter().any(|etcd| etcd == url) {
            return Vec::new();
        }
        let findings = self.report(url).await.map(|report| report.findings).unwrap_or_default();
        let findings = findings.into_iter().map(Finding::from);
        findings.filter(|finding| finding.level == Level::Warning).collect()
    }

    /// It has as much time as the read next to it.
    async fn report(&self, url: &str) -> Result<Report, Error> {
        self.call(url, "health report", ASK / 2).send(Request {}).await
    }
}

/// Whether the member reports that it cannot serve a linearizable read. While nothing commits, it can.
pub(super) fn is_out_of_service(status: &pb::StatusResponse) -> bool {
    let findings = Finding::parse_all(&status.errors);
    findings.iter().any(|finding| finding.is_fault() && finding.level == Level::Unavailable)
}

#[cfg(test)]
mod tests {
    use health::{Cause, Service, Verdict};
    use prost::Message as _;

    use super::*;
    use crate::fixtures::grpc_server;

    #[tokio::test]
    async fn warnings_have_their_next_step_and_etcd_has_none() {
        let warning = Finding::new(Cause::CpuThrottled, "seen");
        let findings = vec![Finding::new(Cause::DiskHangs, "seen"), warning.clone()];
        let report = Report::new(&Verdict::new(findings, Service::Serving), Vec::new());
        let url = grpc_server(Ok(report.encode_to_vec())).await;
        assert_eq!(Members::default().warnings(&url).await, [warning]);
        let etcd = grpc_server(Err(tonic::Status::unimplemented("unknown service"))).await;
        assert_eq!(Members::default().warnings(&etcd).await, []);
    }

    #[tokio::test]
    async fn a_member_that_has_withdrawn_serves_no_read_and_gets_a_new_connection() {
        let url = grpc_server(Err(tonic::Status::unavailable(api::Error::Withdrawn.text()))).await;
        let members = Members::default();
        let served = members.serves_read(&url, &pb::StatusResponse::default()).await;
        assert!(!served.expect("the member has answered"));
        assert!(members.connections.is_empty());
    }

    #[test]
    fn only_a_member_that_cannot_read_is_out_of_service() {
        for (cause, expected) in
            [(Cause::CutOff, true), (Cause::DiskFails, false), (Cause::NothingCommits, false)]
        {
            let errors = vec![Finding::new(cause, "seen").to_string()];
            let status = pb::StatusResponse { errors, ..pb::StatusResponse::default() };
            assert_eq!(is_out_of_service(&status), expected, "{cause:?}");
        }
    }
}
