//! The causes of findings whose code does not decide the next step.
//!
//! A finding has its next step in the words of the command. The operator chooses one with the fields
//! of its spec, by the code and the cause.

/// One of several reasons for a finding with the same code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The endpoint is a learner.
    Learner,
    /// The member has a certificate of `--auto-tls` or `--peer-auto-tls`, which has no authority.
    AutoTls,
    /// The password begins or ends with white space.
    PaddedPassword,
    /// The user was created with `--no-password`.
    PasswordlessUser,
    /// The member's client URL leads to another member.
    SharedUrl,
    /// The member does not answer this machine, but its peers or its peer port show that it runs.
    Running,
    /// The peer URL means another socket on each machine.
    LocalUrl,
    /// Several old members have one name.
    RepeatedName,
    /// Clients can connect without TLS.
    Plaintext,
    /// Clients can connect with TLS.
    Tls,
    /// Clients can connect without a certificate.
    NoCertificate,
    /// The name in a client's certificate can be its user.
    CertificateUser,
    /// Clients can have certificates of an authority that the new member does not trust.
    ClientAuthority,
    /// The new member's certificate is not from the authority of the old one.
    ServerAuthority,
    /// The new member's certificate lacks a name by which clients reach it.
    ServerName,
}

impl Cause {
    /// A stable identifier for the operator.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Learner => "learner",
            Cause::AutoTls => "auto_tls",
            Cause::PaddedPassword => "padded_password",
            Cause::PasswordlessUser => "passwordless_user",
            Cause::SharedUrl => "shared_url",
            Cause::Running => "running",
            Cause::LocalUrl => "local_url",
            Cause::RepeatedName => "repeated_name",
            Cause::Plaintext => "plaintext",
            Cause::Tls => "tls",
            Cause::NoCertificate => "no_certificate",
            Cause::CertificateUser => "certificate_user",
            Cause::ClientAuthority => "client_authority",
            Cause::ServerAuthority => "server_authority",
            Cause::ServerName => "server_name",
        }
    }
}
