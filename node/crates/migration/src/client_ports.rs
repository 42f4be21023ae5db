//! The part of the input that shows how clients can connect, to the old members and to a new one.

/// What an old member accepts at a client URL, whatever the scheme of that URL is.
#[derive(Clone, Debug, Default)]
pub struct ClientPort {
    pub url: String,
    pub accepts_plaintext: bool,
    /// `None` if it serves no TLS.
    pub tls: Option<PortTls>,
}

/// The TLS of an old member's client port, and how the files of the new member differ.
#[derive(Clone, Debug, Default)]
pub struct PortTls {
    /// Its certificate is that of `--auto-tls`.
    pub is_automatic: bool,
    /// The names of the authorities whose client certificates it accepts; `None` if it needs none.
    pub client_authorities: Option<Vec<String>>,
    /// Those of them that the new member does not trust.
    pub lost_authorities: Vec<String>,
    /// Those of [`NewClientPort::names`] that its certificate has, and the new one lacks.
    pub lost_names: Vec<String>,
    pub trust: Trust,
}

/// Whether a client that verifies the old member's certificate accepts that of the new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// No given file has the authority of the old certificate.
    #[default]
    Unknown,
    Kept,
    /// With the name of the old authority and the error.
    Lost(String, String),
}

/// The client port of the first member that would join.
#[derive(Clone, Debug, Default)]
pub struct NewClientPort {
    /// Its `--listen-client-urls`.
    pub urls: Vec<String>,
    pub requires_certificate: bool,
    /// It takes the name in a certificate as the user.
    pub identifies_by_certificate: bool,
    /// The hosts by which clients will reach it too, such as that of a load balancer.
    pub names: Vec<String>,
}
